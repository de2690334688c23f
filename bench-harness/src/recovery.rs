//! The `recovery` command: measures the time until a broker serves, both with no data and after it was killed
//! under load.
//!
//! A kill stops the process, not the host, so data in the page cache survives. All acknowledged records must
//! survive too; lost ones are counted.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::records::batch::BatchHeader;
use serde::{Deserialize, Serialize};

use crate::client::admin::Admin;
use crate::client::connection::Connection;
use crate::client::error::ClientError;
use crate::clock;
use crate::conditions::fixed;
use crate::conditions::isr_watch::IsrWatch;
use crate::failure::Failure;
use crate::figure::{self, Figure};
use crate::heading::FileHeader;
use crate::markdown::escaped;
use crate::number;
use crate::random::Random;
use crate::result::{ClusterFacts, TargetFacts};
use crate::runner::{self, Turn};
use crate::session::{Session, SessionArgs};
use crate::target::{RunningBroker, Target};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  millstream-bench recovery --target millstream --target kafka
  millstream-bench recovery --target kafka --gib 10 --partitions 100 --cold --scratch /mnt/nvme")]
pub(crate) struct Args {
    /// Target to measure, as in `compare`; may be repeated
    #[arg(long = "target", short, required = true, value_name = "TARGET")]
    targets: Vec<String>,
    /// Amount of data to write before the broker is killed
    #[arg(long, default_value_t = 1.0, value_name = "GIB", value_parser = number::gibibytes)]
    gib: f64,
    /// Number of partitions to spread the data over
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    /// Number of times each target is started, filled, killed and restarted
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Drop the page cache before the restart, as after a reboot (requires root)
    #[arg(long)]
    cold: bool,
    #[command(flatten)]
    grounds: SessionArgs,
}

pub(crate) fn main(args: &Args) -> Result<(), Failure> {
    let targets = Target::parse_all(&args.targets)?;
    if !(args.gib > 0.0 && args.gib <= 16_384.0) {
        return Err(Failure::usage("--gib must be greater than 0 and at most 16384"));
    }
    if let Some(target) = targets.iter().find(|target| target.file.start.is_none()) {
        return Err(Failure::usage(format!(
            "{}: recovery cannot kill an external broker; use a target with a [start] section",
            target.label
        )));
    }
    targets.iter().try_for_each(Target::check_fresh)?;
    targets.iter().try_for_each(Target::check_installed)?;
    let session = args.grounds.session("recovery")?;
    let mut documents: Vec<Document> =
        targets.iter().map(|target| Document::new(target, args, &session)).collect();
    let record = |documents: &mut Vec<Document>, Turn { round, target }| {
        let document = &mut documents[target];
        match measure(&session, &targets[target], args, round) {
            Ok((facts, times)) => {
                document.target = facts;
                document.rounds.push(times);
            }
            Err(failure) => {
                eprintln!("  {failure}");
                document.troubles.push(format!("round {round}: {failure}"));
            }
        }
    };
    let save = |documents: &Vec<Document>| {
        let mut begun = documents.iter().filter(|it| it.rounds.len() + it.troubles.len() > 0);
        begun.try_for_each(|it| session.write(&format!("recovery-{}.json", it.target.name), it).map(drop))
    };
    runner::run_rounds(&mut documents, args.rounds, &runner::labels(&targets), record, save)?;
    let markdown = markdown(&documents);
    println!("{markdown}");
    session.write_text("recovery.md", &markdown)?;
    eprintln!("results are in {}", session.output.display());
    check_results(&documents)
}

/// The contents of `recovery-TARGET.json`.
#[derive(Serialize)]
struct Document {
    #[serde(flatten)]
    heading: FileHeader,
    target: TargetFacts,
    gib: f64,
    partitions: i32,
    cold: bool,
    rounds: Vec<RoundResult>,
    /// The errors of rounds that failed.
    troubles: Vec<String>,
}

/// The results of one round. Times count from the start of the broker's process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RoundResult {
    #[serde(rename = "empty_answer_ms")]
    pub(crate) empty_response_ms: f64,
    pub(crate) empty_first_ack_ms: f64,
    pub(crate) filled_bytes: u64,
    fill_mib_per_s: f64,
    #[serde(rename = "killed_answer_ms")]
    pub(crate) killed_response_ms: f64,
    /// Until the first partition acknowledges a record.
    pub(crate) killed_first_ack_ms: f64,
    /// Until all partitions have acknowledged a record.
    pub(crate) killed_all_ack_ms: f64,
    /// Acknowledged records that are missing after the restart.
    pub(crate) lost: u64,
    cluster: Option<ClusterFacts>,
}

impl Document {
    fn new(target: &Target, args: &Args, session: &Session) -> Self {
        Self {
            heading: FileHeader::of("recovery", session.machine.clone()),
            target: TargetFacts { name: target.label.clone(), ..TargetFacts::default() },
            gib: args.gib,
            partitions: args.partitions,
            cold: args.cold,
            rounds: Vec::new(),
            troubles: Vec::new(),
        }
    }
}

fn measure(
    session: &Session,
    target: &Target,
    args: &Args,
    round: u32,
) -> Result<(TargetFacts, RoundResult), Failure> {
    let failed = |error: ClientError| Failure::failed(format!("{}: {error}", target.label));
    let limits = &target.limits(&session.limits);
    let mut running = session.start(target, limits, &format!("{round}-{}", target.label))?;
    let mut facts = running.facts().clone();
    let mut times = RoundResult { empty_response_ms: start_up_ms(&running), ..RoundResult::default() };
    let ready_at = Instant::now();
    let mut admin = Admin::new(&facts.bootstrap, running.security(), TIMEOUT);
    admin.create_one(TOPIC, args.partitions, fixed::DEFAULT_REPLICATION).map_err(failed)?;
    first_acks(&running, 1, |_, _| {}).map_err(failed)?;
    times.empty_first_ack_ms = times.empty_response_ms + ready_at.elapsed().as_secs_f64() * 1e3;
    first_acks(&running, args.partitions, |_, _| {}).map_err(failed)?;
    let topics = [TOPIC.to_owned()];
    facts.observe_fsync(admin.fsync_policy(&topics)).map_err(Failure::failed)?;
    let cluster = fixed::cluster_of(&mut admin, TOPIC, None);
    let isr_watch = IsrWatch::start(&admin, &topics, clock::now_ns());

    let load = Filler::start(running.connect(TIMEOUT).map_err(failed)?, args.partitions);
    let started = Instant::now();
    times.filled_bytes = load
        .wait_for((args.gib * GIB) as u64)
        .map_err(|why| Failure::failed(format!("{}: {why}", target.label)))?;
    times.fill_mib_per_s = times.filled_bytes as f64 / started.elapsed().as_secs_f64() / MIB;
    // Kill under load: the filler keeps writing until its connection closes.
    running.kill()?;
    let ends = load.thread.join().expect("the filler does not panic");
    times.cluster = cluster.map(|it| ClusterFacts { isr_min: isr_watch.finish().or(it.isr_min), ..it });
    if args.cold {
        drop_caches()
            .map_err(|error| Failure::failed(format!("--cold: /proc/sys/vm/drop_caches: {error}")))?;
    }

    let started = Instant::now();
    running.restart(limits)?;
    times.killed_response_ms = start_up_ms(&running);
    let all = first_acks(&running, args.partitions, |partition, base_offset| {
        if times.killed_first_ack_ms == 0.0 {
            times.killed_first_ack_ms = started.elapsed().as_secs_f64() * 1e3;
        }
        // The new record's offset shows how many records survived.
        times.lost += u64::try_from(ends[partition as usize] - base_offset).unwrap_or(0);
    });
    all.map_err(failed)?;
    times.killed_all_ack_ms = started.elapsed().as_secs_f64() * 1e3;
    if let Err(failure) = running.stop() {
        eprintln!("warning: {failure}");
    }
    eprintln!("  first acknowledgement {:.0} ms after the restart", times.killed_first_ack_ms);
    Ok((facts, times))
}

fn start_up_ms(running: &RunningBroker) -> f64 {
    running.facts().start_up_us.unwrap_or(0) as f64 / 1e3
}

/// Produces one record to each partition, retrying until it is acknowledged. Calls `on_ack` with the
/// partition and offset.
fn first_acks(
    broker: &RunningBroker,
    partitions: i32,
    mut on_ack: impl FnMut(i32, i64),
) -> Result<(), ClientError> {
    let batch = batch(1);
    let started = Instant::now();
    let mut waiting: Vec<i32> = (0..partitions).collect();
    let mut client = broker.connect(TIMEOUT)?;
    loop {
        let mut left = Vec::new();
        let mut last = None;
        for partition in waiting {
            match client.produce(TOPIC, partition, batch.clone()) {
                Ok(base_offset) => on_ack(partition, base_offset),
                Err(error) => {
                    last = Some(error);
                    left.push(partition);
                    // Reconnect, so that a late response is not mistaken for the next request's.
                    client = broker.connect(TIMEOUT)?;
                }
            }
        }
        let Some(error) = last else { return Ok(()) };
        if started.elapsed() >= TIMEOUT {
            return Err(error);
        }
        waiting = left;
        thread::sleep(Duration::from_millis(1));
    }
}

/// A thread that produces at maximum rate until its connection fails.
struct Filler {
    bytes: Arc<AtomicU64>,
    /// Returns the offset after the last acknowledged record, by partition.
    thread: thread::JoinHandle<Vec<i64>>,
}

impl Filler {
    fn start(mut client: Connection, partitions: i32) -> Self {
        let batch = batch(BATCH_RECORDS);
        let bytes = Arc::new(AtomicU64::new(0));
        let counted = bytes.clone();
        let thread = thread::spawn(move || {
            let mut ends = vec![0; partitions as usize];
            let mut in_flight = VecDeque::new();
            let outcome = (0..partitions).cycle().skip(1).try_for_each(|partition| {
                in_flight.push_back(client.send_batch(TOPIC, partition, batch.clone())?);
                if in_flight.len() == IN_FLIGHT
                    && let Some(oldest) = in_flight.pop_front()
                {
                    let (partition, base_offset) = client.receive_ack(oldest)?;
                    ends[partition as usize] = base_offset + i64::from(BATCH_RECORDS);
                    counted.fetch_add(batch.len() as u64, Ordering::Relaxed);
                }
                Ok(())
            });
            outcome.unwrap_or_else(|why: ClientError| eprintln!("  the load has ended: {why}"));
            ends
        });
        Self { bytes, thread }
    }

    /// Waits until `bytes` have been acknowledged, and returns the actual number.
    fn wait_for(&self, bytes: u64) -> Result<u64, String> {
        let (mut last, mut last_at) = (0, Instant::now());
        loop {
            let now = self.bytes.load(Ordering::Relaxed);
            if now >= bytes {
                return Ok(now);
            }
            if now > last {
                (last, last_at) = (now, Instant::now());
            }
            if self.thread.is_finished() || last_at.elapsed() > TIMEOUT {
                return Err(format!("filling the broker stopped after {now} of {bytes} bytes"));
            }
            thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Builds a batch of incompressible 1 KiB records.
fn batch(records: i32) -> Bytes {
    let mut random = Random::new(0);
    let mut values = vec![vec![0; RECORD_BYTES]; records as usize];
    values.iter_mut().for_each(|value| random.fill(value));
    crate::client::batch::of_values(BatchHeader::default(), &values)
}

fn drop_caches() -> io::Result<()> {
    rustix::fs::sync();
    fs::write("/proc/sys/vm/drop_caches", "3")
}

fn markdown(documents: &[Document]) -> String {
    type Of = fn(&RoundResult) -> f64;
    let rows: [(&str, &str, Of); 7] = [
        ("empty: first response", "ms", |times| times.empty_response_ms),
        ("empty: first record acknowledged", "ms", |times| times.empty_first_ack_ms),
        ("filled at", "MiB/s", |times| times.fill_mib_per_s),
        ("killed: first response", "ms", |times| times.killed_response_ms),
        ("killed: first record acknowledged", "ms", |times| times.killed_first_ack_ms),
        ("killed: a record acknowledged in each partition", "ms", |times| times.killed_all_ack_ms),
        ("acknowledged and lost, at most", "records", |times| times.lost as f64),
    ];
    let mut text = figure::markdown_head(&Vec::from_iter(documents.iter().map(|it| it.target.name.clone())));
    for (name, unit, of) in rows {
        let cell = |it: &Document| figure::cell(Figure::of(it.rounds.iter().map(of)).as_ref());
        text += &figure::markdown_row(name, unit, documents.iter().map(cell));
    }
    if let Some(document) = documents.first() {
        let cold = if document.cold { ", page cache emptied after the kill" } else { "" };
        let (gib, partitions) = (document.gib, document.partitions);
        let _ = write!(text, "\n\nMedian [min … max]; {gib} GiB in {partitions} partitions{cold}.\n");
    }
    for document in documents {
        for trouble in &document.troubles {
            let _ = write!(text, "\nNot counted: {}, {}\n", escaped(&document.target.name), escaped(trouble));
        }
    }
    for Document { target, rounds, .. } in documents {
        let line = format!("Conditions of {}: {}.", target.name, conditions(rounds, target));
        let _ = writeln!(text, "\n{}", escaped(&line));
    }
    text
}

pub(crate) fn conditions(rounds: &[RoundResult], target: &TargetFacts) -> String {
    fixed::describe(Some(BATCH_RECORDS.into()), fixed::combined(rounds.iter().map(|it| it.cluster)), target)
}

fn check_results(documents: &[Document]) -> Result<(), Failure> {
    let unfinished: usize = documents.iter().map(|document| document.troubles.len()).sum();
    let lost: u64 = documents.iter().flat_map(|document| &document.rounds).map(|times| times.lost).sum();
    match (unfinished, lost) {
        (0, 0) => Ok(()),
        (0, lost) => Err(Failure::failed(format!("recovery: {lost} acknowledged records are lost"))),
        (unfinished, _) => Err(Failure::failed(format!("recovery: incomplete: {unfinished} rounds failed"))),
    }
}

const TOPIC: &str = "millstream-bench-recovery";
const RECORD_BYTES: usize = 1024;
/// Keeps a batch below 1 MiB, the brokers' default size limit.
const BATCH_RECORDS: i32 = 512;
const IN_FLIGHT: usize = 8;
/// Long enough for a broker that scans its logs before it accepts records.
const TIMEOUT: Duration = Duration::from_secs(600);
const MIB: f64 = 1_048_576.0;
const GIB: f64 = 1_073_741_824.0;

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::records::batch::BatchView;

    fn document(rounds: Vec<RoundResult>, troubles: Vec<String>) -> Document {
        Document {
            heading: FileHeader::of("recovery", serde_json::Value::Null),
            target: TargetFacts { name: "a".into(), ..TargetFacts::default() },
            gib: 1.0,
            partitions: 8,
            cold: false,
            rounds,
            troubles,
        }
    }

    #[test]
    fn filler_batches_are_valid_and_below_the_size_limit() {
        let bytes = batch(BATCH_RECORDS);
        assert!(bytes.len() < 1 << 20);
        let view = BatchView::parse(&bytes).unwrap();
        assert!(view.verify_crc().is_ok() && view.count() == BATCH_RECORDS);
    }

    #[test]
    fn summary_states_its_conditions() {
        let cluster = Some(ClusterFacts { brokers: 3, replicas: 2, ..ClusterFacts::default() });
        let text = markdown(&[document(vec![RoundResult { cluster, ..RoundResult::default() }], vec![])]);
        let expected = "a: no keys, 512 records per batch, 2 replicas, 3 brokers, fsync: unknown";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn lost_records_and_failed_rounds_are_failures() {
        let round = |lost| RoundResult { killed_first_ack_ms: 40.0, lost, ..RoundResult::default() };
        assert_eq!(check_results(&[document(vec![round(0)], vec![])]), Ok(()));
        let lossy = document(vec![round(0), round(3)], vec![]);
        assert!(check_results(&[lossy]).unwrap_err().to_string().contains("3 acknowledged"));
        let unfinished = document(vec![], vec!["round 1: it died".into()]);
        let text = markdown(std::slice::from_ref(&unfinished));
        assert!(text.contains("Not counted: a, round 1: it died"), "{text}");
        assert!(check_results(&[unfinished]).is_err());
        let text = markdown(&[document(vec![round(0), round(2), round(0)], vec![])]);
        assert!(text.contains("| killed: first record acknowledged | ms | 40.0 |"), "{text}");
        assert!(text.contains("| acknowledged and lost, at most | records | 0 [0 … 2.00] |"), "{text}");
    }

    #[test]
    fn summary_states_the_smallest_isr_of_all_rounds() {
        let round = |isr| RoundResult {
            cluster: Some(ClusterFacts { brokers: 3, replicas: 3, isr_min: Some(isr) }),
            ..RoundResult::default()
        };
        let text = markdown(&[document(vec![round(3), round(2)], vec![])]);
        assert!(text.contains("3 replicas (as few as 2 in sync)"), "{text}");
    }
}
