//! The cost of a checkpoint follows what has changed, however many producers and segments a log has.

use std::ops::Range;
use std::rc::Rc;

use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::control;
use storage::catalogue::{self, Amendment, Entry, Frame, Header, Seal};
use storage::disk::memory::{ENOSPC, Fault, Operation, Random};
use storage::log::{Log, LogConfig};
use storage::producers::{Producer, decode_snapshot};
use test_support::seeds::seeds;

use crate::support::world::{NOW_MS, World, batch, expire_producers, of_producer, stamp};

fn header(producer_id: i64, base_sequence: i32) -> BatchHeader {
    BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..BatchHeader::default() }
}

fn add_producers(world: &World, log: &Rc<Log>, ids: Range<i64>) {
    ids.for_each(|id| _ = log.append(&of_producer(header(id, 0), 1, 1, NOW_MS), stamp(), NOW_MS).unwrap());
    world.settle(log);
}

fn snapshots(world: &World) -> Vec<String> {
    world.disk.paths().into_iter().filter(|path| path.ends_with(".snapshot")).collect()
}

#[test]
fn many_producers_are_only_in_snapshots_and_are_written_once() {
    let world = World::new(1);
    let log = world.open(None);
    add_producers(&world, &log, 0..2500);
    let sent = |sequence| of_producer(header(7, sequence), 1, 1, NOW_MS);
    (1..5).for_each(|sequence| _ = world.append(&log, &sent(sequence)));
    assert_eq!(log.checkpoint().producers().len(), 1);
    assert!(!log.needs_maintenance());
    let expected = log.producers().to_snapshot();
    let entry = world.executor.block_on(log.close()).unwrap();
    let [path] = &snapshots(&world)[..] else { panic!("a close leaves one snapshot") };
    assert_eq!((entry.producers().len(), world.disk.contents(path).unwrap()), (1, expected.clone()));
    for is_corrupt in [false, true] {
        world.disk.reset_counters();
        let log = world.open(Some(entry.clone()));
        assert_eq!(log.producers().to_snapshot(), expected);
        assert!((0..5).all(|sequence| log.is_duplicate(&sent(sequence))));
        world.executor.block_on(log.close()).unwrap();
        let counters = world.disk.counters();
        assert_eq!(counters.bytes_read > expected.len() as u64, is_corrupt);
        assert_eq!(counters.of(Operation::Write) > 0, is_corrupt);
        world.disk.flip_bit(path, 100_000, 1);
    }
}

#[test]
fn snapshots_within_a_segment_bound_the_replay() {
    let world = World::new(1);
    let (log, large, mut entry) = (world.open(None), batch(1, 1 << 20, 0), None);
    for round in 0..24 {
        add_producers(&world, &log, round * 70..(round + 1) * 70);
        world.append(&log, &large);
        entry = Some(log.checkpoint());
        world.settle(&log);
    }
    assert_eq!(snapshots(&world), [20, 24].map(|it| format!("topic-3/{:020}.snapshot", it * 71)));
    let world = world.crashed(1);
    for is_newest_lost in [false, true] {
        if is_newest_lost {
            world.disk.flip_bit(&snapshots(&world)[1], 20, 1);
        }
        let world = World::on(world.disk.crash(1), 1, LogConfig::default());
        world.disk.reset_counters();
        assert_eq!(world.open(entry.clone()).producers().to_snapshot(), log.producers().to_snapshot());
        // 5 MiB before the snapshot and 4 after it, each rounded to index entries and reads.
        assert!(world.disk.counters().bytes_read < 16 << 20, "{:?}", world.disk.counters());
    }
}

#[test]
fn the_entry_keeps_the_producers_of_deleted_batches_until_a_snapshot_has_them() {
    let world = World::new(1);
    let log = world.open(None);
    add_producers(&world, &log, 0..100);
    (0..8).for_each(|_| world.disk.fail(Fault::on(Operation::Write).path(".snapshot").errno(ENOSPC)));
    log.delete_before(100, NOW_MS).unwrap();
    world.settle(&log);
    assert_eq!((snapshots(&world).len(), log.checkpoint().producers().len()), (0, 100));
    world.disk.heal();
    log.retry_maintenance();
    world.settle(&log);
    assert_eq!((snapshots(&world).len(), log.checkpoint().producers().len()), (1, 0));
}

#[test]
fn a_restart_leaves_idle_producers_only_the_time_to_retry() {
    let world = World::with(1, LogConfig { producer_expiry_ms: 900_000, ..LogConfig::default() });
    let log = world.open(None);
    for (id, written_ms) in (0..).zip([0, NOW_MS - 100_000, NOW_MS].repeat(200)) {
        log.append(&of_producer(header(id, 0), 1, 1, written_ms), stamp(), written_ms).unwrap();
    }
    let log = world.open(Some(world.executor.block_on(log.close()).unwrap()));
    for (after_ms, left) in [(599_999, 600), (600_000, 400), (800_000, 200)] {
        expire_producers(&log, NOW_MS + after_ms);
        assert_eq!(log.producers().len(), left);
    }
    assert_eq!(world.open(Some(world.executor.block_on(log.close()).unwrap())).producers().len(), 200);
}

/// Continues a producer's sequence. The first five producers use transactions.
fn next_batch(log: &Log, random: &mut Random) -> Vec<u8> {
    let id = random.below(10) as i64;
    let last = log.producers().get(id).and_then(Producer::last_batch).map_or(-1, |it| it.last_sequence);
    if id < 5 && random.one_in(3) {
        return control::end_transaction(header(id, -1), NOW_MS, random.one_in(2), 0).to_vec();
    }
    of_producer(BatchHeader { transactional: id < 5, ..header(id, last + 1) }, 1, 300, NOW_MS)
}

#[test]
fn many_producers_survive_power_losses_deletions_and_truncations_with_any_entry() {
    for seed in seeds(200) {
        let mut world = World::with(seed, LogConfig { segment_bytes: 3000, ..LogConfig::default() });
        let (mut log, mut random) = (world.open(None), Random::new(seed));
        add_producers(&world, &log, 100..170);
        let state = |log: &Log| decode_snapshot(&log.producers().to_snapshot()).unwrap();
        // By end offset.
        let (mut states, mut entries) = (vec![state(&log); 71], vec![None]);
        let (mut mark, mut amended) = (None, Entry::default());
        for _ in 0..100 {
            let offset = (log.durable_offset() - random.below(12) as i64).max(log.start_offset()).max(70);
            match random.below(16) {
                0 => _ = log.delete_before(offset, NOW_MS).unwrap(),
                1 => {
                    world.executor.run();
                    world.settle(&log);
                    world.executor.block_on(log.truncate(offset)).unwrap();
                }
                2 => {
                    world = world.crashed(random.any());
                    let entry = entries.iter().rev().take(1 + random.below(20) as usize).next_back();
                    (log, mark) = (world.open(entry.cloned().flatten()), None);
                }
                _ => {
                    log.append(&next_batch(&log, &mut random), stamp(), NOW_MS).unwrap();
                    states.push(state(&log));
                }
            }
            states.truncate(log.end_offset() as usize + 1);
            assert!(states.last() == Some(&state(&log)), "seed {seed}, offset {}", log.end_offset());
            world.executor.spawn(log.flush());
            world.executor.spawn(log.maintain());
            world.executor.run_for(random.below(100));
            if let Some(amendment) = log.checkpoint_since(&mut mark) {
                amend(&mut amended, amendment);
            }
            assert_eq!(amended, Entry { physical_bytes: amended.physical_bytes, ..log.checkpoint() });
            entries.push(Some(amended.clone()));
        }
    }
}

#[test]
fn amendments_have_only_changed_segments_and_may_be_torn() {
    let world = World::with(1, LogConfig { segment_bytes: 100, ..LogConfig::default() });
    let (log, mut mark) = (world.open(None), None);
    (0..50).for_each(|_| _ = world.append(&log, &batch(1, 1, 0)));
    let header = Header { core: 0, sequence: 1, directory_id: Uuid([1; 16]), seal: None, epoch: 0 };
    world.executor.block_on(catalogue::write(&world.disk, &header, &[])).unwrap();
    let (entries, mut before) =
        (|bytes: &[u8]| catalogue::decode(bytes, header.directory_id).unwrap(), vec![]);
    for round in 0..4 {
        world.append(&log, &batch(1, 1, 0));
        log.delete_before(round, NOW_MS).unwrap();
        let frame = Frame::amending(&log.checkpoint_since(&mut mark).unwrap());
        let len = frame.as_bytes().len();
        assert_eq!(len < 400, round > 0, "{len} bytes");
        assert!(log.checkpoint_since(&mut mark).is_none());
        world.executor.block_on(catalogue::append(&world.disk, 0, &[frame])).unwrap();
        let mut bytes = world.disk.contents(&catalogue::file_name(0)).unwrap();
        assert_eq!(entries(&bytes).entries, [log.checkpoint()]);
        let (torn, first_offset_at) = (entries(&bytes[..bytes.len() - 20]), bytes.len() - len + 8);
        bytes[first_offset_at] ^= 4;
        assert_eq!((&torn.entries, torn.damage, &entries(&bytes).entries), (&before, None, &before));
        before = vec![log.checkpoint()];
    }
}

/// Applies a checkpoint as a reader of the file would, and returns the size of its frame.
fn amend(entry: &mut Entry, checkpoint: Amendment) -> usize {
    let (from, ids) = (checkpoint.changed_from(), checkpoint.changed_producers(entry));
    let mut newer = entry.clone();
    assert!(checkpoint.apply(&mut newer));
    let saved = Amendment::of(&newer, from, &ids.into_iter().collect());
    let bytes = Frame::amending(&saved).as_bytes().len();
    assert!(saved.apply(entry));
    assert_eq!(*entry, newer);
    bytes
}

fn old_batch(id: i64, sequence: i32) -> Vec<u8> {
    of_producer(header(id, sequence), 1, 1, 0)
}

#[test]
fn recent_writers_are_saved_once_and_can_retry_deleted_batches_after_a_crash() {
    let world = World::new(1);
    let (log, mut mark, mut entry) = (world.open(None), None, Entry::default());
    add_producers(&world, &log, 0..2200);
    amend(&mut entry, log.checkpoint_since(&mut mark).unwrap());
    (0..2200).for_each(|id| _ = log.append(&old_batch(id, 1), stamp(), NOW_MS).unwrap());
    world.settle(&log);
    amend(&mut entry, log.checkpoint_since(&mut mark).unwrap());
    (2..5).for_each(|sequence| _ = world.append(&log, &old_batch(7, sequence)));
    log.delete_before(log.end_offset(), NOW_MS).unwrap();
    world.settle(&log);
    assert!(amend(&mut entry, log.checkpoint_since(&mut mark).unwrap()) < 1000);
    assert_eq!(entry.producers().len(), 1024);
    let log = world.crashed(1).open(Some(entry));
    assert!((0..5).all(|sequence| log.is_duplicate(&old_batch(7, sequence))));
    assert!((1177..2200).all(|id| log.is_duplicate(&old_batch(id, 0))));
}

#[test]
fn corruption_below_the_recovery_point_costs_only_the_omitted_producers() {
    let world = World::new(1);
    let log = world.open(None);
    add_producers(&world, &log, 0..100);
    world.append(&log, &old_batch(7, 1));
    let (entry, world) = (log.checkpoint(), world.crashed(1));
    world.disk.flip_bit("topic-3/00000000000000000000.log", 1000, 1);
    let log = world.open(Some(entry));
    assert!(log.take_producer_corruption().is_some() && log.is_duplicate(&old_batch(7, 0)));
    assert_eq!((log.end_offset(), log.producers().len()), (101, 1));
}

#[test]
fn listed_and_scanned_producers_keep_their_full_expiry() {
    let world = World::with(1, LogConfig { producer_expiry_ms: 900_000, ..LogConfig::default() });
    let log = world.open(None);
    (0..100).for_each(|id| _ = world.append(&log, &old_batch(id, 0)));
    world.append(&log, &old_batch(7, 1));
    let entry = log.checkpoint();
    world.append(&log, &old_batch(100, 0));
    let world = world.crashed(1);
    let mut log = world.open(Some(entry));
    for _ in 0..2 {
        expire_producers(&log, NOW_MS + 899_999);
        assert_eq!(Vec::from_iter(log.producers().iter().map(|(id, _)| id)), [7, 100]);
        log = world.open(Some(world.executor.block_on(log.close()).unwrap()));
    }
    expire_producers(&log, NOW_MS + 900_000);
    assert!(log.producers().is_empty());
}

#[test]
fn files_of_version_1_are_read_whether_sealed_or_not() {
    let entry = Entry { topic: "a".into(), log_start_offset: 3, ..Entry::default() };
    for seal in [None, Some(Seal { broker_epoch: 1, recovery_points_crc: 1 })] {
        let header = Header { core: 0, sequence: 8, directory_id: Uuid([1; 16]), seal, epoch: 1 };
        let frames = [Frame::new(&entry)];
        let mut bytes = [&catalogue::encode(&header, &frames), frames[0].as_bytes()].concat();
        bytes[8] = 1;
        let decoded = catalogue::decode(&bytes, header.directory_id).unwrap();
        assert_eq!((decoded.header, decoded.entries, decoded.damage), (header, vec![entry.clone()], None));
    }
}

#[test]
fn an_entry_that_an_amendment_makes_inconsistent_is_reported() {
    let segment =
        |base_offset, next_offset| catalogue::Segment { base_offset, next_offset, ..Default::default() };
    let mut entry = Entry { topic: "a".into(), segments: vec![segment(0, 9)], ..Entry::default() };
    let header = Header { core: 0, sequence: 1, directory_id: Uuid([1; 16]), seal: None, epoch: 0 };
    let frames = [Frame::new(&entry)];
    (entry.segments, entry.recovery.offset) = (vec![segment(0, 5), segment(5, 6)], 6);
    let amendment = Frame::amending(&Amendment::of(&entry, 5, &[].into()));
    let bytes = [&catalogue::encode(&header, &frames), frames[0].as_bytes(), amendment.as_bytes()].concat();
    let decoded = catalogue::decode(&bytes, header.directory_id).unwrap();
    assert!(decoded.entries.is_empty() && decoded.damage.is_some());
}
