//! Index files are appended to and searched in place, and nothing in them can mislead a reader.

use std::ops::Range;
use std::rc::Rc;

use storage::catalogue::Entry;
use storage::disk::Disk;
use storage::disk::memory::{ENOSPC, Fault, Operation, Random};
use storage::log::{Log, LogConfig};
use storage::segment::offset_index::OffsetIndex;
use storage::segment::time_index::TimeIndex;
use test_support::seeds;

use crate::support::world::{NOW_MS, World, batch, stamp};

const LOG: &str = "topic-3/00000000000000000000.log";
const OFFSETS: &str = "topic-3/00000000000000000000.index";
const TIMES: &str = "topic-3/00000000000000000000.timeindex";
const BATCH_BYTES: u32 = 69;

/// Every batch but a segment's first is indexed.
fn world_of(seed: u64, batches_per_segment: u32) -> World {
    let segment_bytes = batches_per_segment * BATCH_BYTES;
    World::with(
        seed,
        LogConfig { segment_bytes, index_interval_bytes: 0, keeps_tail: false, ..LogConfig::default() },
    )
}

fn time_of(offset: i64) -> i64 {
    1_700_000_000_000 + 10 * offset
}

fn append(world: &World, log: &Rc<Log>, count: usize) {
    for _ in 0..count {
        log.append(&batch(1, 1, time_of(log.end_offset())), stamp(), NOW_MS).unwrap();
    }
    world.executor.block_on(log.flush());
}

fn close(world: &World, log: &Rc<Log>) -> Entry {
    world.executor.block_on(log.close()).unwrap()
}

fn check_lookups(world: &World, log: &Rc<Log>, offsets: Range<i64>) {
    for offset in offsets.rev().step_by(199) {
        let found = world.executor.block_on(log.offset_for_timestamp(time_of(offset) - 1)).unwrap();
        assert_eq!(found.map(|it| it.offset), Some(offset));
        assert_eq!(world.read(log, offset, 1).unwrap().first_offset, offset);
    }
}

/// Decodes the first segment's files whole, as earlier releases do, and checks every entry. Returns the last
/// offset in the time index, or `None` if the files would be rebuilt.
fn check_files(world: &World) -> Option<i64> {
    let offsets = OffsetIndex::decode(0, 1 << 20, &world.disk.contents(OFFSETS)?).ok()?;
    let times = TimeIndex::decode(0, 1 << 20, &world.disk.contents(TIMES)?).ok()?;
    assert!(offsets.entries().all(|(offset, position)| position == offset as u32 * BATCH_BYTES));
    assert!(times.entries().all(|(timestamp, offset)| timestamp == time_of(offset)));
    let last = times.last().map(|(_, offset)| offset);
    assert!(last >= offsets.last().map(|(offset, _)| offset));
    last
}

#[test]
fn entries_are_written_once_and_leave_memory() {
    let world = world_of(1, 10_000);
    let log = world.open(None);
    append(&world, &log, 1900);
    world.settle(&log);
    for _ in 0..3 {
        append(&world, &log, 1900);
        world.disk.reset_counters();
        world.settle(&log);
        assert_eq!(world.disk.counters().bytes_written, 1900 * 20);
        assert_eq!(world.disk.counters().of(Operation::Sync), 2);
        check_lookups(&world, &log, log.end_offset() - 2000..log.end_offset() - 5);
    }
    assert!(world.cache.usage().index_bytes > 0, "the files were searched");
    assert_eq!(check_files(&world), Some(7599));
}

#[test]
fn opening_and_reading_touch_little_of_large_indexes() {
    let world = world_of(1, 20_000);
    let log = world.open(None);
    append(&world, &log, 20_001);
    close(&world, &log);
    world.cache.set_limit(0);
    world.disk.reset_counters();
    let log = world.open(None);
    assert_eq!((log.sealed_offset(), log.segments()[0].max_timestamp), (20_000, time_of(19_999)));
    assert_eq!(world.read(&log, 12_345, 1).unwrap().first_offset, 12_345);
    let read = world.disk.counters().bytes_read;
    assert!(read < 100_000, "{read} bytes, and the indexes have 400,000");
}

#[test]
fn crashes_and_failures_during_an_append_leave_no_wrong_entry() {
    for seed in seeds::multiplied(60) {
        let mut random = Random::new(seed);
        let mut world = world_of(seed, 5000);
        let mut log = world.open(None);
        append(&world, &log, 1850);
        world.settle(&log);
        // The first round extends the active segment's files, and the second seals them.
        for _ in 0..2 {
            let earlier = log.checkpoint();
            append(&world, &log, 1800 + random.below(200) as usize);
            let known = [None, Some(earlier), Some(log.checkpoint())][random.below(3) as usize].clone();
            let file = [OFFSETS, TIMES][random.below(2) as usize];
            let operation = [Operation::Write, Operation::Sync][random.below(2) as usize];
            world.disk.fail(Fault::on(operation).path(file).errno(ENOSPC));
            world.settle(&log);
            log.retry_maintenance();
            world.executor.spawn(log.maintain());
            world.executor.run_for(random.below(2) * random.below(60));
            world = world.crashed(random.any());
            check_files(&world);
            log = world.open(known);
            check_lookups(&world, &log, 1700..log.end_offset());
        }
        close(&world, &log);
        assert_eq!(check_files(&world), Some(4999), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn wrong_and_missing_indexes_are_replaced() {
    // Each wrong entry is in order, and makes a reader skip batches.
    let (mut offsets, mut times) = (OffsetIndex::new(0, 1 << 20), TimeIndex::new(0, 1 << 20));
    for offset in 1..1800 {
        offsets.append(offset, (offset as u32 + 50) * BATCH_BYTES);
        times.append(time_of(offset), offset + 50);
    }
    let cases =
        [(OFFSETS, Some(offsets.encode())), (TIMES, Some(times.encode())), (OFFSETS, None), (TIMES, None)];
    for (path, content) in cases {
        for count in [1900, 1901] {
            let world = world_of(1, 1900);
            let log = world.open(None);
            append(&world, &log, count);
            let log = world.open(Some(close(&world, &log)));
            match &content {
                Some(content) => world.disk.put(path, content),
                None => world.executor.block_on(world.disk.remove(path)).unwrap(),
            }
            assert_eq!(world.read(&log, 700, 1).unwrap().first_offset, 700);
            check_lookups(&world, &log, 0..1900);
            world.settle(&log);
            assert_eq!(check_files(&world), Some(1899), "{path} of {count}");
            check_lookups(&world, &log, 0..1900);
            assert!(!log.needs_maintenance());
        }
    }
}

#[test]
fn index_that_is_removed_while_in_use_is_written_again() {
    let world = world_of(1, 3000);
    let log = world.open(None);
    append(&world, &log, 1900);
    world.settle(&log);
    world.executor.block_on(world.disk.remove(TIMES)).unwrap();
    append(&world, &log, 10);
    close(&world, &log);
    assert_eq!(check_files(&world), Some(1909));
}

#[test]
fn entries_of_lost_batches_are_removed_before_their_offsets_are_reused() {
    let world = world_of(1, 3000);
    let log = world.open(None);
    append(&world, &log, 200);
    close(&world, &log);
    world.disk.put(LOG, &world.disk.contents(LOG).unwrap()[..100 * BATCH_BYTES as usize]);
    assert_eq!(world.open(None).end_offset(), 100);
    assert!(check_files(&world.crashed(1)) < Some(100));
}

#[test]
fn garbled_and_zeroed_entries_are_rebuilt_once_but_sparse_files_are_kept() {
    // The entries that are kept, and the value and number of the bytes after them.
    for (kept, byte, bytes, is_damaged) in [
        (0, 0x7f, 7992, true),
        (0, 0, 7992, true),
        (300, 0xff, 5592, true),
        (300, 0, 5592, true),
        (300, 0, 0, false),
    ] {
        let world = world_of(1, 1000);
        let log = world.open(None);
        append(&world, &log, 1001);
        let log = world.open(Some(close(&world, &log)));
        let whole = world.disk.contents(OFFSETS).unwrap().to_vec();
        let changed = [&whole[..kept * 8], &vec![byte; bytes]].concat();
        world.disk.put(OFFSETS, &changed);
        assert_eq!(world.read(&log, 999, 1).unwrap().first_offset, 999);
        assert_eq!(log.needs_maintenance(), is_damaged, "{kept} entries, then {bytes} times {byte}");
        world.settle(&log);
        check_lookups(&world, &log, 0..1000);
        assert!(!log.needs_maintenance());
        assert_eq!(world.disk.contents(OFFSETS).unwrap(), if is_damaged { whole } else { changed });
    }
}

#[test]
fn opening_without_a_catalogue_reads_each_sealed_index_once() {
    let [few, many] = [2, 12].map(|segments| {
        let world = world_of(1, 10);
        let log = world.open(None);
        append(&world, &log, 10 * segments + 1);
        close(&world, &log);
        world.disk.reset_counters();
        world.open(None);
        world.disk.counters().of(Operation::Read)
    });
    assert_eq!(many - few, 10 * 4, "two indexes, a leader epoch and the last batch");
}

#[test]
fn zeros_after_the_last_entry_cause_no_rebuild() {
    let world = World::with(1, LogConfig { segment_bytes: 100 * BATCH_BYTES, ..LogConfig::default() });
    let log = world.open(None);
    append(&world, &log, 101);
    let log = world.open(Some(close(&world, &log)));
    world.disk.put(OFFSETS, &[&world.disk.contents(OFFSETS).unwrap()[..], &[0; 8000]].concat());
    check_lookups(&world, &log, 0..100);
    assert!(!log.needs_maintenance());
}
