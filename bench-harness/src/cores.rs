//! The `cores` command: measures peak throughput and latency at increasing numbers of broker cores. At each
//! count, all targets are started on the same CPUs, and the load generator runs on others.

use std::fs;

use serde::Serialize;

use self::findings::{CoresResult, KIND, Sample};
use self::placement::{Host, Placement};
use crate::failure::Failure;
use crate::heading::FileHeader;
use crate::load::Observer;
use crate::partitions::findings::Pace;
use crate::session::Session;
use crate::stop::{self, Stop};
use crate::target::{Limits, RunningBroker, Target, run_on_cpus, same_limits};
use crate::trial::{LoadFn, Options, generator};
use crate::workload::Workload;
use crate::{number, report};

pub(crate) mod findings;
pub(crate) mod placement;

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("workload", |arg| arg.required(false).default_value("keyed-1k")),
    mut_arg("cpus", |arg| arg.help("CPUs from which the broker's are taken, as in 0-31; defaults to all")),
    after_help = "Prints a table, and writes cores.json, report.md and report.html to the output directory.

Examples:
  millstream-bench cores --scratch /data
  millstream-bench cores --target millstream --target kafka-tuned,fsync=os,run-in=90s --counts 4,16,48"
)]
pub(crate) struct Args {
    /// Target to measure, as in `compare`, but not an external one; may be repeated
    #[arg(long = "target", short, default_value = "millstream", value_name = "TARGET")]
    targets: Vec<String>,
    /// Broker core counts; defaults to the powers of two that leave a quarter of the CPUs to the load
    /// generator
    #[arg(long, value_delimiter = ',', value_name = "N,...")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1024))]
    counts: Vec<u32>,
    /// Peak runs, and fixed-rate runs, per target and core count
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Records per second in the fixed-rate runs; defaults to half of the slowest target's peak at each count
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    #[command(flatten)]
    options: Options,
}

/// The contents of `cores.json`.
#[derive(Serialize)]
struct Document {
    #[serde(flatten)]
    heading: FileHeader,
    #[serde(flatten)]
    findings: CoresResult,
}

struct Sweep<'a> {
    session: &'a Session,
    targets: &'a [Target],
    limits: Limits,
    rounds: u32,
    rate: Option<f64>,
    document: Document,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    check_started(&targets)?;
    let limits = same_limits(&targets, &args.options.grounds.site.limits)?;
    let host = Host::read(limits.cpu_list().map_err(Failure::usage)?)?;
    let counts = if args.counts.is_empty() { host.default_counts() } else { args.counts.clone() };
    let workload = args.options.workload()?;
    if let Some(violation) = workload.at_rate(args.rate).check().first() {
        return Err(Failure::usage(format!("{}: {}", violation.keys.join("."), violation.message)));
    }
    targets.iter().try_for_each(Target::check_installed)?;
    let session = args.options.grounds.session(KIND)?;
    let document = Document {
        heading: FileHeader::of(KIND, session.machine().clone()),
        findings: CoresResult::new(workload, host.place(&counts)),
    };
    let (rounds, rate) = (args.rounds, args.rate);
    let mut sweep = Sweep { session: &session, targets: &targets, limits, rounds, rate, document };
    sweep.run(&mut generator(&args.options))?;
    print!("{}", sweep.write_reports()?);
    let findings = sweep.document.findings;
    eprintln!("results are in {}", session.output.display());
    session.close();
    match (findings.complete, findings.samples.iter().filter(|it| it.measurement.is_none()).count()) {
        (true, 0) => Ok(()),
        (true, bad) => Err(Failure::failed(format!("cores: {bad} runs are not counted"))),
        (false, _) => Err(Failure::failed("cores: incomplete")),
    }
}

fn check_started(targets: &[Target]) -> Result<(), Failure> {
    let Some(external) = targets.iter().find(|target| target.file.start.is_none()) else { return Ok(()) };
    Err(Failure::usage(format!(
        "cores: {} is an external broker, which the harness cannot restart on other CPUs; use a target file \
         with a [start] section",
        external.label
    )))
}

impl Sweep<'_> {
    fn run(&mut self, load: &mut LoadFn<'_>) -> Result<(), Failure> {
        let runs = self.session.output.join(RUNS);
        fs::create_dir_all(&runs).map_err(|error| Failure::failed(format!("{}: {error}", runs.display())))?;
        self.save()?;
        for placement in self.document.findings.placements.clone() {
            if let Some(warning) = placement.warning() {
                eprintln!("warning: {warning}");
            }
            self.run_rounds(&placement, None, load)?;
            // All targets get the same rate, or the faster one's latency would be measured under more load.
            let slowest = self.document.findings.slowest_peak(placement.cores);
            if let Some(rate) = self.rate.or(slowest.map(|peak| (peak * PEAK_SHARE).ceil())) {
                self.run_rounds(&placement, Some(rate), load)?;
            }
            // A warmed-up broker would keep this count's CPUs and data.
            self.targets.iter().for_each(|target| drop(self.session.take_kept(target)));
            if stop::is_requested() {
                return Ok(());
            }
        }
        self.document.findings.complete = true;
        self.save()
    }

    /// Runs the targets interleaved, at `rate` or else at peak.
    fn run_rounds(
        &mut self,
        placement: &Placement,
        rate: Option<f64>,
        load: &mut LoadFn<'_>,
    ) -> Result<(), Failure> {
        let workload = self.document.findings.workload.at_rate(rate);
        for round in 1..=self.rounds {
            for target in self.targets.iter().take_while(|_| !stop::is_requested()) {
                self.run_target(target, placement, &workload, round, load);
                self.save()?;
            }
        }
        Ok(())
    }

    fn run_target(
        &mut self,
        target: &Target,
        placement: &Placement,
        workload: &Workload,
        round: u32,
        load: &mut LoadFn<'_>,
    ) {
        let (cores, label, rate) = (placement.cores, &target.label, workload.produce.rate);
        let pace = Pace::of(rate).name();
        eprintln!("{}, {pace}, round {round}: {label}", number::with_noun(cores, "core"));
        self.session.wait_until_idle(self.targets);
        let name = format!("{RUNS}/{cores}-{pace}-{round}-{label}");
        let limits = Limits { cpus: Some(placement::list(&placement.broker_cpus)), ..self.limits.clone() };
        // The generator's threads inherit this thread's CPUs, and their default number follows from them.
        let mut pinned =
            |workload: &Workload, broker: &RunningBroker, stop: &Stop, observer: &mut dyn Observer| {
                run_on_cpus(&placement.generator_cpus, || load(workload, broker, stop, observer))?
            };
        let trial = self.session.run(&target.with_cores(cores), &limits, workload, &name, &mut pinned);
        eprintln!("  {}", trial.summary());
        let mut sample = Sample {
            target: label.clone(),
            cores,
            rate,
            round,
            file: trial.file.map(|_| format!("{name}.json")),
            trouble: trial.trouble,
            ..Sample::default()
        };
        if let Some(result) = &trial.result {
            sample.measure(result, placement);
        }
        self.document.findings.add(&target.facts(), sample);
    }

    fn save(&self) -> Result<(), Failure> {
        self.session.write(FILE, &self.document).map(drop)
    }

    /// Writes the reports, and returns the one in Markdown.
    fn write_reports(&self) -> Result<String, Failure> {
        let output = &self.session.output;
        report::write(&[output.join(FILE)], &output.join("report.html"))?;
        report::write(&[output.join(FILE)], &output.join("report.md"))
    }
}

const FILE: &str = "cores.json";
/// The subdirectory for the individual run results. In the main directory, `report` would take medians across
/// core counts.
const RUNS: &str = "runs";
/// The default rate of the fixed-rate runs, as a fraction of the peak. At peak, latency is only queue depth.
const PEAK_SHARE: f64 = 0.5;

#[cfg(test)]
pub(crate) mod tests;
