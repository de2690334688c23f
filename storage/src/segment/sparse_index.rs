//! What the offset index and the time index share: a bounded, ordered list of fixed-size entries, each with
//! an offset relative to the segment's base offset.

use std::fmt::Debug;

use crate::format::Corruption;

pub(super) trait IndexEntry: Copy + Debug {
    /// The size of an entry on disk.
    const BYTES: usize;

    /// `bytes` has the length [`Self::BYTES`].
    fn decode(bytes: &[u8]) -> Self;

    fn encode(self, out: &mut Vec<u8>);

    fn relative_offset(self) -> u32;

    /// Whether the entry is valid after `previous`, or as the first entry.
    fn may_follow(self, previous: Option<Self>) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SparseIndex<E> {
    pub(super) base_offset: i64,
    entries_max: usize,
    entries: Vec<E>,
}

impl<E: IndexEntry> SparseIndex<E> {
    pub(super) fn new(base_offset: i64, bytes_max: usize) -> Self {
        Self { base_offset, entries_max: bytes_max / E::BYTES, entries: Vec::new() }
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

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.entries.len() * E::BYTES);
        for entry in &self.entries {
            entry.encode(&mut out);
        }
        out
    }

    /// Returns false and ignores the entry if the index is full or the entry is out of order.
    pub(super) fn append(&mut self, entry: E) -> bool {
        let is_accepted = self.free_slots() > 0 && self.may_append(entry);
        if is_accepted {
            self.entries.push(entry);
        }
        is_accepted
    }

    pub(super) fn free_slots(&self) -> usize {
        self.entries_max.saturating_sub(self.entries.len())
    }

    pub(super) fn entries(&self) -> &[E] {
        &self.entries
    }

    /// The absolute offset of an entry.
    pub(super) fn offset(&self, entry: E) -> i64 {
        self.base_offset + i64::from(entry.relative_offset())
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
    }

    pub(super) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }

    fn may_append(&self, entry: E) -> bool {
        entry.relative_offset() <= i32::MAX as u32
            && self.base_offset.checked_add(i64::from(entry.relative_offset())).is_some()
            && entry.may_follow(self.entries.last().copied())
    }
}
