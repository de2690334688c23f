//! A sparse index from offset to position in the segment, with an entry about every `index.interval.bytes`.
//!
//! Missing entries make reads slower, never wrong. Stored as Kafka's `.index`, with 8-byte entries.

use super::sparse_index::{IndexEntry, SparseIndex};
use crate::format::{Corruption, OFFSET_INDEX_ENTRY_BYTES, SegmentFile, bytes_at};

/// A batch's last offset, relative to the segment's base offset, and its start position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    relative_offset: u32,
    pub(crate) position: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetIndex(pub(crate) SparseIndex<Entry>);

impl OffsetIndex {
    /// An empty index of at most `segment_index_bytes` on disk.
    pub fn new(base_offset: i64, segment_index_bytes: usize) -> Self {
        Self(SparseIndex::new(base_offset, segment_index_bytes))
    }

    /// Decodes Kafka's format, ignoring the trailing zeros of a preallocated file that was never trimmed.
    pub fn decode(base_offset: i64, segment_index_bytes: usize, bytes: &[u8]) -> Result<Self, Corruption> {
        SparseIndex::decode(base_offset, segment_index_bytes, bytes).map(Self)
    }

    pub fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Records that the batch ending with `last_offset` starts at `position`. Returns false and ignores the
    /// entry if the index is full or the entry is out of order.
    pub fn append(&mut self, last_offset: i64, position: u32) -> bool {
        self.0
            .relative(last_offset)
            .is_some_and(|relative_offset| self.0.append(Entry { relative_offset, position }))
    }

    /// Whether the segment has to roll before the next entry.
    pub(crate) fn is_full(&self) -> bool {
        self.0.free_slots() == 0
    }

    /// The position from which to search for `offset`. No earlier batch holds it.
    pub fn lookup(&self, offset: i64) -> u32 {
        let (entries, target) = (self.0.entries(), offset.saturating_sub(self.0.base_offset));
        let after = entries.partition_point(|entry| i64::from(entry.relative_offset) <= target);
        after.checked_sub(1).map_or(0, |at| entries[at].position)
    }

    /// The position of the first indexed batch at least `bytes` beyond `position`. Reading up to it yields at
    /// least that many bytes.
    pub fn position_beyond(&self, position: u32, bytes: u32) -> Option<u32> {
        let (entries, wanted) = (self.0.entries(), position.saturating_add(bytes));
        let at = entries.partition_point(|entry| entry.position < wanted);
        entries.get(at).map(|entry| entry.position)
    }

    /// Offset and position of each entry.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (i64, u32)> {
        self.0.entries().iter().map(|entry| (self.0.offset(*entry), entry.position))
    }

    /// The last entry's offset and position.
    pub fn last(&self) -> Option<(i64, u32)> {
        self.0.entries().last().map(|entry| (self.0.offset(*entry), entry.position))
    }

    /// Removes the entries at `offset` and above.
    pub fn truncate(&mut self, offset: i64) {
        self.0.truncate(offset);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl IndexEntry for Entry {
    const FILE: SegmentFile = SegmentFile::OffsetIndex;
    const BYTES: usize = OFFSET_INDEX_ENTRY_BYTES;

    fn decode(bytes: &[u8]) -> Self {
        Self {
            relative_offset: u32::from_be_bytes(bytes_at(bytes, 0)),
            position: u32::from_be_bytes(bytes_at(bytes, 4)),
        }
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.relative_offset.to_be_bytes());
        out.extend(self.position.to_be_bytes());
    }

    fn relative_offset(self) -> u32 {
        self.relative_offset
    }

    /// Offsets and positions both increase strictly.
    fn may_follow(self, previous: Option<Self>) -> bool {
        self.position <= i32::MAX as u32
            && previous.is_none_or(|last| {
                self.relative_offset > last.relative_offset && self.position > last.position
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index_of(entries: &[(i64, u32)]) -> OffsetIndex {
        let mut index = OffsetIndex::new(100, 1024);
        for (offset, position) in entries {
            assert!(index.append(*offset, *position));
        }
        index
    }

    #[test]
    fn lookup_never_skips_the_batch_that_holds_the_offset() {
        let index = index_of(&[(110, 4096), (120, 9000)]);
        for (offset, position) in
            [(0, 0), (100, 0), (109, 0), (110, 4096), (119, 4096), (120, 9000), (i64::MAX, 9000)]
        {
            assert_eq!(index.lookup(offset), position, "{offset}");
        }
        assert_eq!(index.position_beyond(0, 4097), Some(9000));
        assert_eq!(index.position_beyond(9000, 1), None);
    }

    #[test]
    fn out_of_order_entries_are_ignored() {
        let mut index = index_of(&[(110, 4096)]);
        assert!(!index.append(110, 5000) && !index.append(111, 4096) && !index.append(99, 6000));
        assert!(!index.append(101 + i64::from(i32::MAX), 6000) && !index.append(i64::MIN, 6000));
        assert!(index.append(111, 4097));
    }

    #[test]
    fn full_index_rejects_entries() {
        let mut index = OffsetIndex::new(0, 17);
        assert!(index.append(1, 1) && index.append(2, 2));
        assert!(index.is_full() && !index.append(3, 3));
    }

    #[test]
    fn truncation_removes_entries_from_the_offset_on() {
        let mut index = index_of(&[(110, 4096), (120, 9000), (130, 9999)]);
        index.truncate(120);
        assert_eq!(index.last(), Some((110, 4096)));
        index.truncate(0);
        assert!(index.is_empty());
    }

    #[test]
    fn index_round_trips_and_ignores_padding() {
        let index = index_of(&[(110, 4096), (120, 1 << 16)]);
        let mut bytes = index.encode();
        assert_eq!(OffsetIndex::decode(100, 1024, &bytes), Ok(index.clone()));
        bytes.resize(65536, 0);
        assert_eq!(OffsetIndex::decode(100, 1024, &bytes), Ok(index));
        assert_eq!(OffsetIndex::decode(0, 8, &[0; 80]).unwrap().len(), 0);
    }

    #[test]
    fn corrupt_index_is_rejected_with_its_position() {
        let bytes = index_of(&[(110, 4096), (120, 9000)]).encode();
        assert_eq!(OffsetIndex::decode(100, 1024, &bytes[..15]).unwrap_err().position, 15);
        let swapped = [&bytes[8..], &bytes[..8]].concat();
        assert_eq!(OffsetIndex::decode(100, 1024, &swapped).unwrap_err().position, 8);
        assert!(OffsetIndex::decode(100, 1024, &[0xff; 8]).is_err());
    }
}
