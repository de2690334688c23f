//! Counts the device operations and memory that the write path uses on one core.

use std::cell::Cell;
use std::rc::Rc;

use storage::cache::TailCache;
use storage::commit_log::{CommitLog, Limits, Options, ScanOptions};
use storage::disk::memory::{Counters, EIO, ENOSPC, Executor, Fault, MemoryDisk, Operation};
use storage::group_commit::{FlushObserver, GroupCommit};
use storage::log::{Flushed, Log, LogConfig, LogIdentity, ReadOutcome, ReadRequest};

use super::dir;
use crate::support::leftovers::Leftovers;
use crate::support::world::{NOW_MS, batch, stamp};

#[derive(Default)]
pub(crate) struct Observer {
    batches: Cell<u64>,
}

impl FlushObserver for Observer {
    fn flush_began(&self) {}

    fn second_flush_began(&self) {}

    fn flush_ended(self: Rc<Self>, _: &Rc<Log>, flushed: Flushed) {
        self.batches.set(self.batches.get() + u64::from(flushed.batches));
    }
}

struct Core {
    disk: MemoryDisk,
    executor: Executor,
    commit_log: Rc<CommitLog>,
    group_commit: Rc<GroupCommit>,
    observer: Rc<Observer>,
    logs: Vec<Rc<Log>>,
    next: usize,
}

impl Core {
    /// Creates a core on which every log has its file, with preallocated space, and a lease.
    fn new(logs: i32, limits: Limits) -> Self {
        Self::on(MemoryDisk::new(1).immediate(), logs, limits)
    }

    fn on(disk: MemoryDisk, logs: i32, limits: Limits) -> Self {
        let executor = Executor::new(1);
        let commit_log = CommitLog::new(Rc::new(disk.clone()), (0, 1), 99, limits, Options::default());
        executor.block_on(commit_log.prepare()).unwrap();
        let cache = Rc::new(TailCache::new(32 << 20));
        let open = |partition| {
            let (dir, config) = (LogIdentity { partition, ..dir(0) }, LogConfig::default());
            let opening = Log::open(Rc::new(disk.clone()), dir, config, None, Rc::clone(&cache), NOW_MS);
            let log = executor.block_on(opening).unwrap();
            log.commit_with(Rc::clone(&commit_log));
            log
        };
        let (logs, group_commit): (Vec<_>, Rc<GroupCommit>) = ((0..logs).map(open).collect(), Rc::default());
        executor.spawn(group_commit.run());
        let mut core =
            Self { disk, executor, commit_log, group_commit, observer: Rc::default(), logs, next: 0 };
        (0..4).for_each(|_| core.produce(core.logs.len(), &batch(1, 10, NOW_MS)));
        core.disk.reset_counters();
        core
    }

    /// Simulates one produce request with a batch for each of the next logs, and a consumer that reads them.
    fn produce(&mut self, batches: usize, batch: &[u8]) {
        let logs: Vec<_> =
            (self.next..self.next + batches).map(|at| &self.logs[at % self.logs.len()]).collect();
        self.next += batches;
        let append = |log: &&Rc<Log>| {
            let appended = log.append(batch, stamp(), NOW_MS).unwrap();
            self.group_commit.schedule(log, self.observer.clone());
            appended.base_offset
        };
        let offsets: Vec<i64> = logs.iter().map(append).collect();
        self.executor.run();
        for log in logs.iter().filter(|log| log.needs_maintenance()) {
            self.executor.spawn(log.maintain());
        }
        self.maintenance();
        for (log, offset) in logs.iter().zip(offsets) {
            let ReadOutcome::Now(read) = log.read(ReadRequest::new(offset, 1, i64::MAX, true)) else {
                panic!("the read must be served from memory")
            };
            assert_eq!(read.unwrap().bytes, batch.len());
        }
    }

    fn maintenance(&self) {
        let maintenance = self.commit_log.maintain();
        self.executor.spawn(async { maintenance.await.unwrap() });
        self.executor.run();
    }

    /// Simulates one of two cores at 60,000 records of 1 KiB per second, with one request every millisecond.
    fn run_for_ms(&mut self, duration_ms: usize) -> Counters {
        let batch = batch(1, 1024, NOW_MS);
        self.disk.reset_counters();
        for ms in 1..=duration_ms {
            self.produce(30, &batch);
            if ms % 500 == 0 {
                self.commit_log.tick();
            }
        }
        self.disk.counters()
    }
}

fn fsyncs(counters: &Counters) -> u64 {
    counters.durable_writes + counters.of(Operation::Sync) + counters.of(Operation::SyncDir)
}

#[test]
#[ignore = "slow"]
fn writes_and_fsyncs_do_not_grow_with_the_number_of_partitions() {
    // The warm-up lasts until the commit log has reached its size, and each run until the entire file has
    // been reused.
    let [few, many] = [(4, 500, 1000), (500, 4500, 3500)].map(|(logs, warm_up_ms, duration_ms)| {
        let mut core = Core::new(logs, Limits::default());
        core.run_for_ms(warm_up_ms);
        let before = core.observer.batches.get();
        let counters = core.run_for_ms(duration_ms);
        assert_eq!(core.observer.batches.get() - before, 30 * duration_ms as u64);
        assert_eq!(counters.of(Operation::Read), 0);
        // Only index files go through the page cache, and each is renamed into place. Only the few logs grow
        // enough for an append to their offset index.
        let appends = if logs == 4 { 4 } else { 0 };
        assert_eq!(counters.page_cache_writes, counters.of(Operation::Rename) + appends);
        [counters.of(Operation::Write), fsyncs(&counters)].map(|count| count * 1000 / duration_ms as u64)
    });
    println!("writes and fsyncs a second: {few:?} with 4 logs, {many:?} with 500");
    // A busy log writes back in operations of 256 KiB, the size into which the ring splits larger ones.
    let write_backs = 30_000 * batch(1, 1024, NOW_MS).len() as u64 / (256 << 10);
    assert!((1000..1025 + write_backs).contains(&few[0]) && (1000..1100).contains(&few[1]), "{few:?}");
    assert!(many[0] < 1650 && 2 * many[1] <= 3 * few[1], "{many:?} against {few:?}");
}

#[test]
#[ignore = "slow"]
fn one_write_makes_the_appends_of_all_logs_durable() {
    let mut core = Core::new(1000, Limits::default());
    core.produce(1000, &batch(1, 100, NOW_MS));
    let counters = core.disk.counters();
    // Three tails are written in the background, one for each 48 KiB.
    assert_eq!((counters.total(), counters.durable_writes), (1 + 3, 1));
    assert_eq!(core.executor.waiting(), 1, "one task, however many logs");
    assert!(core.commit_log.unwritten_bytes() < 1000 * 600, "{}", core.commit_log.unwritten_bytes());
}

#[test]
fn large_appends_are_written_once() {
    let mut core = Core::new(4, Limits::default());
    let (batch, before) = (batch(1, 300_000, NOW_MS), core.commit_log.written());
    (0..10).for_each(|_| core.produce(4, &batch));
    assert_eq!(core.commit_log.written(), before);
    assert!(core.disk.counters().bytes_written < 41 * batch.len() as u64);
}

#[test]
fn write_backs_cost_one_fsync_per_few_megabytes() {
    let mut core = Core::new(1, Limits::default());
    let batch = batch(1, 100_000, NOW_MS);
    (0..40).for_each(|_| core.produce(1, &batch));
    core.disk.reset_counters();
    (0..160).for_each(|_| core.produce(1, &batch));
    // 16 MB, of which at most 4 MiB are written between two fsyncs. The others are for index files and regions.
    let fsyncs = core.disk.counters().of(Operation::Sync);
    assert!((4..=10).contains(&fsyncs), "{fsyncs} fsyncs");
}

#[test]
fn higher_load_bypasses_the_commit_log() {
    let committed = [2, 64].map(|batches| {
        let mut core = Core::new(batches as i32, Limits::default());
        let batch = batch(1, 50_000, NOW_MS);
        (0..5).for_each(|_| core.produce(batches, &batch));
        let before = core.commit_log.written().frames;
        core.produce(batches, &batch);
        core.commit_log.written().frames - before
    });
    assert_eq!(committed, [2, 0]);
}

#[test]
fn tails_stay_within_budget_without_write_back() {
    let core = Core::new(50, Limits { unwritten_bytes: 100_000, ..Limits::default() });
    let batch = batch(1, 1000, NOW_MS);
    let mut peak = 0;
    for log in core.logs.iter().cycle().take(1000) {
        log.append(&batch, stamp(), NOW_MS).unwrap();
        core.group_commit.schedule(log, core.observer.clone());
        core.executor.run();
        assert_eq!(log.durable_offset(), log.end_offset());
        peak = peak.max(core.commit_log.unwritten_bytes());
    }
    assert!((100_000..110_000).contains(&peak), "{peak}");
}

#[test]
#[ignore = "slow"]
fn logs_wait_for_a_busy_commit_log_instead_of_flooding_the_device() {
    let core = Core::on(MemoryDisk::new(1), 200, Limits { unwritten_bytes: 0, ..Limits::default() });
    for log in &core.logs {
        log.append(&batch(1, 100, NOW_MS), stamp(), NOW_MS).unwrap();
        core.group_commit.schedule(log, core.observer.clone());
    }
    let mut peak = 0;
    while core.executor.step() {
        let is_writing = |log: &&Rc<Log>| log.durable_offset() < log.end_offset() && !log.needs_flush();
        peak = peak.max(core.logs.iter().filter(is_writing).count());
    }
    assert_eq!(peak, 8);
    assert!(core.logs.iter().all(|log| log.durable_offset() == log.end_offset()));
}

#[test]
fn idle_tails_are_written_at_a_bounded_rate() {
    let mut core = Core::new(40, Limits::default());
    core.produce(40, &batch(1, 100, NOW_MS));
    let writes = [0; 4].map(|_| {
        core.disk.reset_counters();
        core.commit_log.tick();
        core.maintenance();
        core.disk.counters().total()
    });
    // The first write is that of the commit log's header.
    assert_eq!((writes, core.commit_log.unwritten_bytes()), ([1, 32, 8, 0], 0));
}

/// The limits are a tenth of the defaults, so these 500 logs stand for 5,000.
#[test]
#[ignore = "slow"]
fn the_writes_of_many_logs_follow_their_bytes() {
    let limits = Limits { file_bytes: 12 << 20, unwritten_bytes: 2400 << 10, ..Limits::default() };
    let limits = Limits { file_bytes_max: 1 << 30, unwritten_bytes_max: 1 << 30, ..limits };
    let mut core = Core::new(500, limits);
    core.commit_log.tick();
    core.run_for_ms(1500);
    let rounds = core.commit_log.written().rounds;
    // The file of 39 MiB is used once more.
    let (counters, mib) = (core.run_for_ms(1400), 41);
    let segment_writes = counters.of(Operation::Write) - (core.commit_log.written().rounds - rounds);
    assert!((20 * mib..=25 * mib).contains(&segment_writes), "{segment_writes} writes");
    assert!((1..=2 * mib).contains(&counters.of(Operation::Sync)), "{} fsyncs", counters.of(Operation::Sync));
    assert!(core.commit_log.unwritten_bytes() < 500 * (36 << 10));
    // Segments that were only synced with their filesystem hold what the reclaimed regions had.
    core.executor.kill();
    let (disk, executor) = (core.disk.crash(1), Executor::new(1));
    let (dir, cache) = (LogIdentity { partition: 7, ..dir(0) }, Rc::new(TailCache::new(0)));
    let log =
        executor.block_on(Log::open(Rc::new(disk.clone()), dir, LogConfig::default(), None, cache, NOW_MS));
    let (log, leftovers) = (log.unwrap(), executor.block_on(Leftovers::scan(&disk, ScanOptions::default())));
    assert_eq!(executor.block_on(leftovers.unwrap().replay(&log)).unwrap(), []);
    assert_eq!(log.end_offset(), core.logs[7].end_offset());
}

#[test]
#[ignore = "slow"]
fn a_failed_sync_of_the_filesystem_fences_the_logs_only_if_the_device_failed() {
    for (errno, is_fenced) in [(EIO, true), (ENOSPC, false)] {
        let core = Core::new(300, Limits { file_bytes: 2 << 20, ..Limits::default() });
        core.disk.fail(Fault::on(Operation::Sync).errno(errno));
        while core.disk.counters().of(Operation::Sync) == 0 {
            for log in &core.logs {
                log.append(&batch(1, 1024, NOW_MS), stamp(), NOW_MS).unwrap();
                core.group_commit.schedule(log, core.observer.clone());
            }
            core.executor.run();
            assert!(core.executor.block_on(core.commit_log.maintain()).is_ok() || is_fenced);
        }
        assert!(core.logs.iter().all(|log| log.fenced().is_some() == is_fenced), "{errno}");
    }
}

#[test]
#[ignore = "slow"]
fn after_an_inconclusive_sync_of_the_filesystem_each_log_finds_its_own_error() {
    const EOPNOTSUPP: i32 = 95;
    let core = Core::new(300, Limits { file_bytes: 2 << 20, ..Limits::default() });
    core.disk.fail(Fault::on(Operation::Sync).errno(EOPNOTSUPP));
    core.disk.fail(Fault::on(Operation::Sync).path("-7/"));
    while core.disk.counters().of(Operation::Sync) == 0 {
        for log in &core.logs {
            log.append(&batch(1, 1024, NOW_MS), stamp(), NOW_MS).unwrap();
            core.group_commit.schedule(log, core.observer.clone());
        }
        core.executor.run();
        let maintained = core.executor.block_on(core.commit_log.maintain());
        assert_eq!(maintained.is_err(), core.logs[7].fenced().is_some(), "the failed log keeps its frames");
    }
    assert_eq!(Vec::from_iter((0..300).filter(|at| core.logs[*at].fenced().is_some())), [7]);
}

/// Appends to all logs, and lets `maintain` run the commit log's maintenance, until that has synced segments.
fn until_reclaim(core: &Core, maintain: impl Fn()) {
    while core.disk.counters().of(Operation::Sync) == 0 {
        for log in &core.logs {
            log.append(&batch(1, 100, NOW_MS), stamp(), NOW_MS).unwrap();
            core.group_commit.schedule(log, core.observer.clone());
        }
        core.executor.run();
        core.disk.reset_counters();
        maintain();
    }
}

#[test]
fn reclaiming_takes_one_sync_however_many_logs_there_are() {
    for logs in [1, 3, 40] {
        let core = Core::new(logs, Limits { file_bytes: 256 << 10, ..Limits::default() });
        until_reclaim(&core, || core.maintenance());
        assert_eq!(core.disk.counters().of(Operation::Sync), 1, "{logs} logs");
    }
}

#[test]
fn the_header_is_marked_during_a_reclaim() {
    let writes_before_sync = [false, true].map(|ticks| {
        let core = Core::on(MemoryDisk::new(1), 40, Limits { file_bytes: 256 << 10, ..Limits::default() });
        until_reclaim(&core, || {
            let (maintenance, tail_bytes) = (core.commit_log.maintain(), core.commit_log.unwritten_bytes());
            core.executor.spawn(async { maintenance.await.unwrap() });
            while core.commit_log.unwritten_bytes() == tail_bytes && core.executor.step() {}
            if ticks && core.commit_log.unwritten_bytes() < tail_bytes {
                core.commit_log.tick();
            }
            while core.disk.counters().of(Operation::Sync) == 0 && core.executor.step() {}
        });
        core.disk.counters().of(Operation::Write)
    });
    assert_eq!(writes_before_sync, [40, 41]);
}
