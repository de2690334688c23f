//! What the offset index and the time index share: a bounded, ordered list of fixed-size entries, each with
//! an offset relative to the segment's base offset. Entries that are saved in the file can leave memory,
//! except for the last of them.

use std::fmt::Debug;
use std::ops::Range;

use crate::format::{Corruption, SegmentFile};

pub(crate) trait IndexEntry: Copy + Debug {
    const FILE: SegmentFile;
    /// The size of an entry on disk.
    const BYTES: usize;

    /// `bytes` has the length [`Self::BYTES`].
    fn decode(bytes: &[u8]) -> Self;

    fn encode(self, out: &mut Vec<u8>);

    fn relative_offset(self) -> u32;

    fn offset(self, base_offset: i64) -> i64 {
        base_offset.saturating_add(self.relative_offset().into())
    }

    /// Whether the entry is valid after `previous`, or as the first entry.
    fn may_follow(self, previous: Option<Self>) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SparseIndex<E> {
    pub(super) base_offset: i64,
    entries_max: usize,
    /// The number of entries before `entries`, which are only in the file.
    released: usize,
    /// The number of entries in the file that are known to be valid.
    saved: usize,
    entries: Vec<E>,
}

/// The entries on both sides of a point in an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Neighbors<E> {
    pub(crate) before: Option<E>,
    pub(crate) after: Option<E>,
    /// The number of entries before the point.
    pub(crate) count: usize,
}

impl<E> Neighbors<E> {
    pub(crate) const NONE: Self = Self { before: None, after: None, count: 0 };
}

pub(crate) struct UnsavedEntries {
    /// The number of entries before these.
    pub(super) first: usize,
    pub(super) encoded: Vec<u8>,
}

impl<E: IndexEntry> SparseIndex<E> {
    pub(super) fn new(base_offset: i64, bytes_max: usize) -> Self {
        Self { base_offset, entries_max: bytes_max / E::BYTES, released: 0, saved: 0, entries: Vec::new() }
    }

    pub(super) fn decode(base_offset: i64, bytes_max: usize, bytes: &[u8]) -> Result<Self, Corruption> {
        let mut index = Self::new(base_offset, bytes_max);
        let used = bytes.len() - bytes.iter().rev().take_while(|byte| **byte == 0).count();
        let bytes = &bytes[..used.next_multiple_of(E::BYTES).min(bytes.len())];
        if !bytes.len().is_multiple_of(E::BYTES) {
            return Err(Corruption::new(bytes.len(), "incomplete index entry"));
        }
        index.entries.reserve_exact(bytes.len() / E::BYTES);
        for (count, entry) in bytes.chunks_exact(E::BYTES).map(E::decode).enumerate() {
            if !index.may_append(entry) {
                let found = format!("index entry {entry:?} does not follow the previous entry");
                return Err(Corruption::new(count * E::BYTES, found));
            }
            index.entries.push(entry);
        }
        Ok(index)
    }

    /// Decodes the saved entries from the number `first` on. `None` if they are out of order.
    pub(super) fn decode_end(base_offset: i64, bytes_max: usize, first: usize, bytes: &[u8]) -> Option<Self> {
        let saved = first + bytes.len() / E::BYTES;
        let entries: Vec<E> = bytes.chunks_exact(E::BYTES).map(E::decode).collect();
        let mut previous = None;
        for &entry in &entries {
            if !entry.may_follow(previous) {
                return None;
            }
            previous = Some(entry);
        }
        let index = Self { released: first, saved, entries, ..Self::new(base_offset, bytes_max) };
        // The last entry has the highest offset.
        previous.is_none_or(|last| index.is_in_range(last)).then_some(index)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        assert_eq!(self.released, 0, "all entries must be in memory");
        encode(&self.entries)
    }

    /// Finds the point at which `is_before` turns false. `None` if that needs the file.
    pub(crate) fn search(&self, is_before: impl Fn(E) -> bool) -> Option<Neighbors<E>> {
        let at = self.entries.partition_point(|entry| is_before(*entry));
        let (before, after) = (self.entries[..at].last().copied(), self.entries.get(at).copied());
        (at > 0 || self.released == 0).then_some(Neighbors { before, after, count: self.released + at })
    }

    pub(super) fn len(&self) -> usize {
        self.released + self.entries.len()
    }

    pub(crate) fn saved(&self) -> usize {
        self.saved
    }

    /// Whether the entries below the offset `before` are worth a write: a quarter of a small index, and
    /// otherwise a fixed number.
    pub(crate) fn has_many_unsaved(&self, before: i64) -> bool {
        let count = (self.entries_max / 4).min(UNSAVED_ENTRIES_MAX);
        self.entries.get(self.saved - self.released + count).is_some_and(|it| self.offset(*it) < before)
    }

    pub(super) fn unsaved(&self, before: i64) -> UnsavedEntries {
        let unsaved = &self.entries[self.saved - self.released..];
        let count = unsaved.partition_point(|entry| self.offset(*entry) < before);
        UnsavedEntries { first: self.saved, encoded: encode(&unsaved[..count]) }
    }

    pub(super) fn mark_saved(&mut self, written: &UnsavedEntries) {
        self.saved += written.encoded.len() / E::BYTES;
        assert!(self.saved <= self.len(), "entries of fsynced batches are never rolled back");
    }

    pub(super) fn release_saved(&mut self) {
        let count = (self.saved - self.released).saturating_sub(1);
        self.entries = self.entries[count..].to_vec();
        self.released += count;
    }

    /// Appends the entries of `later` within `offsets`, even to a full index. Those out of order are dropped.
    pub(super) fn extend(&mut self, later: &Self, offsets: Range<i64>) {
        for entry in later.entries.iter().filter(|entry| offsets.contains(&later.offset(**entry))) {
            self.push(*entry);
        }
    }

    /// Returns false and ignores the entry if the index is full or the entry is out of order.
    pub(super) fn append(&mut self, entry: E) -> bool {
        self.free_slots() > 0 && self.push(entry)
    }

    pub(super) fn free_slots(&self) -> usize {
        self.entries_max.saturating_sub(self.len())
    }

    /// The entries in memory.
    pub(super) fn entries(&self) -> &[E] {
        &self.entries
    }

    /// The absolute offset of an entry.
    pub(super) fn offset(&self, entry: E) -> i64 {
        entry.offset(self.base_offset)
    }

    /// Converts an offset to the relative form. `None` if it is out of the segment's range.
    pub(super) fn relative(&self, offset: i64) -> Option<u32> {
        let relative = i32::try_from(offset.checked_sub(self.base_offset)?).ok()?;
        u32::try_from(relative).ok()
    }

    pub(super) fn truncate(&mut self, offset: i64) {
        let target = offset.saturating_sub(self.base_offset);
        let kept = self.entries.partition_point(|entry| i64::from(entry.relative_offset()) < target);
        self.entries.truncate(kept);
        self.saved = self.saved.min(self.len());
    }

    pub(super) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }

    fn push(&mut self, entry: E) -> bool {
        let is_accepted = self.may_append(entry);
        if is_accepted {
            self.entries.push(entry);
        }
        is_accepted
    }

    fn may_append(&self, entry: E) -> bool {
        self.is_in_range(entry) && entry.may_follow(self.entries.last().copied())
    }

    fn is_in_range(&self, entry: E) -> bool {
        entry.relative_offset() <= i32::MAX as u32
            && self.base_offset.checked_add(i64::from(entry.relative_offset())).is_some()
    }
}

fn encode<E: IndexEntry>(entries: &[E]) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.len() * E::BYTES);
    for entry in entries {
        entry.encode(&mut out);
    }
    out
}

/// About 40 KiB for both indexes, and at least 7 MiB of batches at the default interval. One fsync covers
/// 2,048 entries, which leaves room for the 1 MiB of batches that may cross this limit at once.
const UNSAVED_ENTRIES_MAX: usize = 1790;
