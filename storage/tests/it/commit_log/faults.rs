//! Faults and truncations that coincide with group commits, region reclaiming and write-back.

use std::rc::Rc;
use std::task::{Context, Waker};

use storage::cache::TailCache;
use storage::commit_log::Limits;
use storage::disk::Disk;
use storage::disk::memory::{EIO, ENOSPC, Fault, Operation};
use storage::log::Log;
use test_support::seeds::seeds;

use super::{Core, LOGS, dir};
use crate::support::world::{NOW_MS, batch, stamp, stamped};

const ENOMEM: i32 = 12;

impl Core {
    /// Creates a core on which no segment rolls and small appends go to the commit log.
    fn warm(seed: u64, file_bytes: u64) -> Self {
        let mut core = Self::new(seed, file_bytes);
        core.config.segment_bytes = 1 << 20;
        core.crash(false);
        core.warm_up();
        core.warm_up();
        core
    }

    fn append_unflushed(&mut self, at: usize, bytes: usize) {
        let plain = batch(1, bytes, NOW_MS);
        let appended = self.logs[at].append(&plain, stamp(), NOW_MS).unwrap();
        self.appended[at].push(stamped(&plain, appended.base_offset));
    }

    fn truncate(&mut self, at: usize, offset: i64) {
        self.executor.block_on(self.logs[at].truncate(offset)).unwrap();
        self.executor.run();
        self.appended[at].truncate(offset as usize);
        self.acked.borrow_mut()[at] = offset;
    }

    fn use_up_space(&self) {
        let space = self.disk.space().unwrap();
        self.disk.set_capacity(space.total_bytes - space.free_bytes);
    }
}

#[test]
fn truncated_records_do_not_return_while_other_logs_fill_the_commit_log() {
    for seed in seeds(100) {
        let mut core = Core::any(seed);
        core.warm_up();
        for _ in 0..8 {
            let (at, steps) = (core.random.below(LOGS as u64) as usize, core.random.below(60));
            core.run_random_steps(steps);
            let offset = (core.logs[at].durable_offset() - core.random.below(4) as i64).max(0);
            core.truncate(at, offset);
            if core.random.one_in(2) {
                core.run_random_steps(steps / 4);
                core.crash(true);
            }
        }
    }
}

#[test]
fn io_errors_lose_nothing_that_was_acknowledged() {
    use Operation::{Allocate, Sync, SyncDir, Truncate, Write};
    for seed in seeds(150) {
        let mut core = Core::any(seed);
        core.warm_up();
        for _ in 0..3 {
            let operation = [Write, Write, Sync, Allocate, Truncate, SyncDir][core.random.below(6) as usize];
            let path_part = ["commit", ".log"][core.random.below(2) as usize];
            core.disk.fail(Fault::on(operation).path(path_part).after(core.random.below(12)).errno(EIO));
            core.has_fault = true;
            core.run_random_steps(100);
            let loses_power = core.random.one_in(2);
            core.crash(loses_power);
        }
    }
}

#[test]
fn a_region_whose_first_group_found_no_space_leaves_no_gap() {
    let context = &mut Context::from_waker(Waker::noop());
    for seed in seeds(20) {
        let mut core = Core::warm(seed, 40 << 10);
        // Each of these appends fills a region.
        core.append_unflushed(0, 5000);
        core.append_unflushed(1, 5000);
        let (mut first, mut second) = (core.logs[0].flush(), core.logs[1].flush());
        if (0..2).any(|_| first.as_mut().poll(context).is_ready()) {
            continue;
        }
        // Another region becomes free while the first group is in flight.
        core.executor.block_on(core.commit_log.maintain()).unwrap();
        core.disk.fail(Fault::on(Operation::Write).path("commit").errno(ENOSPC));
        if second.as_mut().poll(context).is_pending() {
            core.executor.spawn(second);
        }
        core.executor.spawn(first);
        while core.logs[1].durable_offset() < core.logs[1].end_offset() && core.executor.step() {}
        core.crash(true);
    }
}

#[test]
fn appends_resume_after_a_group_commit_ran_out_of_memory() {
    let mut core = Core::warm(1, 1 << 20);
    let end = core.logs[0].end_offset();
    core.disk.fail(Fault::on(Operation::Write).path("commit").errno(ENOMEM));
    for _ in 0..2 {
        core.append(0, 100);
        core.run_all();
    }
    assert_eq!(core.logs[0].durable_offset(), end + 1);
    core.crash(true);
}

#[test]
fn truncation_works_when_the_commit_log_cannot_grow() {
    let mut core = Core::with(1, Limits { file_bytes: 1 << 20, ..Limits::default() }, true);
    core.config.segment_bytes = 1 << 20;
    core.disk.set_capacity(2 << 20);
    core.crash(false);
    core.warm_up();
    // Append more than a region holds, then truncate more often than its reserve allows.
    for _ in 0..70 {
        core.append(0, 100);
        core.run_all();
    }
    (2..22).rev().for_each(|offset| core.truncate(0, offset));
    core.crash(true);
}

#[test]
fn acknowledged_tail_keeps_its_preallocation_after_a_rollback() {
    for seed in seeds(100) {
        let mut core = Core::warm(seed, 1 << 20);
        // This append makes more preallocation due.
        core.append_unflushed(0, 10_000);
        core.executor.block_on(core.logs[0].flush());
        core.disk.fail(Fault::on(Operation::Write).errno(ENOSPC));
        core.append_unflushed(0, 100);
        core.executor.block_on(core.logs[0].flush());
        // This flush truncates the file first.
        core.append_unflushed(0, 100);
        core.executor.spawn(core.logs[0].flush());
        core.executor.run_for(core.random.below(30));
        core.executor.spawn(core.logs[0].maintain());
        core.run_all();
        core.append(0, 20_000);
        core.executor.run();
        core.use_up_space();
        core.executor.block_on(core.logs[0].sync()).unwrap();
    }
}

#[test]
fn recovery_on_a_full_disk_uses_preallocated_space() {
    for seed in seeds(20) {
        let mut core = Core::warm(seed, 1 << 20);
        (0..LOGS).for_each(|at| core.append(at, 20_000));
        core.executor.run();
        assert!(core.commit_log.unwritten_bytes() > 0);
        core.use_up_space();
        core.crash(seed % 2 == 0);
    }
}

#[test]
fn a_tail_whose_write_found_no_space_is_written_later() {
    for seed in seeds(40) {
        let mut core = Core::warm(seed, 1 << 20);
        core.disk.fail(Fault::on(Operation::Write).path(".log").errno(ENOSPC));
        let syncing = core.logs[0].sync();
        core.executor.spawn(async move { drop(syncing.await) });
        core.append(0, 100);
        core.executor.run();
        for _ in 0..4 {
            core.commit_log.tick();
            core.run_all();
        }
        assert_eq!(core.commit_log.unwritten_bytes(), 0, "seed {seed}");
    }
}

#[test]
fn replay_does_not_restore_data_truncated_after_a_reopen() {
    let mut core = Core::warm(1, 1 << 20);
    let (closed, end) = (Rc::clone(&core.logs[0]), core.logs[0].end_offset());
    let entry = core.executor.block_on(closed.close()).unwrap();
    // Reopen without the commit log, as after a move to another log directory.
    let (disk, cache) = (Rc::new(core.disk.clone()), Rc::new(TailCache::new(0)));
    let opening = Log::open(disk, dir(0), core.config.clone(), Some(entry), cache, NOW_MS);
    core.logs[0] = core.executor.block_on(opening).unwrap();
    core.truncate(0, end - 2);
    core.crash(true);
    assert_eq!(core.logs[0].end_offset(), end - 2);
}
