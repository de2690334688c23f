//! Batches that are acknowledged before their flush.

use std::rc::Rc;

use protocol::records::batch::BatchHeader;
use protocol::records::control::end_transaction;
use storage::disk::memory::{Fault, Operation};
use storage::log::{CacheLimits, Log, LogConfig};

use crate::support::world::{NOW_MS, World, batch, of_producer, stamp};

const LIMITS: CacheLimits = CacheLimits { age_ns: 100, bytes: 200_000, records: 10 };
const SECOND: u64 = 1_000_000_000;
const MARKER: &str = "topic-3/millstream-write-caching";

fn admit(log: &Log, batch: &[u8], now_ns: u64) -> bool {
    log.append(batch, stamp(), NOW_MS).unwrap();
    log.write_cache().admit(LIMITS, now_ns)
}

/// A log with one durable record, which caches the next ones.
fn caching_log(world: &World) -> Rc<Log> {
    let log = world.open(None);
    assert!(!admit(&log, &batch(1, 10, 0), 0));
    world.settle(&log);
    assert!(world.disk.is_durable(MARKER));
    log
}

#[test]
fn each_limit_stops_caching_until_the_next_flush() {
    let world = World::new(1);
    let log = caching_log(&world);
    for (count, bytes, step_ns, expected) in [(1, 10, 25, 4), (2, 10, 0, 5), (1, 60_000, 0, 3)] {
        let admitted = (0..20).take_while(|at| admit(&log, &batch(count, bytes, 0), at * step_ns)).count();
        assert_eq!(admitted, expected);
        assert_eq!(log.acknowledged_offset() - log.durable_offset(), (admitted * count) as i64);
        assert!(!log.write_cache().defers_flush());
        world.settle(&log);
    }
}

#[test]
fn a_flush_is_due_at_half_of_a_limit() {
    let log = caching_log(&World::new(1));
    let defers = |count| admit(&log, &batch(count, 10, 0), 0) && log.write_cache().defers_flush();
    assert_eq!([5, 1].map(defers), [true, false]);
}

#[test]
fn nothing_is_cached_behind_a_pending_batch_or_marker_of_a_transaction() {
    let world = World::new(1);
    let log = caching_log(&world);
    let header = BatchHeader { producer_id: 7, producer_epoch: 0, ..BatchHeader::default() };
    let records = of_producer(BatchHeader { transactional: true, base_sequence: 0, ..header }, 1, 10, 0);
    for transactional in [records, end_transaction(header, 0, true, 0)] {
        let plain = batch(1, 10, 0);
        assert_eq!([&plain, &transactional, &plain].map(|it| admit(&log, it, 0)), [true, false, false]);
        world.settle(&log);
    }
}

#[test]
fn cached_batches_are_found_before_their_segment_has_a_file() {
    let world = World::with(1, LogConfig { segment_bytes: 1100, ..LogConfig::default() });
    let log = caching_log(&world);
    assert!(admit(&log, &batch(1, 1000, 50), 0));
    assert!(!admit(&log, &batch(1, 10, 60), LIMITS.age_ns));
    assert_eq!(world.read(&log, 1, 1 << 20).unwrap().next_offset, 2);
    let lookups = [log.offset_for_timestamp(50), log.offset_for_timestamp(51), log.max_timestamp()];
    let found = lookups.map(|it| world.executor.block_on(it).unwrap().map(|found| found.offset));
    assert_eq!(found, [Some(1), None, Some(1)]);
}

#[test]
fn a_full_disk_does_not_roll_back_cached_batches() {
    let world = World::new(1);
    let log = caching_log(&world);
    world.disk.set_capacity(0);
    assert!(admit(&log, &batch(1, 150_000, 0), 0));
    log.write_cache().disable();
    world.settle(&log);
    assert!(log.is_stalled() && world.disk.contents(MARKER).is_some());
    assert!(world.executor.block_on(log.truncate(2)).is_err());
    world.disk.set_capacity(1 << 30);
    log.resume();
    world.settle(&log);
    assert_eq!((log.durable_offset(), world.disk.contents(MARKER)), (2, None));
}

#[test]
fn a_fenced_log_serves_its_cached_batches_and_keeps_its_marker() {
    let world = World::new(1);
    let log = caching_log(&world);
    assert!(admit(&log, &batch(1, 10, 0), 0));
    world.disk.fail(Fault::on(Operation::Write).sticky());
    assert!(world.executor.block_on(log.close()).is_err());
    assert_eq!(world.read(&log, 1, 1 << 20).unwrap().next_offset, 2);
    assert!(world.disk.is_durable(MARKER));
}

#[test]
fn nothing_is_cached_without_a_durable_marker() {
    let world = World::new(1);
    world.disk.fail(Fault::on(Operation::Rename).path("write-caching").sticky());
    let log = world.open(None);
    for _ in 0..3 {
        assert!(!admit(&log, &batch(1, 10, 0), 0));
        world.settle(&log);
    }
}

/// Returns whether the log has given up its marker.
fn rests(world: &World, log: &Rc<Log>, now_ns: u64) -> bool {
    log.write_cache().rest_if_idle(now_ns);
    world.settle(log);
    world.disk.contents(MARKER).is_none()
}

#[test]
fn an_idle_log_gives_up_its_marker_and_caches_nothing_until_it_is_back() {
    let world = World::new(1);
    let log = caching_log(&world);
    assert!(admit(&log, &batch(1, 10, 0), 0));
    assert!(!log.write_cache().is_idle(40 * SECOND), "a batch is not durable");
    world.settle(&log);
    assert_eq!([29, 30].map(|seconds| rests(&world, &log, seconds * SECOND)), [false, true]);
    for is_first in [true, false] {
        assert!(!admit(&log, &batch(1, 10, 0), 40 * SECOND));
        assert_eq!(log.write_cache().start_waking(40 * SECOND), is_first);
        assert!(rests(&world, &log, 40 * SECOND));
    }
    log.write_cache().wake();
    assert!(!admit(&log, &batch(1, 10, 0), 40 * SECOND));
    world.settle(&log);
    assert!(world.disk.is_durable(MARKER) && admit(&log, &batch(1, 10, 0), 40 * SECOND));
}

#[test]
fn a_log_with_regular_pauses_rests_once_unless_they_are_long() {
    for (pause_seconds, expected) in [(20, 0), (60, 1), (3600, 1), (50_000, 5)] {
        let world = World::new(1);
        let (log, mut count) = (caching_log(&world), 0);
        for now_ns in (1..=5).map(|round| round * pause_seconds * SECOND) {
            count += usize::from(rests(&world, &log, now_ns));
            if !admit(&log, &batch(1, 10, 0), now_ns) && log.write_cache().start_waking(now_ns) {
                log.write_cache().wake();
            }
            world.settle(&log);
        }
        assert_eq!(count, expected, "pauses of {pause_seconds} s");
    }
}

#[test]
fn the_marker_of_a_crash_outlasts_any_idle_time() {
    let world = World::new(1);
    drop(caching_log(&world));
    let log = world.open(None);
    world.executor.block_on(log.check_files()).unwrap();
    assert!(!rests(&world, &log, 1000 * SECOND) && log.write_cache().may_have_lost());
}

#[test]
fn the_marker_of_a_crash_stays_until_the_gap_is_durable_even_on_a_full_disk() {
    let world = World::new(1);
    drop(caching_log(&world));
    let log = world.open(None);
    world.executor.block_on(log.check_files()).unwrap();
    log.set_disk_full_flag(Rc::new(true.into()));
    world.disk.set_capacity(0);
    log.write_cache().skip_offsets(10, stamp().leader_epoch + 1, NOW_MS).unwrap();
    log.write_cache().forget_loss();
    assert!(log.write_cache().may_have_lost() && !log.write_cache().needs_gap());
    world.settle(&log);
    assert_eq!(log.end_offset(), 11);
    world.disk.set_capacity(1 << 30);
    log.resume();
    world.settle(&log);
    assert_eq!((world.read(&log, 5, 1 << 20).unwrap().next_offset, world.disk.contents(MARKER)), (11, None));
    drop(log);
    assert_eq!(world.open(None).end_offset(), 11);
}
