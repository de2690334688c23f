//! Damage to any file of a log is named exactly, never served, and repaired from other replicas.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use protocol::records::batch::{BatchHeader, BatchView};
use protocol::records::control::end_transaction;
use storage::catalogue::{Entry, RecoveryPoint};
use storage::disk::memory::Damage::{FlippedBit, Truncation, UnreadableSector, ZeroedSector};
use storage::disk::memory::{Damage, MemoryDisk};
use storage::disk::{BLOCK_BYTES, Disk};
use storage::log::{Log, LogConfig, Stamp};
use storage::repair::{Outcome, Repair, Source, accept_gaps, salvage};
use storage::segment::aborted_index::AbortedTransaction;
use storage::verify::{LogLayout, Survey};

use crate::support::cleaning::single_record;
use crate::support::world::{NOW_MS, TOPIC_ID, World, batch, of_producer, split, split_bytes, stamp};

mod stream;
mod surplus;
mod unreadable;

const DIRECTORY: &str = "topic-3";

/// A file, and what happens to it. `None` deletes it.
type Harm = (String, Option<Damage>);

/// A closed log of four segments, with transactions that span them.
struct Original {
    files: BTreeMap<String, Vec<u8>>,
    entry: Entry,
    batches: Vec<Stored>,
    aborted: Vec<AbortedTransaction>,
}

struct Stored {
    path: String,
    positions: Range<usize>,
    offsets: Range<i64>,
}

fn config() -> LogConfig {
    LogConfig { segment_bytes: 9000, index_interval_bytes: 1000, ..LogConfig::default() }
}

impl Original {
    /// The epoch changes within the second segment, and again at the start of the third.
    fn new(epochs: [i32; 3]) -> Self {
        let world = World::with(1, config());
        let log = world.open(None);
        for at in 0..96 {
            let (round, step) = (at / 12, at % 12);
            let producer =
                |producer_id| BatchHeader { producer_id, producer_epoch: 0, ..BatchHeader::default() };
            let records = |id, base_sequence| {
                of_producer(
                    BatchHeader { transactional: true, base_sequence, ..producer(id) },
                    2,
                    150,
                    at.into(),
                )
            };
            let bytes = match step {
                0 | 5 => records(7, 4 * round + step.min(2)),
                3 => records(8, 2 * round),
                9 => end_transaction(producer(7), 0, round % 3 == 0, 0),
                11 => end_transaction(producer(8), 0, round % 2 == 0, 0),
                _ => batch(3, 100, at.into()),
            };
            let leader_epoch = epochs[usize::from(at >= 38) + usize::from(at >= 70)];
            log.append(&bytes, Stamp { leader_epoch, ..stamp() }, NOW_MS).unwrap();
            world.settle(&log);
        }
        let aborted = world.executor.block_on(log.aborted_transactions(0, i64::MAX)).unwrap();
        let entry = world.executor.block_on(log.close()).unwrap();
        let read = |path: String| Some((path.clone(), world.disk.contents(&path)?));
        let files: BTreeMap<_, _> = world.disk.paths().into_iter().filter_map(read).collect();
        let mut batches = Vec::new();
        for (path, content) in files.iter().filter(|(path, _)| path.ends_with(".log")) {
            let mut positions = 0..0;
            for bytes in split_bytes(content) {
                let view = BatchView::parse(&bytes).unwrap();
                positions = positions.end..positions.end + bytes.len();
                let offsets = view.base_offset()..view.next_offset();
                batches.push(Stored { path: path.clone(), positions: positions.clone(), offsets });
            }
        }
        assert_eq!((entry.segments.len(), aborted.len()), (4, 9));
        Self { files, entry, batches, aborted }
    }

    fn path(&self, segment: usize, extension: &str) -> String {
        format!("{DIRECTORY}/{:020}.{extension}", self.entry.segments[segment].base_offset)
    }

    fn batches_of(&self, segment: usize) -> Vec<&Stored> {
        self.batches.iter().filter(|it| it.path == self.path(segment, "log")).collect()
    }

    fn copy(&self, harms: &[Harm]) -> MemoryDisk {
        let disk = MemoryDisk::new(1);
        assert!(harms.iter().all(|(path, _)| self.files.contains_key(path)), "{harms:?}");
        for (path, bytes) in &self.files {
            if !harms.iter().any(|it| it.0 == *path && it.1.is_none()) {
                disk.put(path, bytes);
            }
        }
        harms.iter().for_each(|(path, damage)| damage.iter().for_each(|it| disk.damage(path, *it)));
        disk
    }

    /// The entries after a clean shutdown, after a crash, and after the loss of the catalogue.
    fn entries(&self) -> [Option<Entry>; 3] {
        [Some(self.entry.clone()), Some(Entry { is_clean: false, ..self.entry.clone() }), None]
    }

    /// The offsets of the batches that have changed, or that touch an unreadable block.
    fn lost(&self, harms: &[Harm]) -> Vec<i64> {
        let disk = self.copy(harms);
        let is_lost = |it: &&Stored| {
            let Range { start, end } = it.positions;
            let is_unreadable = |(path, damage): &Harm| {
                let blocks = start / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);
                let Some(UnreadableSector(at)) = damage else { return false };
                *path == it.path && blocks.contains(&(*at as usize / BLOCK_BYTES))
            };
            let content = disk.contents(&it.path).unwrap_or_default();
            content.get(start..end) != self.files[&it.path].get(start..end) || harms.iter().any(is_unreadable)
        };
        self.batches.iter().filter(is_lost).flat_map(|it| it.offsets.clone()).collect()
    }

    /// Reads and lookups may fail unless the log is whole, but what they return is right.
    fn check_reads(&self, world: &World, log: &Rc<Log>, is_whole: bool) -> Result<(), String> {
        for (at, first) in self.batches.iter().enumerate() {
            world.cache.clear();
            let from = if at % 2 == 0 { first.offsets.start } else { first.offsets.end - 1 };
            let read = match world.read(log, from, 1000) {
                Err(error) if !is_whole && error.damaged_file().is_some() => continue,
                read => split(&read.map_err(|error| format!("reading {from}: {error}"))?),
            };
            let expected = self.batches[at..].iter().map(|it| &self.files[&it.path][it.positions.clone()]);
            ensure(!read.is_empty() && expected.take(read.len()).eq(&read), || {
                format!("wrong read at {from}")
            })?;
        }
        match world.executor.block_on(log.aborted_transactions(0, i64::MAX)) {
            Err(error) if !is_whole && error.damaged_file().is_some() => Ok(()),
            found => ensure(found.as_ref().ok() == Some(&self.aborted), || format!("aborted: {found:?}")),
        }
    }

    /// Repairs as the broker does, and returns the offsets that were found damaged.
    fn heal(&self, world: &World, known: Option<Entry>, sources: &[MemoryDisk]) -> Result<Vec<i64>, String> {
        let (disk, mut lost) = (&world.disk, Vec::new());
        if world.try_open(known.clone()).is_err() {
            let layout = LogLayout::of_files(disk, DIRECTORY, TOPIC_ID, known.clone(), Rc::new(config()));
            let layout = world.executor.block_on(layout).unwrap();
            lost = world.executor.block_on(repair(disk, &layout, None, sources))?;
        }
        let log = world.try_open(known.clone()).map_err(|error| format!("opening: {error}"))?;
        log.set_refuses_holes(true);
        // Without a catalogue, only a survey finds that a transaction index lacks entries.
        if known.is_some() {
            self.check_reads(world, &log, false)?;
        }
        world.executor.block_on(log.roll_soon(NOW_MS)).map_err(|error| format!("rolling: {error}"))?;
        world.settle(&log);
        lost.extend(world.executor.block_on(repair(disk, &log.layout(), Some(&log), sources))?);
        self.check_reads(world, &log, true)?;
        let findings = findings(world, &log.layout());
        ensure(findings.is_empty(), || format!("{findings:?} remain"))?;
        // Without a catalogue, the batches of a missing file continue the previous one.
        for kind in [".log", ".txnindex"] {
            let join = |disk: &MemoryDisk| {
                let paths = disk.paths().into_iter().filter(|it| it.ends_with(kind));
                let contents =
                    Vec::from_iter(paths.filter_map(|it| disk.contents(&it)).filter(|it| !it.is_empty()));
                if known.is_some() { contents } else { vec![contents.concat()] }
            };
            ensure(join(disk) == join(&self.copy(&[])), || format!("the {kind} files differ"))?;
        }
        Ok(lost)
    }

    /// Applies each harm alone, with the first `entries` kinds of catalogue entry.
    fn check(&self, harms: impl IntoIterator<Item = Harm>, entries: usize) {
        let (sources, mut failures) = ([self.copy(&[])], Vec::new());
        for harm in harms.into_iter().map(|it| [it]) {
            for (kind, known) in self.entries().into_iter().enumerate().take(entries) {
                let healed = self.heal(&World::on(self.copy(&harm), 1, config()), known, &sources);
                let expected = self.lost(&harm);
                if healed.as_ref() != Ok(&expected) {
                    failures.push(format!("{harm:?}, entry {kind}: {healed:?}, expected {expected:?}"));
                }
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

fn ensure(holds: bool, failure: impl Fn() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(failure()) }
}

/// Returns the offsets that were damaged.
async fn repair(
    disk: &MemoryDisk,
    layout: &LogLayout,
    log: Option<&Rc<Log>>,
    sources: &[MemoryDisk],
) -> Result<Vec<i64>, String> {
    let (sources, mut lost) = (Vec::from_iter(sources.iter().map(source)), Vec::new());
    for segment in &layout.segments {
        let survey = Survey::of(disk, layout, *segment, &()).await.map_err(|error| error.to_string())?;
        if survey.is_intact() {
            continue;
        }
        lost.extend(survey.damage.iter().flat_map(|it| it.offsets.clone()));
        let outcome =
            Repair { disk, layout, sources: &sources, sources_in_sync: 0, tier: None }.prepare(&survey).await;
        let installed = match (outcome.map_err(|error| error.to_string())?, log) {
            (Outcome::Replacement(it), Some(log)) => log.install(&it, log.swap_count()).await,
            (Outcome::Replacement(it), None) => it.install(disk).await,
            (Outcome::Unavailable, _) => return Err("unavailable".to_owned()),
            (Outcome::Lacks(offset), _) => return Err(format!("no source has {offset}")),
            _ => return Err(format!("nothing fits {:?}", survey.damage)),
        };
        installed.map_err(|error| error.to_string())?;
    }
    Ok(lost)
}

fn source(disk: &MemoryDisk) -> Source<'_> {
    Box::new(move |offset| {
        Box::pin(async move { salvage(disk, DIRECTORY, TOPIC_ID, offset, 2000).await.ok().map(Into::into) })
    })
}

/// Describes all that the surveys of a log's segments find.
pub(crate) fn findings(world: &World, layout: &LogLayout) -> Vec<String> {
    let survey = |it| world.executor.block_on(Survey::of(&world.disk, layout, it, &())).unwrap();
    let surveys = layout.segments.iter().copied().map(survey);
    let doubtful = surveys.filter(|it| !it.is_intact() || it.epoch_conflict.is_some());
    doubtful
        .map(|it| format!("{:?} {:?} {:?} {:?}", it.damage, it.faults, it.strays, it.epoch_conflict))
        .collect()
}

/// No single bit turns one into another.
const EPOCHS: [i32; 3] = [1, 2, 4];

#[test]
#[ignore = "slow"]
fn flipped_bits_in_headers_are_repaired() {
    let log = Original::new(EPOCHS);
    // The base offset, length, epoch, magic, checksum, attributes, last offset delta and a record.
    let offset_and_length =
        [(0, 7), (0, 0), (6, 0), (7, 0), (7, 2), (7, 6), (8, 7), (8, 2), (10, 1), (11, 0)];
    let others = [(12, 7), (15, 0), (15, 1), (15, 2), (16, 0), (16, 1), (18, 3), (22, 5), (26, 0), (70, 1)];
    let segment = log.batches_of(1);
    // Those at the ends of a segment and of an epoch lack a neighbor to compare with.
    let targets = [segment[0], segment[1], segment[3], segment[segment.len() - 1]];
    let flips = targets.into_iter().chain(&log.batches[37..40]).flat_map(|it| {
        let flip = |&(byte, bit)| (it.path.clone(), Some(FlippedBit(it.positions.start as u64 + byte, bit)));
        Vec::from_iter(offset_and_length.iter().chain(&others).map(flip))
    });
    log.check(flips, 1);
    // The epoch's second batch gets the previous epoch, which puts the first out of order too.
    let log = Original::new([1, 3, 6]);
    let second = &log.batches[39];
    log.check([(second.path.clone(), Some(FlippedBit(second.positions.start as u64 + 15, 1)))], 1);
}

#[test]
#[ignore = "slow"]
fn lost_sectors_and_files_are_repaired() {
    let log = Original::new(EPOCHS);
    let (path, boundary) = (log.path(1, "log"), log.batches_of(1)[20].positions.start as u64);
    let last = log.files[&path].len() as u64 - 1;
    let sectors = [0, 4096, last].into_iter().flat_map(|at| [ZeroedSector(at), UnreadableSector(at)]);
    let truncations = [0, 5, boundary, boundary + 30, last].map(Truncation);
    let damage = sectors.chain(truncations).map(Some).chain([None]);
    log.check(damage.map(|it| (path.clone(), it)), 3);
    let active = [FlippedBit(7, 0), FlippedBit(100, 0), ZeroedSector(512), UnreadableSector(0)];
    log.check(active.map(|it| (log.path(3, "log"), Some(it))), 1);
}

#[test]
#[ignore = "slow"]
fn other_files_are_rebuilt() {
    let log = Original::new(EPOCHS);
    let kinds = ["index", "timeindex", "txnindex", "snapshot"];
    let of_segments = [1, 3].into_iter().flat_map(|at| kinds.map(|it| log.path(at, it)));
    let of_log = ["leader-epoch-checkpoint", "partition.metadata"].map(|it| format!("{DIRECTORY}/{it}"));
    let flips = [FlippedBit(3, 0), FlippedBit(7, 3), FlippedBit(17, 1), FlippedBit(25, 0)];
    let others = [ZeroedSector(0), UnreadableSector(0), Truncation(0), Truncation(13), Truncation(34)];
    for path in of_segments.chain(of_log) {
        let is_inside =
            |it: &Damage| !matches!(it, FlippedBit(at, _) if *at >= log.files[&path].len() as u64);
        let damage = flips.into_iter().chain(others).filter(is_inside).map(Some).chain([None]);
        // Without a catalogue, nothing tells whether a changed digit or a batch is wrong.
        let entries = if path.ends_with("checkpoint") { 2 } else { 3 };
        log.check(damage.map(|it| (path.clone(), it)), entries);
    }
}

#[test]
fn sources_with_different_damage_complete_each_other() {
    let log = Original::new(EPOCHS);
    let harm = |damage| (log.path(1, "log"), Some(damage));
    let sources = [
        log.copy(&[harm(ZeroedSector(1024)), harm(UnreadableSector(8192)), (log.path(1, "index"), None)]),
        log.copy(&[harm(FlippedBit(7, 1)), harm(ZeroedSector(2560)), harm(ZeroedSector(6144))]),
    ];
    for harms in [[(log.path(1, "log"), None)], [harm(UnreadableSector(0))], [harm(Truncation(2000))]] {
        for known in log.entries() {
            let healed = log.heal(&World::on(log.copy(&harms), 1, config()), known, &sources);
            assert_eq!(healed, Ok(log.lost(&harms)), "{harms:?}");
        }
    }
}

#[test]
fn batches_of_another_history_are_refused() {
    let log = Original::new(EPOCHS);
    let harms =
        [(log.batches[45].path.clone(), Some(FlippedBit(log.batches[45].positions.end as u64 - 1, 0)))];
    for epochs in [[1, 1, 1], [1, 3, 4]] {
        let world = World::on(log.copy(&harms), 1, config());
        let sources = [Original::new(epochs).copy(&[]), log.copy(&[])];
        let heal = |sources| log.heal(&world, None, sources);
        let layout = LogLayout::of_entry(&log.entry, Rc::new(config()));
        let refused = world.executor.block_on(repair(&world.disk, &layout, None, &sources[..1]));
        assert_eq!((refused, heal(&sources)), (Err("unavailable".to_owned()), Ok(log.lost(&harms))));
    }
}

#[test]
#[ignore = "slow"]
fn a_repair_survives_a_power_loss_at_every_step() {
    let log = Original::new(EPOCHS);
    let mut harms = vec![(log.path(1, "log"), Some(ZeroedSector(1024))), (log.path(1, "index"), None)];
    harms.extend(["txnindex", "snapshot"].map(|it| (log.path(1, it), Some(FlippedBit(17, 0)))));
    harms.push((log.path(1, "log"), Some(Truncation(7000))));
    for (harms, known) in [&harms[..4], &harms].into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
        for steps in 0.. {
            let (world, sources) = (World::on(log.copy(harms), steps, config()), [log.copy(&[]).immediate()]);
            let open = world.try_open(log.entries()[known].clone()).ok();
            let (disk, entry, intact) = (world.disk.clone(), log.entries()[known].clone(), sources.clone());
            world.executor.spawn(async move {
                let of_files = LogLayout::of_files(&disk, DIRECTORY, TOPIC_ID, entry, Rc::new(config()));
                let mut layout = match &open {
                    Some(open) => open.layout(),
                    None => of_files.await.unwrap(),
                };
                // To an open log's layout, the last segment's file would then be a stray.
                layout.segments.truncate(if open.is_some() { 4 } else { 3 });
                repair(&disk, &layout, open.as_ref(), &intact).await.unwrap();
            });
            world.executor.run_for(steps);
            let is_done = world.executor.is_idle();
            let world = world.crashed(steps);
            let lost = log.heal(&world, log.entries()[1].clone(), &sources).unwrap();
            assert!(
                lost.is_empty() || (!is_done && lost == log.lost(harms)),
                "after {steps} steps: {lost:?}"
            );
            assert!(!world.disk.paths().iter().any(|it| it.contains("repair")));
            if is_done {
                break;
            }
        }
    }
}

/// The source still has the superseded batch before the damaged one, which has the same size.
#[test]
fn a_compacted_log_gets_back_the_batch_that_it_had() {
    let keys = ["first", "again", "alone", "again", "final", "extra", "after", "later"];
    let bytes = single_record("first", "value").len();
    let write = |segment_bytes: usize| {
        let config = LogConfig { segment_bytes: segment_bytes as u32, is_compacted: true, ..config() };
        let world = World::with(1, config);
        let log = world.open(None);
        keys.iter().for_each(|key| _ = world.append(&log, &single_record(key, "value")));
        log.replicated_up_to(log.durable_offset());
        (world, log)
    };
    let (source, source_log) = write(2 * bytes);
    source.executor.block_on(source_log.close()).unwrap();
    // Only a header that is intact tells the two apart.
    for (position, is_repaired) in [(bytes - 1, true), (30, false)] {
        let (world, log) = write(6 * bytes);
        world.compact_all(&log, NOW_MS);
        let path = format!("{DIRECTORY}/{:020}.log", 0);
        let before = world.disk.contents(&path);
        world.disk.flip_bit(&path, (bytes + position) as u64, 0);
        let (damaged, sources) = (world.disk.contents(&path), [source.disk.clone()]);
        let lost = world.executor.block_on(repair(&world.disk, &log.layout(), Some(&log), &sources));
        assert_eq!(lost.is_ok(), is_repaired, "{lost:?}");
        assert_eq!(world.disk.contents(&path), if is_repaired { before } else { damaged });
    }
}

#[test]
fn gaps_of_compaction_raise_no_alarm() {
    let world = World::with(1, LogConfig { segment_bytes: 400, is_compacted: true, ..config() });
    let log = world.open(None);
    for at in 0..60 {
        let key = if at % 5 == 1 { at } else { 0 };
        world.append(&log, &single_record(&key.to_string(), "value"));
    }
    log.replicated_up_to(log.durable_offset());
    world.compact_all(&log, NOW_MS);
    let records = world.records(&log);
    let entry = world.executor.block_on(log.close()).unwrap();
    let world = World::on(world.disk, 1, config());
    let check = |known: Option<Entry>| {
        let log = world.open(known);
        log.set_refuses_holes(true);
        world.settle(&log);
        assert_eq!((findings(&world, &log.layout()), world.records(&log)), (vec![], records.clone()));
    };
    [Some(entry.clone()), Some(Entry { is_clean: false, ..entry.clone() }), None].into_iter().for_each(check);
    // Apache Kafka leaves no journal, so only the gaps within a segment show that it was compacted.
    world
        .executor
        .block_on(world.disk.remove(&format!("{DIRECTORY}/{}", storage::format::COMPACTED)))
        .unwrap();
    let layout = LogLayout::of_entry(&entry, Rc::new(config()));
    let survey = world.executor.block_on(Survey::of(&world.disk, &layout, layout.segments[0], &())).unwrap();
    assert!(survey.is_intact() && survey.explains_gap);
    world.executor.block_on(accept_gaps(&world.disk, &layout)).unwrap();
    check(None);
}

#[test]
fn the_gap_of_a_lost_write_cache_raises_no_alarm_and_hides_no_damage() {
    let world = World::with(1, config());
    let log = world.open(None);
    for epoch in [6, 7] {
        log.write_cache().skip_offsets(1000, epoch, NOW_MS).unwrap();
        world.settle(&log);
    }
    world.executor.block_on(log.roll_soon(NOW_MS)).unwrap();
    world.settle(&log);
    assert_eq!(findings(&world, &log.layout()), [""; 0]);
    world.disk.damage(&format!("{DIRECTORY}/{:020}.log", 0), Truncation(61));
    let layout = LogLayout::of_files(&world.disk, DIRECTORY, TOPIC_ID, None, Rc::new(config()));
    let found = findings(&world, &world.executor.block_on(layout).unwrap());
    assert!(found[0].contains("offsets: 1000..2000"), "{found:?}");
}

#[test]
fn files_that_are_newer_than_their_entry_raise_no_alarm() {
    let log = Original::new(EPOCHS);
    let world = World::on(log.copy(&[]), 1, LogConfig { is_compacted: true, ..config() });
    let open = world.open(Some(log.entry.clone()));
    open.replicated_up_to(open.durable_offset());
    // The second pass drops the entries of the aborted transactions.
    world.compact_all(&open, NOW_MS);
    world.compact_all(&open, NOW_MS);
    // The new epoch is not saved yet.
    open.append(&batch(1, 10, 0), stamp(), NOW_MS).unwrap();
    world.executor.block_on(open.flush());
    let layout =
        LogLayout::of_files(&world.disk, DIRECTORY, TOPIC_ID, log.entries()[1].clone(), Rc::default());
    let layout = world.executor.block_on(layout).unwrap();
    for segment in &layout.segments {
        let survey = world.executor.block_on(Survey::of(&world.disk, &layout, *segment, &())).unwrap();
        assert_eq!((survey.damage, survey.faults), (vec![], vec![]));
    }
}

#[test]
fn a_transaction_index_beyond_the_recovery_point_is_not_trusted() {
    let log = Original::new(EPOCHS);
    let recovery = RecoveryPoint { offset: log.entry.segments[1].base_offset, ..log.entry.recovery };
    let known = Entry { is_clean: false, recovery, segments: Vec::new(), ..log.entry.clone() };
    let world = World::on(log.copy(&[(log.path(2, "txnindex"), None)]), 1, config());
    let open = world.open(Some(known));
    world.settle(&open);
    assert_eq!(log.check_reads(&world, &open, false), Ok(()));
}

#[test]
fn a_segment_is_not_restored_below_state_that_was_derived_without_it() {
    let log = Original::new(EPOCHS);
    let spanned = |at: &usize| {
        let base_offset = log.entry.segments[*at].base_offset;
        log.aborted.iter().any(|it| it.first_offset < base_offset && base_offset <= it.last_offset)
    };
    let next = (1..4).find(spanned).expect("a transaction spans two segments");
    let harms = [(log.path(next - 1, "log"), None), (log.path(next, "snapshot"), None)];
    let layout = LogLayout::of_entry(&log.entry, Rc::new(config()));
    for (harms, fits) in [(&harms[..1], true), (&harms[..], false)] {
        let world = World::on(log.copy(harms), 1, config());
        let repaired = world.executor.block_on(repair(&world.disk, &layout, None, &[log.copy(&[])]));
        assert_eq!(repaired.is_ok(), fits, "{repaired:?}");
    }
}

#[test]
fn a_tiered_log_opens_after_a_crash_so_that_its_lost_segment_can_be_repaired() {
    let log = Original::new(EPOCHS);
    for damage in [None, Some(Truncation(2000))] {
        let world = World::on(log.copy(&[(log.path(1, "log"), damage)]), 1, config());
        let open = super::tiering::open_tiered(&world, log.entries()[1].clone());
        assert_eq!(open.holes(), [log.entry.segments[1].base_offset]);
        assert_eq!(log.check_reads(&world, &open, false), Ok(()));
        world.executor.block_on(repair(&world.disk, &open.layout(), Some(&open), &[log.copy(&[])])).unwrap();
        assert_eq!(log.check_reads(&world, &open, true), Ok(()));
    }
}

#[test]
fn preallocated_space_does_not_hide_a_missing_segment() {
    let log = Original::new(EPOCHS);
    let disk = log.copy(&[(log.path(2, "log"), None)]);
    disk.put(&log.path(1, "log"), &[&log.files[&log.path(1, "log")][..], &[0; 2 * BLOCK_BYTES]].concat());
    let world = World::on(disk, 1, LogConfig { is_compacted: true, ..config() });
    let error = world.try_open(log.entries()[1].clone()).err().expect("the log does not open");
    assert!(log.path(2, "log").ends_with(error.damaged_file().unwrap()), "{error}");
}

#[test]
fn leader_epochs_are_not_rebuilt_if_only_they_showed_that_the_start_is_missing() {
    let log = Original::new(EPOCHS);
    let epochs = (format!("{DIRECTORY}/leader-epoch-checkpoint"), Some(ZeroedSector(0)));
    let world = World::on(log.copy(&[(log.path(0, "log"), None), epochs]), 1, config());
    assert_eq!(log.heal(&world, None, &[log.copy(&[])]), Err("nothing fits []".to_owned()));
}

#[test]
fn a_replay_across_a_hole_continues_from_the_snapshot_after_it() {
    let log = Original::new(EPOCHS);
    for at in 1..3 {
        // Without that index, the replay starts before the hole.
        let harms = [(log.path(0, "index"), None), (log.path(at, "log"), None)];
        let healed = log.heal(&World::on(log.copy(&harms), 1, config()), None, &[log.copy(&[])]);
        assert_eq!(healed, Ok(log.lost(&harms)));
    }
}

#[test]
fn the_lost_end_of_a_compacted_log_is_filled_without_a_catalogue() {
    let log = Original::new(EPOCHS);
    let last = *log.batches_of(3).last().unwrap();
    let disk = log.copy(&[(last.path.clone(), Some(Truncation(last.positions.start as u64)))]);
    let world = World::on(disk, 1, LogConfig { is_compacted: true, ..config() });
    let checkpoint = Entry { is_clean: false, segments: Vec::new(), ..log.entry.clone() };
    let layout =
        LogLayout::of_files(&world.disk, DIRECTORY, TOPIC_ID, Some(checkpoint), world.config.clone().into());
    let layout = world.executor.block_on(layout).unwrap();
    let repaired = world.executor.block_on(repair(&world.disk, &layout, None, &[log.copy(&[])]));
    assert_eq!(repaired, Ok(last.offsets.clone().collect()));
    assert_eq!(world.disk.contents(&last.path).as_ref(), Some(&log.files[&last.path]));
}

#[test]
fn aborted_transactions_are_not_listed_across_a_hole() {
    let log = Original::new(EPOCHS);
    let world = World::on(log.copy(&[(log.path(1, "log"), None)]), 1, config());
    let open = world.open(None);
    open.set_refuses_holes(true);
    assert_eq!(log.check_reads(&world, &open, false), Ok(()));
}

#[test]
fn a_truncation_below_a_hole_forgets_it() {
    let log = Original::new(EPOCHS);
    let world = World::on(log.copy(&[(log.path(2, "log"), None)]), 1, config());
    let open = world.open(None);
    assert_eq!(open.holes().len(), 1);
    world.executor.block_on(open.truncate(log.batches_of(1)[5].offsets.start)).unwrap();
    assert_eq!(open.holes(), [0; 0]);
}

#[test]
fn the_last_batch_is_repaired_only_if_no_other_may_follow_it() {
    // The second batch reaches into the second block, which has all of the third.
    let write = |count: usize| {
        let world = World::with(1, config());
        let log = world.open(None);
        [10, 5000, 10].into_iter().take(count).for_each(|bytes| _ = world.append(&log, &batch(1, bytes, 0)));
        world.executor.block_on(log.close()).unwrap();
        world
    };
    for (count, damage, is_repaired) in [(2, FlippedBit(4500, 0), true), (3, UnreadableSector(4500), false)] {
        let world = write(count);
        world.disk.damage(&format!("{DIRECTORY}/{:020}.log", 0), damage);
        let layout = LogLayout::of_files(&world.disk, DIRECTORY, TOPIC_ID, None, Rc::new(config()));
        let layout = world.executor.block_on(layout).unwrap();
        let outcome =
            world.executor.block_on(repair(&world.disk, &layout, None, &[write(count).disk.clone()]));
        assert_eq!(outcome.is_ok(), is_repaired, "{count} batches: {outcome:?}");
    }
}

/// A log of one segment, without a catalogue entry or an index.
fn unlisted_log(batches: usize, is_compacted: bool, damage: &[Damage]) -> World {
    let world = World::with(1, LogConfig { is_compacted, ..LogConfig::default() });
    let log = world.open(None);
    (0..batches).for_each(|_| _ = world.append(&log, &batch(1, 10_000, 0)));
    world.executor.block_on(log.close()).unwrap();
    damage.iter().for_each(|it| world.disk.damage(&format!("{DIRECTORY}/{:020}.log", 0), *it));
    world.disk.put(&format!("{DIRECTORY}/{:020}.index", 0), &[]);
    world
}

/// The end offset, if the log opens after a repair from a replica with that many batches.
fn end_after_repair(world: &World, supplied: usize) -> Option<i64> {
    assert!(world.try_open(None).is_err());
    let layout = LogLayout::of_files(&world.disk, DIRECTORY, TOPIC_ID, None, Rc::new(world.config.clone()));
    let layout = world.executor.block_on(layout).unwrap();
    let sources = [unlisted_log(supplied, false, &[]).disk];
    let _ = world.executor.block_on(repair(&world.disk, &layout, None, &sources));
    world.try_open(None).ok().map(|it| it.end_offset())
}

#[test]
fn a_torn_end_does_not_prevent_the_repair_of_earlier_damage() {
    let damage = [FlippedBit(100, 0), ZeroedSector(25_000), ZeroedSector(35_000)];
    for (is_compacted, supplied) in [(false, 2), (false, 3), (true, 2)] {
        let world = unlisted_log(4, is_compacted, &damage);
        assert_eq!(end_after_repair(&world, supplied), Some(supplied as i64), "compacted: {is_compacted}");
    }
}

#[test]
fn damage_before_a_torn_end_is_repaired_entirely_or_not_at_all() {
    let world = unlisted_log(5, false, &[FlippedBit(100, 0), ZeroedSector(25_000), ZeroedSector(45_000)]);
    assert_eq!(end_after_repair(&world, 2), None);
    assert_eq!(end_after_repair(&world, 4), Some(4));
}

#[test]
fn a_repair_does_not_turn_an_unreadable_block_into_a_torn_write() {
    for (position, supplied, end_offset) in [(25_000, 2, None), (25_000, 4, Some(4)), (35_000, 3, None)] {
        let world = unlisted_log(4, false, &[FlippedBit(100, 0), UnreadableSector(position)]);
        assert_eq!(end_after_repair(&world, supplied), end_offset, "at {position}, with {supplied} batches");
    }
}
