//! Finds the groups and frames in the bytes of one region, and validates a file's groups. Does no I/O.

use std::cmp::Reverse;
use std::ops::Range;

use protocol::records::legacy::entries;

use super::format::{
    FRAME_HEADER_BYTES, FileHeader, FrameHeader, GROUP_BYTES_MAX, GroupHeader, GroupNumber, PrefixChecksum,
    SERIAL_VERSION, group_header_bytes,
};
use super::sectors::{self, SECTOR_BYTES};
use crate::disk::BLOCK_BYTES;
use crate::format::COMMIT_LOG_MAGIC;

/// Orders the places in a commit log by the time of their write: a generation and a file position.
pub(super) type WriteOrder = (u64, u64);

/// Later than every group.
pub(super) const AFTER_ALL: WriteOrder = (u64::MAX, 0);

/// How many writes in a row are assumed to fail at most, when looking for the remains of one.
const FAILED_WRITES_MAX: u32 = 16;
/// Until then no sequence number has wrapped around, so no stale sector has a higher one than the last group.
const GENERATIONS_BEFORE_WRAP: u64 = 1 << 20;

/// A frame with a valid header.
pub struct FoundFrame<'a> {
    pub header: FrameHeader,
    /// The file position of the batches.
    pub position: u64,
    /// `None` if they are corrupt, or were not written completely.
    pub batches: Option<&'a [u8]>,
    /// The leader epoch of the last batch.
    pub(super) leader_epoch: i32,
    /// That of its group, if known.
    pub(super) order: WriteOrder,
}

/// What is kept of a group until the whole file is read.
pub(super) struct FoundGroup {
    header: GroupHeader,
    position: u64,
    position_in_region: usize,
    /// The group before it in the region is of a later generation.
    is_overtaken: bool,
    /// Some sector has the stamp of another write.
    lacks_sector: bool,
    /// With their positions.
    corrupt_frames: Vec<(FrameHeader, u64)>,
    /// Some of its bytes belong to no frame with a valid header.
    has_unknown_frames: bool,
    sequel: Sequel,
    /// The group that was in flight has no valid header, and an incomplete write does not explain that.
    follows_corruption: bool,
}

/// What follows a group that is not followed by a valid one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sequel {
    Nothing,
    /// A later write, without its first sector.
    Torn,
    /// The first sector of the next write, whose header is corrupt, or data that no write has left.
    Corrupt,
}

impl FoundGroup {
    fn order(&self) -> WriteOrder {
        (self.header.number.generation, self.position)
    }

    fn end(&self) -> u64 {
        self.position + self.header.stored_bytes.next_multiple_of(BLOCK_BYTES) as u64
    }
}

/// Returns the live groups of the region that was read at `position`, and passes their frames to `visit`.
pub(super) fn scan_region(
    file: &FileHeader,
    position: u64,
    region: &[u8],
    visit: &mut dyn FnMut(FoundFrame<'_>),
) -> Vec<FoundGroup> {
    let (mut groups, mut content) = (Vec::<FoundGroup>::new(), Vec::new());
    let (mut at, mut scanned) = (0, 0);
    while at < region.len() {
        let header = GroupHeader::parse(file.salt, &region[at..]);
        let Some(header) = header.filter(|it| it.number.generation >= file.first_generation) else {
            at += BLOCK_BYTES;
            continue;
        };
        let mut frames = FrameScan { salt: file.salt, content: &mut content, visit };
        if scanned < at {
            // A frame is valid on its own, so those of a group without a header are saved too.
            frames.scan(position + scanned as u64, &region[scanned..at], None);
        }
        let mut group = frames.scan_group(header, position, region, at);
        if let Some(last) = groups.last_mut() {
            group.is_overtaken = last.header.number.generation > header.number.generation;
            last.sequel = sequel(last.header.number, &region[scanned..at]);
        }
        if let Some(from) = at.checked_sub(header.in_flight_bytes as usize).filter(|from| *from >= scanned) {
            let before = GroupNumber { sequence: header.previous().wrapping_sub(1), ..header.number };
            group.follows_corruption = sequel(before, &region[from..at]) == Sequel::Corrupt;
        }
        groups.push(group);
        at += header.stored_bytes.next_multiple_of(BLOCK_BYTES);
        scanned = at;
    }
    if let Some((last, rest)) = groups.last_mut().zip(region.get(scanned..)) {
        let rest = &rest[..rest.len().min(GROUP_BYTES_MAX)];
        last.sequel = sequel(last.header.number, rest);
        if last.sequel == Sequel::Corrupt || precedes(last.header.number.sequence, file.completed.sequence) {
            let stamp = last.header.number.sequence.wrapping_add(1);
            let sectors = sectors::stamps(rest).zip(1..).filter(|(it, _)| *it == stamp).last();
            let own = &rest[..sectors.map_or(0, |(_, count)| count * SECTOR_BYTES)];
            FrameScan { salt: file.salt, content: &mut content, visit }.scan(
                position + scanned as u64,
                own,
                None,
            );
        }
    }
    groups
}

fn sequel(GroupNumber { generation, sequence }: GroupNumber, following: &[u8]) -> Sequel {
    let is_foreign = |stamp: u32| stamp > sequence.saturating_add(FAILED_WRITES_MAX);
    if generation < GENERATIONS_BEFORE_WRAP && sectors::stamps(following).next().is_some_and(is_foreign) {
        return Sequel::Corrupt;
    }
    let is_later = |stamp: u32| stamp != 0 && (1..=FAILED_WRITES_MAX).contains(&stamp.wrapping_sub(sequence));
    let resembles_header = following.iter().zip(COMMIT_LOG_MAGIC).filter(|(a, b)| *a == b).count() >= 4;
    match sectors::stamps(following).position(is_later) {
        None => Sequel::Nothing,
        Some(0) if resembles_header => Sequel::Corrupt,
        Some(_) => Sequel::Torn,
    }
}

struct FrameScan<'a> {
    salt: u64,
    /// A buffer for the content of one group.
    content: &'a mut Vec<u8>,
    visit: &'a mut dyn FnMut(FoundFrame<'_>),
}

impl FrameScan<'_> {
    /// Visits the frames of the group that starts `at` this index of a region.
    fn scan_group(
        &mut self,
        header: GroupHeader,
        region_position: u64,
        region: &[u8],
        at: usize,
    ) -> FoundGroup {
        let (position, end) = (region_position + at as u64, at + header.stored_bytes);
        let (corrupt_frames, is_covered) =
            self.scan(position, &region[at..end.min(region.len())], Some(header));
        let written = &region[at..end.next_multiple_of(SECTOR_BYTES).min(region.len())];
        FoundGroup {
            header,
            position,
            position_in_region: at,
            is_overtaken: false,
            lacks_sector: sectors::stamps(written).any(|stamp| stamp != header.number.sequence),
            corrupt_frames,
            has_unknown_frames: !is_covered || end > region.len(),
            sequel: Sequel::Nothing,
            follows_corruption: false,
        }
    }

    /// Visits the frames in `stored`, which is one group if `group` is known. Returns the corrupt ones, and
    /// whether all of the content belongs to frames.
    fn scan(
        &mut self,
        position: u64,
        stored: &[u8],
        group: Option<GroupHeader>,
    ) -> (Vec<(FrameHeader, u64)>, bool) {
        self.content.clear();
        sectors::read(position, stored, self.content);
        let (mut corrupt, mut is_covered) = (Vec::new(), true);
        let order = group.map(|it| (it.number.generation, position));
        let (mut at, mut is_expected) =
            (group.map_or(0, |it| group_header_bytes(it.version)), order.is_some());
        while at < self.content.len() {
            let parse = if is_expected { FrameHeader::parse } else { FrameHeader::parse_exact };
            let Some((header, prefixes)) = parse(self.salt, &self.content[at..]) else {
                (at, is_expected, is_covered) = (at + 1, false, false);
                continue;
            };
            let start = at + FRAME_HEADER_BYTES;
            let batches = self.content.get(start..start + header.bytes);
            let leader_epoch = batches.and_then(|batches| verify(batches, prefixes));
            let position = position + sectors::stored_at(start) as u64;
            if leader_epoch.is_none() {
                corrupt.push((header, position));
            }
            (self.visit)(FoundFrame {
                header,
                position,
                batches: batches.filter(|_| leader_epoch.is_some()),
                leader_epoch: leader_epoch.unwrap_or(-1),
                order: order.unwrap_or_default(),
            });
            (at, is_expected) = (start + header.bytes, order.is_some());
        }
        (corrupt, is_covered)
    }
}

/// Returns the last batch's leader epoch, if all batches are as they were written.
fn verify(batches: &[u8], expected: PrefixChecksum) -> Option<i32> {
    let (mut prefixes, mut bytes, mut leader_epoch) = (PrefixChecksum::default(), 0, -1);
    for entry in entries(batches) {
        let entry = entry.ok()?;
        entry.batch().verify_crc().ok()?;
        prefixes.add(entry.stored());
        (bytes, leader_epoch) = (bytes + entry.stored().len(), entry.batch().leader_epoch());
    }
    (bytes == batches.len() && prefixes == expected).then_some(leader_epoch)
}

/// What a file lacks of the groups that were acknowledged.
#[derive(Default)]
pub(super) struct Verdict {
    /// With their positions.
    pub(super) corrupt_frames: Vec<(FrameHeader, u64)>,
    /// The places where frames of unknown logs are missing, in write order.
    pub(super) holes: Vec<Hole>,
    /// The position of the first group that was in flight and not written completely.
    pub(super) torn: Option<u64>,
    /// The groups that did not fail and precede any torn one, sorted. `None` if groups never overlapped.
    in_sequence: Option<Vec<Range<u64>>>,
}

impl Verdict {
    /// Whether a frame at this position shows that the earlier frames of its log were written completely.
    pub(super) fn is_in_sequence(&self, position: u64) -> bool {
        self.in_sequence.as_ref().is_none_or(|groups| {
            groups
                .get(groups.partition_point(|it| it.end <= position))
                .is_some_and(|it| it.contains(&position))
        })
    }

    /// Checks groups in write order, up to a torn one. Returns the last that was checked.
    fn check_groups<'a>(&mut self, file: &FileHeader, groups: &'a [FoundGroup]) -> Option<&'a FoundGroup> {
        let (last, mut previous) = (groups.last()?.header, None::<&FoundGroup>);
        let may_be_torn = |sequence| {
            let is_marked = [last.number, GroupNumber { sequence, ..last.number }].contains(&file.completed);
            precedes(last.completed, sequence) && !is_marked
        };
        for group in groups {
            let GroupHeader { number, completed, in_flight_bytes, .. } = group.header;
            let hole = hole_before(file, previous, group, (group.header.previous(), 0));
            if hole.is_some() && may_be_torn(group.header.previous()) && !group.follows_corruption {
                // This group overtook one whose header was not written.
                self.holes.extend(hole_before(file, previous, group, (completed, in_flight_bytes)));
                self.torn = Some(group.position.saturating_sub(in_flight_bytes.into()));
                break;
            }
            self.holes.extend(hole);
            previous = Some(group);
            if group.lacks_sector && may_be_torn(number.sequence) {
                self.torn.get_or_insert(group.position);
                if group.has_unknown_frames || !group.corrupt_frames.is_empty() {
                    break;
                }
            }
            self.in_sequence.iter_mut().for_each(|it| it.push(group.position..group.end()));
            self.corrupt_frames.extend(&group.corrupt_frames);
            if group.has_unknown_frames {
                let (position, before) = (group.position, group.order());
                self.holes.push(Hole { position, before });
            }
        }
        self.in_sequence.iter_mut().for_each(|it| it.sort_unstable_by_key(|group| group.start));
        previous
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Hole {
    pub(super) position: u64,
    /// Groups from here on were written after the missing frames.
    pub(super) before: WriteOrder,
}

/// Validates all live groups of a file of `file_bytes`.
pub(super) fn validate(file: &FileHeader, file_bytes: u64, mut groups: Vec<FoundGroup>) -> Verdict {
    groups.retain(|it| !file.is_unsynced || !precedes(file.completed.sequence, it.header.number.sequence));
    let may_overlap = !file.is_unsynced && groups.iter().any(|it| it.header.version > SERIAL_VERSION);
    let mut verdict = Verdict { in_sequence: may_overlap.then(Vec::new), ..Verdict::default() };
    let groups = without_failed(groups);
    let previous = verdict.check_groups(file, &groups);
    let end = previous.map_or(BLOCK_BYTES as u64, FoundGroup::end);
    // What follows a torn group is left of other failed writes.
    let last = previous.filter(|_| verdict.torn.is_none() && !file.is_unsynced);
    let sequel = last.map_or(Sequel::Nothing, |last| last.sequel);
    verdict.torn = verdict.torn.or((sequel == Sequel::Torn).then_some(end));
    let lacks_last = file.completed.generation >= file.first_generation
        && previous.is_none_or(|last| precedes(last.header.number.sequence, file.completed.sequence));
    let is_short = file_bytes < super::regions::region_position(file.regions.into(), file.region_bytes);
    if is_short || lacks_last || sequel == Sequel::Corrupt {
        let position = if is_short { file_bytes } else { end };
        verdict.holes.push(Hole { position, before: AFTER_ALL });
    }
    verdict
}

/// Sorts groups in write order, and drops those that a later one shows to have failed.
fn without_failed(mut groups: Vec<FoundGroup>) -> Vec<FoundGroup> {
    // Sequence numbers wrap around, but the live ones are close to each other.
    let origin = groups.first().map_or(0, |it| it.header.number.sequence).wrapping_sub(u32::MAX / 2);
    let age = |number: GroupNumber| Reverse((number.generation, number.sequence.wrapping_sub(origin)));
    groups.sort_unstable_by_key(|it| age(it.header.number));
    groups.dedup_by(|earlier, later| {
        let sequence = earlier.header.number.sequence;
        precedes(later.header.completed, sequence) && sequence != later.header.previous()
    });
    groups.reverse();
    groups
}

/// The hole between two groups, unless `previous` has the `expected` sequence number. The oldest group is
/// expected `skipped_bytes` into the oldest region.
fn hole_before(
    file: &FileHeader,
    previous: Option<&FoundGroup>,
    group: &FoundGroup,
    (expected, skipped_bytes): (u32, u32),
) -> Option<Hole> {
    let is_first_in_region = group.position_in_region == skipped_bytes as usize;
    let is_continuous = match previous {
        Some(previous) => previous.header.number.sequence == expected,
        None => is_first_in_region && group.header.number.generation == file.first_generation,
    };
    let position = previous.map_or(group.position, FoundGroup::end);
    (!is_continuous).then_some(Hole { position, before: group.order() })
}

/// Sequence numbers wrap around.
fn precedes(earlier: u32, later: u32) -> bool {
    (1..=u32::MAX / 2).contains(&later.wrapping_sub(earlier))
}
