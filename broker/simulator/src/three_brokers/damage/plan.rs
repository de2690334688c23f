//! Chooses damage that leaves a copy of every batch, and tells whether it has healed.

use std::ops::Range;

use protocol::ids::Uuid;
use protocol::records::batch::{BatchView, batches};
use storage::catalogue::{self, Segment};
use storage::checkpoint::{parse_epochs, parse_partition_metadata};
use storage::disk::memory::{Damage, MemoryDisk, Random};
use storage::format::{FileState, LEADER_EPOCHS, PARTITION_METADATA, SegmentFile, parse_segment_file_name};

use crate::node::Node;
use crate::stored_log::{StoredLog, base_offsets};

pub(super) const DIRECTORY: &str = "orders-0";
const SECTOR_BYTES: u64 = 512;
/// The base offset and the leader epoch of a batch, which its checksum does not cover.
const UNCHECKED_BYTES: [Range<u64>; 2] = [0..8, 12..16];

pub(super) struct Plan {
    pub(super) blows: Vec<Blow>,
}

#[derive(Debug)]
pub(super) struct Blow {
    pub(super) node: usize,
    pub(super) path: String,
    /// `None` deletes the file.
    pub(super) damage: Option<Damage>,
    /// The records that the replica can no longer supply.
    lost: Range<i64>,
    before: Content,
    is_compacted: bool,
    committed_offset: i64,
}

/// A file's bytes, which a failure message leaves out.
struct Content(Vec<u8>);

impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// A batch in its file.
struct Placed {
    positions: Range<u64>,
    offsets: Range<i64>,
    epoch: i32,
}

impl Plan {
    /// Replicas are compacted differently, so in a compacted log one cannot always supply what another lacks.
    pub(super) fn choose(
        nodes: &[Node],
        is_compacted: bool,
        committed_offset: i64,
        random: &mut Random,
    ) -> Self {
        let logs: Vec<_> = nodes.iter().map(|it| StoredLog::read(&it.disk, DIRECTORY)).collect();
        let mut plan = Self { blows: Vec::new() };
        for _ in 0..if is_compacted { 1 } else { 1 + random.below(6) } {
            let node = random.below(nodes.len() as u64) as usize;
            // A running broker keeps appending to a deleted file. No follower that is down has those records, and
            // no catalogue of a compacted log may ever list them.
            let is_risky = nodes[node].is_running() && (is_compacted || !nodes.iter().all(Node::is_running));
            let blow = Blow::choose(node, &nodes[node].disk, is_compacted, random)
                .filter(|it| !(is_risky && it.damage.is_none() && it.lost.end == i64::MAX));
            plan.blows
                .extend(blow.filter(|it| plan.survives(it, &logs)).map(|it| Blow { committed_offset, ..it }));
        }
        plan
    }

    /// Whether every batch that the blow hits is intact elsewhere. Two replicas have each acknowledged record, so
    /// only one may lose records that are yet to come. A catalogue is what shows the loss of some other files.
    fn survives(&self, blow: &Blow, logs: &[StoredLog]) -> bool {
        let has_copy = |offset: &i64| {
            let is_lost =
                |node| self.blows.iter().chain([blow]).any(|it| it.node == node && it.lost.contains(offset));
            logs.iter().enumerate().any(|(node, log)| log.batches.contains_key(offset) && !is_lost(node))
        };
        let conflicts = |other: &Blow| match other.node == blow.node {
            true => {
                other.path == blow.path && !blow.path.ends_with(".log")
                    || other.is_catalogue() != blow.is_catalogue()
            }
            false => other.lost.end == i64::MAX && blow.lost.end == i64::MAX,
        };
        let is_same_file = |it: &&Blow| it.node == blow.node && it.path == blow.path;
        logs[blow.node].batches.range(blow.lost.clone()).all(|(offset, _)| has_copy(offset))
            && !self.blows.iter().any(conflicts)
            && self.blows.iter().filter(is_same_file).all(|it| {
                it.damage.is_some() && it.lost.end < blow.lost.start
                    || blow.damage.is_some() && it.damage.is_some() && blow.lost.end < it.lost.start
            })
    }
}

impl Blow {
    fn choose(node: usize, disk: &MemoryDisk, is_compacted: bool, random: &mut Random) -> Option<Self> {
        let prefix = format!("{DIRECTORY}/");
        let suffix = [".log", ".log", ".log", ".txnindex", "", ""][random.below(6) as usize];
        let is_candidate = |path: &String| {
            let is_own = path.starts_with(&prefix)
                || path.starts_with("millstream-catalogue")
                || path == "millstream-scrub";
            is_own && path.ends_with(suffix)
        };
        let paths: Vec<String> = disk.paths().into_iter().filter(is_candidate).collect();
        let path = paths.get(random.below(paths.len().max(1) as u64) as usize)?.clone();
        let before = Content(disk.contents(&path)?);
        let blow = Self { node, path, damage: None, lost: 0..0, before, is_compacted, committed_offset: 0 };
        match parse_segment_file_name(blow.name()) {
            Some((base_offset, SegmentFile::Log, FileState::InUse)) => {
                let next = base_offsets(disk, DIRECTORY).into_iter().find(|it| *it > base_offset);
                // Records that vanish without a trace look like compaction, unless a catalogue lists them.
                let is_shown = |blow: &Self| {
                    let is_listed =
                        |it: &Segment| it.base_offset == base_offset && it.next_offset >= blow.lost.end;
                    let is_cut = matches!(blow.damage, None | Some(Damage::Truncation(_)));
                    !is_compacted || !is_cut || next.is_none() || catalogued(disk).iter().any(is_listed)
                };
                blow.of_segment(base_offset..next.unwrap_or(i64::MAX), random).filter(is_shown)
            }
            // Until a catalogue lists the log, only a scrub shows that its transaction index is wrong.
            Some((_, SegmentFile::AbortedIndex, _)) if catalogued(disk).is_empty() => None,
            Some(_) => {
                let position = random.below(blow.before.0.len().max(1) as u64);
                Some(Self { damage: any_damage(position, random), ..blow })
            }
            // Until a catalogue lists the log, nothing else may show whose records these are, so they supply no repair.
            None if blow.name() == PARTITION_METADATA && catalogued(disk).is_empty() => {
                blow.of_other_file(random).map(|it| Self { lost: 0..i64::MAX, ..it })
            }
            None => blow.of_other_file(random),
        }
    }

    fn of_segment(self, offsets: Range<i64>, random: &mut Random) -> Option<Self> {
        let placed = placed_batches(&self.before.0);
        let at = random.below(placed.len().max(1) as u64) as usize;
        let batch = placed.get(at)?;
        let within = match random.below(4) {
            0 => 0,
            1 => random.below(17),
            _ => random.below(batch.positions.end - batch.positions.start),
        };
        let position = batch.positions.start + within;
        // Nothing shows where an inaccessible last segment ends, so its replica cannot heal without a leader.
        let is_refused = offsets.end < i64::MAX && random.one_in(5);
        let damage = if is_refused { Some(Damage::NoPermission) } else { any_damage(position, random) };
        let sector = position - position % SECTOR_BYTES;
        let hit = match damage {
            Some(Damage::FlippedBit(..)) => position..position + 1,
            // Direct I/O reads whole blocks.
            Some(Damage::UnreadableSector(_)) => position / 4096 * 4096..(position / 4096 + 1) * 4096,
            Some(Damage::ZeroedSector(_)) => sector..sector + SECTOR_BYTES,
            Some(Damage::Truncation(_)) => position..u64::MAX,
            Some(Damage::NoPermission) | None => 0..u64::MAX,
        };
        // Only neighbors that leave no room show a change in these fields.
        let is_enclosed =
            |pair: &[Placed]| pair[0].offsets.end == pair[1].offsets.start && pair[0].epoch == pair[1].epoch;
        let is_shown =
            placed.get(at.wrapping_sub(1)..at + 2).is_some_and(|it| it.windows(2).all(is_enclosed));
        if hit.end == position + 1 && UNCHECKED_BYTES.iter().any(|it| it.contains(&within)) && !is_shown {
            return None;
        }
        let mut lost =
            placed.iter().filter(|it| it.positions.start < hit.end && hit.start < it.positions.end);
        let first = lost.next()?;
        // After a crash, recovery may take damage in the last segment for a torn write, and cut the log there.
        let is_to_end = hit.end == u64::MAX
            || offsets.end == i64::MAX && (hit.end > position + 1 || at + 1 == placed.len());
        let end = if is_to_end { offsets.end } else { lost.next_back().unwrap_or(first).offsets.end };
        Some(Self { damage, lost: first.offsets.start..end, ..self })
    }

    /// Files of text have no checksum, so their damage is of the kinds that make them invalid.
    fn of_other_file(self, random: &mut Random) -> Option<Self> {
        let position = random.below(self.before.0.len().max(1) as u64);
        if !self.path.contains('/') {
            return Some(Self { damage: any_damage(position, random), ..self });
        }
        let damage = [
            Damage::FlippedBit(position, 7),
            Damage::ZeroedSector(position),
            Damage::UnreadableSector(position),
        ];
        let is_rebuilt = [LEADER_EPOCHS, PARTITION_METADATA].contains(&self.name());
        let lost = if is_rebuilt { 0..0 } else { 0..i64::MAX };
        (!self.before.0.is_empty()).then(|| Self {
            damage: Some(damage[random.below(3) as usize]),
            lost,
            ..self
        })
    }

    fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    fn is_catalogue(&self) -> bool {
        self.path.starts_with("millstream-catalogue")
    }

    /// Whether the replica still suffers from the blow. Its segments may have other bounds by now.
    pub(super) fn is_left(&self, disk: &MemoryDisk) -> bool {
        let (content, is_unreadable) = (disk.contents(&self.path), disk.is_unreadable(&self.path));
        let name = self.name();
        match (name, parse_segment_file_name(name)) {
            (LEADER_EPOCHS, _) => is_unreadable || content.is_some_and(|it| parse_epochs(&it).is_err()),
            (PARTITION_METADATA, _) => {
                is_unreadable || content.is_some_and(|it| parse_partition_metadata(&it).is_err())
            }
            (_, Some((_, SegmentFile::Log, FileState::InUse))) => {
                is_unreadable || self.lacks_batches(&StoredLog::read(disk, DIRECTORY), content)
            }
            // The files of the last segment are checked once it is sealed.
            (_, Some((base_offset, _, FileState::InUse))) => {
                is_unreadable
                    && base_offsets(disk, DIRECTORY)
                        .split_last()
                        .is_some_and(|(_, it)| it.contains(&base_offset))
            }
            _ => false,
        }
    }

    fn lacks_batches(&self, log: &StoredLog, content: Option<Vec<u8>>) -> bool {
        if self.is_compacted {
            let is_invalid = |it: Vec<u8>| {
                it[placed_batches(&it).last().map_or(0, |last| last.positions.end as usize)..]
                    .iter()
                    .any(|it| *it != 0)
            };
            return content.is_some_and(|it| self.has_changed_header(&it) || is_invalid(it));
        }
        let is_wrong = |it: &Placed| {
            let before = &self.before.0[it.positions.start as usize..it.positions.end as usize];
            // A batch that was never committed may have been truncated.
            let is_committed = it.offsets.end <= self.committed_offset;
            is_committed && log.batches.get(&it.offsets.start).is_none_or(|now| now != before)
        };
        placed_batches(&self.before.0).iter().any(is_wrong)
    }

    /// Whether a committed batch is still in its place, and differs only in what its checksum does not cover.
    fn has_changed_header(&self, content: &[u8]) -> bool {
        let checked_from = UNCHECKED_BYTES[1].end as usize;
        let is_changed = |it: &Placed| {
            let positions = it.positions.start as usize..it.positions.end as usize;
            let before = &self.before.0[positions.clone()];
            content.get(positions).is_some_and(|now| now != before && now.ends_with(&before[checked_from..]))
        };
        placed_batches(&self.before.0)
            .iter()
            .any(|it| it.offsets.end <= self.committed_offset && is_changed(it))
    }
}

fn catalogued(disk: &MemoryDisk) -> Vec<Segment> {
    let catalogues = disk.paths().into_iter().filter(|it| it.starts_with("millstream-catalogue"));
    let decode = |bytes: Vec<u8>| {
        let directory_id = Uuid(bytes.get(32..48).and_then(|it| it.try_into().ok()).unwrap_or_default());
        catalogue::decode(&bytes, directory_id).ok()
    };
    let entries = catalogues.filter_map(|path| decode(disk.contents(&path)?)).flat_map(|it| it.entries);
    entries.flat_map(|it| it.segments).collect()
}

/// `None` deletes the file.
fn any_damage(position: u64, random: &mut Random) -> Option<Damage> {
    match random.below(7) {
        0..3 => Some(Damage::FlippedBit(position, random.below(8) as u8)),
        3 => Some(Damage::ZeroedSector(position)),
        4 => Some(Damage::UnreadableSector(position)),
        5 => Some(Damage::Truncation(position)),
        _ => None,
    }
}

fn placed_batches(bytes: &[u8]) -> Vec<Placed> {
    let (intact, mut end) =
        (batches(bytes).map_while(Result::ok).take_while(|it| it.verify_crc().is_ok()), 0);
    let place = |batch: BatchView<'_>| {
        let positions = end..end + batch.batch_len() as u64;
        end = positions.end;
        Placed { positions, offsets: batch.base_offset()..batch.next_offset(), epoch: batch.leader_epoch() }
    };
    intact.map(place).collect()
}
