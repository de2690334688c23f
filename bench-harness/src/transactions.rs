//! The `transactions` command: many producers write in transactions, optionally as consume-transform-produce.
//! It measures throughput, commit latency and broker cost, then verifies that `read_committed` consumers see
//! exactly the committed records.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use serde::Serialize;

use self::producer::{Producer, ProducerStats};
use self::routes::Routes;
use crate::broker::{BrokerArgs, Usage};
use crate::caveat::{self, Caveat, KEPT_UP_MIN};
use crate::client::admin::{Admin, TopicSet};
use crate::client::error::ClientError;
use crate::client::security::Security;
use crate::clock;
use crate::conditions::fixed::{self, DEFAULT_REPLICATION};
use crate::conditions::isr_watch::IsrWatch;
use crate::cost::CPU_SCOPE;
use crate::failure::Failure;
use crate::latency;
use crate::load::{Observer, raise_open_file_limit};
use crate::machine::{CpuTimes, CpuUtilization};
use crate::markdown::escaped;
use crate::number;
use crate::number::seconds;
use crate::result::{ClusterFacts, Percentiles, TargetFacts};
use crate::stop;

pub(crate) mod as_run;
mod producer;
mod read_back;
mod routes;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  millstream-bench transactions --bootstrap HOST:9092 --producers 50 --pid 4242
  millstream-bench transactions --target kafka,fsync=os,label=kafka-default --consume --output kafka.json
  millstream-bench transactions --bootstrap HOST:9092 --rate 500 --aborts 10")]
pub(crate) struct Args {
    #[command(flatten)]
    which: BrokerArgs,
    #[command(flatten)]
    load: Load,
    /// Write the result to this file as JSON
    #[arg(short, long, value_name = "FILE.json")]
    output: Option<PathBuf>,
}

/// The producers' workload.
#[derive(Clone, Debug, Default, clap::Args, Serialize)]
pub(crate) struct Load {
    /// Number of producers, each with its own transactional ID and connections
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    producers: u32,
    /// Records per transaction
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    records: u32,
    /// Size of a record
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = record_size)]
    size: u32,
    /// Partitions of the topic; a transaction's records are spread over them round-robin
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    partitions: u32,
    /// Percentage of transactions to abort
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=99))]
    aborts: u32,
    /// Transactions per second over all producers; defaults to the maximum rate
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// Consume as many records from an input topic per transaction, and commit the consumer offset in the
    /// transaction
    #[arg(long)]
    consume: bool,
    /// How long to measure
    #[arg(long, value_parser = seconds, default_value = "20s", value_name = "TIME")]
    #[serde(skip)]
    duration: f64,
    /// Warm-up time before the measurement
    #[arg(long, value_parser = seconds, default_value = "8s", value_name = "TIME")]
    #[serde(skip)]
    warm_up: f64,
    #[arg(skip)]
    #[serde(skip)]
    topic_config: BTreeMap<String, String>,
}

fn record_size(text: &str) -> Result<u32, String> {
    let size = number::bytes::<u32>(text)?;
    (16..=1_000_000).contains(&size).then_some(size).ok_or_else(|| format!("{size} is not in 16..=1000000"))
}

/// The start of the warm-up, and the start and end of the measurement window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PhaseTimes {
    start_ns: i64,
    measured_ns: i64,
    until_ns: i64,
}

#[derive(Serialize)]
struct Document {
    target: TargetFacts,
    load: Load,
    /// The length of the measurement window.
    seconds: f64,
    committed: u64,
    committed_per_s: f64,
    aborted: u64,
    /// The latency from a transaction's scheduled start to its EndTxn response.
    transaction: Percentiles,
    /// The latency of the EndTxn request alone.
    commit: Percentiles,
    /// Responses that caused a retry, by error name.
    again: BTreeMap<String, u64>,
    all_cpus: Option<CpuUtilization>,
    broker: Option<Usage>,
    /// Why the run is invalid: committed records were missing or unread, or unexpected ones were visible.
    wrong: Option<String>,
    cluster: Option<ClusterFacts>,
    caveats: Vec<Caveat>,
    #[serde(skip)]
    throttled_ms: u64,
    /// All transactions, including those of the warm-up.
    #[serde(skip)]
    ended: u64,
}

const TIMEOUT: Duration = Duration::from_secs(30);
/// Connections per broker that are not a producer's, with room for the other open files.
const SPARE_CONNECTIONS: u32 = 16;

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let document = args.which.measure("transactions", args.output.as_deref(), |broker| {
        let mut meter = broker.meter()?;
        let document = measure(&args.load, &broker.facts, &broker.security, &mut meter.watch)?;
        Ok(Document { broker: meter.finish(document.committed + document.aborted), ..document })
    })?;
    print!("{}", markdown(&document));
    match document.wrong {
        None => Ok(()),
        Some(why) => Err(Failure::failed(format!("transactions: {why}"))),
    }
}

/// Leaves the broker's cost to the observer.
fn measure(
    load: &Load,
    target: &TargetFacts,
    security: &Security,
    observer: &mut dyn Observer,
) -> Result<Document, Failure> {
    let failed = |error: ClientError| Failure::failed(format!("transactions: {error}"));
    let mut admin = Admin::new(&target.bootstrap, security, TIMEOUT);
    let run = clock::wall_ms();
    let mut topics = TopicSet { names: vec![format!("transactions-{run}")], partitions: load.partitions };
    if load.consume {
        topics.names.push(format!("transactions-{run}-input"));
    }
    admin
        .retry(TIMEOUT, |admin| admin.create(&topics, DEFAULT_REPLICATION, &load.topic_config))
        .map_err(failed)?;
    let mut routes = Routes::find(&mut admin, &topics).map_err(failed)?;
    let mut target = target.clone();
    target.observe_topics(&load.topic_config, admin.fsync_policy(&topics.names)).map_err(Failure::failed)?;
    raise_open_file_limit(u64::from(load.producers + SPARE_CONNECTIONS) * u64::from(admin.brokers()))
        .map_err(|error| Failure::failed(error.to_string()))?;
    if let Some(input) = topics.names.get(1) {
        producer::fill(&mut routes.connect().map_err(failed)?, input, load).map_err(failed)?;
    }
    let producers =
        (0..load.producers).map(|number| Producer::init(routes.connect()?, number, &topics, load));
    let producers = producers.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let measured_ns = clock::now_ns() + clock::from_seconds(load.warm_up);
    let isr_watch = IsrWatch::start(&admin, &topics.names[..1], measured_ns);
    let (stats, all_cpus) = run_producers(load, producers, observer).map_err(failed)?;
    let cluster = fixed::cluster_of(&mut admin, &topics.names[0], isr_watch.finish());
    observer.drained();
    let wrong = read_back::check(&mut routes, &topics.names[0], load, &stats).map_err(failed)?;
    if let Err(error) = admin.delete(&topics) {
        eprintln!("warning: {error}");
    }
    let sum = |of: fn(&ProducerStats) -> u64| stats.iter().map(of).sum::<u64>();
    let mut again = BTreeMap::new();
    for (error, count) in stats.iter().flat_map(|it| &it.retries) {
        *again.entry((*error).to_owned()).or_default() += count;
    }
    let (committed, aborted) = (sum(|it| it.committed), sum(|it| it.aborted));
    Ok(Document {
        target,
        load: load.clone(),
        seconds: load.duration,
        committed,
        committed_per_s: committed as f64 / load.duration,
        aborted,
        transaction: latency::percentiles_of_all(stats.iter().map(|it| &it.transaction)),
        commit: latency::percentiles_of_all(stats.iter().map(|it| &it.commit)),
        again,
        all_cpus,
        broker: None,
        wrong,
        cluster,
        caveats: caveats(load, &stats, cluster),
        ended: sum(|it| it.is_committed.len() as u64),
        throttled_ms: sum(|it| it.throttled_ms),
    })
}

fn run_producers(
    load: &Load,
    producers: Vec<Producer>,
    observer: &mut dyn Observer,
) -> Result<(Vec<ProducerStats>, Option<CpuUtilization>), ClientError> {
    let count = number::with_noun(load.producers, "producer");
    eprintln!("{count}; {} s of warm-up, then {} s", load.warm_up, load.duration);
    let start_ns = clock::now_ns();
    let measured_ns = start_ns + clock::from_seconds(load.warm_up);
    let times =
        PhaseTimes { start_ns, measured_ns, until_ns: measured_ns + clock::from_seconds(load.duration) };
    thread::scope(|scope| {
        let running: Vec<_> = producers.into_iter().map(|it| scope.spawn(move || it.run(times))).collect();
        wait_until(times.measured_ns);
        let before = CpuTimes::now();
        observer.measuring();
        wait_until(times.until_ns);
        observer.measured();
        let all_cpus = before.and_then(CpuTimes::until_now);
        let stats = running.into_iter().map(|it| it.join().expect("a producer does not panic"));
        Ok((stats.collect::<Result<Vec<_>, ClientError>>()?, all_cpus))
    })
}

fn caveats(load: &Load, stats: &[ProducerStats], cluster: Option<ClusterFacts>) -> Vec<Caveat> {
    // Each producer may have one transaction in flight when the window ends.
    let begun: u64 = stats.iter().map(|it| it.committed + it.aborted + 1).sum();
    let is_behind = load.rate.is_some_and(|rate| (begun as f64) < KEPT_UP_MIN * rate * load.duration);
    let throttled = stats.iter().any(|it| it.throttled_ms > 0).then_some(Caveat::Throttled);
    let shrunken = cluster.and_then(ClusterFacts::shrunken_isr).map(|_| Caveat::UnderReplicated);
    throttled.into_iter().chain(is_behind.then_some(Caveat::MissedRate)).chain(shrunken).collect()
}

/// Sleeps until `ns`, or until a stop is requested.
fn wait_until(ns: i64) {
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    while !stop::is_requested() && clock::now_ns() < ns {
        thread::sleep(clock::until(ns).min(POLL_INTERVAL));
    }
}

fn markdown(it: &Document) -> String {
    let load = &it.load;
    let consume = if load.consume { ", with consumed input" } else { "" };
    let mut text = format!(
        "## transactions: {}, {} of {} of {} bytes{consume}, {}\n\n| | | |\n|--|--|--:|\n",
        escaped(&it.target.title()),
        number::with_noun(load.producers, "producer"),
        number::with_noun(load.records, "record"),
        load.size,
        number::with_noun(load.partitions, "partition")
    );
    let mut row = |name: &str, unit: &str, value: f64| {
        let _ = writeln!(text, "| {name} | {unit} | {} |", number::plain(value));
    };
    row("committed", "1/s", it.committed_per_s);
    row("aborted", "1/s", it.aborted as f64 / it.seconds);
    for (name, times) in [("transaction", &it.transaction), ("commit", &it.commit)] {
        row(&format!("{name}, p50"), "ms", times.p50_us / 1e3);
        row(&format!("{name}, p99"), "ms", times.p99_us / 1e3);
        row(&format!("{name}, max"), "ms", times.max_us / 1e3);
    }
    if let Some(broker) = &it.broker {
        row("broker CPU", "µs/transaction", broker.cost.cpu_us_per_record);
        row("broker memory", "MiB", broker.cost.resident_bytes as f64 / 1_048_576.0);
    }
    if let Some(busy) = &it.all_cpus {
        row("all CPUs busy", "%", busy.busy * 100.0);
        row("CPU time stolen", "%", busy.steal * 100.0);
    }
    for (error, count) in &it.again {
        row(&format!("retried: {error}"), "responses", *count as f64);
    }
    if it.broker.is_some() {
        let _ = writeln!(text, "\n{CPU_SCOPE}");
    }
    let verdict = it.wrong.as_ref().map_or(
        "Verified: every committed record was read exactly once, and no other record.".to_owned(),
        |why| format!("Invalid run: {}.", escaped(why)),
    );
    let records_per_batch = f64::from(load.records) / f64::from(load.records.min(load.partitions));
    let conditions = fixed::describe(Some(records_per_batch), it.cluster, &it.target);
    let _ = writeln!(text, "\n{verdict}\n\nConditions: {}.", escaped(&conditions));
    if !it.caveats.is_empty() {
        let _ = writeln!(text, "\nMARKED: {}.", caveat::list(&it.caveats));
    }
    text
}
