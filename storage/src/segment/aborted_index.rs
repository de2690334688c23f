//! A segment's aborted transaction index, for `read_committed` consumers. Stored as Kafka's `.txnindex`, with
//! 34-byte entries.
//!
//! An entry is big-endian: the version 0 (2 bytes), and the fields of [`AbortedTransaction`] in their order.
//! The active segment's file is written with each catalogue, and recovery rebuilds later entries.

use protocol::crc32c::crc32c;

use crate::catalogue;
use crate::format::{ABORTED_INDEX_ENTRY_BYTES as ENTRY_BYTES, ABORTED_INDEX_VERSION, Corruption, bytes_at};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the abort marker.
    pub last_offset: i64,
    /// The last stable offset after the marker was written. Apache Kafka may overstate it.
    pub last_stable_offset: i64,
}

/// Aborted transactions in the order of their markers. Allocates nothing when empty, as it is for most
/// segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex {
    /// Invariant: last offsets increase strictly.
    entries: Vec<AbortedTransaction>,
}

impl AbortedIndex {
    pub fn decode(bytes: &[u8]) -> Result<Self, Corruption> {
        if !bytes.len().is_multiple_of(ENTRY_BYTES) {
            let complete_bytes = bytes.len() - bytes.len() % ENTRY_BYTES;
            return Err(Corruption::new(complete_bytes, "incomplete transaction index entry"));
        }
        let mut index = Self { entries: Vec::with_capacity(bytes.len() / ENTRY_BYTES) };
        for (count, entry) in bytes.as_chunks::<ENTRY_BYTES>().0.iter().enumerate() {
            let version = i16::from_be_bytes(bytes_at(entry, 0));
            if version != ABORTED_INDEX_VERSION {
                return Err(Corruption::new(
                    count * ENTRY_BYTES,
                    format!("unsupported transaction index entry version {version}"),
                ));
            }
            let field = |at| i64::from_be_bytes(bytes_at(entry, at));
            let transaction = AbortedTransaction {
                producer_id: field(2),
                first_offset: field(10),
                last_offset: field(18),
                last_stable_offset: field(26),
            };
            if !index.append(transaction) {
                let found = format!("{transaction:?} does not follow the previous entry");
                return Err(Corruption::new(count * ENTRY_BYTES, found));
            }
        }
        Ok(index)
    }

    pub fn encode(&self) -> Vec<u8> {
        encode(&self.entries)
    }

    /// Appends a transaction. Returns false and ignores it if it is invalid or does not end after the last
    /// one.
    pub fn append(&mut self, transaction: AbortedTransaction) -> bool {
        let follows = self.entries.last().is_none_or(|last| transaction.last_offset > last.last_offset);
        let is_accepted = follows && (0..=transaction.last_offset).contains(&transaction.first_offset);
        if is_accepted {
            self.entries.push(transaction);
        }
        is_accepted
    }

    /// Adds the transactions that overlap `[from, before)` to `found`. Returns true if no later segment can
    /// hold more.
    pub fn collect(&self, from: i64, before: i64, found: &mut Vec<AbortedTransaction>) -> bool {
        // Start one entry earlier, whose last stable offset may prove that there are no matches.
        let first = self.entries.partition_point(|entry| entry.last_offset < from).saturating_sub(1);
        for entry in &self.entries[first..] {
            if entry.last_offset >= from && entry.first_offset < before {
                found.push(*entry);
            }
            // Kafka: a follower that appends many batches at once may store the start of a later transaction
            // as the last stable offset. The true one is never beyond the end of the marker.
            if entry.last_stable_offset.min(entry.last_offset.saturating_add(1)) >= before {
                return true;
            }
        }
        false
    }

    /// Removes the transactions that ended at `offset` or above.
    pub fn truncate(&mut self, offset: i64) {
        let kept = self.entries.partition_point(|entry| entry.last_offset < offset);
        self.entries.truncate(kept);
    }

    pub fn entries(&self) -> &[AbortedTransaction] {
        &self.entries
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// What the catalogue knows of an index. Kafka's format has no checksum, and a missing file is an empty index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AbortedDigest {
    /// The index starts with this many entries.
    count: u32,
    /// The sum of their CRCs, with [`CHECKSUM_FLAG`] set. Earlier versions kept none.
    checksum: Option<u32>,
}

impl AbortedDigest {
    pub(crate) fn of_segment(segment: &catalogue::Segment) -> Self {
        let checksum = Some(segment.time_index_entries).filter(|it| it & CHECKSUM_FLAG != 0);
        Self { count: segment.aborted_index_entries, checksum }
    }

    pub(crate) fn describe(self, segment: catalogue::Segment) -> catalogue::Segment {
        let stored = self.checksum.filter(|_| self.count > 0).unwrap_or(segment.time_index_entries);
        catalogue::Segment { aborted_index_entries: self.count, time_index_entries: stored, ..segment }
    }

    pub(crate) fn count(self) -> usize {
        self.count as usize
    }

    /// The digest of `entries`, which start with those of this one unless they are fewer.
    pub(crate) fn extended(self, entries: &[AbortedTransaction]) -> Self {
        let (sum, new) = self.checksum.zip(entries.get(self.count()..)).unwrap_or((0, entries));
        let sum = encode(new).chunks(ENTRY_BYTES).map(crc32c).fold(sum, u32::wrapping_add);
        let count = u32::try_from(entries.len()).expect("the entry count fits in u32");
        Self { count, checksum: Some(sum | CHECKSUM_FLAG) }
    }

    pub(crate) fn check(self, index: &AbortedIndex) -> Result<(), Corruption> {
        let (count, found) = (self.count, index.entries.len());
        let Some(entries) = index.entries.get(..self.count()) else {
            let problem = format!("the index has {found} aborted transactions, but {count} were written");
            return Err(Corruption::new(found * ENTRY_BYTES, problem));
        };
        if self.checksum.is_some() && Self::default().extended(entries) != self {
            return Err(Corruption::new(0, "the aborted transactions differ from those that were written"));
        }
        Ok(())
    }
}

fn encode(entries: &[AbortedTransaction]) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.len() * ENTRY_BYTES);
    for entry in entries {
        out.extend(ABORTED_INDEX_VERSION.to_be_bytes());
        for field in [entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset] {
            out.extend(field.to_be_bytes());
        }
    }
    out
}

const CHECKSUM_FLAG: u32 = 1 << 31;

#[cfg(test)]
mod tests {
    use super::*;

    fn aborted(first_offset: i64, last_offset: i64, last_stable_offset: i64) -> AbortedTransaction {
        AbortedTransaction { producer_id: 7, first_offset, last_offset, last_stable_offset }
    }

    fn index_of(transactions: &[AbortedTransaction]) -> AbortedIndex {
        let mut index = AbortedIndex::default();
        for transaction in transactions {
            assert!(index.append(*transaction));
        }
        index
    }

    #[test]
    fn overlapping_transactions_are_found() {
        let index = index_of(&[aborted(0, 10, 11), aborted(5, 20, 12), aborted(30, 40, 41)]);
        let find = |from, before| {
            let mut found = Vec::new();
            let is_complete = index.collect(from, before, &mut found);
            (found.iter().map(|transaction| transaction.last_offset).collect::<Vec<_>>(), is_complete)
        };
        assert_eq!(find(0, 12), (vec![10, 20], true));
        assert_eq!(find(11, 31), (vec![20, 40], true));
        assert_eq!(find(21, 30), (vec![], true));
        assert_eq!(find(35, 100), (vec![40], false));
    }

    /// Kafka 4.4 wrote these entries as a follower, from one fetch in which another producer started at 1206.
    #[test]
    fn overstated_last_stable_offset_hides_no_transaction() {
        let entries = [aborted(0, 200, 1206), aborted(402, 602, 1206)];
        let index = index_of(&entries);
        for (from, expected) in [(0, &entries[..]), (402, &entries[1..])] {
            let mut found = Vec::new();
            let is_complete = index.collect(from, 804, &mut found);
            assert_eq!(found, expected);
            assert!(!is_complete, "the next segment may hold more");
        }
    }

    #[test]
    fn index_round_trips() {
        let index = index_of(&[aborted(0, 10, 11), aborted(5, 20, 12)]);
        assert_eq!(AbortedIndex::decode(&index.encode()), Ok(index));
    }

    #[test]
    fn corrupt_index_is_rejected_with_its_position() {
        let bytes = index_of(&[aborted(0, 10, 11), aborted(5, 20, 12)]).encode();
        assert_eq!(AbortedIndex::decode(&bytes[..67]).unwrap_err().position, 34);
        let swapped = [&bytes[34..], &bytes[..34]].concat();
        assert_eq!(AbortedIndex::decode(&swapped).unwrap_err().position, 34);
        let mut version = bytes.clone();
        version[1] = 9;
        assert_eq!(AbortedIndex::decode(&version).unwrap_err().position, 0);
    }

    #[test]
    fn truncation_removes_later_transactions() {
        let mut index = index_of(&[aborted(0, 10, 11), aborted(5, 20, 12)]);
        index.truncate(20);
        assert_eq!(index.entries().len(), 1);
    }
}
