//! Logs that start, fall idle and close together share their fsyncs, and lose nothing in a crash at any step.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use futures_util::future::join_all;
use storage::buffer::Buffer;
use storage::bulk::BulkQueue;
use storage::cache::TailCache;
use storage::catalogue::Entry;
use storage::commit_log::{CommitLog, Loss, ScanOptions};
use storage::disk::memory::{ENOSPC, Executor, Fault, MemoryDisk, Operation};
use storage::disk::{self, Disk, File, LocalFuture, Mode, Space, SyncTarget};
use storage::group_commit::GroupCommit;
use storage::lease::Lease;
use storage::log::{Log, LogConfig};

use super::costs::Observer;
use super::{dir, path};
use crate::support::leftovers::Leftovers;
use crate::support::world::{NOW_MS, batch, stamp};

const COMMIT_LOG: &str = "millstream-commit-0-1";

struct CountingDisk {
    disk: MemoryDisk,
    /// The calls of `sync_all`, and their targets other than the data directory.
    rounds: Cell<usize>,
    targets: Cell<usize>,
}

impl Disk for CountingDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        self.disk.buffer(bytes)
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        self.disk.open(path, mode)
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<disk::Entry>>> {
        self.disk.list(path)
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.disk.create_dir(path)
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.disk.remove(path)
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        self.disk.sync_dir(path)
    }

    fn sync_all(&self, targets: Vec<SyncTarget>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        let shared = usize::from(targets.contains(&SyncTarget::Directory(String::new())));
        self.rounds.update(|rounds| rounds + 1);
        self.targets.update(|count| count + targets.len() - shared);
        self.disk.sync_all(targets)
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }
}

struct Core {
    disk: MemoryDisk,
    counting: Rc<CountingDisk>,
    executor: Executor,
    commit_log: Rc<CommitLog>,
    group_commit: Rc<GroupCommit>,
    logs: Vec<Rc<Log>>,
}

impl Core {
    /// The commit log has its file already.
    fn new(seed: u64, logs: usize) -> Self {
        let core = Self::start(MemoryDisk::new(seed), seed, vec![None; logs]);
        core.executor.block_on(core.commit_log.prepare()).unwrap();
        core
    }

    /// There are 64 slots.
    fn start(disk: MemoryDisk, seed: u64, entries: Vec<Option<Entry>>) -> Self {
        let counting =
            Rc::new(CountingDisk { disk: disk.clone(), rounds: Cell::new(0), targets: Cell::new(0) });
        let (executor, queue) = (Executor::new(seed), BulkQueue::new(counting.clone(), 2));
        let commit_log = super::new_commit_log(&disk, (entries.len() as u64 + 4) << 14);
        let (group_commit, cache) = (Rc::<GroupCommit>::default(), Rc::new(TailCache::new(0)));
        executor.spawn(queue.run());
        executor.spawn(group_commit.run());
        let open = |(at, entry)| {
            let (queue, config, cache) = (Rc::clone(&queue), LogConfig::default(), Rc::clone(&cache));
            let opening = Log::open_in_bulk(queue, false, dir(at), config, entry, cache, NOW_MS);
            executor.block_on(opening).inspect(|log| log.commit_with(Rc::clone(&commit_log))).unwrap()
        };
        let logs = entries.into_iter().enumerate().map(open).collect();
        Self { disk, counting, executor, commit_log, group_commit, logs }
    }

    fn append(&self, logs: &[Rc<Log>]) {
        for log in logs {
            log.append(&batch(1, 100, NOW_MS), stamp(), NOW_MS).unwrap();
            self.group_commit.schedule(log, Rc::<Observer>::default());
        }
    }

    fn produce(&self) {
        self.append(&self.logs);
        self.executor.run();
        self.executor.block_on(join_all(self.logs.iter().map(Log::maintain)));
    }

    fn write_tails(&self) {
        while self.commit_log.unwritten_bytes() > 0 {
            self.commit_log.tick();
            self.executor.block_on(self.commit_log.maintain()).unwrap();
        }
    }

    /// Spawns the releases that are due after this many checks.
    fn idle_for(&self, checks: usize) {
        self.write_tails();
        for log in self.logs.iter().filter(|log| (0..checks).any(|_| log.check_idle_lease())) {
            let log = Rc::clone(log);
            self.executor.spawn(async move { log.release_idle_lease().await.unwrap() });
        }
    }

    fn close(&self) -> Vec<Option<Entry>> {
        let closed = self.executor.block_on(join_all(self.logs.iter().map(Log::close)));
        assert!(self.executor.block_on(self.commit_log.remove()).unwrap());
        closed.into_iter().map(|entry| Some(entry.unwrap())).collect()
    }

    /// Checks the fsyncs and preallocations per log since the last call. The commit log has a few too.
    #[track_caller]
    fn assert_costs(&self, fsyncs: usize, preallocations: usize) {
        let (logs, counters) = (self.logs.len(), self.disk.counters());
        let per_log = |operations: &[Operation]| {
            operations.iter().map(|it| counters.of(*it) as usize).sum::<usize>() / logs
        };
        assert_eq!(self.counting.targets.take(), fsyncs * logs);
        assert!(per_log(&[Operation::Sync, Operation::SyncDir]) <= fsyncs, "{counters:?}");
        assert_eq!(per_log(&[Operation::Allocate]), preallocations);
        let rounds = self.counting.rounds.take();
        assert!(rounds <= fsyncs * logs / 10, "{rounds} rounds");
        self.disk.reset_counters();
    }

    /// Crashes twice, and checks that the logs have what they acknowledged and report no loss.
    fn assert_survives(&self, seed: u64) {
        let acknowledged: Vec<_> = self.logs.iter().map(|log| log.durable_offset()).collect();
        self.executor.kill();
        let mut disk = if seed.is_multiple_of(3) { self.disk.kill(seed) } else { self.disk.crash(seed) };
        for _ in 0..2 {
            for (at, (end, losses)) in recover(&disk, self.logs.len()).into_iter().enumerate() {
                assert!(end >= acknowledged[at] && losses.is_empty(), "seed {seed}: {end}, {losses:?}");
                let topic_id = disk.contents(&format!("{}/partition.metadata", dir(at).directory()));
                assert!(topic_id.is_some() || disk.contents(&path(at)).is_none(), "seed {seed}");
            }
            disk = disk.crash(seed);
        }
    }
}

/// Replays and removes the commit log. Returns each log's end offset and losses.
fn recover(disk: &MemoryDisk, logs: usize) -> Vec<(i64, Vec<Loss>)> {
    let disk = disk.clone().immediate();
    Executor::new(1).block_on(async {
        let (leftovers, mut replayed) =
            (Leftovers::scan(&disk, ScanOptions::default()).await.unwrap(), Vec::new());
        for dir in (0..logs).map(dir) {
            let (disk, cache) = (Rc::new(disk.clone()), Rc::new(TailCache::new(0)));
            let log = Log::open(disk, dir, LogConfig::default(), None, cache, NOW_MS).await.unwrap();
            let losses = leftovers.replay(&log).await.unwrap();
            log.release_earlier_lease().await.unwrap();
            assert!(log.end_offset() == 0 || log.epoch_at(0) == Some(stamp().leader_epoch));
            replayed.push((log.end_offset(), losses));
        }
        leftovers.remove(&[]).await.unwrap();
        replayed
    })
}

fn held_leases(disk: &MemoryDisk) -> usize {
    disk.paths()
        .iter()
        .filter_map(|path| Lease::parse(path.rsplit('/').next()?))
        .filter(Lease::is_held)
        .count()
}

#[test]
fn many_logs_commit_from_their_first_append_and_share_their_fsyncs() {
    let core = Core::start(MemoryDisk::new(1), 1, vec![None; 100]);
    (0..3).for_each(|_| core.produce());
    assert_eq!(core.commit_log.written().frames, 300);
    core.assert_costs(2, 1);
    let entries = core.close();
    // The segment, two indexes, the snapshot, the epochs and the directory.
    core.assert_costs(6, 0);
    let core = Core::start(core.disk.kill(1), 1, entries);
    (0..3).for_each(|_| core.produce());
    assert_eq!(core.commit_log.written().frames, 300);
    core.assert_costs(1, 1);
    core.idle_for(4);
    core.executor.run();
    core.assert_costs(2, 0);
    assert_eq!(held_leases(&core.disk), 0);
}

#[test]
fn logs_write_directly_if_they_are_few_or_the_commit_log_cannot_be_created() {
    for logs in [10, 70] {
        let core = Core::start(MemoryDisk::new(1), 1, vec![None; logs]);
        core.disk.fail(Fault::on(Operation::Allocate).path("commit").errno(ENOSPC).sticky());
        core.produce();
        assert!(core.logs.iter().all(|log| log.durable_offset() == 1));
        assert_eq!(core.disk.counters().of(Operation::Allocate), u64::from(logs > 64));
    }
}

#[test]
fn a_roll_does_not_wait_for_new_logs() {
    let core = Core::new(1, 250);
    let (old, new) = core.logs.split_at(1);
    old[0].set_config(LogConfig { segment_bytes: 200, ..LogConfig::default() });
    core.append(old);
    core.executor.run();
    core.append(new);
    core.append(old);
    core.executor.block_on(old[0].durable(2)).unwrap();
    assert_eq!(old[0].segments().len(), 2);
    let begun = core.disk.counters().of(Operation::CreateDir);
    assert!(begun <= 2 * 64, "{begun} directories");
}

#[test]
fn a_roll_fsyncs_the_old_segment_once() {
    for (working_fsyncs, is_fenced) in [(0, true), (1, false)] {
        let core = Core::new(1, 1);
        core.produce();
        core.logs[0].set_config(LogConfig { segment_bytes: 200, ..LogConfig::default() });
        core.disk.fail(Fault::on(Operation::Sync).path(&path(0)).after(working_fsyncs));
        core.produce();
        assert_eq!(core.logs[0].fenced().is_some(), is_fenced);
        assert_eq!(core.disk.is_durable(&path(0).replace(".log", ".index")), !is_fenced);
        core.disk.heal();
        core.assert_survives(1);
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_during_a_roll_loses_nothing() {
    crash_at_every_step(|core| {
        core.produce();
        core.logs[0].set_config(LogConfig { segment_bytes: 200, ..LogConfig::default() });
        core.append(&core.logs[..1]);
    });
}

#[test]
fn a_truncation_repeats_none_of_its_fsyncs() {
    let core = Core::new(1, 1);
    core.produce();
    core.logs[0].set_config(LogConfig { segment_bytes: 200, ..LogConfig::default() });
    core.produce();
    core.logs[0].set_config(LogConfig::default());
    (0..2).for_each(|_| core.produce());
    core.write_tails();
    core.disk.reset_counters();
    core.executor.block_on(core.logs[0].truncate(3)).unwrap();
    let counters = core.disk.counters();
    assert_eq!(counters.of(Operation::Write), 2, "the truncation's record and the epochs");
    assert_eq!(counters.of(Operation::Sync), 4, "those, and the segment before and after");
    assert_eq!(counters.of(Operation::SyncDir), 3, "for the record, the lease and the epochs");
}

/// Crashes after each step of the work that `start` spawns.
fn crash_at_every_step(start: impl Fn(&Core)) {
    for first_seed in [0, 1000, 2000] {
        for steps in 0.. {
            let core = Core::new(first_seed, 2);
            start(&core);
            let is_running = core.executor.run_for(steps);
            core.assert_survives(first_seed + steps);
            if !is_running {
                assert!(steps > 10, "nothing was started");
                break;
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_during_the_first_append_loses_nothing() {
    crash_at_every_step(|core| core.append(&core.logs));
}

#[test]
#[ignore = "slow"]
fn a_crash_during_an_idle_release_loses_nothing() {
    crash_at_every_step(|core| {
        core.produce();
        core.idle_for(4);
    });
}

#[test]
#[ignore = "slow"]
fn a_crash_while_closing_loses_nothing() {
    crash_at_every_step(|core| {
        core.produce();
        let closing = join_all(core.logs.iter().map(Log::close));
        core.executor.spawn(async { assert!(closing.await.iter().all(Result::is_ok)) });
    });
}

#[test]
fn an_append_may_arrive_at_any_step_of_an_idle_release() {
    for steps in 0..40 {
        let core = Core::new(1, 1);
        core.produce();
        core.idle_for(4);
        core.executor.run_for(steps);
        core.produce();
        assert_eq!(core.logs[0].durable_offset(), 2);
        core.assert_survives(steps);
    }
}

#[test]
fn a_creation_that_finds_no_space_can_be_repeated_or_given_up() {
    use Operation::{Allocate, CreateDir, Open, Rename, Sync, SyncDir, Write};
    for operation in [CreateDir, Open, Write, Sync, Rename, SyncDir, Allocate] {
        for seed in 0..8 {
            let core = Core::new(seed, 1);
            core.disk.fail(Fault::on(operation).after(seed / 2).errno(ENOSPC));
            core.produce();
            core.disk.heal();
            if seed % 2 == 0 {
                let before = core.logs[0].durable_offset();
                core.produce();
                assert_eq!(core.logs[0].durable_offset(), before + 1, "{operation:?}, seed {seed}");
            } else {
                core.close();
                assert_eq!(held_leases(&core.disk), 0, "{operation:?}, seed {seed}");
            }
            core.assert_survives(seed);
        }
    }
}

#[test]
fn an_idle_log_reports_no_loss_of_the_commit_log() {
    for (checks, reports) in [(3, 1), (4, 0)] {
        let core = Core::new(1, 1);
        core.produce();
        core.idle_for(checks);
        core.executor.run();
        let disk = core.disk.kill(1);
        disk.put(COMMIT_LOG, &[0; 4096]);
        let (end, losses) = recover(&disk, 1).remove(0);
        assert_eq!((end, losses.len()), (1, reports));
    }
}

#[test]
fn a_log_with_an_append_every_minute_releases_its_lease_only_once() {
    let core = Core::new(1, 1);
    let held = [6, 6, 6, 6, 25].map(|checks| {
        core.produce();
        core.idle_for(checks);
        core.executor.run();
        held_leases(&core.disk)
    });
    assert_eq!((held, core.commit_log.written().frames), ([0, 1, 1, 1, 0], 4));
}

#[test]
fn a_lost_directory_is_reported_although_the_frames_start_at_offset_0() {
    let core = Core::new(1, 1);
    core.produce();
    let disk = MemoryDisk::new(1);
    disk.put(COMMIT_LOG, &core.disk.contents(COMMIT_LOG).unwrap());
    let (end, losses) = recover(&disk, 1).remove(0);
    assert!(
        matches!((end, &losses[..]), (1, [Loss { first_offset: 1, last_offset: None, .. }])),
        "{losses:?}"
    );
}

#[test]
fn a_new_log_saves_its_epochs_once_its_batches_do_not_imply_them() {
    let core = Core::new(1, 3);
    core.produce();
    core.logs[1].assign_epoch(stamp().leader_epoch + 1);
    core.logs[2].set_config(LogConfig { segment_bytes: 200, ..LogConfig::default() });
    core.append(&core.logs[2..]);
    core.executor.run();
    core.executor.block_on(join_all(core.logs.iter().map(Log::maintain)));
    let is_saved = |at| core.disk.is_durable(&format!("{}/leader-epoch-checkpoint", dir(at).directory()));
    assert_eq!([0, 1, 2].map(is_saved), [false, true, true]);
}
