//! What reads of old records cost in bytes, descriptors and concurrency.

use std::rc::Rc;

use storage::cache::TailCache;
use storage::catalogue::Entry;
use storage::disk::memory::{Fault, Operation};
use storage::log::{Demand, Log, LogConfig, ReadOutcome, ReadRequest, Slices};

use crate::support::world::{NOW_MS, World, batch, stamp};

/// A closed log of about `total` bytes, whose batches have two records and these sizes in turn.
fn closed_log(config: LogConfig, sizes: &[usize], total: u64) -> (World, Entry) {
    let world = World::with(1, config);
    let log = world.open(None);
    let batches: Vec<_> = sizes.iter().map(|bytes| batch(2, bytes / 2, 1)).collect();
    for batch in batches.iter().cycle().take_while(|_| log.size_bytes() < total) {
        log.append(batch, stamp(), NOW_MS).unwrap();
    }
    world.settle(&log);
    let entry = world.executor.block_on(log.close()).unwrap();
    (world, entry)
}

fn complete(world: &World, reading: ReadOutcome) -> Slices {
    match reading {
        ReadOutcome::Now(read) => read.unwrap(),
        ReadOutcome::Later(read) => world.executor.block_on(read).unwrap(),
    }
}

/// Reads four logs to their ends in turn, as a fetch does. Returns the bytes read per byte delivered.
fn amplification(world: &World, entry: &Entry, read: impl Fn(&Rc<Log>, i64, bool) -> ReadOutcome) -> f64 {
    let mut readers = [(); 4].map(|()| (world.open(Some(entry.clone())), 0));
    let (mut delivered, before) = (0, world.cache.usage());
    world.disk.reset_counters();
    while readers.iter().any(|(log, from)| *from < log.end_offset()) {
        for (at, (log, from)) in readers.iter_mut().enumerate() {
            let slices = complete(world, read(log, *from, at == 0));
            assert_eq!(slices.first_offset, *from);
            (*from, delivered) = (slices.next_offset, delivered + slices.bytes as u64);
            if let Some(ahead) = log.read_ahead() {
                world.executor.block_on(ahead);
            }
            assert!(world.cache.held_bytes() <= before.limit_bytes);
        }
        readers.rotate_left(1);
    }
    let after = world.cache.usage();
    assert_eq!(after.hit_bytes + after.miss_bytes - before.hit_bytes - before.miss_bytes, delivered);
    world.disk.counters().bytes_read as f64 / delivered as f64
}

#[test]
#[ignore = "slow"]
fn a_byte_is_read_about_once_at_any_batch_fetch_and_cache_size() {
    let config = LogConfig { segment_bytes: 2_500_000, ..LogConfig::default() };
    let mut excessive = Vec::new();
    for sizes in [&[900][..], &[4200], &[16_000], &[100_000], &[500_000], &[2_000_000], &[100, 300_000, 9000]]
    {
        let (world, entry) = closed_log(config.clone(), sizes, 3_000_000);
        // Without a cache, a fetch of a few blocks cannot avoid reading the first and the last twice.
        for (cache_kib, fetch_kib) in [(0, 64), (0, 1024), (300, 32), (300, 200), (1536, 1), (8192, 1024)] {
            world.cache.set_limit(cache_kib << 10);
            while !world.cache.trim() {}
            let bytes_max = fetch_kib << 10;
            let demand = |from| Demand { end_offset: from + 500, bytes_max, readers: 4 };
            let found = [
                amplification(&world, &entry, |log, from, first| {
                    log.read(ReadRequest::new(from, bytes_max, i64::MAX, first))
                }),
                amplification(&world, &entry, |log, from, first| {
                    let request = ReadRequest::new(from, bytes_max, from + 500, first);
                    log.read(ReadRequest { demand: Some(demand(from)), ..request })
                }),
            ];
            if found.iter().any(|it| *it > 1.25) {
                excessive.push((sizes, cache_kib, fetch_kib, found));
            }
        }
    }
    assert_eq!(excessive, []);
}

#[test]
fn batches_that_are_not_returned_are_not_loaded() {
    let (world, entry) = closed_log(LogConfig::default(), &[200_000], 1_000_000);
    let world = World { cache: Rc::new(TailCache::new(0)), ..world };
    let log = world.open(Some(entry));
    for (from, bytes_max, before, batches) in [(4, 199_000, 10, 0), (6, 1 << 20, 7, 0), (2, 1 << 20, 7, 2)] {
        world.disk.reset_counters();
        let slices = world.read_before(&log, from, bytes_max, before, false).unwrap();
        assert_eq!(slices.next_offset, from + 2 * batches);
        assert!(world.disk.counters().bytes_read <= slices.bytes as u64 + 4 * 4096);
    }
    assert!(
        matches!(log.read(ReadRequest::new(4, 199_000, 10, false)), ReadOutcome::Now(_)),
        "the size is remembered"
    );
}

#[test]
fn usage_tells_hits_from_misses() {
    let config = LogConfig { segment_bytes: 300_000, ..LogConfig::default() };
    let (world, entry) = closed_log(config, &[50_000], 400_000);
    let log = world.open(Some(entry));
    let counts = || (world.cache.usage().hit_bytes as usize, world.cache.usage().miss_bytes as usize);
    let old = world.read(&log, 2, 1).unwrap().bytes;
    assert_eq!(counts(), (0, old));
    world.read(&log, 2, 1).unwrap();
    let offset = world.append(&log, &batch(1, 10, 1)).base_offset;
    let new = world.read(&log, offset, 1).unwrap().bytes;
    assert_eq!(counts(), (old + new, old));
    let usage = world.cache.usage();
    assert_eq!([usage.tail_bytes, usage.window_bytes, usage.index_bytes].map(|it| it / 4096), [1, 13, 1]);
}

fn many_segments() -> (World, Rc<Log>) {
    let (world, entry) =
        closed_log(LogConfig { segment_bytes: 1500, ..LogConfig::default() }, &[1000], 60_000);
    world.cache.set_limit(0);
    let log = world.open(Some(entry));
    (world, log)
}

#[test]
fn open_files_are_limited_and_closed_when_idle_scarce_or_deleted() {
    let (world, log) = many_segments();
    world.cache.set_files_max(10);
    let read = |segments: std::ops::Range<i64>| {
        world.disk.reset_counters();
        segments.for_each(|at| _ = world.read(&log, 2 * at, 1).unwrap());
        (world.disk.counters().of(Operation::Open), world.disk.open_files())
    };
    assert_eq!([read(0..50), read(40..50)], [(50, 10), (0, 10)]);
    world.cache.age();
    read(47..50);
    world.cache.age();
    assert_eq!(world.disk.open_files(), 3);
    log.delete_before(96, NOW_MS).unwrap();
    world.settle(&log);
    assert_eq!(world.disk.open_files(), 2);
    // EMFILE.
    world.disk.fail(Fault::on(Operation::Open).errno(24));
    assert!(world.read(&log, 100, 1).unwrap_err().is_transient());
    assert_eq!(world.disk.open_files(), 0);
}

#[test]
fn recent_reads_return_only_what_appends_left_in_memory() {
    let (world, entry) = closed_log(LogConfig::default(), &[50_000], 100_000);
    let log = world.open(Some(entry));
    world.read(&log, 0, 1).unwrap();
    let offset = world.append(&log, &batch(1, 10, 1)).base_offset;
    log.append(&batch(1, 10, 1), stamp(), NOW_MS).unwrap();
    let ends = |from| {
        let request = ReadRequest::new(from, 1000, i64::MAX, true);
        [log.read_recent(request), log.read_recent_for_follower(request)]
            .map(|read| read.map(|it| it.next_offset))
    };
    assert_eq!(ends(offset), [Some(offset + 1), Some(offset + 2)]);
    assert_eq!([ends(0), ends(offset + 3)], [[None; 2]; 2]);
}
