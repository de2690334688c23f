//! Timestamp lookups and aborted transaction lookups work before and after every kind of restart.

use std::rc::Rc;

use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use storage::catalogue::Entry;
use storage::disk::memory::{Fault, Operation};
use storage::log::{AppendError, Durability, Log, LogConfig, Stamp};
use storage::segment::aborted_index::AbortedTransaction;

use crate::support::world::{NOW_MS, World, batch, of_producer, stamp};

fn at_times(codec: Codec, times: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() });
    for time in times {
        builder.append(*time, None, Some(b"value"), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn offset_at(world: &World, log: &Rc<Log>, timestamp: i64) -> Option<(i64, i64)> {
    let found = world.executor.block_on(log.offset_for_timestamp(timestamp)).unwrap();
    found.map(|found| (found.offset, found.timestamp))
}

fn latest(world: &World, log: &Rc<Log>) -> Option<(i64, i64)> {
    let found = world.executor.block_on(log.max_timestamp()).unwrap();
    found.map(|found| (found.offset, found.timestamp))
}

#[test]
fn timestamp_lookup_works_with_every_codec() {
    for codec in Codec::ALL {
        let world =
            World::with(1, LogConfig { segment_bytes: 400, index_interval_bytes: 0, ..LogConfig::default() });
        let log = world.open(None);
        // Timestamps are out of order, both within and between batches.
        for times in [&[100, 90, 120][..], &[110], &[300, 200], &[250], &[300], &[10]] {
            world.append(&log, &at_times(codec, times));
        }
        for (timestamp, found) in [
            (0, Some((0, 100))),
            (100, Some((0, 100))),
            (101, Some((2, 120))),
            (121, Some((4, 300))),
            (300, Some((4, 300))),
            (301, None),
        ] {
            assert_eq!(offset_at(&world, &log, timestamp), found, "{codec:?} {timestamp}");
        }
        assert_eq!(latest(&world, &log), Some((4, 300)));
        // Records below the log start offset are not found.
        log.delete_before(5, NOW_MS).unwrap();
        assert_eq!(offset_at(&world, &log, 0), Some((5, 200)));
        assert_eq!(offset_at(&world, &log, 260), Some((7, 300)));
    }
}

#[test]
fn max_timestamp_ignores_deleted_records() {
    for segment_bytes in [200, 400, 1 << 20] {
        let config = LogConfig { segment_bytes, index_interval_bytes: 0, ..LogConfig::default() };
        let world = World::with(1, config);
        let log = world.open(None);
        for times in [&[900][..], &[700, 850, 500], &[800], &[600, 800], &[650], &[-1]] {
            world.append(&log, &at_times(Codec::None, times));
        }
        for (start, found) in [
            (0, Some((0, 900))),
            (1, Some((2, 850))),
            (2, Some((2, 850))),
            (3, Some((4, 800))),
            (5, Some((6, 800))),
            (6, Some((6, 800))),
            (7, Some((7, 650))),
            (8, None),
        ] {
            log.delete_before(start, NOW_MS).unwrap();
            assert_eq!(latest(&world, &log), found, "segments of {segment_bytes}, from {start}");
        }
    }
}

#[test]
fn timestamp_lookup_ignores_non_durable_records() {
    let world = World::new(1);
    let log = world.open(None);
    assert_eq!((offset_at(&world, &log, 0), latest(&world, &log)), (None, None));
    world.append(&log, &at_times(Codec::None, &[100]));
    log.append(&at_times(Codec::None, &[200]), stamp(), NOW_MS).unwrap();
    assert_eq!((offset_at(&world, &log, 150), latest(&world, &log)), (None, Some((0, 100))));
    world.settle(&log);
    assert_eq!((offset_at(&world, &log, 150), latest(&world, &log)), (Some((1, 200)), Some((1, 200))));
}

#[test]
fn log_append_time_applies_to_all_records() {
    let world = World::new(1);
    let log = world.open(None);
    let stamped = Stamp { log_append_time: Some(5000), ..stamp() };
    let appended = log.append(&at_times(Codec::None, &[1, 2, 3]), stamped, NOW_MS).unwrap();
    assert_eq!(appended.log_append_time, 5000);
    world.settle(&log);
    assert_eq!(offset_at(&world, &log, 4000), Some((0, 5000)));
    let found = world.executor.block_on(log.offset_for_timestamp(1)).unwrap().unwrap();
    assert_eq!(found.leader_epoch, stamp().leader_epoch);
}

#[test]
fn times_are_found_after_a_restart() {
    let config = LogConfig { segment_bytes: 3000, index_interval_bytes: 200, ..LogConfig::default() };
    let world = World::with(1, config);
    let log = world.open(None);
    for at in 0..100 {
        world.append(&log, &batch(2, 80, 1000 + at * 10));
    }
    let check = |world: &World, log: &Rc<Log>| {
        for timestamp in (995_i64..1991).step_by(7) {
            let at = (timestamp - 1000 + 8).div_euclid(10).clamp(0, 99);
            let first = (at * 2, 1000 + at * 10);
            let expected = if first.1 >= timestamp { first } else { (first.0 + 1, first.1 + 1) };
            assert_eq!(offset_at(world, log, timestamp), Some(expected), "{timestamp}");
        }
        assert_eq!(latest(world, log), Some((199, 1991)));
    };
    check(&world, &log);
    let checkpoint = log.checkpoint();
    let entry = world.executor.block_on(log.close()).unwrap();
    for known in [Some(entry), Some(checkpoint), None] {
        let log = world.open(known);
        check(&world, &log);
    }
}

const PRODUCER: i64 = 7;

fn transactional_batch(base_sequence: i32) -> Vec<u8> {
    let header = BatchHeader {
        producer_id: PRODUCER,
        producer_epoch: 0,
        base_sequence,
        transactional: true,
        ..BatchHeader::default()
    };
    of_producer(header, 1, 20, 0)
}

fn marker(is_commit: bool, coordinator_epoch: i32) -> Vec<u8> {
    let header = BatchHeader {
        producer_id: PRODUCER,
        producer_epoch: 0,
        transactional: true,
        control: true,
        ..BatchHeader::default()
    };
    let mut builder = BatchBuilder::new(header);
    let key = [0, 0, 0, u8::from(is_commit)];
    let value = [&[0, 0][..], &coordinator_epoch.to_be_bytes()].concat();
    builder.append(0, Some(&key), Some(&value), &[]).unwrap();
    builder.build().unwrap()
}

fn aborted(first_offset: i64, last_offset: i64) -> AbortedTransaction {
    let last_stable_offset = last_offset + 1;
    AbortedTransaction { producer_id: PRODUCER, first_offset, last_offset, last_stable_offset }
}

fn aborted_in(world: &World, log: &Rc<Log>, from: i64, before: i64) -> Vec<AbortedTransaction> {
    world.executor.block_on(log.aborted_transactions(from, before)).unwrap()
}

#[test]
fn aborted_transactions_survive_restarts_of_every_kind() {
    // Use small segments, so that transactions span segments, and then one large segment.
    for segment_bytes in [300, 1 << 20] {
        let config = LogConfig { segment_bytes, ..LogConfig::default() };
        let world = World::with(1, config);
        let log = world.open(None);
        let mut expected = Vec::new();
        let mut checkpoints: Vec<Entry> = Vec::new();
        let mut sequence = 0;
        for round in 0..12 {
            let first_offset = log.end_offset();
            for _ in 0..3 {
                world.append(&log, &transactional_batch(sequence));
                sequence += 1;
                assert_eq!(log.producers().first_unstable_offset(), Some(first_offset));
                assert_eq!(log.last_stable_offset(log.durable_offset()), first_offset);
            }
            checkpoints.push(log.checkpoint());
            let is_commit = round % 3 == 0;
            let end = world.append(&log, &marker(is_commit, 0));
            if !is_commit {
                expected.push(aborted(first_offset, end.base_offset));
            }
            let marker = end.base_offset;
            assert_eq!(log.last_stable_offset(marker), first_offset, "the marker may still be lost");
            assert_eq!(log.last_stable_offset(marker + 1), marker + 1);
            assert_eq!(log.producers().first_unstable_offset(), None);
            checkpoints.push(log.checkpoint());
        }
        let check = |world: &World, log: &Rc<Log>, how: &str| {
            assert_eq!(aborted_in(world, log, 0, i64::MAX), expected, "{how}");
            let one = expected[3];
            assert_eq!(aborted_in(world, log, one.first_offset + 1, one.first_offset + 2), [one], "{how}");
            assert_eq!(aborted_in(world, log, 0, 4), [], "{how}");
            log.replicated_up_to(log.durable_offset());
            assert_eq!(log.producers().first_unstable_offset(), None, "{how}");
        };
        check(&world, &log, "before");
        let mut world = world;
        let mut seed = 0;
        for known in checkpoints.into_iter().map(Some).chain([None]) {
            seed += 1;
            world = world.crashed(seed);
            let how = format!("{:?}", known.as_ref().map(|known| known.recovery));
            let log = world.open(known);
            check(&world, &log, &how);
            if seed % 2 == 0 {
                world.settle(&log);
                check(&world, &log, &how);
            }
        }
        let log = world.open(None);
        let entry = world.executor.block_on(log.close()).unwrap();
        let log = world.open(Some(entry));
        check(&world, &log, "closed");
    }
}

/// Recovery rebuilds them from the batches after the newest producer snapshot.
#[test]
fn aborted_transactions_survive_an_index_that_cannot_be_written() {
    for healed in [false, true] {
        let world = World::with(1, LogConfig { segment_bytes: 300, ..LogConfig::default() });
        let log = world.open(None);
        world.disk.fail(Fault::on(Operation::Write).path(".txnindex").sticky());
        let mut expected = Vec::new();
        for round in 0..6 {
            let first_offset = world.append(&log, &transactional_batch(round)).base_offset;
            expected.push(aborted(first_offset, world.append(&log, &marker(false, 0)).base_offset));
        }
        assert!(log.fenced().is_none());
        assert_eq!(aborted_in(&world, &log, 0, i64::MAX), expected);
        if healed {
            world.disk.heal();
            log.retry_maintenance();
            world.settle(&log);
        }
        let checkpoint = log.checkpoint();
        let world = world.crashed(7);
        for known in [None, Some(checkpoint)] {
            assert_eq!(aborted_in(&world, &world.open(known), 0, i64::MAX), expected, "healed: {healed}");
        }
    }
}

fn aborted_in_file(world: &World) -> usize {
    world.disk.contents("topic-3/00000000000000000000.txnindex").unwrap().len() / 34
}

#[test]
fn aborted_transactions_are_saved_for_a_checkpoint_and_not_one_by_one() {
    for is_saved in [false, true] {
        let world = World::new(1);
        let log = world.open(None);
        let abort = |round| {
            let first_offset = world.append(&log, &transactional_batch(round)).base_offset;
            aborted(first_offset, world.append(&log, &marker(false, 0)).base_offset)
        };
        let mut expected: Vec<_> = (0..20).map(abort).collect();
        let checkpoint = log.checkpoint();
        if is_saved {
            world.settle(&log);
            expected.extend((20..30).map(abort));
        }
        assert_eq!(aborted_in_file(&world), if is_saved { 20 } else { 1 });
        for known in [None, Some(checkpoint)] {
            let world = World::on(world.disk.crash(7), 7, LogConfig::default());
            assert_eq!(aborted_in(&world, &world.open(known), 0, i64::MAX), expected, "saved: {is_saved}");
        }
    }
}

/// A stale entry would hide the producer's later transactions from `read_committed` consumers.
#[test]
fn aborted_transaction_is_forgotten_with_its_lost_marker() {
    const LOG: &str = "topic-3/00000000000000000000.log";
    let world = World::new(1);
    let log = world.open(None);
    for batch in [batch(1, 20, 0), transactional_batch(0), marker(false, 0)] {
        world.append(&log, &batch);
    }
    let world = world.crashed(1);
    world.disk.put(LOG, &world.disk.contents(LOG).unwrap()[..batch(1, 20, 0).len()]);
    let log = world.open(None);
    assert_eq!(log.end_offset(), 1);
    for batch in [transactional_batch(0), marker(true, 0)] {
        world.append(&log, &batch);
    }
    let entry = world.executor.block_on(log.close()).unwrap();
    for known in [Some(entry), None] {
        assert_eq!(aborted_in(&world, &world.open(known), 0, i64::MAX), []);
    }
}

#[test]
fn saving_indexes_never_shortens_the_transaction_index() {
    let world = World::with(1, LogConfig { durability: Durability::Written, ..LogConfig::default() });
    let log = world.open(None);
    for batch in [transactional_batch(0), marker(false, 0), batch(5, 1 << 20, 0)] {
        world.append(&log, &batch);
    }
    world.executor.block_on(log.sync()).unwrap();
    for batch in [transactional_batch(1), marker(false, 0)] {
        log.append(&batch, stamp(), NOW_MS).unwrap();
    }
    log.checkpoint();
    world.settle(&log);
    assert!(world.disk.contents("topic-3/00000000000000000000.index").is_some());
    assert_eq!(aborted_in_file(&world), 2);
}

#[test]
fn marker_of_a_fenced_coordinator_is_rejected() {
    let world = World::new(1);
    let log = world.open(None);
    world.append(&log, &transactional_batch(0));
    let plain =
        BatchHeader { producer_id: PRODUCER, producer_epoch: 0, base_sequence: 1, ..BatchHeader::default() };
    let rejected = log.append(&of_producer(plain, 1, 5, 0), stamp(), NOW_MS);
    assert!(matches!(rejected, Err(AppendError::InvalidTransactionState)));
    world.append(&log, &marker(false, 3));
    assert!(matches!(log.append(&marker(false, 2), stamp(), NOW_MS), Err(AppendError::CoordinatorFenced)));
}
