//! A sparse index from timestamp to the offset at which a timestamp that large first occurred.
//!
//! Stored as Kafka's `.timeindex`, with 12-byte entries and strictly increasing timestamps. The last entry of
//! a sealed segment holds its largest timestamp.

use protocol::records::batch::NO_TIMESTAMP;

use super::sparse_index::{IndexEntry, SparseIndex};
use crate::format::{Corruption, SegmentFile, TIME_INDEX_ENTRY_BYTES, bytes_at};

/// The largest timestamp so far, and the last offset of the first batch that had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) timestamp: i64,
    relative_offset: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeIndex(pub(crate) SparseIndex<Entry>);

impl TimeIndex {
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

    /// Records the largest timestamp so far, alongside an offset index entry. Returns false and ignores it if
    /// it is not larger than the last one or the index is full.
    pub fn append(&mut self, timestamp: i64, offset: i64) -> bool {
        !self.is_full() && self.append_last(timestamp, offset)
    }

    /// As [`Self::append`], for the final entry when the segment is sealed. One slot is reserved for it.
    pub fn append_last(&mut self, timestamp: i64, offset: i64) -> bool {
        self.0
            .relative(offset)
            .is_some_and(|relative_offset| self.0.append(Entry { timestamp, relative_offset }))
    }

    /// Whether the segment has to roll before the next entry. One slot is reserved for the final entry.
    pub(crate) fn is_full(&self) -> bool {
        self.0.free_slots() <= 1
    }

    /// The offset from which to search for the first record at or after `timestamp`. All records below it are
    /// older.
    pub fn lookup(&self, timestamp: i64) -> i64 {
        let entries = self.0.entries();
        // Only a strictly smaller maximum proves that all records up to its entry are too old.
        let after = entries.partition_point(|entry| entry.timestamp < timestamp);
        after.checked_sub(1).map_or(self.0.base_offset, |at| self.0.offset(entries[at]))
    }

    /// Timestamp and offset of each entry.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (i64, i64)> {
        self.0.entries().iter().map(|entry| (entry.timestamp, self.0.offset(*entry)))
    }

    /// The last entry's timestamp and offset: the segment's largest timestamp once it is sealed.
    pub fn last(&self) -> Option<(i64, i64)> {
        self.0.entries().last().map(|entry| (entry.timestamp, self.0.offset(*entry)))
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

    /// Frees spare capacity when the segment is sealed.
    pub fn shrink(&mut self) {
        self.0.shrink();
    }
}

impl IndexEntry for Entry {
    const FILE: SegmentFile = SegmentFile::TimeIndex;
    const BYTES: usize = TIME_INDEX_ENTRY_BYTES;

    fn decode(bytes: &[u8]) -> Self {
        Self {
            timestamp: i64::from_be_bytes(bytes_at(bytes, 0)),
            relative_offset: u32::from_be_bytes(bytes_at(bytes, 8)),
        }
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.timestamp.to_be_bytes());
        out.extend(self.relative_offset.to_be_bytes());
    }

    fn relative_offset(self) -> u32 {
        self.relative_offset
    }

    /// Timestamps increase strictly, and offsets do not decrease.
    fn may_follow(self, previous: Option<Self>) -> bool {
        // Kafka: -1 means "no timestamp" and is never indexed.
        let last = previous.unwrap_or(Self { timestamp: NO_TIMESTAMP, relative_offset: 0 });
        self.timestamp > last.timestamp && self.relative_offset >= last.relative_offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index_of(entries: &[(i64, i64)]) -> TimeIndex {
        let mut index = TimeIndex::new(100, 1024);
        for (timestamp, offset) in entries {
            assert!(index.append(*timestamp, *offset));
        }
        index
    }

    #[test]
    fn lookup_never_skips_a_record_that_is_late_enough() {
        let index = index_of(&[(1000, 110), (2000, 110), (3000, 130)]);
        for (timestamp, offset) in [(0, 100), (1000, 100), (1001, 110), (2000, 110), (2001, 110), (3001, 130)]
        {
            assert_eq!(index.lookup(timestamp), offset, "{timestamp}");
        }
    }

    #[test]
    fn only_larger_timestamps_are_indexed() {
        let mut index = index_of(&[(1000, 110)]);
        assert!(!index.append(1000, 120) && !index.append(999, 120) && !index.append(1001, 109));
        assert!(!TimeIndex::new(0, 1024).append(-1, 5), "no timestamp");
        assert!(index.append(1001, 110));
    }

    #[test]
    fn one_slot_is_reserved_for_the_last_entry() {
        let mut index = TimeIndex::new(0, 3 * 12 + 5);
        assert!(index.append(1, 1) && index.append(2, 2));
        assert!(index.is_full() && !index.append(3, 3));
        assert!(index.append_last(3, 3) && !index.append_last(4, 4));
        assert_eq!(index.last(), Some((3, 3)));
    }

    #[test]
    fn truncation_removes_entries_from_the_offset_on() {
        let mut index = index_of(&[(1000, 110), (2000, 110), (3000, 130)]);
        index.truncate(130);
        assert_eq!(index.last(), Some((2000, 110)));
        index.truncate(110);
        assert!(index.is_empty());
    }

    #[test]
    fn index_round_trips_and_ignores_padding() {
        let index = index_of(&[(1000, 110), (2000, 0x100 + 100)]);
        let mut bytes = index.encode();
        assert_eq!(TimeIndex::decode(100, 1024, &bytes), Ok(index.clone()));
        bytes.resize(65532, 0);
        assert_eq!(TimeIndex::decode(100, 1024, &bytes), Ok(index));
    }

    #[test]
    fn corrupt_index_is_rejected_with_its_position() {
        let bytes = index_of(&[(1000, 110), (2000, 120)]).encode();
        assert_eq!(TimeIndex::decode(100, 1024, &bytes[..23]).unwrap_err().position, 23);
        let swapped = [&bytes[12..], &bytes[..12]].concat();
        assert_eq!(TimeIndex::decode(100, 1024, &swapped).unwrap_err().position, 12);
        assert!(TimeIndex::decode(100, 1024, &[0xff; 12]).is_err());
    }
}
