//! A corrupt or missing commit log costs only what it held, and every loss is reported with its offsets.

use std::rc::Rc;

use storage::Error;
use storage::cache::TailCache;
use storage::commit_log::{Limits, Loss, LossCause, ScanOptions};
use storage::disk::Disk;
use storage::disk::memory::{Executor, Fault, MemoryDisk, Operation, Random};
use storage::log::{Log, LogConfig};

use super::{Core, LOGS, dir};
use crate::support::leftovers::Leftovers;
use crate::support::world::NOW_MS;

const BLOCK: usize = 4096;
/// A position in the first batch of a group.
const IN_BATCH: usize = 140;

/// The files that a kill has left.
struct Killed {
    disk: MemoryDisk,
    name: String,
    content: Vec<u8>,
    acknowledged: Vec<i64>,
}

/// A log's end offset after its replay, and the reported losses.
type Replayed = (i64, Vec<Loss>);

impl Killed {
    /// Each log has five batches that only the commit log holds, and before them some that its segment has.
    fn new(file_bytes: u64) -> Self {
        Self::after(file_bytes, |_| {})
    }

    fn after(file_bytes: u64, last_step: impl FnOnce(&mut Core)) -> Self {
        let mut core = Core::new(6, file_bytes);
        core.config.segment_bytes = 1 << 20;
        core.crash(false);
        core.warm_up();
        core.warm_up();
        for log in &core.logs {
            core.executor.block_on(log.sync()).unwrap();
        }
        for _ in 0..5 {
            (0..LOGS).for_each(|at| core.append(at, 300));
            core.executor.run();
        }
        last_step(&mut core);
        let (name, acknowledged) = (core.names().remove(0), core.acked.borrow().to_vec());
        core.executor.kill();
        Self { content: core.disk.contents(&name).unwrap(), disk: core.disk.kill(1), name, acknowledged }
    }

    fn groups(&self) -> Vec<usize> {
        let is_start = |at: &usize| self.content[*at..].starts_with(b"MSTRMCMT");
        (BLOCK..self.content.len()).step_by(BLOCK).filter(is_start).collect()
    }

    fn with(&self, change: impl FnOnce(&mut Vec<u8>)) -> MemoryDisk {
        let (disk, mut content) = (self.disk.kill(1), self.content.clone());
        change(&mut content);
        disk.put(&self.name, &content);
        disk
    }

    /// Returns the logs with a reported loss. Each record of the others is there.
    fn losers(&self, disk: &MemoryDisk, what: &str) -> Vec<Replayed> {
        let replayed = replay(disk, ScanOptions::default()).unwrap();
        for ((end, losses), acknowledged) in replayed.iter().zip(&self.acknowledged) {
            let is_reported = |loss: &Loss| {
                loss.first_offset == *end && loss.last_offset.is_none_or(|last| last == acknowledged - 1)
            };
            assert!(end == acknowledged || losses.iter().any(is_reported), "{what}: {end}, {losses:?}");
        }
        replayed.into_iter().filter(|(_, losses)| !losses.is_empty()).collect()
    }
}

pub(super) fn replay(disk: &MemoryDisk, options: ScanOptions) -> Result<Vec<Replayed>, Error> {
    Executor::new(1).block_on(async {
        let (leftovers, mut replayed) = (Leftovers::scan(disk, options).await?, Vec::new());
        for dir in (0..LOGS).map(dir) {
            let (disk, cache) = (Rc::new(disk.clone()), Rc::new(TailCache::new(0)));
            let log = Log::open(disk, dir, LogConfig::default(), None, cache, NOW_MS).await?;
            let losses = leftovers.replay(&log).await?;
            replayed.push((log.end_offset(), losses));
        }
        Ok(replayed)
    })
}

#[test]
#[ignore = "slow"]
fn a_changed_bit_costs_at_most_one_log_its_records() {
    // The smaller file has several live regions.
    for killed in [1 << 20, 256 << 10].map(Killed::new) {
        let (mut random, mut losses) = (Random::new(1), 0);
        let starts = [0, BLOCK / 2].into_iter().chain(killed.groups());
        for start in starts {
            let headers = (0..100).step_by(9).chain([512, 514]);
            for at in headers.chain((0..6).map(|_| random.below(BLOCK as u64) as usize)) {
                let disk = killed.with(|content| content[start + at] ^= 4);
                let losers = killed.losers(&disk, &format!("byte {at} of the group at {start}"));
                assert!(losers.len() <= 1, "byte {at} of the group at {start}: {losers:?}");
                losses += losers.len();
            }
        }
        assert!(losses > 0, "no change hit a batch that is needed");
    }
}

#[test]
fn corruption_of_the_last_group_is_reported_with_its_offsets() {
    let killed = Killed::new(1 << 20);
    let last = *killed.groups().last().unwrap();
    let losers = killed.losers(&killed.with(|content| content[last + IN_BATCH] ^= 1), "last");
    let end = killed.acknowledged[0] - 1;
    let loss = Loss { first_offset: end, last_offset: Some(end), cause: LossCause::Corrupt(killed.name) };
    assert_eq!(losers, [(end, vec![loss])]);
}

#[test]
fn corruption_of_a_group_that_the_segments_have_costs_nothing() {
    let killed = Killed::new(1 << 20);
    let first = killed.groups()[0];
    let flipped = killed.with(|content| content[first + IN_BATCH] ^= 1);
    assert_eq!(killed.losers(&flipped, "flip"), []);
    assert_eq!(killed.losers(&killed.with(|content| content[first..first + BLOCK].fill(0)), "block"), []);
    let scanned = Executor::new(1).block_on(Leftovers::scan(&flipped, ScanOptions::default())).unwrap();
    assert!(!scanned.files[0].corruption.is_empty(), "the corruption is still reported");
}

#[test]
fn a_lost_block_before_the_last_group_is_noticed() {
    let killed = Killed::new(1 << 20);
    for start in killed.groups().into_iter().rev().skip(1) {
        let disk = killed.with(|content| content[start..start + BLOCK].fill(0));
        killed.losers(&disk, &format!("the block at {start}"));
    }
}

#[test]
fn a_missing_short_or_blank_file_is_noticed_by_every_log() {
    let killed = Killed::new(1 << 20);
    let missing = killed.disk.kill(1);
    Executor::new(1).block_on(missing.remove(&killed.name)).unwrap();
    let cases = [
        ("missing", missing),
        ("empty", killed.with(Vec::clear)),
        ("blank", killed.with(|content| content.fill(0))),
        ("no header", killed.with(|content| content[..2 * BLOCK].fill(0))),
        ("short", killed.with(|content| content.truncate(killed.groups()[1]))),
    ];
    for (what, disk) in cases {
        assert_eq!(killed.losers(&disk, what).len(), LOGS, "{what}");
    }
}

#[test]
fn the_second_header_replaces_a_blank_first_sector() {
    let killed = Killed::new(1 << 20);
    assert_eq!(killed.losers(&killed.with(|content| content[..512].fill(0)), "sector"), []);
}

#[test]
fn frames_are_replayed_without_the_header_of_their_file_or_group() {
    for killed in [1 << 20, 256 << 10].map(Killed::new) {
        let last = *killed.groups().last().unwrap();
        for header in [0..BLOCK, last + 12..last + 20] {
            let losers = killed.losers(&killed.with(|content| content[header.clone()].fill(1)), "header");
            assert!(losers.iter().map(|(end, _)| end).eq(&killed.acknowledged), "{header:?}: {losers:?}");
        }
    }
}

#[test]
fn the_loss_of_the_last_groups_is_noticed_after_a_tick_or_if_they_are_overwritten() {
    for (has_ticked, byte) in [(true, 0), (false, 0xaa)] {
        let killed = Killed::after(1 << 20, |core| {
            if has_ticked {
                core.commit_log.tick();
                core.run_all();
            }
        });
        let from = killed.groups()[killed.groups().len() - 3];
        let disk = killed.with(|content| content[from..from + 3 * BLOCK].fill(byte));
        assert_eq!(killed.losers(&disk, "end").len(), LOGS, "{byte}");
    }
}

#[test]
fn a_directory_from_before_its_first_lease_reports_what_it_lacks() {
    let mut core = Core::new(6, 1 << 20);
    core.append(0, 10);
    core.executor.run();
    let own = |disk: &MemoryDisk| disk.paths().into_iter().filter(|path| path.starts_with("topic-0-0/"));
    let copy: Vec<_> = own(&core.disk).map(|path| (core.disk.contents(&path).unwrap(), path)).collect();
    (0..3).for_each(|_| core.warm_up());
    let disk = core.disk.kill(1);
    own(&disk).for_each(|path| Executor::new(1).block_on(disk.remove(&path)).unwrap());
    copy.iter().for_each(|(content, path)| disk.put(path, content));
    let (end, losses) = replay(&disk, ScanOptions::default()).unwrap().remove(0);
    assert_eq!((end, losses[0].first_offset, losses[0].last_offset), (1, 1, Some(12)));
}

#[test]
fn truncated_records_do_not_return_from_an_older_commit_log() {
    let killed = Killed::new(1 << 20);
    let (disk, end) = (killed.disk.kill(1), killed.acknowledged[0]);
    assert_eq!(killed.losers(&disk, "intact"), []);
    Executor::new(1).block_on(async {
        let (shared, cache): (Rc<dyn Disk>, _) = (Rc::new(disk.clone()), Rc::new(TailCache::new(0)));
        let log = Log::open(shared, dir(0), LogConfig::default(), None, cache, NOW_MS).await.unwrap();
        Leftovers::scan(&disk, ScanOptions::default()).await.unwrap().replay(&log).await.unwrap();
        log.release_earlier_lease().await.unwrap();
        log.truncate(end - 3).await.unwrap();
    });
    let replayed = replay(&disk.crash(2), ScanOptions::default()).unwrap();
    assert_eq!(replayed[0], (end - 3, Vec::new()));
}

#[test]
fn an_unreadable_file_fails_the_replay_instead_of_losing_records() {
    let killed = Killed::new(1 << 20);
    let disk = killed.disk.kill(1);
    for reads in [0, 1] {
        disk.fail(Fault::on(Operation::Read).path("commit").after(reads).sticky());
        assert!(matches!(replay(&disk, ScanOptions::default()), Err(Error::Io { .. })));
        let salvaged = replay(&disk, ScanOptions { is_salvaging: true, ..ScanOptions::default() });
        assert!(salvaged.unwrap().iter().all(|(_, losses)| losses.len() == 1));
        disk.heal();
    }
    assert_eq!(killed.losers(&disk, "healed"), []);
}

#[test]
fn deleted_records_stay_deleted_when_a_lost_segment_is_replayed() {
    // A log that is opened in bulk takes its lease before its first flush.
    let mut core = Core::with(6, Limits::default(), true);
    core.is_bulk = true;
    core.crash(false);
    core.append(0, 300);
    core.run_all();
    let log = Rc::clone(&core.logs[0]);
    log.delete_before(1, NOW_MS).unwrap();
    core.executor.block_on(async move { log.save_start().await });
    core.executor.kill();
    core.disk = core.disk.kill(1);
    core.executor.block_on(core.disk.remove("topic-0-0/00000000000000000001.log")).unwrap();
    core.open().unwrap();
    assert_eq!((core.logs[0].start_offset(), core.logs[0].end_offset()), (1, 1));
}
