//! What a replay reads of a commit log that is not in memory.

use std::rc::Rc;

use futures_util::future::join_all;
use storage::cache::TailCache;
use storage::commit_log::{FrameLoader, Scan, ScanOptions, parse_file_name};
use storage::disk::Disk;
use storage::disk::memory::{Counters, Executor, Fault, MemoryDisk, Operation};
use storage::log::{EarlierFiles, Log, LogConfig};

use super::{Core, LOGS, dir};
use crate::support::world::NOW_MS;

const FRAMES: u64 = 10;
/// Holds the frames of three logs.
const HALF: usize = 30_000;
const IN_ORDER: [usize; LOGS] = [0, 1, 2, 3, 4, 5];
const SHUFFLED: [usize; LOGS] = [5, 3, 4, 1, 2, 0];

/// After `written` batches that its segment has, each log has [`FRAMES`] that only the commit log holds.
fn running(written: u64) -> Core {
    let mut core = Core::new(6, 1 << 20);
    core.config.segment_bytes = 1 << 20;
    core.crash(false);
    core.warm_up();
    core.warm_up();
    for rounds in [written, FRAMES] {
        core.logs.iter().for_each(|log| core.executor.block_on(log.sync()).unwrap());
        for _ in 0..rounds {
            (0..LOGS).for_each(|at| core.append(at, 1000));
            core.executor.run();
        }
    }
    core
}

#[derive(Default)]
struct Replay {
    cache_bytes_max: usize,
    limit_bytes: usize,
    is_hastened: bool,
    is_concurrent: bool,
    fault: Option<Fault>,
}

impl Replay {
    /// Kills the core and replays its logs. Returns the operations on the commit log after its scan.
    fn run(self, core: &Core, order: [usize; LOGS]) -> Counters {
        let name = core.disk.paths().into_iter().find(|it| parse_file_name(it).is_some()).unwrap();
        let (of_file, loader) = (MemoryDisk::new(1), FrameLoader::default());
        of_file.put(&name, &core.disk.contents(&name).unwrap());
        let disks: [Rc<dyn Disk>; 2] = [Rc::new(core.disk.kill(1).immediate()), Rc::new(of_file.clone())];
        let key = |at| (dir(at).topic_id, dir(at).partition);
        Executor::new(1).block_on(async {
            let options = ScanOptions { cache_bytes_max: self.cache_bytes_max, ..ScanOptions::default() };
            let scan = Scan::read(&of_file, (1, &name), options, &mut |_| {}).await.unwrap();
            of_file.reset_counters();
            self.fault.into_iter().for_each(|fault| of_file.fail(fault));
            loader.set_limit(self.limit_bytes);
            scan.logs.iter().for_each(|(key, leftover)| loader.announce(*key, leftover));
            order.into_iter().filter(|_| self.is_hastened).for_each(|at| loader.hasten(key(at)));
            let earlier = EarlierFiles { files: std::slice::from_ref(&scan.file), disks: &disks, dir: 0 };
            let replay = async |at| {
                let (disk, cache) = (Rc::clone(&disks[0]), Rc::new(TailCache::new(0)));
                let log = Log::open(disk, dir(at), LogConfig::default(), None, cache, NOW_MS).await.unwrap();
                assert_eq!(log.replay(&loader, &scan.logs[&key(at)], earlier, NOW_MS).await.unwrap(), []);
                assert_eq!(log.end_offset(), core.acked.borrow()[at]);
            };
            for logs in order.chunks(if self.is_concurrent { LOGS } else { 1 }) {
                join_all(logs.iter().copied().map(&replay)).await;
            }
        });
        of_file.counters()
    }
}

#[test]
fn one_read_serves_as_many_logs_as_the_limit_holds() {
    let core = running(0);
    let reads = |replay: Replay, order| replay.run(&core, order).of(Operation::Read);
    let within = |limit_bytes| Replay { limit_bytes, ..Replay::default() };
    assert_eq!([0, HALF, 1 << 20].map(|limit| reads(within(limit), IN_ORDER)), [6, 2, 1]);
    assert_eq!(reads(within(HALF), SHUFFLED), 4);
    assert_eq!(reads(Replay { is_hastened: true, ..within(HALF) }, SHUFFLED), 2);
    assert_eq!(reads(Replay { is_concurrent: true, ..within(HALF) }, SHUFFLED), 2);
}

#[test]
fn the_scan_keeps_as_much_as_the_tails_of_its_logs_can_have_held() {
    let replay = Replay { cache_bytes_max: usize::MAX, ..Replay::default() };
    assert_eq!(replay.run(&running(0), IN_ORDER).total(), 0);
}

#[test]
fn regions_that_no_log_needs_are_not_read() {
    let read = Replay { limit_bytes: 1 << 20, ..Replay::default() }.run(&running(40), IN_ORDER).bytes_read;
    assert!(read < 40 * LOGS as u64 * 1000, "{read} bytes");
}

#[test]
fn the_frames_of_a_failed_read_are_read_singly() {
    let fault = Some(Fault::on(Operation::Read));
    let counters = Replay { limit_bytes: 1 << 20, fault, ..Replay::default() }.run(&running(0), IN_ORDER);
    assert_eq!(counters.of(Operation::Read), 1 + FRAMES * LOGS as u64);
}

#[test]
fn recovery_reads_the_batches_of_a_short_segment_once() {
    let disk = running(5).disk.kill(1);
    disk.reset_counters();
    let (shared, cache) = (Rc::new(disk.clone()), Rc::new(TailCache::new(0)));
    Executor::new(1).block_on(Log::open(shared, dir(0), LogConfig::default(), None, cache, NOW_MS)).unwrap();
    // The topic id, the leader epochs, the batches, and a sample of the preallocated space.
    assert_eq!(disk.counters().of(Operation::Read), 4);
}
