//! Measures sequential durable 4 KiB appends through a core's log.
//!
//! Run `cargo bench -p reactor --bench durable_append -- [DIRECTORY [ROUNDS]]`. `millstream-bench raw disk`
//! measures the disk alone.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "benchmark code")]

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::runtime::Main;
use reactor::{Kind, Plan, host, start};
use rustix::time::{ClockId, clock_gettime};
use storage::cache::TailCache;
use storage::commit_log::{CommitLog, Limits, Options};
use storage::disk::Class;
use storage::log::{Log, LogConfig, LogIdentity, Offsets, Stamp};

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let dir = PathBuf::from(arguments.next().unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into()));
    let rounds: usize = arguments.next().map_or(7, |rounds| rounds.parse().unwrap());
    println!("   p50 us    p99 us     ops/s  CPU us/op");
    for _round in 0..rounds {
        measure_log(&dir);
    }
}

/// Measures appends to a new log on a dedicated core.
fn measure_log(dir: &Path) {
    let dir = dir.join("durable_append.log");
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).unwrap();
    let main: Main = Arc::new(|| Box::pin(append_for(TIME)));
    let plan = Plan { kind: Kind::Ring, ..Plan::new(1, vec![dir.clone()]) };
    start(plan, main).unwrap().join().unwrap();
    std::fs::remove_dir_all(dir).unwrap();
}

async fn append_for(time: Duration) {
    let disk = host().disks().remove(0);
    let dir = LogIdentity { topic: "probe".to_owned(), partition: 0, topic_id: Uuid([1; 16]) };
    let cache = Rc::new(TailCache::new(16 << 20));
    let limits = Limits { file_bytes: 32 << 20, ..Limits::default() };
    let commit_log = CommitLog::new(disk.clone(), (0, 1), host().random(), limits, Options::default());
    commit_log.prepare().await.unwrap();
    let log = Log::open(disk, dir, LogConfig::default(), None, cache, host().wall_ms()).await.unwrap();
    log.commit_with(commit_log.clone());
    let batch = batch();
    // Warm up first: `raw disk` also writes to an existing file whose blocks have already been written.
    for _ in 0..WARM_APPENDS {
        append(&log, &commit_log, &batch).await;
    }
    let mut times = Histogram::<u64>::new(3).unwrap();
    let (start, cpu) = (Instant::now(), cpu_us());
    while start.elapsed() < time {
        let started = Instant::now();
        append(&log, &commit_log, &batch).await;
        times.record(started.elapsed().as_nanos() as u64).unwrap();
    }
    let [p50, p99] = [0.5, 0.99].map(|quantile| times.value_at_quantile(quantile) as f64 / 1e3);
    let appends = times.len() as f64;
    let rate = appends / start.elapsed().as_secs_f64();
    println!("{p50:>9.1} {p99:>9.1} {rate:>9.0} {:>10.1}", (cpu_us() - cpu) / appends);
}

fn cpu_us() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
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
