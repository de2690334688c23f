//! Compares sequential durable 4 KiB appends through a core's log with a bare io_uring loop, in alternating
//! rounds.
//!
//! Run `cargo bench -p reactor --bench durable_append -- [DIRECTORY [ROUNDS]]`. The last line is the median
//! ratio.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "benchmark code")]

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::runtime::Main;
use reactor::{Kind, Plan, host, start};
use storage::cache::TailCache;
use storage::commit_log::CommitLog;
use storage::disk::Class;
use storage::log::{Log, LogConfig, LogIdentity, Offsets, Stamp};

#[path = "raw/disk.rs"]
mod disk;

use disk::Measurement;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let dir = PathBuf::from(arguments.next().unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into()));
    let rounds: usize = arguments.next().map_or(7, |rounds| rounds.parse().unwrap());
    println!("{}", disk::TITLE);
    let path = dir.join("durable_append.probe");
    let file = disk::create_prewritten(&path);
    let mut ratios = Vec::new();
    for _round in 0..rounds {
        let raw = disk::run(&file, BATCH_BYTES, 1, true, TIME);
        raw.print("raw 4 KiB, depth 1, durable");
        let log = measure_log(&dir);
        log.print("log 4 KiB, one at a time, durable");
        ratios.push(log.per_second() / raw.per_second());
    }
    std::fs::remove_file(path).unwrap();
    ratios.sort_by(f64::total_cmp);
    println!("log / raw, appends per second: median {:.2} of {ratios:.2?}", ratios[ratios.len() / 2]);
}

/// Measures appends to a new log on a dedicated core.
fn measure_log(dir: &Path) -> Measurement {
    let dir = dir.join("durable_append.log");
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).unwrap();
    let measurement = Arc::new(Mutex::new(None));
    let result = measurement.clone();
    let main: Main = Arc::new(move || {
        let result = result.clone();
        Box::pin(async move { *result.lock().unwrap() = Some(append_for(TIME).await) })
    });
    let plan = Plan { kind: Kind::Ring, ..Plan::new(1, vec![dir.clone()]) };
    start(plan, main).unwrap().join().unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    measurement.lock().unwrap().take().unwrap()
}

async fn append_for(time: Duration) -> Measurement {
    let disk = host().disks().remove(0);
    let dir = LogIdentity { topic: "probe".to_owned(), partition: 0, topic_id: Uuid([1; 16]) };
    let cache = Rc::new(TailCache::new(16 << 20));
    let commit_log = CommitLog::new(disk.clone(), 0, 1, host().random(), 32 << 20);
    commit_log.prepare().await.unwrap();
    let log = Log::open(disk, dir, LogConfig::default(), None, cache, host().wall_ms()).await.unwrap();
    log.commit_with(commit_log.clone());
    let batch = batch();
    // Warm up first: the raw loop also writes to an existing file whose blocks have already been written.
    for _ in 0..WARM_APPENDS {
        append(&log, &commit_log, &batch).await;
    }
    let mut times = Histogram::new(3).unwrap();
    let (start, cpu) = (Instant::now(), disk::cpu_us());
    while start.elapsed() < time {
        let started = Instant::now();
        append(&log, &commit_log, &batch).await;
        times.record(started.elapsed().as_nanos() as u64).unwrap();
    }
    Measurement { times, elapsed: start.elapsed(), cpu_us: disk::cpu_us() - cpu }
}

async fn append(log: &Rc<Log>, commit_log: &Rc<CommitLog>, batch: &[u8]) {
    let stamp = Stamp { leader_epoch: 0, log_append_time: None, offsets: Offsets::Assign };
    let appended = log.append(batch, stamp, host().wall_ms()).unwrap();
    log.flush().await;
    log.durable(appended.last_offset + 1).await.unwrap();
    if log.needs_maintenance() {
        host().spawn(Class::Background, log.maintain());
    }
    if commit_log.needs_maintenance() {
        let maintenance = commit_log.maintain();
        host().spawn(Class::Background, Box::pin(async { maintenance.await.unwrap() }));
    }
}

/// Builds a batch of exactly one block.
fn batch() -> Vec<u8> {
    let build = |bytes: usize| {
        let mut builder = BatchBuilder::new(BatchHeader::default());
        builder.append(0, None, Some(&vec![b'x'; bytes]), &[]).unwrap();
        builder.build().unwrap()
    };
    let overhead = build(BATCH_BYTES - 200).len() - (BATCH_BYTES - 200);
    let batch = build(BATCH_BYTES - overhead);
    assert_eq!(batch.len(), BATCH_BYTES);
    batch.to_vec()
}

const BATCH_BYTES: usize = 4096;
const TIME: Duration = Duration::from_secs(2);
const WARM_APPENDS: usize = 512;
