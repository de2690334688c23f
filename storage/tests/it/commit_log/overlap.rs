//! Two groups in flight: they reach the disk in any order, and are acknowledged in sequence.

use std::ops::Range;
use std::rc::Rc;

use storage::cache::TailCache;
use storage::commit_log::{Limits, ScanOptions};
use storage::disk::memory::{ENOSPC, Executor, Fault, MemoryDisk, Operation};
use storage::log::{Log, Stamp};
use test_support::seeds::seeds;

use super::corruption::replay;
use super::{Core, dir};
use crate::support::world::{NOW_MS, batch, stamp};

const BLOCK: usize = 4096;

impl Core {
    fn overlapping(seed: u64, file_bytes: u64) -> Self {
        let disk = MemoryDisk::new(seed);
        disk.force_overlap();
        let mut core = Self::on(disk, seed, Limits { file_bytes, ..Limits::default() }, true);
        core.config.segment_bytes = 1 << 20;
        core.crash(false);
        core.warm_up();
        core.warm_up();
        core
    }

    /// The first log has a batch in each of two groups, and only the later group has reached the disk.
    /// Returns the log's end offset before them.
    fn overtaken() -> (Self, i64) {
        let mut core = Self::overlapping(1, 4 << 20);
        for _ in 0..100 {
            let (end, before) = (core.logs[0].end_offset(), core.disk.overtaking_commits());
            let writes = core.disk.counters().of(Operation::Write);
            for _ in 0..2 {
                let rounds = core.commit_log.written().rounds;
                core.append(0, 1500);
                while core.commit_log.written().rounds == rounds && core.executor.step() {}
            }
            while core.disk.overtaking_commits() == before && core.executor.step() {}
            if core.disk.overtaking_commits() > before
                && core.disk.counters().of(Operation::Write) == writes + 1
            {
                return (core, end);
            }
            core.run_all();
        }
        panic!("no group overtook another");
    }

    /// Unlike [`Self::names`], this runs no task.
    fn file_name(&self) -> String {
        storage::commit_log::file_name(0, self.commit_log.number())
    }

    /// The first log's end offset after a replay, and whether any log reports a loss.
    fn replayed(&self, disk: &MemoryDisk) -> (i64, bool) {
        let logs = replay(disk, ScanOptions::default()).unwrap();
        (logs[0].0, logs.iter().any(|(_, losses)| !losses.is_empty()))
    }

    /// Replays after a kill, with bytes overwritten in the group that is `back` blocks before the last.
    fn replayed_with(&self, back: usize, bytes: Range<usize>, byte: u8) -> (i64, bool) {
        let (disk, name) = (self.disk.kill(1), self.file_name());
        let mut content = disk.contents(&name).unwrap();
        let last = content.chunks(BLOCK).rposition(|block| block.starts_with(b"MSTRMCMT")).unwrap();
        content[(last - back) * BLOCK..][bytes].fill(byte);
        disk.put(&name, &content);
        self.replayed(&disk)
    }
}

#[test]
fn a_power_cut_that_keeps_the_later_group_and_tears_the_earlier_is_no_loss() {
    let (core, end) = Core::overtaken();
    assert_eq!(core.logs[0].durable_offset(), end);
    let mut outcomes: Vec<_> = (0..20).map(|seed| core.replayed(&core.disk.crash(seed))).collect();
    outcomes.sort_unstable();
    outcomes.dedup();
    assert_eq!(outcomes, [(end, false), (end + 2, false)]);
}

#[test]
fn a_frame_after_a_torn_group_stays_out_once_its_gap_is_filled() {
    let (core, end) = Core::overtaken();
    let outcomes = [0, 1].map(|elections| {
        let disk = (0..20).map(|seed| core.disk.crash(seed)).find(|it| core.replayed(it).0 == end).unwrap();
        Executor::new(1).block_on(async {
            let (disk, cache) = (Rc::new(disk.clone()), Rc::new(TailCache::new(0)));
            let log = Log::open(disk, dir(0), core.config.clone(), None, cache, NOW_MS).await.unwrap();
            let stamp = Stamp { leader_epoch: stamp().leader_epoch + elections, ..stamp() };
            log.append(&batch(1, 10, NOW_MS), stamp, NOW_MS).unwrap();
            log.flush().await;
        });
        core.replayed(&disk.crash(1))
    });
    assert_eq!(outcomes, [(end + 1, false); 2]);
}

#[test]
fn corruption_of_the_earlier_group_is_not_taken_for_a_torn_write() {
    let (core, end) = Core::overtaken();
    core.executor.run();
    assert_eq!(core.logs[0].durable_offset(), end + 2);
    assert_eq!(core.replayed_with(1, 600..610, 0), (end, true), "a batch");
    assert_eq!(core.replayed_with(1, 12..200, 0), (end, true), "the headers");
    assert_eq!(core.replayed_with(1, 0..BLOCK, 0xaa), (end, true), "foreign data");
    assert_eq!(core.replayed_with(1, 508..512, 0), (end + 2, false), "a stamp");
    assert!(core.replayed_with(2, 0..2 * BLOCK, 0).1, "a completed group is blank too");
}

#[test]
fn a_blank_sector_is_a_loss_once_a_later_group_or_the_header_shows_that_it_was_written() {
    for later_groups in [0, 1] {
        let (mut core, end) = Core::overtaken();
        core.executor.run();
        if later_groups == 0 {
            core.commit_log.tick();
        } else {
            core.append(1, 10);
        }
        core.run_all();
        for sector in [0..512, 512..1024] {
            assert_eq!(core.replayed_with(1 + later_groups, sector, 0), (end, true));
        }
    }
}

#[test]
fn the_later_group_fails_with_the_earlier_and_never_returns() {
    // The next append overwrites only the earlier group, or reuses only its offset.
    for (next_log, appended) in [(1, 0), (0, 1)] {
        let (mut core, end) = Core::overtaken();
        core.disk.fail(Fault::on(Operation::Write).path("commit").errno(ENOSPC));
        core.executor.run();
        assert_eq!((core.logs[0].end_offset(), core.acked.borrow()[0]), (end, end));
        core.append(next_log, 10);
        core.executor.run();
        assert_eq!(core.replayed(&core.disk.crash(1)), (end + appended, false));
    }
}

#[test]
fn pipelined_appends_survive_failed_writes_and_power_cuts_without_a_false_alarm() {
    for seed in seeds(150) {
        let mut core = Core::overlapping(seed, [128 << 10, 1 << 20][seed as usize % 2]);
        for _ in 0..core.random.below(60) {
            if core.random.one_in(12) {
                core.disk.fail(Fault::on(Operation::Write).path("commit").errno(ENOSPC));
            }
            let (at, bytes) = (core.random.below(6), core.random.below(4000));
            for _ in 0..2 {
                core.append(at as usize, bytes as usize);
                core.executor.run_for(core.random.below(8));
            }
        }
        assert!(!core.replayed(&core.disk.crash(seed)).1, "seed {seed}");
        core.crash(true);
    }
}
