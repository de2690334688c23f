//! The `partitions` command: runs the same workload at increasing partition counts, at a fixed rate and at
//! peak. Targets and the bare-disk baseline are interleaved.

use std::fs;

use serde::Serialize;

use self::findings::{BARE_DISK, KIND, Measurement, Pace, PartitionsResult, Sample};
use crate::client::admin::CREATE_PARTITIONS_MAX;
use crate::failure::Failure;
use crate::heading::FileHeader;
use crate::number;
use crate::raw::floor::{self, Appends};
use crate::session::Session;
use crate::stop;
use crate::target::{Limits, Target, same_limits};
use crate::trial::{LoadFn, Options, generator};
use crate::workload::{Arrivals, Workload};

pub(crate) mod findings;

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("workload", |arg| arg.required(false).default_value("partitions-1k")),
    after_help = "`report` converts the output directory into tables and plots. Warm up a JVM with run-in, as in `compare`.

Examples:
  millstream-bench partitions --target millstream,run-in=1s --target kafka,fsync=os,run-in=90s --output by-partitions
  millstream-bench partitions --target millstream --counts 10,5000 --rate 20000 --peak-rounds 0"
)]
pub(crate) struct Args {
    /// Target to measure, as in `compare`; may be repeated
    #[arg(long = "target", short, required = true, value_name = "TARGET")]
    targets: Vec<String>,
    /// Partition counts; overrides the workload
    #[arg(long, value_delimiter = ',', default_value = "8,100,1000,10000", value_name = "N,...")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    counts: Vec<u32>,
    /// Fixed-rate runs per target and partition count
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Peak-throughput runs per target and partition count; defaults to --rounds
    #[arg(long, value_name = "ROUNDS", value_parser = clap::value_parser!(u32).range(0..=1000))]
    peak_rounds: Option<u32>,
    /// Maximum rounds of either kind above 1,000 partitions, which can take minutes to create
    #[arg(long, value_name = "ROUNDS", value_parser = clap::value_parser!(u32).range(1..=1000))]
    large_rounds: Option<u32>,
    /// Records per second in the fixed-rate runs; overrides the workload
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// Skip the bare-disk baseline, for example when the brokers are on other hosts
    #[arg(long)]
    no_floor: bool,
    #[command(flatten)]
    options: Options,
}

/// The contents of `partitions.json`.
#[derive(Serialize)]
struct Document {
    #[serde(flatten)]
    heading: FileHeader,
    #[serde(flatten)]
    findings: PartitionsResult,
}

/// One round at one partition count and pace, run on every target and on the bare disk.
#[derive(Clone, Copy, Debug)]
struct Step {
    partitions: u32,
    pace: Pace,
    round: u32,
}

struct Sweep<'a> {
    session: &'a Session,
    targets: &'a [Target],
    limits: Limits,
    measures_floor: bool,
    document: Document,
}

/// The subdirectory for the individual run results. In the main directory, `report` would give each partition
/// count its own section.
const RUNS: &str = "runs";
const LARGE_ABOVE: u32 = 1_000;

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    let limits = same_limits(&targets, &args.options.grounds.site.limits)?;
    let mut workload = args.options.workload()?;
    workload.produce.rate = args.rate.or(workload.produce.rate);
    let mut steps = steps(&args.counts, args.rounds, args.peak_rounds.unwrap_or(args.rounds));
    steps.retain(|step| {
        step.partitions <= LARGE_ABOVE || args.large_rounds.is_none_or(|max| step.round <= max)
    });
    check(&workload, &steps)?;
    targets.iter().try_for_each(Target::check_installed)?;
    let session = args.options.grounds.session(KIND)?;
    let mut sweep = Sweep::new(&session, &targets, limits, workload, !args.no_floor);
    sweep.run(&steps, &mut generator(&args.options))?;
    let findings = sweep.document.findings;
    print!("{}", findings.summary());
    eprintln!("results are in {}", session.output.display());
    session.close();
    match (findings.complete, findings.samples.iter().filter(|it| it.measurement.is_none()).count()) {
        (true, 0) => Ok(()),
        (true, bad) => Err(Failure::failed(format!("partitions: {bad} runs are not counted"))),
        (false, _) => Err(Failure::failed("partitions: incomplete")),
    }
}

/// Lists the steps by ascending partition count, so that leftovers from large counts do not affect runs with
/// small ones.
fn steps(counts: &[u32], rounds: u32, peak_rounds: u32) -> Vec<Step> {
    let mut counts = counts.to_vec();
    counts.sort_unstable();
    counts.dedup();
    let mut steps = Vec::new();
    for partitions in counts {
        for (pace, rounds) in [(Pace::Paced, rounds), (Pace::Peak, peak_rounds)] {
            steps.extend((1..=rounds).map(|round| Step { partitions, pace, round }));
        }
    }
    steps
}

fn check(workload: &Workload, steps: &[Step]) -> Result<(), Failure> {
    if !matches!(workload.produce.arrivals, Arrivals::Fixed | Arrivals::Poisson) {
        let why = "has no rate; choose one whose produce.arrivals is fixed or poisson";
        return Err(Failure::usage(format!("partitions: workload {} {why}", workload.name)));
    }
    match steps.iter().flat_map(|step| step.workload(workload).check()).next() {
        Some(violation) => {
            Err(Failure::usage(format!("{}: {}", violation.keys.join("."), violation.message)))
        }
        None => Ok(()),
    }
}

impl Step {
    fn workload(self, paced: &Workload) -> Workload {
        let mut workload = paced.clone();
        // Use the fewest equally sized topics that a broker will create.
        let least = self.partitions.div_ceil(CREATE_PARTITIONS_MAX);
        let topics = (least..self.partitions).find(|topics| self.partitions.is_multiple_of(*topics));
        workload.topics.count = topics.unwrap_or(self.partitions);
        workload.topics.partitions = self.partitions / workload.topics.count;
        if self.pace == Pace::Peak {
            let produce = &mut workload.produce;
            (produce.arrivals, produce.rate, produce.burst) = (Arrivals::Max, None, None);
        }
        workload
    }

    fn sample(self, target: &str) -> Sample {
        let Self { partitions, pace, round } = self;
        Sample {
            target: target.to_owned(),
            partitions,
            pace,
            round,
            file: None,
            trouble: None,
            measurement: None,
        }
    }
}

impl<'a> Sweep<'a> {
    fn new(
        session: &'a Session,
        targets: &'a [Target],
        limits: Limits,
        workload: Workload,
        measures_floor: bool,
    ) -> Self {
        let heading = FileHeader::of(KIND, session.machine().clone());
        let document = Document { heading, findings: PartitionsResult::new(workload) };
        Self { session, targets, limits, measures_floor, document }
    }

    fn run(&mut self, steps: &[Step], load: &mut LoadFn<'_>) -> Result<(), Failure> {
        let runs = self.session.output.join(RUNS);
        fs::create_dir_all(&runs).map_err(|error| Failure::failed(format!("{}: {error}", runs.display())))?;
        for step in steps {
            let workload = step.workload(&self.document.findings.workload);
            for target in self.targets {
                self.run_target(*step, target, &workload, load);
                self.save()?;
                if stop::is_requested() {
                    return Ok(());
                }
            }
            if self.measures_floor {
                self.run_floor(*step, &workload);
                if stop::is_requested() {
                    return self.save();
                }
            }
        }
        self.document.findings.complete = true;
        self.save()
    }

    fn run_target(&mut self, step: Step, target: &Target, workload: &Workload, load: &mut LoadFn<'_>) {
        self.start_step(step, &target.label);
        let name = format!("{RUNS}/{}-{}-{}-{}", step.partitions, step.pace.name(), step.round, target.label);
        let trial = self.session.run(target, &self.limits, workload, &name, load);
        eprintln!("  {}", trial.summary());
        let findings = &mut self.document.findings;
        if let Some(result) = &trial.result
            && !findings.targets.iter().any(|known| known.name == target.label)
        {
            findings.targets.push(result.target.clone());
        }
        findings.add(Sample {
            file: trial.file.map(|_| format!("{name}.json")),
            measurement: trial.result.as_ref().and_then(Measurement::of_run),
            trouble: trial.trouble,
            ..step.sample(&target.label)
        });
    }

    /// Measures the bare disk. If that fails, for example without io_uring, the brokers are still measured.
    fn run_floor(&mut self, step: Step, workload: &Workload) {
        self.start_step(step, BARE_DISK);
        self.session.settle();
        let appends = Appends {
            partitions: step.partitions,
            record_bytes: workload.records.bytes,
            rate: workload.produce.rate,
            duration_s: workload.duration_s,
        };
        match floor::measure(self.session.scratch(), appends) {
            Ok(floor) => {
                eprintln!("  {}", floor.summary());
                let measurement = Some(Measurement::of_floor(&floor));
                self.document.findings.add(Sample { measurement, ..step.sample(BARE_DISK) });
            }
            Err(failure) => {
                eprintln!("warning: {failure}; continuing without the bare disk");
                self.document.findings.floor_error = Some(failure.to_string());
                self.measures_floor = false;
            }
        }
    }

    fn start_step(&self, step: Step, name: &str) {
        let partitions = number::with_noun(step.partitions, "partition");
        eprintln!("{partitions}, {}, round {}: {name}", step.pace.name(), step.round);
        self.session.wait_until_idle(self.targets);
    }

    fn save(&self) -> Result<(), Failure> {
        self.session.write("partitions.json", &self.document).map(drop)
    }
}

#[cfg(test)]
pub(crate) mod tests;
