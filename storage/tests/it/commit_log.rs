//! Several logs sharing one commit log: a group commit is as safe as each log writing its own segment.

mod bulk;
mod corruption;
mod costs;
mod faults;
mod overlap;
mod replay_reads;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};

use protocol::ids::Uuid;
use storage::Error;
use storage::bulk::BulkQueue;
use storage::cache::TailCache;
use storage::commit_log::{
    CommitLog, DiscardReason, EarlierFile, FrameHeader, Limits, Loss, LossCause, MARKER, Options, Scan,
    ScanOptions, parse_file_name, remove_marker,
};
use storage::disk::Disk;
use storage::disk::memory::{ENOSPC, Executor, Fault, MemoryDisk, Operation, Random};
use storage::group_commit::GroupCommit;
use storage::log::{Log, LogConfig, LogIdentity, ReadOutcome, ReadRequest, Stamp};
use test_support::seeds::seeds;

use crate::support::leftovers::Leftovers;
use crate::support::world::{NOW_MS, batch, split, split_bytes, stamp, stamped};

const LOGS: usize = 6;

/// The logs of one core, with the batches appended to each and the acknowledged offsets.
struct Core {
    random: Random,
    disk: MemoryDisk,
    executor: Executor,
    config: LogConfig,
    limits: Limits,
    commit_log: Rc<CommitLog>,
    /// If `None`, each log flushes in its own task.
    group_commit: Option<Rc<GroupCommit>>,
    logs: Vec<Rc<Log>>,
    appended: Vec<Vec<Vec<u8>>>,
    /// The rolled-back batches of each log, by offset. One may reappear after a crash if nothing replaced it.
    rolled_back: Vec<BTreeMap<usize, Vec<Vec<u8>>>>,
    losses: Vec<Vec<Loss>>,
    acked: Rc<RefCell<[i64; LOGS]>>,
    runs: u64,
    has_fault: bool,
    may_run_full: bool,
    /// From the next start on, logs share their fsyncs and release idle leases.
    is_bulk: bool,
}

impl Core {
    fn new(seed: u64, file_bytes: u64) -> Self {
        Self::with(seed, Limits { file_bytes, ..Limits::default() }, false)
    }

    fn any(seed: u64) -> Self {
        let mut random = Random::new(!seed);
        let mut pick = |choices: &[usize]| choices[random.below(choices.len() as u64) as usize];
        let limits = Limits {
            file_bytes: pick(&[40 << 10, 80 << 10, 1 << 20]) as u64,
            unwritten_bytes: pick(&[4000, 30_000, 1 << 20]),
            segment_write_bytes: pick(&[0, 1000, 8000, 8000, 1 << 20, 1 << 20]),
            ..Limits::default()
        };
        let (has_scheduler, disk) = (pick(&[0, 1, 1]) == 1, MemoryDisk::new(seed));
        if pick(&[0, 1]) == 1 {
            disk.force_overlap();
        }
        let mut core = Self::on(disk, seed, limits, has_scheduler);
        if pick(&[0, 1]) == 1 {
            core.is_bulk = true;
            core.crash(false);
        }
        core
    }

    fn with(seed: u64, limits: Limits, has_scheduler: bool) -> Self {
        Self::on(MemoryDisk::new(seed), seed, limits, has_scheduler)
    }

    fn on(disk: MemoryDisk, seed: u64, limits: Limits, has_scheduler: bool) -> Self {
        let executor = Executor::new(seed);
        let commit_log = new_commit_log(&disk, limits.file_bytes);
        let mut random = Random::new(seed);
        // Some runs roll often, so that unflushed data spans two segments.
        let segment_bytes = if random.one_in(2) { 6000 } else { 1 << 20 };
        let mut core = Self {
            random,
            disk,
            executor,
            config: LogConfig { segment_bytes, ..LogConfig::default() },
            limits,
            group_commit: has_scheduler.then(Rc::default),
            commit_log,
            logs: Vec::new(),
            appended: vec![Vec::new(); LOGS],
            rolled_back: vec![BTreeMap::new(); LOGS],
            losses: Vec::new(),
            acked: Rc::default(),
            runs: 0,
            has_fault: false,
            may_run_full: false,
            is_bulk: false,
        };
        core.open().unwrap();
        core
    }

    /// Opens all logs and replays the previous run's commit log into them.
    fn open(&mut self) -> Result<(), Error> {
        self.runs += 1;
        let disk: Rc<dyn Disk> = Rc::new(self.disk.clone());
        let leftovers = self.executor.block_on(Leftovers::scan(&self.disk, ScanOptions::default()))?;
        let (config, shared) = (self.config.clone(), Rc::clone(&disk));
        // There are fewer slots than logs.
        let queue = self.is_bulk.then(|| BulkQueue::new(Rc::clone(&disk), 64));
        queue.iter().for_each(|queue| self.executor.spawn(queue.run()));
        let logs = self.executor.block_on(async move {
            let cache = Rc::new(TailCache::new(8000));
            let (mut logs, mut losses) = (Vec::new(), Vec::new());
            for at in 0..LOGS {
                let (disk, config, cache) = (Rc::clone(&shared), config.clone(), Rc::clone(&cache));
                let log = match queue.clone() {
                    Some(queue) => Log::open_in_bulk(queue, false, dir(at), config, None, cache, NOW_MS),
                    None => Log::open(disk, dir(at), config, None, cache, NOW_MS),
                };
                let log = log.await?;
                losses.push(leftovers.replay(&log).await?);
                logs.push(log);
            }
            leftovers.remove(&logs).await?;
            Ok::<_, Error>((logs, losses))
        });
        (self.logs, self.losses) = logs?;
        self.commit_log = CommitLog::new(disk, (0, self.runs + 1), 99, self.limits, Options::default());
        if let Some(group_commit) = &mut self.group_commit {
            *group_commit = Rc::default();
            self.executor.spawn(group_commit.run());
        }
        self.executor.block_on(self.commit_log.prepare()).unwrap();
        for log in &self.logs {
            log.commit_with(Rc::clone(&self.commit_log));
        }
        Ok(())
    }

    fn names(&self) -> Vec<String> {
        let entries = self.executor.block_on(self.disk.list("")).unwrap();
        let names = entries.into_iter().map(|entry| entry.name);
        names.filter(|name| parse_file_name(name).is_some()).collect()
    }

    /// Reads the only commit log.
    fn scan(&self) -> (EarlierFile, Vec<FrameHeader>) {
        let (name, mut frames) = (self.names().remove(0), Vec::new());
        let scan =
            self.executor.block_on(Scan::read(&self.disk, (0, &name), ScanOptions::default(), &mut |it| {
                frames.push(it.header);
            }));
        (scan.unwrap().file, frames)
    }

    fn append(&mut self, at: usize, bytes: usize) {
        let log = &self.logs[at];
        let plain = batch(1, bytes, NOW_MS);
        let Ok(appended) = log.append(&plain, stamp(), NOW_MS) else { return };
        let first = usize::try_from(appended.base_offset).unwrap();
        for (offset, batch) in self.appended[at].split_off(first).into_iter().enumerate() {
            self.rolled_back[at].entry(first + offset).or_default().push(batch);
        }
        self.appended[at].push(stamped(&plain, appended.base_offset));
        let (waiting, acked) = (log.durable(appended.last_offset + 1), Rc::clone(&self.acked));
        let next_offset = appended.last_offset + 1;
        self.executor.spawn(async move {
            if waiting.await.is_ok() {
                let mut acked = acked.borrow_mut();
                acked[at] = acked[at].max(next_offset);
            }
        });
        self.spawn_work(at);
    }

    fn spawn_work(&mut self, at: usize) {
        let log = &self.logs[at];
        match &self.group_commit {
            _ if !log.needs_flush() && !log.is_scheduled() => {}
            Some(group_commit) => group_commit.schedule(log, Rc::<costs::Observer>::default()),
            None => self.executor.spawn(log.flush()),
        }
        if log.needs_maintenance() {
            self.executor.spawn(log.maintain());
        }
        if self.commit_log.needs_maintenance() && self.random.one_in(3) {
            let maintenance = self.commit_log.maintain();
            self.executor.spawn(async move { drop(maintenance.await) });
        }
    }

    fn run_all(&mut self) {
        self.executor.run();
        while self.commit_log.needs_maintenance()
            || self.logs.iter().any(|log| log.needs_flush() || log.needs_maintenance())
        {
            for at in 0..LOGS {
                self.spawn_work(at);
            }
            self.executor.run();
        }
    }

    /// Creates and preallocates every log's file. The first appends bypass the commit log.
    fn warm_up(&mut self) {
        for round in 0..4 {
            for at in 0..LOGS {
                self.append(at, 40 + round);
            }
            self.run_all();
        }
    }

    fn run_random_steps(&mut self, count: u64) {
        for _ in 0..count {
            let at = self.random.below(LOGS as u64) as usize;
            if self.may_run_full && self.random.one_in(12) {
                self.toggle_disk_full();
            }
            match self.random.below(30) {
                0 => self.append(at, 20_000),
                1 => self.run_all(),
                2 => self.read(at),
                3 => self.commit_log.tick(),
                4 if self.is_bulk => {
                    let log = Rc::clone(&self.logs[at]);
                    if (0..=u8::MAX).any(|_| log.check_idle_lease()) {
                        self.executor.spawn(async move { drop(log.release_idle_lease().await) });
                    }
                }
                4..9 => {
                    let steps = self.random.below(30);
                    self.executor.run_for(steps);
                    self.spawn_work(at);
                }
                _ => {
                    let bytes = self.random.below(900) as usize;
                    self.append(at, bytes);
                }
            }
        }
    }

    /// Randomly injects `ENOSPC`, even for overwrites, or clears all faults.
    fn toggle_disk_full(&mut self) {
        self.disk.heal();
        if self.random.one_in(2) {
            let path_part = ["commit", ".log", ""][self.random.below(3) as usize];
            let (operation, after) = (
                [Operation::Write, Operation::Truncate][self.random.below(2) as usize],
                self.random.below(4),
            );
            let fault = Fault::on(operation).path(path_part).after(after).errno(ENOSPC);
            self.disk.fail(if self.random.one_in(2) { fault.sticky() } else { fault });
        }
    }

    /// Checks that everything readable matches what was appended.
    fn read(&self, at: usize) {
        for (from, found) in self.batches(at).into_iter().enumerate() {
            assert_eq!(found, self.appended[at][from], "log {at}, offset {from}");
        }
    }

    /// Reads a log's batches, stopping early at an injected I/O error.
    fn batches(&self, at: usize) -> Vec<Vec<u8>> {
        let log = &self.logs[at];
        let (mut from, mut all) = (log.start_offset(), Vec::new());
        while from < log.durable_offset() {
            let slices = match log.read(ReadRequest::new(from, 3000, i64::MAX, true)) {
                ReadOutcome::Now(read) => read.unwrap(),
                ReadOutcome::Later(read) => match self.executor.block_on(read) {
                    Err(Error::Io { .. }) if self.has_fault => return all,
                    read => read.unwrap(),
                },
            };
            assert!(slices.next_offset > from, "a read must make progress");
            from = slices.next_offset;
            all.extend(split(&slices).iter().map(|batch| batch.to_vec()));
        }
        all
    }

    fn crash(&mut self, loses_power: bool) {
        let seed = self.random.any();
        let acked =
            self.logs.iter().enumerate().map(|(at, log)| self.acked.borrow()[at].max(log.durable_offset()));
        let acked: Vec<i64> = acked.collect();
        self.executor.kill();
        self.disk = if loses_power { self.disk.crash(seed) } else { self.disk.kill(seed) };
        self.has_fault = false;
        if self.limits.segment_write_bytes == 0 {
            // Remove the commit logs, like a broker that starts on the segment files alone.
            for name in self.names() {
                self.executor.block_on(self.disk.remove(&name)).unwrap();
            }
        }
        self.open().unwrap();
        assert!(self.losses.iter().all(Vec::is_empty), "{:?}", self.losses);
        for (at, acked) in acked.iter().enumerate() {
            let end = self.logs[at].end_offset();
            assert!(end >= *acked, "log {at}: acknowledged up to {acked}, recovered up to {end}");
            assert_eq!(end, self.logs[at].durable_offset());
            self.adopt_recovered(at, usize::try_from(*acked).unwrap());
        }
        *self.acked.borrow_mut() = std::array::from_fn(|at| self.logs[at].end_offset());
    }
}

impl Core {
    /// Checks a recovered log and adopts its content. An unacknowledged offset may hold any batch that ever
    /// had it.
    fn adopt_recovered(&mut self, at: usize, acked: usize) {
        let found = self.batches(at);
        for (offset, batch) in found.iter().enumerate() {
            let is_known = self.appended[at].get(offset) == Some(batch)
                || (offset >= acked
                    && self.rolled_back[at].get(&offset).is_some_and(|known| known.contains(batch)));
            assert!(is_known, "log {at}, offset {offset}, acknowledged up to {acked}");
        }
        self.appended[at] = found;
        self.rolled_back[at].clear();
    }

    /// Crashes and truncates the first log's file to its first `batches`, as if unsynced data was lost or the
    /// file was an older copy.
    fn crash_and_truncate_file(&mut self, batches: usize) {
        self.executor.kill();
        self.disk = self.disk.kill(1);
        let bytes: usize = self.appended[0][..batches].iter().map(Vec::len).sum();
        let mut content = self.disk.contents(&path(0)).unwrap();
        content.truncate(bytes);
        self.disk.put(&path(0), &content);
    }

    /// Simulates another broker that starts on the segment files alone and appends in a new leader epoch.
    fn append_as_other_leader(&self, batches: usize) -> Vec<Vec<u8>> {
        let (disk, config): (Rc<dyn Disk>, _) = (Rc::new(self.disk.clone()), self.config.clone());
        let opening = Log::open(disk, dir(0), config, None, Rc::new(TailCache::new(0)), NOW_MS);
        let log = self.executor.block_on(opening).unwrap();
        let stamp = Stamp { leader_epoch: stamp().leader_epoch + 1, ..stamp() };
        log.assign_epoch(stamp.leader_epoch);
        for _ in 0..batches {
            log.append(&batch(1, 33, NOW_MS), stamp, NOW_MS).unwrap();
            self.executor.block_on(log.flush());
        }
        self.executor.block_on(log.close()).unwrap();
        self.disk
            .contents(&path(0))
            .map(|content| split_bytes(&content))
            .unwrap()
            .iter()
            .map(|it| it.to_vec())
            .collect()
    }
}

fn new_commit_log(disk: &MemoryDisk, file_bytes: u64) -> Rc<CommitLog> {
    let limits = Limits { file_bytes, ..Limits::default() };
    CommitLog::new(Rc::new(disk.clone()), (0, 1), 99, limits, Options::default())
}

fn dir(at: usize) -> LogIdentity {
    LogIdentity { topic: format!("topic-{at}"), partition: at as i32, topic_id: Uuid([at as u8 + 1; 16]) }
}

fn path(at: usize) -> String {
    format!("topic-{at}-{at}/00000000000000000000.log")
}

#[test]
fn acknowledged_data_survives_power_loss_at_any_point() {
    for seed in seeds(1500) {
        let mut core = Core::any(seed);
        core.warm_up();
        for _ in 0..4 {
            let steps = 10 + core.random.below(150);
            core.run_random_steps(steps);
            let loses_power = !core.random.one_in(4);
            core.crash(loses_power);
        }
    }
}

#[test]
fn appends_rolled_back_on_a_full_disk_do_not_reappear() {
    for seed in seeds(600) {
        let mut core = Core::any(seed);
        core.warm_up();
        for _ in 0..4 {
            core.may_run_full = true;
            let steps = 10 + core.random.below(150);
            core.run_random_steps(steps);
            if core.random.one_in(2) {
                core.disk.heal();
                core.may_run_full = false;
                core.commit_log.tick();
                core.run_all();
                (0..LOGS).for_each(|at| core.append(at, 50));
                core.run_all();
                let is_healthy =
                    |log: &Rc<Log>| log.durable_offset() == log.end_offset() && log.fenced().is_none();
                assert!(
                    core.logs.iter().all(is_healthy),
                    "seed {seed}: all appends must succeed once space is available"
                );
            }
            let loses_power = core.random.one_in(2);
            core.crash(loses_power);
        }
    }
}

/// Builds a core whose first log has ten batches, the last ones in the commit log.
fn core_with_ten_batches(seed: u64) -> Core {
    let mut core = Core::new(seed, 1 << 20);
    core.config.segment_bytes = 1 << 20;
    core.crash(false);
    core.warm_up();
    while core.logs[0].end_offset() < 10 {
        core.append(0, 100);
        core.run_all();
    }
    assert!(core.scan().1.len() >= 5);
    core.executor.block_on(core.logs[0].sync()).unwrap();
    core
}

fn discarded(first_offset: i64, last_offset: i64, why: DiscardReason) -> Loss {
    Loss { first_offset, last_offset: Some(last_offset), cause: LossCause::Discarded(why) }
}

#[test]
fn replay_discards_batches_superseded_by_a_later_leader() {
    for others in [1, 3, 9] {
        let mut core = core_with_ten_batches(1);
        core.crash_and_truncate_file(7);
        let other_batches = core.append_as_other_leader(others);
        assert_eq!(other_batches.len(), 7 + others);
        core.open().unwrap();
        assert_eq!(core.losses[0], [discarded(7, 9, DiscardReason::Superseded)]);
        assert_eq!(core.batches(0), other_batches);
        assert!(core.losses[1..].iter().all(Vec::is_empty));
    }
}

#[test]
fn replay_discards_nothing_if_no_later_leader_wrote() {
    let mut core = core_with_ten_batches(2);
    core.crash_and_truncate_file(7);
    assert_eq!(core.append_as_other_leader(0).len(), 7);
    core.open().unwrap();
    assert!(core.losses[0].is_empty());
    core.read(0);
    assert_eq!(core.logs[0].end_offset(), 10);
}

#[test]
fn log_older_than_its_commit_log_continues_from_its_own_end() {
    let mut core = core_with_ten_batches(3);
    let leftover = core.scan().1;
    let first =
        leftover.iter().filter(|frame| frame.topic_id == dir(0).topic_id).map(|frame| frame.follows).min();
    let first = usize::try_from(first.unwrap()).unwrap();
    core.crash_and_truncate_file(first - 1);
    let old = core.names().remove(0);
    let old = (old.clone(), core.disk.contents(&old).unwrap());
    core.open().unwrap();
    let missing = discarded(first as i64 - 1, 9, DiscardReason::Missing);
    assert_eq!(core.losses[0], [missing]);
    assert_eq!(core.logs[0].end_offset(), first as i64 - 1);
    // After one more append, the old frames would line up again if their lease were still held.
    core.appended[0].truncate(first - 1);
    core.acked.borrow_mut()[0] = 0;
    core.append(0, 60);
    core.run_all();
    core.disk.put(&old.0, &old.1);
    core.crash(true);
    assert_eq!(core.logs[0].end_offset(), first as i64);
}

#[test]
fn failed_file_creation_is_cleaned_up_and_retried() {
    let disk = MemoryDisk::new(1);
    let executor = Executor::new(1);
    let commit_log = new_commit_log(&disk, 1 << 20);
    for operation in [Operation::Open, Operation::Allocate, Operation::Write, Operation::SyncDir] {
        disk.fail(Fault::on(operation).errno(ENOSPC));
        let error = executor.block_on(commit_log.prepare()).unwrap_err();
        assert!(error.is_transient());
        assert!(disk.paths().iter().all(|path| path == MARKER), "{operation:?}");
    }
    executor.block_on(commit_log.prepare()).unwrap();
    assert_eq!(disk.paths(), ["millstream-commit-0-1", MARKER]);
}

#[test]
fn appends_of_many_logs_share_a_group_commit() {
    let mut core = Core::new(1, 1 << 20);
    core.warm_up();
    core.warm_up();
    let before = (core.commit_log.written(), core.disk.counters());
    for at in 0..LOGS {
        core.append(at, 100);
    }
    core.executor.run();
    let after = (core.commit_log.written(), core.disk.counters());
    let rounds = after.0.rounds - before.0.rounds;
    // An append that arrives during a group commit joins the next group.
    assert!(rounds <= LOGS as u64 / 2, "{rounds}");
    assert_eq!(after.0.frames - before.0.frames, LOGS as u64);
    assert_eq!(after.1.durable_writes - before.1.durable_writes, rounds);
    assert!(core.logs.iter().all(|log| log.durable_offset() == log.end_offset()));
    (0..LOGS).for_each(|at| core.read(at));
}

#[test]
fn sync_of_a_busy_log_issues_one_fsync() {
    for seed in seeds(200) {
        let mut core = Core::new(seed, 1 << 20);
        if core.config.segment_bytes < 1 << 19 {
            continue;
        }
        core.warm_up();
        core.warm_up();
        let before = core.disk.counters().of(Operation::Sync);
        let mut syncing = core.logs[0].sync();
        // Simulate a slow device: more data has been appended at every poll.
        while syncing.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            core.append(0, 40);
            core.executor.run();
            assert!(
                core.disk.counters().of(Operation::Sync) - before <= 1,
                "seed {seed}: the log was fsynced repeatedly"
            );
        }
        assert_eq!(core.disk.counters().of(Operation::Sync) - before, 1, "seed {seed}");
        core.crash(true);
    }
}

#[test]
fn closing_leaves_everything_in_the_logs_own_files() {
    let mut core = Core::new(2, 1 << 20);
    core.warm_up();
    core.run_random_steps(100);
    core.run_all();
    assert!(core.commit_log.written().frames > 0);
    for log in &core.logs {
        assert!(core.executor.block_on(log.close()).unwrap().is_clean);
    }
    assert!(core.executor.block_on(core.commit_log.remove()).unwrap());
    assert!(core.names().is_empty());
    for (at, appended) in core.appended.iter().enumerate() {
        if core.config.segment_bytes > 1 << 19 {
            assert_eq!(core.disk.contents(&path(at)).unwrap(), appended.concat());
        }
    }
}

#[test]
fn regions_are_reused_without_data_loss() {
    let mut core = Core::new(3, 64 << 10);
    core.warm_up();
    for _ in 0..400 {
        (0..LOGS).for_each(|at| core.append(at, 200));
        core.run_all();
    }
    let written = core.commit_log.written();
    assert!(written.bytes > 20 * (64 << 10), "{written:?}");
    core.crash(true);
}

#[test]
fn failed_group_fences_only_its_own_logs() {
    let mut core = Core::new(4, 1 << 20);
    core.warm_up();
    core.warm_up();
    core.disk.fail(Fault::on(Operation::Write).path("commit"));
    core.has_fault = true;
    core.append(0, 100);
    core.append(1, 100);
    core.executor.run();
    core.disk.heal();
    let fenced: Vec<bool> = core.logs.iter().map(|log| log.fenced().is_some()).collect();
    assert_eq!(fenced, [true, true, false, false, false, false]);
    core.append(2, 100);
    core.run_all();
    assert_eq!(
        core.logs[2].durable_offset(),
        core.logs[2].end_offset(),
        "the log writes its segment directly"
    );
    core.crash(true);
}

/// Builds a core whose first log failed to fsync its segment and has data in the commit log up to the
/// returned offset.
fn core_with_a_stuck_log(seed: u64) -> (Core, i64) {
    let mut core = Core::new(seed, 64 << 10);
    core.warm_up();
    core.warm_up();
    core.append(0, 100);
    core.executor.run();
    let end = core.logs[0].durable_offset();
    core.disk.fail(Fault::on(Operation::Sync));
    core.has_fault = true;
    let log = Rc::clone(&core.logs[0]);
    assert!(core.executor.block_on(log.sync()).is_err());
    core.disk.heal();
    (core, end)
}

#[test]
fn failed_segment_fsync_loses_no_data() {
    let (mut core, end) = core_with_a_stuck_log(5);
    assert!(core.logs[0].fenced().is_some());
    core.read(0);
    for _ in 0..400 {
        (1..LOGS).for_each(|at| core.append(at, 200));
        core.run_all();
    }
    assert!(
        !core.executor.block_on(core.commit_log.remove()).unwrap(),
        "the commit log holds the only durable copy"
    );
    core.crash(true);
    assert_eq!(core.logs[0].end_offset(), end);
}

#[test]
fn file_stays_if_a_log_needs_it_while_others_write_their_own() {
    (0..20).for_each(file_stays_after);
}

fn file_stays_after(steps: u64) {
    let (mut core, end) = core_with_a_stuck_log(8 + steps);
    while !core.commit_log.needs_maintenance() {
        for at in 1..LOGS {
            let plain = batch(1, 200, NOW_MS);
            let appended = core.logs[at].append(&plain, stamp(), NOW_MS).unwrap();
            core.appended[at].push(stamped(&plain, appended.base_offset));
            core.executor.spawn(core.logs[at].flush());
        }
        core.executor.run();
    }
    let maintenance = core.commit_log.maintain();
    core.executor.spawn(async move { drop(maintenance.await) });
    core.executor.run_for(steps);
    assert!(
        !core.executor.block_on(core.commit_log.remove()).unwrap(),
        "the commit log holds the only durable copy"
    );
    core.crash(true);
    assert_eq!(core.logs[0].end_offset(), end);
}

#[test]
fn a_copy_with_regions_of_different_moments_is_read() {
    let mut core = Core::new(3, 64 << 10);
    core.warm_up();
    let name = core.names().remove(0);
    let mut moments = Vec::new();
    for _ in 0..30 {
        core.append(0, 200);
        core.run_all();
        moments.push(core.disk.contents(&name).unwrap());
    }
    for (earlier, later) in moments.iter().zip(&moments[9..]) {
        for copied in [4096, 4096 + (16 << 10)] {
            core.disk.put(&name, &[&earlier[..copied], &later[copied..]].concat());
            let (file, _) = core.scan();
            assert!(file.error.is_none() && !file.concerns_all_logs(), "{file:?}");
        }
    }
}

#[test]
fn marker_exists_as_long_as_a_commit_log_does() {
    let mut core = core_with_ten_batches(1);
    let has_marker = |core: &Core, disk: &MemoryDisk| {
        core.executor.block_on(disk.list("")).unwrap().iter().any(|it| it.is_dir && it.name == MARKER)
    };
    assert!(!core.executor.block_on(remove_marker(&core.disk)).unwrap());
    core.executor.kill();
    core.disk = core.disk.crash(1);
    assert!(has_marker(&core, &core.disk));
    core.open().unwrap();
    assert!(core.executor.block_on(core.commit_log.remove()).unwrap());
    assert!(core.executor.block_on(remove_marker(&core.disk)).unwrap());
    assert!(!has_marker(&core, &core.disk.crash(2)));
}

#[test]
fn batches_fetched_by_a_follower_survive_a_full_disk() {
    let mut core = Core::with(1, Limits { file_bytes: 1 << 20, ..Limits::default() }, true);
    core.warm_up();
    let (log, end) = (Rc::clone(&core.logs[0]), core.logs[0].end_offset());
    core.disk.fail(Fault::on(Operation::Write).errno(ENOSPC).sticky());
    core.append(0, 100);
    let ReadOutcome::Now(Ok(fetched)) = log.read_for_follower(ReadRequest::new(end, 1 << 20, i64::MAX, true))
    else {
        panic!("the batch must be in memory")
    };
    assert_eq!(fetched.parts.concat(), core.appended[0][end as usize]);
    core.executor.run();
    assert_eq!((log.is_stalled(), log.durable_offset(), log.end_offset()), (true, end, end + 1));
    assert!(log.append(&batch(1, 1, NOW_MS), stamp(), NOW_MS).is_err());
    core.disk.heal();
    core.group_commit.as_ref().unwrap().tick();
    core.executor.run();
    assert_eq!((log.is_stalled(), core.acked.borrow()[0]), (false, end + 1));
    core.crash(true);
}

#[test]
fn segment_is_truncated_to_its_content_before_the_next_is_created() {
    let mut core = Core::new(1, 1 << 20);
    core.config.segment_bytes = 6000;
    core.crash(false);
    core.warm_up();
    let content = core.appended[0].concat();
    core.logs[0].append(&batch(1, 5800, NOW_MS), stamp(), NOW_MS).unwrap();
    core.executor.block_on(core.logs[0].flush());
    assert_eq!(core.logs[0].segments().len(), 2);
    assert_eq!(core.disk.crash(1).contents(&path(0)).unwrap(), content);
}

#[test]
fn partly_created_file_holds_no_frames() {
    let core = Core::new(7, 1 << 20);
    let name = core.names().remove(0);
    let original = core.disk.contents(&name).unwrap();
    for len in [0, 100, 4096, original.len()] {
        core.disk.put(&name, &vec![0; len]);
        let (file, frames) = core.scan();
        assert!(frames.is_empty() && file.corruption.is_empty() && file.error.is_none());
    }
    core.disk.put(&name, b"something else");
    assert_eq!(core.scan().0.corruption.len(), 1);
}
