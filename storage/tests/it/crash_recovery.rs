//! Acknowledged data survives a crash with any catalogue, and recovery reads little.

use std::rc::Rc;

use protocol::records::batch::BatchHeader;
use storage::Error;
use storage::catalogue::Entry;
use storage::log::{Log, LogConfig, LogIdentity};
use test_support::seeds::seeds;

use crate::support::world::{NOW_MS, World, batch, dir, expire_producers, of_producer, stamp, stamped};

fn filled(world: &World, count: i64) -> (Rc<Log>, Vec<Vec<u8>>) {
    let log = world.open(None);
    let mut expected = Vec::new();
    for at in 0..count {
        let batch = batch(1, 700, at);
        world.append(&log, &batch);
        expected.push(stamped(&batch, at));
    }
    (log, expected)
}

#[test]
fn acknowledged_batches_survive_power_loss_with_any_catalogue() {
    let config = LogConfig { segment_bytes: 5000, index_interval_bytes: 500, ..LogConfig::default() };
    for seed in seeds(20) {
        let world = World::with(seed, config.clone());
        let (log, mut expected) = filled(&world, 10);
        let stale = log.checkpoint();
        for at in 10..33 {
            let batch = batch(1, 700, at);
            world.append(&log, &batch);
            expected.push(stamped(&batch, at));
        }
        let good = log.checkpoint();
        // One more append is in flight.
        let in_flight = batch(1, 700, 33);
        log.append(&in_flight, stamp(), NOW_MS).unwrap();
        world.executor.spawn(log.flush());
        world.executor.run_for(seed);
        let known = [Some(good), Some(stale), None][seed as usize % 3].clone();
        let world = world.crashed(seed);
        let log = world.open(known);
        let found = world.read_all(&log, 3000).unwrap();
        assert_eq!(found[..33], expected);
        if found.len() > 33 {
            assert_eq!(found[33..], [stamped(&in_flight, 33)]);
        }
        world.append(&log, &batch(1, 700, 99));
    }
}

#[test]
fn recovery_reads_only_beyond_the_checkpoint() {
    let world = World::new(1);
    let (log, _) = filled(&world, 3000);
    let known = log.checkpoint();
    for at in 0..20 {
        world.append(&log, &batch(1, 700, at));
    }
    let world = world.crashed(1);
    world.disk.reset_counters();
    let log = world.open(Some(known));
    assert_eq!(log.end_offset(), 3020);
    let read = world.disk.counters().bytes_read;
    assert!(read < 250_000, "{read} bytes were read of {}", log.size_bytes());
    // Maintenance rebuilds the missing index entries, so that reads can seek directly.
    assert!(log.needs_maintenance());
    world.settle(&log);
    world.disk.reset_counters();
    assert_eq!(world.read(&log, 2900, 1000).unwrap().first_offset, 2900);
    assert!(world.disk.counters().bytes_read < 200_000);
}

#[test]
fn data_recovered_after_a_kill_survives_a_later_power_loss() {
    // The data that recovery read may not be durable yet, so it must be fsynced before more is appended.
    for seed in seeds(30) {
        let world = World::new(seed);
        let log = world.open(None);
        world.append(&log, &batch(1, 5000, 0));
        log.append(&batch(1, 5000, 1), stamp(), NOW_MS).unwrap();
        world.executor.spawn(log.flush());
        world.executor.run_for(seed % 7);
        world.executor.kill();
        let killed = World::on(world.disk.kill(seed), seed, world.config.clone());
        let log = killed.open(None);
        let end = log.end_offset();
        assert!(end >= 1);
        let last = killed.append(&log, &batch(1, 100, 2));
        let world = killed.crashed(seed);
        let log = world.open(None);
        assert_eq!(log.end_offset(), last.last_offset + 1);
        assert_eq!(world.read_all(&log, 1 << 20).unwrap().len() as i64, end + 1);
    }
}

#[test]
fn producer_state_is_recovered_after_a_crash() {
    let sent = |base_sequence: i32| {
        let header =
            BatchHeader { producer_id: 4, producer_epoch: 1, base_sequence, ..BatchHeader::default() };
        of_producer(header, 2, 300, 0)
    };
    let config = LogConfig { segment_bytes: 3000, ..LogConfig::default() };
    for known in [true, false] {
        let world = World::with(1, config.clone());
        let log = world.open(None);
        let mut checkpoint = None;
        for at in 0..20 {
            world.append(&log, &sent(at * 2));
            if at == 11 {
                checkpoint = Some(log.checkpoint());
            }
        }
        let world = world.crashed(1);
        let log = world.open(checkpoint.filter(|_| known));
        let again = log.append(&sent(38), stamp(), NOW_MS).unwrap();
        assert_eq!((again.duplicate, again.base_offset), (true, 38));
        assert!(log.append(&sent(44), stamp(), NOW_MS).is_err());
        assert!(!log.append(&sent(40), stamp(), NOW_MS).unwrap().duplicate);
    }
}

#[test]
fn active_producers_do_not_expire_by_record_timestamp() {
    let config = LogConfig { segment_bytes: 500, producer_expiry_ms: 1000, ..LogConfig::default() };
    let sent = |base_sequence| {
        let header =
            BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
        of_producer(header, 1, 200, 5)
    };
    // Recover the producers from a catalogue, and from Kafka's snapshots.
    for knows_catalogue in [true, false] {
        let world = World::with(1, config.clone());
        let log = world.open(None);
        for sequence in 0..7 {
            world.append(&log, &sent(sequence));
        }
        expire_producers(&log, NOW_MS + 999);
        assert!(log.append(&sent(6), stamp(), NOW_MS).unwrap().duplicate);
        let known = knows_catalogue.then(|| log.checkpoint());
        let world = world.crashed(1);
        let log = world.open(known);
        expire_producers(&log, NOW_MS + 999);
        assert!(log.append(&sent(6), stamp(), NOW_MS).unwrap().duplicate);
        expire_producers(&log, NOW_MS + 1000);
        assert!(log.producers().is_empty(), "the producer has been idle long enough to expire");
    }
}

#[test]
fn five_batches_can_be_retried_after_loading_a_snapshot() {
    let sent = |base_sequence| {
        let header =
            BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
        of_producer(header, 1, 400_000, 5)
    };
    // Use the snapshot of a clean close, and that of a roll two batches before the end.
    for segment_bytes in [1 << 30, 7_300_000] {
        let world = World::with(1, LogConfig { segment_bytes, ..LogConfig::default() });
        let log = world.open(None);
        (0..20).for_each(|sequence| _ = world.append(&log, &sent(sequence)));
        if log.segments().len() == 1 {
            world.executor.block_on(log.close()).unwrap();
        }
        let log = world.crashed(1).open(None);
        for sequence in 15..20 {
            let again = log.append(&sent(sequence), stamp(), NOW_MS).unwrap();
            assert_eq!((again.duplicate, again.base_offset), (true, sequence.into()));
        }
        assert!(log.append(&sent(14), stamp(), NOW_MS).is_err());
        assert!(!log.append(&sent(20), stamp(), NOW_MS).unwrap().duplicate);
    }
}

#[test]
fn leader_epochs_are_recovered_after_a_crash() {
    let world = World::new(1);
    let log = world.open(None);
    let of_epoch = |leader_epoch| storage::log::Stamp { leader_epoch, ..stamp() };
    for leader_epoch in [0, 0, 3, 3, 9] {
        log.append(&batch(1, 10, 0), of_epoch(leader_epoch), NOW_MS).unwrap();
        world.settle(&log);
    }
    let world = world.crashed(1);
    for known in [None, Some(log.checkpoint())] {
        let log = world.open(known);
        let ends: Vec<_> = [0, 1, 3, 8, 9, 10].map(|epoch| log.end_offset_for_epoch(epoch)).into();
        assert_eq!(ends, [Some((0, 2)), Some((0, 2)), Some((3, 4)), Some((3, 4)), Some((9, 5)), None]);
    }
}

#[test]
fn entry_with_another_topic_id_is_ignored() {
    let world = World::new(1);
    let (log, _) = filled(&world, 3);
    let entry = world.executor.block_on(log.close()).unwrap();
    let disk = Rc::new(world.disk.clone());
    let other = LogIdentity { topic_id: protocol::ids::Uuid([8; 16]), ..dir() };
    let opening = |dir: LogIdentity, known: Option<Entry>| {
        let (config, cache) = (world.config.clone(), Rc::clone(&world.cache));
        world.executor.block_on(Log::open(disk.clone(), dir, config, known, cache, NOW_MS))
    };
    let outcome = opening(other.clone(), Some(entry));
    assert!(matches!(outcome, Err(Error::Corrupt { path, .. }) if path.ends_with("partition.metadata")));
    let other = LogIdentity { topic: "another".to_owned(), ..other };
    assert_eq!(opening(other, None).unwrap().end_offset(), 0);
}

#[test]
fn stale_clean_entry_is_detected_before_any_overwrite() {
    let world = World::new(1);
    let (log, _) = filled(&world, 3);
    let entry = world.executor.block_on(log.close()).unwrap();
    let log = world.open(Some(entry.clone()));
    world.append(&log, &batch(1, 10, 0));
    let world = world.crashed(1);
    let before = world.disk.contents("topic-3/00000000000000000000.log");
    let log = world.open(Some(entry));
    let appended = log.append(&batch(1, 10, 0), stamp(), NOW_MS).unwrap();
    let waiting = log.durable(appended.last_offset + 1);
    world.settle(&log);
    assert!(matches!(world.executor.block_on(waiting), Err(Error::Fenced(_))));
    assert_eq!(world.disk.contents("topic-3/00000000000000000000.log"), before);
}
