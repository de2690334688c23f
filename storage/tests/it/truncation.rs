//! A truncated log behaves as if the removed records had never existed, even after crashes.

use std::rc::Rc;

use protocol::records::batch::BatchHeader;
use storage::disk::Disk;
use storage::disk::memory::{Fault, Operation};
use storage::log::{Log, LogConfig, Offsets, Stamp};
use test_support::seeds::seeds;

use crate::support::world::{NOW_MS, World, batch, of_producer, stamp, stamped};

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 1000, index_interval_bytes: 100, ..LogConfig::default() }
}

/// Builds a log with batches of two records each.
fn filled(world: &World, batches: usize) -> (Rc<Log>, Vec<Vec<u8>>) {
    let log = world.open(None);
    let mut all = Vec::new();
    for at in 0..batches {
        let batch = batch(2, 60 + at, at as i64);
        let appended = world.append(&log, &batch);
        all.push(stamped(&batch, appended.base_offset));
    }
    (log, all)
}

#[test]
fn truncated_log_continues_at_the_first_removed_batch() {
    for offset in 0..=42 {
        let world = World::with(offset as u64, small_segments());
        let (log, mut all) = filled(&world, 20);
        world.executor.block_on(log.truncate(offset)).unwrap();
        let kept = (offset / 2).min(20);
        assert_eq!((log.start_offset(), log.end_offset(), log.durable_offset()), (0, kept * 2, kept * 2));
        all.truncate(kept as usize);
        assert_eq!(world.read_all(&log, 500).unwrap(), all);
        let next = batch(1, 333, 5);
        assert_eq!(world.append(&log, &next).base_offset, kept * 2);
        all.push(stamped(&next, kept * 2));
        assert_eq!(world.read_all(&log, 500).unwrap(), all);
        let world = world.crashed(1);
        assert_eq!(world.read_all(&world.open(None), 500).unwrap(), all);
    }
}

#[test]
fn log_restarts_at_any_offset() {
    for offset in [0, 3, 20, 39, 40, 1000] {
        let world = World::with(offset as u64, small_segments());
        let (log, _) = filled(&world, 20);
        log.delete_before(15, NOW_MS).unwrap();
        let known = log.checkpoint();
        world.executor.block_on(log.restart_at(offset)).unwrap();
        let bounds = |log: &Log| (log.start_offset(), log.end_offset(), log.size_bytes(), log.latest_epoch());
        assert_eq!(bounds(&log), (offset, offset, 0, None));
        let world = world.crashed(1);
        let log = world.open(Some(known));
        assert_eq!(bounds(&log), (offset, offset, 0, None));
        let next = batch(1, 333, 5);
        world.append(&log, &next);
        assert_eq!(world.read_all(&log, 500).unwrap(), [stamped(&next, offset)]);
    }
}

#[test]
fn producer_continues_after_its_last_remaining_batch() {
    let world = World::with(1, small_segments());
    let log = world.open(None);
    let sent = |base_sequence| {
        let header =
            BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
        of_producer(header, 1, 300, 0)
    };
    for sequence in 0..10 {
        world.append(&log, &sent(sequence));
    }
    world.executor.block_on(log.truncate(6)).unwrap();
    assert!(log.append(&sent(9), stamp(), NOW_MS).is_err());
    assert!(log.append(&sent(5), stamp(), NOW_MS).unwrap().duplicate);
    assert_eq!(world.append(&log, &sent(6)).base_offset, 6);
}

/// A batch as fetched from a leader.
fn of_leader(base_offset: i64, epoch: i32) -> Vec<u8> {
    let mut batch = batch(1, 100, base_offset);
    protocol::records::batch::stamp(&mut batch, base_offset, epoch, None);
    batch
}

const KEEP: Stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };

#[test]
fn follower_keeps_compaction_gaps_regardless_of_cleanup_policy() {
    let world = World::with(1, small_segments());
    let log = world.open(None);
    let batches: Vec<Vec<u8>> = (0..30).map(|at| of_leader(7 + at * at, 3)).collect();
    for batch in &batches {
        log.append(batch, KEEP, NOW_MS).unwrap();
    }
    world.settle(&log);
    let world = world.crashed(1);
    assert_eq!(world.read_all(&world.open(None), 500).unwrap(), batches);
    let log = world.open(Some(log.checkpoint()));
    // Offset 7 + 12 * 12 is kept, 7 + 13 * 13 is removed, and there is no record in between.
    world.executor.block_on(log.truncate(160)).unwrap();
    assert_eq!(log.end_offset(), 152);
    assert_eq!(world.read_all(&log, 500).unwrap(), batches[..13]);
}

#[test]
fn epochs_are_right_in_a_log_that_leads_follows_and_leads_again() {
    let world = World::with(1, small_segments());
    let log = world.open(None);
    log.assign_epoch(2);
    log.append(&batch(4, 10, 0), Stamp { leader_epoch: 2, ..stamp() }, NOW_MS).unwrap();
    log.assign_epoch(4);
    // The leader of epoch 5 has more of epoch 2, and nothing of epoch 4.
    world.executor.block_on(log.truncate(4)).unwrap();
    assert_eq!((log.latest_epoch(), log.end_offset()), (Some(2), 4));
    log.append(&of_leader(4, 2), KEEP, NOW_MS).unwrap();
    log.append(&of_leader(5, 5), KEEP, NOW_MS).unwrap();
    log.assign_epoch(6);
    world.settle(&log);
    let ends = |log: &Log| [2, 4, 5, 6].map(|epoch| log.end_offset_for_epoch(epoch));
    assert_eq!(ends(&log), [Some((2, 5)), Some((2, 5)), Some((5, 6)), Some((6, 6))]);
    let world = world.crashed(1);
    assert_eq!(ends(&world.open(None)), [Some((2, 5)), Some((2, 5)), Some((5, 6)), None]);
}

#[test]
fn truncation_fails_only_waiters_for_removed_data() {
    let world = World::new(1);
    let (log, _) = filled(&world, 3);
    log.append(&batch(1, 10, 0), stamp(), NOW_MS).unwrap();
    let (gone, more) = (log.durable(7), log.durable(8));
    world.executor.block_on(log.truncate(4)).unwrap();
    assert!(world.executor.block_on(gone).is_err());
    for _ in 0..2 {
        world.append(&log, &batch(2, 10, 0));
    }
    world.executor.block_on(more).unwrap();
}

#[test]
fn saved_start_survives_a_crash_unless_truncated_below_it() {
    // Pairs of truncation offset and resulting log start offset.
    for (offset, start) in [(40, 15), (20, 15), (15, 14), (4, 4)] {
        let world = World::with(offset as u64, LogConfig::default());
        let (log, _) = filled(&world, 20);
        log.delete_before(15, NOW_MS).unwrap();
        assert_eq!(log.saved_start_offset(), 0);
        let saving = Rc::clone(&log);
        world.executor.block_on(async move { saving.save_start().await });
        assert_eq!(log.saved_start_offset(), 15);
        world.executor.block_on(log.truncate(offset)).unwrap();
        assert!(log.saved_start_offset() <= start, "truncated at {offset}");
        world.append(&log, &batch(30, 10, 0));
        let world = world.crashed(1);
        assert_eq!(world.open(None).start_offset(), start, "truncated at {offset}");
    }
}

#[test]
fn a_truncation_whose_fsync_failed_is_durable_after_recovery() {
    for seed in seeds(20) {
        let mut world = World::with(seed, LogConfig::default());
        let (log, _) = filled(&world, 5);
        world.disk.fail(Fault::on(Operation::Sync).path(".log").after(seed % 2));
        assert!(world.executor.block_on(log.truncate(0)).is_err() || seed % 2 == 1);
        world.executor.kill();
        world.disk = world.disk.kill(seed);
        world.disk.set_capacity(1 << 28);
        let end_offset = world.open(None).end_offset();
        assert_eq!(world.crashed(seed).open(None).end_offset(), end_offset);
    }
}

#[test]
fn saved_start_of_lost_segments_hides_no_later_records() {
    let world = World::with(1, LogConfig::default());
    let (log, _) = filled(&world, 20);
    log.delete_before(15, NOW_MS).unwrap();
    let directory = log.dir().directory();
    world.executor.block_on(async move { log.save_start().await });
    let world = world.crashed(1);
    let segment = format!("{directory}/00000000000000000000.log");
    world.executor.block_on(world.disk.remove(&segment)).unwrap();
    world.append(&world.open(None), &batch(30, 10, 0));
    let log = world.crashed(1).open(None);
    assert_eq!((log.start_offset(), log.end_offset()), (0, 30));
}
