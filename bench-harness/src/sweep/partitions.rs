//! The `partitions` command: runs the same workload at increasing partition counts, at a fixed rate and at
//! peak. Targets and the bare-disk baseline are interleaved.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::Sweep;
use super::findings::{ACKED, CPU, Count, Dimension, Findings, Measurement, P50, P99, PARTITIONS, Sample};
use crate::client::admin::CREATE_PARTITIONS_MAX;
use crate::failure::Failure;
use crate::raw::floor::{self, Appends};
use crate::session::Session;
use crate::target::{Target, same_limits};
use crate::trial::Options;
use crate::variant::name_of;
use crate::workload::{Arrivals, Workload};
use crate::{number, stop};

const LARGE_ABOVE: u32 = 1_000;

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

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    same_limits(&targets, &args.options.grounds.site.limits)?;
    let mut findings = plan(args)?;
    super::in_session(PARTITIONS, &targets, &args.options, |sweep| {
        run(sweep, &mut findings, args)?;
        print!("{}", summary(&findings));
        findings.check()
    })
}

pub(super) fn plan(args: &Args) -> Result<Findings, Failure> {
    let workload = args.options.workload(args.rate)?;
    let refused = |why: &str| Err(Failure::usage(format!("partitions: workload {} {why}", workload.name)));
    if !workload.topics.existing.is_empty() {
        return refused("uses existing topics, whose partition counts cannot be varied");
    }
    if workload.produce.per_topic || workload.consume.per_topic {
        return refused("sets per_topic, but this command chooses the number of topics");
    }
    if !matches!(workload.produce.arrivals, Arrivals::Fixed | Arrivals::Poisson) {
        return refused("has no rate; choose one whose produce.arrivals is fixed or poisson");
    }
    steps(&workload, args).iter().try_for_each(|(_, workload, _)| super::check(workload))?;
    Ok(Findings::new(Dimension::Partitions, workload, Vec::new()))
}

/// Lists each point's count, workload and rounds. The counts ascend, so that leftovers from large ones do not
/// affect runs with small ones.
fn steps(workload: &Workload, args: &Args) -> Vec<(Count, Workload, u32)> {
    let mut steps = Vec::new();
    for &partitions in BTreeSet::from_iter(&args.counts) {
        let mut paced = workload.clone();
        // Use the fewest equally sized topics that a broker will create.
        let least = partitions.div_ceil(CREATE_PARTITIONS_MAX);
        paced.topics.count =
            (least..partitions).find(|it| partitions.is_multiple_of(*it)).unwrap_or(partitions);
        paced.topics.partitions = partitions / paced.topics.count;
        let (count, peak) = (Count::Partitions(partitions), paced.at_rate(None));
        let rounds_max = args.large_rounds.filter(|_| partitions > LARGE_ABOVE).unwrap_or(u32::MAX);
        for (workload, rounds) in [(paced, args.rounds), (peak, args.peak_rounds.unwrap_or(args.rounds))] {
            steps.extend((rounds > 0).then_some((count, workload, rounds.min(rounds_max))));
        }
    }
    steps
}

pub(super) fn run(sweep: &mut Sweep<'_>, findings: &mut Findings, args: &Args) -> Result<(), Failure> {
    findings.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
    for (count, workload, rounds) in steps(&findings.workload, args) {
        sweep.rounds(findings, count, &workload, rounds, !args.no_floor)?;
    }
    findings.complete = !stop::is_requested();
    findings.save(sweep.session, sweep.heading)
}

/// Measures the bare disk. If that fails, for example without io_uring, the brokers are still measured.
pub(super) fn measure_floor(
    session: &Session,
    findings: &mut Findings,
    mut sample: Sample,
    workload: &Workload,
) {
    if findings.floor_error.is_some() {
        return;
    }
    session.settle();
    let appends = Appends {
        partitions: sample.count.value(),
        record_bytes: workload.records.bytes,
        rate: workload.produce.rate,
        duration_s: workload.duration_s,
    };
    match floor::measure(&session.scratch, appends) {
        Ok(floor) => {
            eprintln!("  {}", floor.summary());
            sample.measurement = Some(Measurement {
                acked_per_s: floor.records_per_s,
                ack_p50_us: floor.latency.as_ref().map(|times| times.p50_us),
                ack_p99_us: floor.latency.as_ref().map(|times| times.p99_us),
                cpu_us_per_record: Some(floor.cpu_us_per_record),
                resident_mib: None,
            });
            findings.samples.push(sample);
        }
        Err(failure) => {
            eprintln!("warning: {failure}; continuing without the bare disk");
            findings.floor_error = Some(failure.to_string());
        }
    }
}

/// Formats the medians as a plain-text table, followed by the conditions of its rows.
pub(super) fn summary(findings: &Findings) -> String {
    let mut table = format!(
        "{:>10} {:<6}{:<20}{:>10}{:>10}{:>10}{:>12}  runs\n",
        "partitions", "pace", "target", "records/s", "p50 ms", "p99 ms", "CPU µs/rec"
    );
    let mut notes = String::new();
    for point in findings.points() {
        let (target, pace, runs) = (point.target, name_of(point.pace), point.run_counts());
        let count = number::integer(point.count.value().into());
        let [acked, p50, p99, cpu] =
            [(ACKED, 1.0), (P50, 1e3), (P99, 1e3), (CPU, 1.0)].map(|(metric, unit)| {
                point.in_units(metric, unit).map_or_else(|| "–".to_owned(), |it| number::plain(it.median))
            });
        let _ = writeln!(
            table,
            "{count:>10} {pace:<6}{target:<20}{acked:>10}{p50:>10}{p99:>10}{cpu:>12}  {runs}"
        );
        notes.extend(point.conditions().map(|it| format!("{target}, {}, {pace}: {it}\n", point.count)));
    }
    format!("{table}\n{notes}")
}
