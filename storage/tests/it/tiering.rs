//! A tiered log keeps its start offset, leader epochs and producers without its oldest segments.

use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use protocol::records::batch::BatchHeader;
use storage::Error;
use storage::bulk::BulkQueue;
use storage::catalogue::Entry;
use storage::disk::Disk;
use storage::format::{LEADER_EPOCHS, LOG_START, TIERED};
use storage::leader_epochs::LeaderEpochs;
use storage::log::{Log, LogConfig, RemotePrefix, Stamp};
use storage::producers::decode_snapshot;
use storage::retention::Limits;

use crate::support::world::{NOW_MS, World, dir, of_producer, stamp};

const KEEP_ACTIVE: Limits = Limits { ms: None, bytes: Some(1) };
const KEEP_NOTHING: Limits = Limits { ms: Some(0), bytes: None };

/// A segment holds two records.
fn world(seed: u64) -> World {
    World::with(seed, LogConfig { segment_bytes: 1000, index_interval_bytes: 100, ..LogConfig::default() })
}

pub(crate) fn open_tiered(world: &World, known: Option<Entry>) -> Rc<Log> {
    let (disk, config, cache) = (Rc::new(world.disk.clone()), world.config.clone(), world.cache.clone());
    let queue = BulkQueue::new(disk, 1);
    world.executor.spawn(queue.run());
    world.executor.block_on(Log::open_in_bulk(queue, true, dir(), config, known, cache, NOW_MS)).unwrap()
}

/// Each record has a producer of its own, and each leader epoch three records.
fn fill(world: &World, log: &Rc<Log>, end_offset: i64) {
    for offset in log.end_offset()..end_offset {
        let header = BatchHeader {
            producer_id: offset,
            producer_epoch: 0,
            base_sequence: 0,
            ..BatchHeader::default()
        };
        let stamp = Stamp { leader_epoch: offset as i32 / 3, ..stamp() };
        log.append(&of_producer(header, 1, 300, offset), stamp, NOW_MS).unwrap();
        world.settle(log);
    }
}

fn expire(world: &World, log: &Rc<Log>, copied_offset: i64, limits: Limits) {
    world.executor.block_on(log.expire_local(copied_offset, limits, NOW_MS)).unwrap();
    world.settle(log);
}

/// A log that starts at 1, locally at 6, and ends at 11.
fn tiered(world: &World) -> Rc<Log> {
    let log = open_tiered(world, None);
    fill(world, &log, 11);
    log.delete_before(1, NOW_MS).unwrap();
    expire(world, &log, 7, KEEP_ACTIVE);
    log
}

fn offsets(log: &Log) -> [i64; 3] {
    [log.start_offset(), log.local_start_offset(), log.end_offset()]
}

#[track_caller]
fn check_history(log: &Log) {
    for offset in log.start_offset()..log.end_offset() {
        assert_eq!(log.epoch_at(offset), Some(offset as i32 / 3), "{offset} of {:?}", offsets(log));
        assert!(log.producers().get(offset).is_some(), "{offset} of {:?}", offsets(log));
    }
    assert!(log.producers().iter().all(|(id, _)| id < log.end_offset()));
}

fn remove(world: &World, suffixes: &[&str]) {
    for path in world.disk.paths().iter().filter(|path| suffixes.iter().any(|it| path.ends_with(it))) {
        world.executor.block_on(world.disk.remove(path)).unwrap();
    }
    world.executor.block_on(world.disk.sync_dir(&dir().directory())).unwrap();
}

#[test]
fn local_retention_deletes_only_copied_segments_and_keeps_the_start() {
    let world = world(1);
    let log = tiered(&world);
    assert_eq!(offsets(&log), [1, 6, 11]);
    assert!(matches!(world.read(&log, 5, 1000), Err(Error::OutOfRange { .. })));
    assert_eq!(world.read(&log, 6, 1000).unwrap().first_offset, 6);
    assert_eq!(world.executor.block_on(log.offset_for_timestamp(0)).unwrap().unwrap().offset, 6);
    assert_eq!(world.executor.block_on(log.expire(i64::MAX, KEEP_NOTHING, NOW_MS)).unwrap().segments, 0);
    // The topic's config is not needed to open it.
    let log = world.open(Some(world.executor.block_on(log.close()).unwrap()));
    assert_eq!(offsets(&log), [1, 6, 11]);
    check_history(&log);
    for (offset, expected) in [(4, [4, 6, 11]), (9, [9, 9, 11])] {
        log.delete_before(offset, NOW_MS).unwrap();
        world.settle(&log);
        assert_eq!((offsets(&log), log.saved_start_offset()), (expected, offset));
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_step_of_local_retention_keeps_the_history() {
    for steps in 0.. {
        let world = world(steps);
        let log = world.open(None);
        fill(&world, &log, 3);
        let stale = log.checkpoint();
        fill(&world, &log, 7);
        remove(&world, &[".snapshot"]);
        let known = [None, Some(stale), Some(log.checkpoint())].into_iter().nth(steps as usize % 3).unwrap();
        log.enable_tiering();
        world.executor.spawn(async move {
            for _ in 0..2 {
                log.expire_local(7, KEEP_NOTHING, NOW_MS).await.unwrap();
                log.maintain().await;
            }
        });
        world.executor.run_for(steps);
        let is_done = world.executor.is_idle();
        let world = world.crashed(steps);
        let log = world.open(known);
        assert_eq!((log.start_offset(), log.end_offset()), (0, 7), "after {steps} steps");
        check_history(&log);
        if is_done {
            return assert_eq!(log.local_start_offset(), 7);
        }
    }
}

#[test]
fn a_rolled_idle_segment_stays_sealed_after_a_restart() {
    let world = world(1);
    let log = tiered(&world);
    expire(&world, &log, 7, KEEP_NOTHING);
    let log = open_tiered(&world, Some(world.executor.block_on(log.close()).unwrap()));
    assert_eq!((offsets(&log), log.sealed_offset()), ([1, 6, 11], 11));
}

#[test]
fn lost_files_never_raise_the_start() {
    let cases: [(&[&str], [i64; 3]); 4] = [
        (&["06.log"], [1, 8, 11]),
        (&[LOG_START], [0, 6, 11]),
        (&[LEADER_EPOCHS], [1, 6, 11]),
        // As Apache Kafka leaves the directory.
        (&[TIERED, LOG_START], [1, 6, 11]),
    ];
    for (lost, expected) in cases {
        let world = world(1);
        let history = tiered(&world).leader_epochs();
        remove(&world, lost);
        let world = world.crashed(1);
        let log = open_tiered(&world, None);
        assert_eq!(offsets(&log), expected, "without {lost:?}");
        log.restore_epochs(&history);
        assert_eq!(log.leader_epochs(), history, "without {lost:?}");
    }
    let mut checkpointed = Entry { topic_id: dir().topic_id.0, log_start_offset: 1, ..Entry::default() };
    checkpointed.recovery.offset = 11;
    assert_eq!(offsets(&open_tiered(&world(1), Some(checkpointed))), [1, 11, 11]);
}

#[test]
fn segments_that_expired_before_tiering_do_not_count_as_remote() {
    let world = world(1);
    let log = world.open(None);
    fill(&world, &log, 11);
    let stale = log.checkpoint();
    log.delete_before(6, NOW_MS).unwrap();
    world.settle(&log);
    assert_eq!(offsets(&open_tiered(&world.crashed(1), Some(stale))), [6, 6, 11]);
}

#[test]
fn disabling_moves_the_start_to_the_local_one() {
    let world = world(1);
    let log = tiered(&world);
    let stale = log.checkpoint();
    log.disable_tiering();
    world.settle(&log);
    assert_eq!(log.saved_start_offset(), 6);
    let log = world.crashed(1).open(Some(stale));
    assert_eq!((offsets(&log), log.is_tiered()), ([6, 6, 11], false));
}

#[test]
fn disabling_cancels_a_running_local_retention_for_good() {
    for cancel in [Log::disable_tiering, Log::cancel_local_retention] {
        let world = world(1);
        let log = open_tiered(&world, None);
        fill(&world, &log, 11);
        let mut expiring = pin!(log.expire_local(7, KEEP_ACTIVE, NOW_MS));
        assert!(expiring.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        cancel(&log);
        log.enable_tiering();
        world.executor.block_on(expiring).unwrap();
        assert_eq!(offsets(&log), [0, 0, 11]);
    }
}

#[test]
fn truncation_never_raises_the_start() {
    for (offset, expected) in [(9, [1, 6, 9]), (6, [1, 6, 6]), (5, [1, 1, 1]), (0, [0, 0, 0])] {
        let world = world(1);
        let log = tiered(&world);
        let stale = log.checkpoint();
        world.executor.block_on(log.truncate(offset)).unwrap();
        for log in [log, world.crashed(1).open(Some(stale))] {
            assert_eq!(offsets(&log), expected);
            check_history(&log);
        }
    }
}

#[test]
fn an_export_is_the_same_without_the_auxiliary_files() {
    let world = world(1);
    let log = open_tiered(&world, None);
    fill(&world, &log, 7);
    let file = |name: &str| world.disk.contents(&format!("{}/{:019}{name}", dir().directory(), 0)).unwrap();
    let expected = ["2.log", "2.index", "2.timeindex", "4.snapshot"].map(file);
    for lost in [&[][..], &["4.snapshot"], &[".snapshot", "index"]] {
        remove(&world, lost);
        let exported = world.executor.block_on(log.export(2)).unwrap();
        let bytes = world.executor.block_on(exported.read(0, 1 << 20)).unwrap().to_vec();
        assert_eq!(Vec::from_iter(exported.epochs.iter().map(|it| it.start_offset)), [0, 3]);
        assert_eq!([bytes, exported.offset_index, exported.time_index, exported.producer_snapshot], expected);
    }
    assert!(matches!(world.executor.block_on(log.export(6)), Err(Error::OutOfRange { .. })));
    let exported = world.executor.block_on(log.export(2)).unwrap();
    world.executor.block_on(log.truncate(3)).unwrap();
    fill(&world, &log, 7);
    assert!(world.executor.block_on(exported.read(0, 100)).is_err());
}

#[test]
#[ignore = "slow"]
fn a_restart_after_the_tier_is_complete_or_claims_nothing() {
    let leader = world(1);
    let log = open_tiered(&leader, None);
    fill(&leader, &log, 21);
    let exported = leader.executor.block_on(log.export(18)).unwrap();
    let producers = decode_snapshot(&exported.producer_snapshot).unwrap();
    let prefix = RemotePrefix { offsets: 2..20, epochs: LeaderEpochs::new(exported.epochs), producers };
    for steps in 0.. {
        let world = world(steps);
        let (log, prefix) = (tiered(&world), prefix.clone());
        let known = (steps % 2 == 0).then(|| log.checkpoint());
        world.executor.spawn(async move {
            log.restart_after(prefix).await.unwrap();
            assert_eq!(offsets(&log), [2, 20, 20]);
            check_history(&log);
        });
        world.executor.run_for(steps);
        let is_done = world.executor.is_idle();
        let world = world.crashed(steps);
        let log = world.open(known);
        assert!(log.start_offset() <= 2, "after {steps} steps");
        // A follower compares an empty log that has no epochs with its leader's.
        if log.size_bytes() > 0 || log.latest_epoch().is_some() || log.end_offset() == 20 {
            check_history(&log);
        }
        if is_done {
            return assert_eq!(offsets(&log), [2, 20, 20]);
        }
    }
}

#[test]
fn a_requested_roll_does_not_wait_for_an_idle_moment() {
    let world = World::with(1, LogConfig::default());
    let log = open_tiered(&world, None);
    let append = || log.append(&of_producer(BatchHeader::default(), 1, 300, 0), stamp(), NOW_MS).unwrap();
    append();
    world.executor.block_on(log.roll_soon(NOW_MS)).unwrap();
    (0..2).for_each(|_| _ = append());
    world.settle(&log);
    world.executor.block_on(log.roll_soon(NOW_MS)).unwrap();
    assert_eq!(Vec::from_iter(log.segments().iter().map(|it| it.base_offset)), [0, 1, 3]);
}
