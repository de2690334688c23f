//! The `run` command: runs one workload against a running broker.

use std::path::PathBuf;
use std::time::Duration;

use crate::broker;
use crate::client::build_profile;
use crate::client::security::SecurityArgs;
use crate::cost::{CPU_SCOPE, MetricsUrl, Monitor, Sources};
use crate::failure::Failure;
use crate::load::{self, Client, Options};
use crate::number::{self, seconds};
use crate::report::closing::closing_lines;
use crate::result::{BrokerCost, CostSource, Outcome, Percentiles, RunResult, TargetFacts};
use crate::session::{prepare_output, write_json};
use crate::share::Part;
use crate::stop::Stop;
use crate::trial::MonitoringObserver;
use crate::workload::{self, Overrides, Workload};
use crate::{clock, machine};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A workload file, or the name of a built-in workload
    workload: String,
    /// Bootstrap servers, separated by commas
    #[arg(short, long, value_name = "HOST:PORT")]
    bootstrap: String,
    #[command(flatten)]
    security: SecurityArgs,
    /// Name of the broker in the result; defaults to its address. A report takes medians only over runs with
    /// the same label and address
    #[arg(long, value_name = "NAME")]
    label: Option<String>,
    /// Whether the brokers fsync before they acknowledge. The run is refused if their settings contradict it
    /// [default: from the settings of Millstream or Apache Kafka]
    #[arg(long, value_name = "POLICY", value_parser = ["every-ack", "os"])]
    fsync: Option<String>,
    /// Records per second; overrides the workload
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// How long to measure, as in 10s, 500ms or 2m; overrides the workload
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    duration: Option<f64>,
    /// Warm-up time before the measurement; overrides the workload
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    warm_up: Option<f64>,
    /// Random seed for arrivals, keys and payloads; overrides the workload
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    #[command(flatten)]
    overrides: Overrides,
    /// Run share I of a workload that N generators run together; `merge` combines their results
    #[arg(long, value_name = "I/N", requires_all = ["start_at", "output"])]
    share: Option<Part>,
    /// When the warm-up starts, in Unix seconds or as in 2030-01-31T12:00:00Z; the same for all shares
    #[arg(long, value_name = "TIME", value_parser = clock::parse_wall_ms)]
    start_at: Option<i64>,
    /// Number of producer threads, and of consumer threads. A producer uses one thread, and a consumer
    /// without a group up to one per partition [default: up to half of the CPUs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Busy-wait between records. Each producer thread uses a full CPU and keeps its schedule to within
    /// microseconds; for hosts with spare CPUs
    #[arg(long)]
    spin: bool,
    /// Kafka client that generates the load; results should not depend on it
    #[arg(long, value_enum, default_value = "own")]
    client: Client,
    /// Write the result to this file as JSON
    #[arg(short, long, value_name = "FILE.json")]
    output: Option<PathBuf>,
    /// Survive broker restarts, read all records back at the end, and report acknowledged records that are
    /// missing
    #[arg(long)]
    verify: bool,
    /// How long the broker may be unreachable before the run is aborted
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    outage_timeout: Option<f64>,
    /// Process IDs of the brokers on this host, to record their CPU and memory usage
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pid: Vec<u32>,
    /// Prometheus endpoints of the brokers on other hosts, one each, to record their CPU and memory usage
    #[arg(long, value_name = "URL,...", value_delimiter = ',', conflicts_with = "pid")]
    metrics: Vec<MetricsUrl>,
    /// The broker's data directory on this host, to describe its disk and measure its I/O and page cache
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Write per-second latency histograms to this file, as an HdrHistogram log
    #[arg(long, value_name = "FILE.hlog")]
    hlog: Option<PathBuf>,
}

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    let workload = load_with_overrides(&args)?;
    prepare_output(args.output.as_deref())?;
    let watch = start_monitor(&args)?;
    let stop = Stop::default();
    let options = Options {
        bootstrap: args.bootstrap,
        security: args.security.load()?,
        client: args.client,
        part: args.share,
        start_at_ms: args.start_at,
        verify: args.verify,
        outage_timeout: args.outage_timeout.map(Duration::from_secs_f64),
        threads: args.threads.map(usize::from),
        spin: args.spin,
        hlog: args.hlog,
        command: std::env::args().collect(),
        // The monitor stops the load when a process exits, but a cluster outlives one of its nodes.
        stop: if args.pid.len() > 1 { Stop::default() } else { stop.clone() },
        target: TargetFacts {
            name: args.label.unwrap_or_default(),
            pid: args.pid.first().copied(),
            fsync: args.fsync,
            ..TargetFacts::default()
        },
    };
    if let Some(start_ms) = args.start_at {
        eprintln!("start time: {}", number::date(start_ms));
    }
    let mut observer = MonitoringObserver::new(watch, &workload, &workload.name, &stop);
    let mut result = load::run(&workload, &options, &mut observer)?;
    result.broker = observer.finish(&result.records);
    result.target.build_profile = build_profile::detect(&options.bootstrap, &options.security);
    result.machine = machine::facts(args.data_dir.as_deref());
    if let Some(path) = &args.output {
        write_json(path, &result)?;
    }
    conclude(&result)
}

/// Prints the summary, and fails unless the run is valid.
pub(crate) fn conclude(result: &RunResult) -> Result<(), Failure> {
    print!("{}", printed(result));
    if let Some(warning) = result.target.build_warning() {
        eprintln!("warning: {warning}");
    }
    match &result.outcome {
        Outcome::Valid => Ok(()),
        Outcome::Invalid { why } => Err(Failure::failed(format!("the run is invalid: {why}"))),
        Outcome::Incomplete { why } => Err(Failure::failed(format!("the run is incomplete: {why}"))),
    }
}

pub(crate) fn printed(result: &RunResult) -> String {
    // A share sees the brokers' cost of the entire load, but only its own records.
    let broker = result.broker.clone().filter(|_| result.share.is_none());
    let shown = RunResult { broker, ..result.clone() };
    format!("{}{}{}", summary(&shown), closing_lines(&shown), share_note(&shown).unwrap_or_default())
}

fn start_monitor(args: &Args) -> Result<Monitor, Failure> {
    let (pids, metrics, directory) = (args.pid.clone(), args.metrics.clone(), args.data_dir.clone());
    let watch = Monitor::start(Sources { pids, metrics, directory });
    if watch.has_exited() {
        return Err(broker::no_such_process(&args.pid));
    }
    Ok(watch)
}

fn load_with_overrides(args: &Args) -> Result<Workload, Failure> {
    let mut workload = workload::load(&args.workload)?;
    workload.duration_s = args.duration.unwrap_or(workload.duration_s);
    workload.warm_up_s = args.warm_up.unwrap_or(workload.warm_up_s);
    workload.seed = args.seed.unwrap_or(workload.seed);
    workload.produce.rate = args.rate.or(workload.produce.rate);
    args.overrides.apply(workload)
}

fn summary(result: &RunResult) -> String {
    let records = &result.records;
    let generator = &result.generator;
    let mut text = format!(
        "{}: {:.0} records/s acknowledged ({:.1} MiB/s), {:.0}/s delivered\n",
        result.workload.name, records.acked_per_s, records.acked_mib_per_s, records.delivered_per_s
    );
    text += &format!(
        "records     sent {}  again {}  acked {}  failed {}  delivered {}  lost {}  duplicated {}  reordered {}  \
         corrupted {}\n",
        records.sent,
        records.retried,
        records.acked,
        records.failed,
        records.delivered,
        records.lost,
        records.duplicated,
        records.reordered,
        records.corrupted
    );
    if !result.why_reordered().is_empty() {
        text += &format!("reordered  {}\n", result.why_reordered());
    }
    if records.unread > 0 {
        text += &format!("unread      {} records, so end-to-end latency is left out\n", records.unread);
    }
    if let Some(latency) = &result.latency {
        text += &row("ack", &latency.ack);
        // Only the merge knows the error of the other shares' clocks.
        let end_to_end = latency.end_to_end.as_ref().filter(|_| result.share.is_none());
        text += &end_to_end.map(|it| row("end to end", it)).unwrap_or_default();
    }
    text += &generator.lag.as_ref().map(|lag| row("own lag", lag)).unwrap_or_default();
    text += &generator.reading_lag.as_ref().map(|lag| row("own reading", lag)).unwrap_or_default();
    text += &format!(
        "generator   {} threads, {:.2} s user, {:.2} s system, {:.0} records per CPU second\n",
        generator.threads, generator.user_s, generator.system_s, generator.records_per_cpu_s
    );
    text += &broker_line(result);
    text += &result.all_cpus.map_or_else(String::new, |cpus| {
        format!("all CPUs    {:.0} % busy, {:.1} % stolen\n", cpus.busy * 100.0, cpus.steal * 100.0)
    });
    text.extend(result.broker.as_ref().map(|_| format!("{CPU_SCOPE}\n")));
    text
}

fn broker_line(result: &RunResult) -> String {
    let per_record = |cost: &BrokerCost| match result.workload.produce.producers {
        0 => {
            let us = (cost.user_s + cost.system_s) * 1e6 / result.records.measured_delivered.max(1) as f64;
            format!("{us:.2} µs per delivered record")
        }
        _ => format!("{:.2} µs per record", cost.cpu_us_per_record),
    };
    let is_watch = |word: &String| word.starts_with("--pid") || word.starts_with("--metrics");
    match &result.broker {
        Some(cost) if cost.source == CostSource::Metrics => scraped_cost(cost, &per_record(cost)),
        Some(cost) => format!(
            "broker      {:.2} s user, {:.2} s system, {}, {:.0} MiB peak resident\n",
            cost.user_s,
            cost.system_s,
            per_record(cost),
            cost.peak_resident_bytes as f64 / f64::from(1 << 20)
        ),
        None if result.share.is_some() => String::new(),
        None if result.command.iter().any(is_watch) => {
            "broker      resource usage not measured; the attempt failed\n".to_owned()
        }
        None => "broker      resource usage not measured; pass --pid or --metrics to measure it\n".to_owned(),
    }
}

fn scraped_cost(cost: &BrokerCost, per_record: &str) -> String {
    format!(
        "broker      {:.2} s of CPU, {per_record}, {:.0} MiB resident, from the metrics of {}{}\n",
        cost.user_s,
        cost.resident_bytes as f64 / f64::from(1 << 20),
        number::with_noun(cost.scraped_brokers.unwrap_or(0), "broker"),
        cost.cores.map(|cores| format!(" with {}", number::with_noun(cores, "core"))).unwrap_or_default()
    )
}

fn share_note(result: &RunResult) -> Option<String> {
    if let Some(share) = &result.share {
        return Some(format!(
            "This is share {}. Only `merge` accounts for every record and the brokers' cost.\n",
            share.part
        ));
    }
    let is_left_out = result.workload.consume.consumers > 0 && result.latency.as_ref()?.end_to_end.is_none();
    (is_left_out && result.records.unread == 0)
        .then(|| "End-to-end latency is left out: the error of a generator's clock is unknown.\n".into())
}

fn row(name: &str, it: &Percentiles) -> String {
    // At the peak, a slow broker may get no further than the records that were queued in the warm-up.
    if it.count == 0 {
        return format!("{name:<11} no samples\n");
    }
    let ms = |us: f64| us / 1e3;
    format!(
        "{name:<11} p50 {:.3}  p90 {:.3}  p99 {:.3}  p99.9 {:.3}  p99.99 {:.3}  max {:.3} ms\n",
        ms(it.p50_us),
        ms(it.p90_us),
        ms(it.p99_us),
        ms(it.p99_9_us),
        ms(it.p99_99_us),
        ms(it.max_us)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_measured_is_not_shown_as_zero() {
        let mut result = RunResult { broker: None, ..crate::result::tests::result() };
        assert!(broker_line(&result).contains("pass --pid"));
        result.command.push("--metrics".into());
        assert!(!broker_line(&result).contains("pass --pid"));
        result.broker = Some(BrokerCost { user_s: 2.0, ..BrokerCost::default() });
        (result.workload.produce.producers, result.records.measured_delivered) = (0, 1_000_000);
        assert!(broker_line(&result).contains("2.00 µs per delivered record"));
        assert!(!row("ack", &crate::latency::percentiles(&crate::latency::histogram())).contains("p50"));
    }
}
