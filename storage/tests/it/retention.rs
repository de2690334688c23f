//! Segments beyond the retention limits leave the log immediately, are renamed by maintenance, are unlinked
//! after the delay, and never come back.

use std::ops::Range;
use std::rc::Rc;

use protocol::records::batch::BatchHeader;
use storage::catalogue::Entry;
use storage::disk::Disk;
use storage::disk::memory::{ENOSPC, Fault, Operation};
use storage::log::{Log, LogConfig};
use storage::retention::Limits;
use test_support::seeds::seeds;

use crate::support::world::{TOPIC_ID, World, batch, of_producer, stamp};

const DELAY_MS: i64 = 60_000;

/// A configuration with three batches per segment.
fn config() -> LogConfig {
    LogConfig { segment_bytes: 2500, file_delete_delay_ms: DELAY_MS, ..LogConfig::default() }
}

/// Builds a log whose batches are ten milliseconds apart.
fn filled(world: &World, count: i64) -> Rc<Log> {
    let log = world.open(None);
    for at in 0..count {
        world.append(&log, &batch(1, 700, at * 10));
    }
    log
}

fn expire(world: &World, log: &Rc<Log>, limits: Limits, now_ms: i64) -> i64 {
    let due = world.executor.block_on(log.expire(i64::MAX, limits, now_ms)).unwrap();
    assert_eq!(due.start_offset, log.start_offset());
    world.settle(log);
    due.start_offset
}

fn files(world: &World, end: &str) -> Vec<String> {
    world.disk.paths().into_iter().filter(|path| path.ends_with(end)).collect()
}

#[test]
fn expired_segments_are_deleted_and_the_start_offset_advances() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    let limits = Limits { ms: Some(100), bytes: None };
    assert_eq!(expire(&world, &log, limits, 120), 0);
    assert_eq!(expire(&world, &log, limits, 121), 3);
    assert_eq!(expire(&world, &log, limits, 180), 6);
    assert!(world.read(&log, 5, 1000).is_err());
    assert_eq!(world.read_all(&log, 1000).unwrap().len(), 4);
    assert_eq!(log.segments().len(), 2);
}

#[test]
fn size_retention_deletes_entire_segments() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    let bytes = log.size_bytes();
    let limits = |bytes| Limits { ms: None, bytes: Some(bytes) };
    assert_eq!(expire(&world, &log, limits(bytes - 1), 0), 0);
    assert_eq!(expire(&world, &log, limits(bytes / 2), 0), 3);
    assert!(log.size_bytes() >= bytes / 2);
}

#[test]
fn log_continues_after_its_active_segment_is_deleted() {
    let world = World::with(1, config());
    let log = filled(&world, 5);
    assert_eq!(expire(&world, &log, Limits { ms: Some(0), bytes: None }, 1000), 5);
    assert_eq!((log.start_offset(), log.end_offset(), log.size_bytes()), (5, 5, 0));
    assert_eq!(files(&world, ".log"), ["topic-3/00000000000000000005.log"]);
    assert_eq!(world.append(&log, &batch(1, 10, 0)).base_offset, 5);
    let known = log.checkpoint();
    let world = world.crashed(1);
    let log = world.open(Some(known));
    assert_eq!((log.start_offset(), log.end_offset()), (5, 6));
}

#[test]
fn space_is_freed_after_the_delay() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    assert_eq!(log.next_sweep_ms(), None);
    expire(&world, &log, Limits { ms: Some(100), bytes: None }, 1000);
    assert_eq!(files(&world, ".log").len(), 1);
    assert_eq!(files(&world, ".log.deleted").len(), 4);
    assert_eq!(log.next_sweep_ms(), Some(1000 + DELAY_MS));
    world.executor.block_on(log.sweep(999 + DELAY_MS)).unwrap();
    assert_eq!(files(&world, ".log.deleted").len(), 4);
    world.executor.block_on(log.sweep(1000 + DELAY_MS)).unwrap();
    assert_eq!(files(&world, ".deleted"), [""; 0]);
    assert_eq!(log.next_sweep_ms(), None);
}

#[test]
fn close_and_recovery_remove_deleted_files() {
    for crashes in [false, true] {
        let world = World::with(1, config());
        let log = filled(&world, 10);
        expire(&world, &log, Limits { ms: Some(100), bytes: None }, 150);
        assert!(!files(&world, ".deleted").is_empty());
        let world = if crashes {
            let known = log.checkpoint();
            let world = world.crashed(1);
            assert_eq!(world.open(Some(known)).start_offset(), 3);
            world
        } else {
            world.executor.block_on(log.close()).unwrap();
            world
        };
        assert_eq!(files(&world, ".deleted"), [""; 0]);
    }
}

#[test]
fn segments_without_timestamps_expire_by_modification_time() {
    let world = World::with(1, config());
    let log = world.open(None);
    for _ in 0..10 {
        world.append(&log, &of_producer(BatchHeader::default(), 1, 700, -1));
    }
    world.disk.set_modified_ms(5000);
    let limits = Limits { ms: Some(100), bytes: None };
    assert_eq!(expire(&world, &log, limits, 5100), 0);
    assert_eq!(expire(&world, &log, limits, 5101), 10);
}

#[test]
fn crash_at_any_step_leaves_no_hole() {
    for seed in seeds(200) {
        let world = World::with(seed, config());
        let log = filled(&world, 30);
        let stale = log.checkpoint();
        let due = world
            .executor
            .block_on(log.expire(i64::MAX, Limits { ms: Some(100), bytes: None }, 250))
            .unwrap();
        let fresh = log.checkpoint();
        world.executor.spawn(log.maintain());
        world.executor.run_for(seed * 2);
        if seed % 3 == 0 {
            world.executor.spawn(async move { log.sweep(i64::MAX).await.unwrap() });
            world.executor.run_for(seed);
        }
        let world = world.crashed(seed);
        for known in [Some(fresh), Some(stale), None] {
            let log = world.open(known);
            assert!(log.start_offset() <= due.start_offset && log.end_offset() == 30);
            let batches = world.read_all(&log, 3000).unwrap();
            assert_eq!(batches.len() as i64, 30 - log.start_offset());
        }
    }
}

#[test]
fn removal_is_retried_after_a_full_disk() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    world.disk.fail(Fault::on(Operation::Rename).path(".log").errno(ENOSPC));
    expire(&world, &log, Limits { ms: Some(100), bytes: None }, 1000);
    assert!(log.fenced().is_none());
    log.retry_maintenance();
    world.settle(&log);
    assert_eq!(files(&world, ".log").len(), 1);
}

#[test]
#[ignore = "slow"]
fn many_segments_are_deleted_with_few_fsyncs() {
    let world = World::with(1, config());
    let log = filled(&world, 900);
    world.disk.reset_counters();
    expire(&world, &log, Limits { ms: Some(0), bytes: None }, 100_000);
    assert!(world.disk.counters().of(Operation::SyncDir) < 20);
    assert_eq!(files(&world, ".log.deleted").len(), 300);
}

#[test]
fn delay_is_skipped_when_the_disk_is_full() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    expire(&world, &log, Limits { ms: Some(100), bytes: None }, 1000);
    let is_full = Rc::new(std::cell::Cell::new(false));
    log.set_disk_full_flag(is_full.clone());
    assert_eq!(log.next_sweep_ms(), Some(1000 + DELAY_MS));
    is_full.set(true);
    assert_eq!(log.next_sweep_ms(), Some(i64::MIN));
    world.executor.block_on(log.sweep(1000)).unwrap();
    assert_eq!(files(&world, ".deleted"), [""; 0]);
}

fn open_and_find_missing(world: &World, known: Entry) -> (Rc<Log>, Option<Range<i64>>) {
    let log = world.open(Some(known.clone()));
    world.executor.block_on(async move {
        let missing = log.reinstate_missing_start(&known, 0, false).await.unwrap();
        (log, missing)
    })
}

#[test]
fn deleted_segments_are_not_missing_after_a_crash_at_any_step() {
    for (steps, is_closing) in (0..100).flat_map(|steps| [(steps, false), (steps, true)]) {
        let world = World::with(steps, config());
        let log = filled(&world, 10);
        let known = log.checkpoint();
        log.delete_before(7, 0).unwrap();
        world
            .executor
            .spawn(async move { if is_closing { drop(log.close().await) } else { log.maintain().await } });
        world.executor.run_for(steps);
        assert_eq!(open_and_find_missing(&world.crashed(steps), known).1, None, "{steps} steps");
    }
}

/// Leaves no free space, however much is deleted.
fn fill_disk(world: &World) {
    world.disk.set_capacity(0);
}

fn markers(world: &World) -> Vec<String> {
    world.disk.paths().into_iter().filter(|path| path.contains("deleted-before")).collect()
}

fn remove_by_hand(world: &World, base_offset: i64) {
    let disk = world.disk.clone();
    let path = format!("topic-3/{base_offset:020}.log");
    world.executor.block_on(async move { disk.remove(&path).await }).unwrap();
}

/// No catalogue lists the log, and maintenance competes with the roll. A follower's log may start late.
#[test]
fn a_new_logs_first_segment_is_missed_after_a_crash_at_any_step_of_its_first_roll() {
    let mut rolls = 0;
    for (steps, start) in (0..100).flat_map(|steps| [(steps, 0), (steps, 50)]) {
        let world = World::with(steps, config());
        let log = world.open(None);
        if start > 0 {
            world.executor.block_on(log.restart_at(start)).unwrap();
        }
        for _ in 0..3 {
            log.append(&batch(1, 700, 0), stamp(), 0).unwrap();
        }
        world.executor.block_on(log.flush());
        log.append(&batch(1, 700, 0), stamp(), 0).unwrap();
        world.executor.spawn(log.flush());
        world.executor.spawn(log.maintain());
        world.executor.run_for(steps);
        let world = world.crashed(steps);
        if files(&world, ".log").len() == 2 {
            rolls += 1;
            remove_by_hand(&world, start);
            let unlisted = Entry { topic_id: TOPIC_ID.0, ..Entry::default() };
            assert_eq!(open_and_find_missing(&world, unlisted).1, Some(start..start + 3), "{steps} steps");
        }
    }
    assert!((1..200).contains(&rolls), "crashes fall before and after the roll");
}

#[test]
fn segments_deleted_on_a_full_disk_are_not_missing_after_a_crash_at_any_step() {
    for steps in 0..100 {
        let world = World::with(steps, config());
        let log = filled(&world, 10);
        let known = log.checkpoint();
        fill_disk(&world);
        log.delete_before(7, 0).unwrap();
        world.executor.spawn(log.maintain());
        world.executor.run_for(steps);
        assert_eq!(open_and_find_missing(&world.crashed(steps), known).1, None, "{steps} steps");
    }
}

#[test]
fn segments_deleted_on_a_disk_that_creates_no_files_are_not_missing() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    world.settle(&log);
    let known = log.checkpoint();
    world.disk.fail(Fault::on(Operation::Open).path(".tmp").errno(ENOSPC).sticky());
    log.delete_before(7, 0).unwrap();
    world.settle(&log);
    assert_eq!(markers(&world), ["topic-3/millstream-deleted-before-6.tmp"]);
    assert_eq!(open_and_find_missing(&world.crashed(1), known).1, None);
}

#[test]
fn the_deletion_marker_is_removed_once_there_is_space_after_a_crash_at_any_step() {
    for steps in 0..100 {
        let world = World::with(steps, config());
        let log = filled(&world, 10);
        let known = log.checkpoint();
        fill_disk(&world);
        log.delete_before(7, 0).unwrap();
        world.executor.spawn(log.maintain());
        world.executor.run_for(steps);
        let world = world.crashed(steps);
        world.disk.set_capacity(1 << 30);
        let (log, _) = open_and_find_missing(&world, known);
        world.settle(&log);
        assert_eq!(markers(&world), [""; 0], "{steps} steps");
    }
}

#[test]
fn deletions_on_a_full_disk_do_not_hide_the_loss_of_a_later_segment() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    let known = log.checkpoint();
    fill_disk(&world);
    for offset in [3, 7] {
        log.delete_before(offset, 0).unwrap();
        world.settle(&log);
    }
    let world = world.crashed(1);
    assert_eq!(markers(&world), ["topic-3/millstream-deleted-before-6.tmp"]);
    remove_by_hand(&world, 6);
    assert_eq!(open_and_find_missing(&world, known).1, Some(6..9));
}

#[test]
fn deletions_on_a_full_disk_do_not_hide_the_loss_of_records_that_reuse_their_offsets() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    fill_disk(&world);
    log.delete_before(7, 0).unwrap();
    world.settle(&log);
    world.disk.set_capacity(1 << 30);
    world.executor.block_on(log.restart_at(0)).unwrap();
    for _ in 0..10 {
        world.append(&log, &batch(1, 700, 0));
    }
    let known = log.checkpoint();
    let world = world.crashed(1);
    remove_by_hand(&world, 0);
    assert_eq!(open_and_find_missing(&world, known).1, Some(0..3));
}

#[test]
fn a_missing_segment_stays_in_the_log_until_it_is_deleted() {
    let world = World::with(1, config());
    let log = filled(&world, 10);
    let known = log.checkpoint();
    log.delete_before(4, 0).unwrap();
    world.settle(&log);
    let world = world.crashed(1);
    remove_by_hand(&world, 3);

    // As an offline recovery does.
    let (log, _) = open_and_find_missing(&world, known.clone());
    world.executor.block_on(log.close()).unwrap();

    let (log, missing) = open_and_find_missing(&world, known);
    assert_eq!((missing, log.start_offset()), (Some(4..6), 4));
    let error = world.read(&log, 4, 1000).unwrap_err();
    assert!(
        matches!(&error, storage::Error::Io { path, source }
        if path.ends_with("03.log") && source.kind() == std::io::ErrorKind::NotFound),
        "{error}"
    );
    log.delete_before(6, 0).unwrap();
    world.settle(&log);
    assert_eq!(world.read_all(&log, 1000).unwrap().len(), 4);
}
