//! The content of one in-memory file: the bytes visible to readers, the bytes on stable storage, and the
//! changes in between.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use super::random::Random;
use crate::disk::BLOCK_BYTES;

/// The unit that a device writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// What a failing disk does to a file, at a byte position.
#[derive(Clone, Copy, Debug)]
pub enum Damage {
    FlippedBit(u64, u8),
    ZeroedSector(u64),
    /// Reads fail until the sector is written again.
    UnreadableSector(u64),
    Truncation(u64),
    /// The file can no longer be opened, as if it belonged to another user.
    NoPermission,
}

/// Sparse file content. Unwritten ranges read as zeros.
#[derive(Clone, Default)]
pub(super) struct Image {
    blocks: BTreeMap<u64, Rc<[u8; BLOCK_BYTES]>>,
    pub(super) len: u64,
    /// The positions of the sectors that cannot be read.
    unreadable: BTreeSet<u64>,
    pub(super) lacks_permission: bool,
}

impl Image {
    pub(super) fn damage(&mut self, damage: Damage) {
        let sector = |position: u64| position - position % SECTOR_BYTES as u64;
        match damage {
            Damage::FlippedBit(position, bit) => self.flip_bit(position, bit),
            Damage::ZeroedSector(position) => self.store(sector(position), &[0; SECTOR_BYTES]),
            Damage::UnreadableSector(position) => _ = self.unreadable.insert(sector(position)),
            Damage::Truncation(len) => self.set_len(len.min(self.len)),
            Damage::NoPermission => self.lacks_permission = true,
        }
    }

    pub(super) fn is_readable(&self, position: u64, bytes: usize) -> bool {
        let end = position.saturating_add(bytes as u64).min(self.len);
        self.unreadable.iter().all(|sector| *sector >= end || sector + SECTOR_BYTES as u64 <= position)
    }

    pub(super) fn read(&self, position: u64, bytes: usize) -> Vec<u8> {
        let end = position.saturating_add(bytes as u64).min(self.len);
        let mut out = vec![0; index(end.saturating_sub(position))];
        for (block, within, at) in pieces(position, out.len()) {
            if let Some(held) = self.blocks.get(&block) {
                out[at..at + within.len()].copy_from_slice(&held[within]);
            }
        }
        out
    }

    /// Stores bytes without changing the length.
    fn store(&mut self, position: u64, data: &[u8]) {
        self.unreadable.retain(|sector| {
            *sector < position || sector + SECTOR_BYTES as u64 > position + data.len() as u64
        });
        for (block, within, at) in pieces(position, data.len()) {
            let held = self.blocks.entry(block).or_insert_with(|| Rc::new([0; BLOCK_BYTES]));
            Rc::make_mut(held)[within.clone()].copy_from_slice(&data[at..at + within.len()]);
        }
    }

    fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.unreadable.retain(|sector| *sector < len);
            drop(self.blocks.split_off(&len.div_ceil(BLOCK)));
            if let Some(last) = self.blocks.get_mut(&(len / BLOCK)) {
                Rc::make_mut(last)[index(len % BLOCK)..].fill(0);
            }
        }
        self.len = len;
    }

    pub(super) fn flip_bit(&mut self, position: u64, bit: u8) {
        let mut byte = self.read(position, 1);
        if let Some(byte) = byte.first_mut() {
            *byte ^= 1 << (bit % 8);
        }
        self.store(position, &byte);
    }
}

#[derive(Clone)]
enum ChangeKind {
    Write { position: u64, data: Bytes },
    Len(u64),
}

#[derive(Clone)]
struct Change {
    sequence: u64,
    kind: ChangeKind,
    /// An fsync that covered this change failed, so no later fsync makes it durable.
    is_lost: bool,
}

#[derive(Clone, Default)]
pub(super) struct Content {
    pub(super) visible: Image,
    pub(super) durable: Image,
    /// Oldest first. Invariant: `durable` plus `changes` equals `visible`, except for lost changes.
    changes: Vec<Change>,
    next_sequence: u64,
    /// Allocated blocks, as sorted disjoint ranges.
    allocated: Vec<Range<u64>>,
}

impl Content {
    pub(super) fn stable(data: &[u8]) -> Self {
        let mut image = Image { len: data.len() as u64, ..Image::default() };
        image.store(0, data);
        let mut content = Self { durable: image.clone(), visible: image, ..Self::default() };
        content.occupy(0, data.len() as u64);
        content
    }

    /// Returns a mark for the changes that an fsync starting now covers.
    pub(super) fn sync_mark(&self) -> u64 {
        self.next_sequence
    }

    pub(super) fn write(&mut self, position: u64, data: &Bytes, is_durable: bool) {
        let end = position + data.len() as u64;
        self.occupy(position, data.len() as u64);
        self.visible.store(position, data);
        if !is_durable {
            self.push(ChangeKind::Write { position, data: data.clone() });
        }
        if end > self.visible.len {
            self.set_len(end);
        }
        if is_durable {
            // Order: persist length changes first, because a truncation among them clears everything beyond
            // it.
            if self.shortest_pending().min(self.durable.len) < end {
                self.persist_lengths();
            }
            self.supersede(position..end);
            self.durable.store(position, data);
        }
    }

    /// Applies an interrupted write: each sector independently reaches the device or not.
    pub(super) fn write_some(&mut self, position: u64, data: &Bytes, random: &mut Random) {
        for piece in sectors(position, data) {
            if random.one_in(2) {
                self.write(piece.0, &piece.1, false);
            }
        }
    }

    pub(super) fn set_len(&mut self, len: u64) {
        self.visible.set_len(len);
        self.allocated.retain(|range| range.start < len.div_ceil(BLOCK));
        if let Some(last) = self.allocated.last_mut() {
            last.end = last.end.min(len.div_ceil(BLOCK));
        }
        self.push(ChangeKind::Len(len));
    }

    pub(super) fn allocate(&mut self, position: u64, bytes: u64) {
        self.occupy(position, bytes);
        if position + bytes > self.visible.len {
            self.set_len(position + bytes);
        }
    }

    /// Completes an fsync: all changes before `mark` are on stable storage.
    pub(super) fn sync(&mut self, mark: u64) {
        let later = self.changes.iter().position(|change| change.sequence >= mark);
        let later = self.changes.split_off(later.unwrap_or(self.changes.len()));
        for change in std::mem::replace(&mut self.changes, later) {
            if !change.is_lost {
                apply_change(&mut self.durable, &change.kind);
            }
        }
    }

    /// Fails an fsync: some of the changes it covered are permanently lost, although readers still see them.
    pub(super) fn fail_sync(&mut self, mark: u64, random: &mut Random) {
        for change in self.changes.iter_mut().filter(|change| change.sequence < mark) {
            change.is_lost |= random.one_in(2);
        }
    }

    /// The content after a power loss: a prefix of the length changes, and any subset of the written sectors.
    pub(super) fn after_power_loss(&self, random: &mut Random) -> Self {
        let lengths = self.changes.iter().filter(|change| matches!(change.kind, ChangeKind::Len(_))).count();
        let mut lengths_left = random.below(lengths as u64 + 1);
        let mut image = self.durable.clone();
        for change in self.changes.iter().filter(|change| !change.is_lost) {
            match &change.kind {
                ChangeKind::Len(_) if lengths_left > 0 => {
                    lengths_left -= 1;
                    apply_change(&mut image, &change.kind);
                }
                ChangeKind::Len(_) => {}
                ChangeKind::Write { position, data } => keep_some(&mut image, *position, data, random),
            }
        }
        Self::from_image(image)
    }

    /// The content after a process crash: everything that was visible to readers.
    pub(super) fn after_kill(&self) -> Self {
        self.clone()
    }

    /// Adds the surviving parts of a write that was in flight during a power loss.
    pub(super) fn after_torn_write(&mut self, position: u64, data: &Bytes, random: &mut Random) {
        let mut image = std::mem::take(&mut self.visible);
        keep_some(&mut image, position, data, random);
        let end = position + data.len() as u64;
        if end > image.len && random.one_in(2) {
            image.set_len(end);
        }
        *self = Self::from_image(image);
    }

    pub(super) fn allocated_blocks(&self) -> u64 {
        self.allocated.iter().map(|range| range.end - range.start).sum()
    }

    /// The number of new blocks that writing or preallocating this range needs.
    pub(super) fn blocks_needed(&self, position: u64, bytes: u64) -> u64 {
        let wanted = blocks(position, bytes);
        let held: u64 = self
            .allocated
            .iter()
            .map(|range| range.end.min(wanted.end).saturating_sub(range.start.max(wanted.start)))
            .sum();
        wanted.end - wanted.start - held
    }

    pub(super) fn is_durable(&self) -> bool {
        self.changes.is_empty()
    }

    /// Whether the visible content would survive a power loss.
    pub(super) fn is_flushed(&self) -> bool {
        let bytes = usize::try_from(self.visible.len).expect("the file fits in memory");
        self.durable.len >= self.visible.len && self.durable.read(0, bytes) == self.visible.read(0, bytes)
    }

    fn from_image(mut image: Image) -> Self {
        // Drop data beyond the end of the file, so that it does not reappear when the file grows.
        let len = image.len;
        image.len = u64::MAX;
        image.set_len(len);
        let mut content = Self { durable: image.clone(), visible: image, ..Self::default() };
        content.occupy(0, len);
        content
    }

    fn push(&mut self, kind: ChangeKind) {
        self.changes.push(Change { sequence: self.next_sequence, kind, is_lost: false });
        self.next_sequence += 1;
    }

    /// Discards earlier unsynced writes to `range`, so that they cannot overwrite data that is now durable.
    fn supersede(&mut self, range: Range<u64>) {
        let mut kept = Vec::with_capacity(self.changes.len());
        for change in self.changes.drain(..) {
            let ChangeKind::Write { position, data } = &change.kind else {
                kept.push(change);
                continue;
            };
            let end = position + data.len() as u64;
            let before = index(range.start.clamp(*position, end) - position);
            let after = index(range.end.clamp(*position, end) - position);
            if before >= after {
                kept.push(change);
                continue;
            }
            for piece in [0..before, after..data.len()] {
                if !piece.is_empty() {
                    let kind = ChangeKind::Write {
                        position: position + piece.start as u64,
                        data: data.slice(piece.clone()),
                    };
                    kept.push(Change { kind, ..change });
                }
            }
        }
        self.changes = kept;
    }

    fn shortest_pending(&self) -> u64 {
        let lengths = self.changes.iter().filter_map(|change| match change.kind {
            ChangeKind::Len(len) => Some(len),
            ChangeKind::Write { .. } => None,
        });
        lengths.min().unwrap_or(u64::MAX)
    }

    /// Makes all pending length changes durable, but not the written data.
    fn persist_lengths(&mut self) {
        let mut kept: Vec<Change> = Vec::with_capacity(self.changes.len());
        for change in self.changes.drain(..) {
            let ChangeKind::Len(len) = change.kind else {
                kept.push(change);
                continue;
            };
            // Data removed by a later truncation must not reappear.
            kept.retain_mut(|earlier| {
                let ChangeKind::Write { position, data } = &mut earlier.kind else { return true };
                data.truncate(index(len.saturating_sub(*position)).min(data.len()));
                !data.is_empty()
            });
            self.durable.set_len(len);
        }
        self.changes = kept;
    }

    fn occupy(&mut self, position: u64, bytes: u64) {
        let mut wanted = blocks(position, bytes);
        if wanted.is_empty() {
            return;
        }
        self.allocated.retain(|range| {
            let touches = range.start <= wanted.end && wanted.start <= range.end;
            if touches {
                wanted = range.start.min(wanted.start)..range.end.max(wanted.end);
            }
            !touches
        });
        let at = self.allocated.partition_point(|range| range.start < wanted.start);
        self.allocated.insert(at, wanted);
    }
}

fn apply_change(image: &mut Image, kind: &ChangeKind) {
    match kind {
        ChangeKind::Write { position, data } => image.store(*position, data),
        ChangeKind::Len(len) => image.set_len(*len),
    }
}

/// Applies a write completely, not at all, or torn at sector boundaries.
fn keep_some(image: &mut Image, position: u64, data: &Bytes, random: &mut Random) {
    match random.below(3) {
        0 => {}
        1 => image.store(position, data),
        _ => {
            for (at, piece) in sectors(position, data) {
                if random.one_in(2) {
                    image.store(at, &piece);
                }
            }
        }
    }
}

/// Splits a write into sectors, which survive or are lost independently.
fn sectors(position: u64, data: &Bytes) -> Vec<(u64, Bytes)> {
    let mut parts = Vec::new();
    let mut at = 0;
    while at < data.len() {
        let start = position + at as u64;
        let left_in_sector = SECTOR_BYTES - index(start % SECTOR_BYTES as u64);
        let end = (at + left_in_sector).min(data.len());
        parts.push((start, data.slice(at..end)));
        at = end;
    }
    parts
}

/// Splits a byte range into (block number, range within the block, position within the byte range).
fn pieces(position: u64, bytes: usize) -> impl Iterator<Item = (u64, Range<usize>, usize)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = position + at as u64;
        let from = index(start % BLOCK);
        let len = (BLOCK_BYTES - from).min(bytes - at);
        let piece = (start / BLOCK, from..from + len, at);
        at += len;
        (len > 0).then_some(piece)
    })
}

fn blocks(position: u64, bytes: u64) -> Range<u64> {
    position / BLOCK..(position + bytes).div_ceil(BLOCK)
}

fn index(value: u64) -> usize {
    usize::try_from(value).expect("memory files are small")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(byte: u8, bytes: usize) -> Bytes {
        Bytes::from(vec![byte; bytes])
    }

    #[test]
    fn durable_bytes_survive_whatever_was_written_to_their_block_before() {
        for seed in 0..200 {
            let mut content = Content::default();
            content.write(0, &filled(1, 8192), false);
            content.write(4096, &filled(2, 4096), true);
            let left = content.after_power_loss(&mut Random::new(seed));
            assert_eq!(left.visible.len, 8192);
            assert_eq!(left.visible.read(4096, 4096), vec![2; 4096], "seed {seed}");
        }
    }

    #[test]
    fn unsynced_writes_are_lost_kept_or_torn_at_sectors() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..300 {
            let mut content = Content::default();
            content.allocate(0, 4096);
            content.sync(content.sync_mark());
            content.write(0, &filled(1, 4096), false);
            let left = content.after_power_loss(&mut Random::new(seed)).visible.read(0, 4096);
            for sector in left.chunks(SECTOR_BYTES) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "torn inside a sector");
            }
            outcomes.insert(left.iter().filter(|byte| **byte == 1).count() / SECTOR_BYTES);
        }
        assert!(outcomes.contains(&0) && outcomes.contains(&8) && outcomes.len() > 4, "{outcomes:?}");
    }

    #[test]
    fn fsync_covers_only_earlier_writes() {
        let mut content = Content::default();
        content.write(0, &filled(1, 512), false);
        let mark = content.sync_mark();
        content.write(512, &filled(2, 512), false);
        content.sync(mark);
        assert_eq!((content.durable.len, content.visible.len), (512, 1024));
        assert!(!content.is_durable());
    }

    #[test]
    fn truncated_bytes_read_as_zeros_when_the_file_grows() {
        let mut content = Content::default();
        content.write(0, &filled(7, 6000), false);
        content.set_len(100);
        content.set_len(6000);
        assert_eq!(content.visible.read(0, 100), vec![7; 100]);
        assert_eq!(content.visible.read(100, 9000), vec![0; 5900]);
        content.write(0, &filled(3, 1), true);
        for seed in 0..50 {
            let left = content.after_power_loss(&mut Random::new(seed)).visible;
            assert!(left.len >= 1 && left.read(0, 1) == [3], "seed {seed}");
        }
    }

    #[test]
    fn durable_write_survives_an_earlier_unsynced_truncation() {
        for seed in 0..50 {
            let mut content = Content::stable(&[5; 8192]);
            content.set_len(0);
            content.write(0, &filled(6, 4096), true);
            let left = content.after_power_loss(&mut Random::new(seed)).visible;
            assert_eq!(left.read(0, 8192), vec![6; 4096], "seed {seed}");
        }
    }

    #[test]
    fn writes_lost_by_a_failed_fsync_stay_lost() {
        let mut content = Content::default();
        for block in 0..32 {
            content.write(block * 4096, &filled(9, 4096), false);
        }
        content.fail_sync(content.sync_mark(), &mut Random::new(5));
        content.sync(content.sync_mark());
        assert_ne!(content.durable.read(0, 32 * 4096), content.visible.read(0, 32 * 4096));
    }

    #[test]
    fn space_is_counted_once_per_block() {
        let mut content = Content::default();
        content.allocate(0, 10 * 4096);
        assert_eq!((content.allocated_blocks(), content.blocks_needed(4096, 4096)), (10, 0));
        assert_eq!(content.blocks_needed(9 * 4096, 3 * 4096), 2);
        content.set_len(4097);
        assert_eq!(content.allocated_blocks(), 2);
    }
}
