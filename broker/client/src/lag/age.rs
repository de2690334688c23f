//! Finds the timestamp of the first record at or after each of some offsets of one partition.

use std::collections::{BTreeMap, BTreeSet};

use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRecord {
    /// Only transaction markers and compacted offsets follow.
    None,
    /// Negative if the record has no timestamp.
    Timestamp(i64),
}

pub struct AgeSearch {
    end: i64,
    pending: BTreeSet<i64>,
    /// No record is stored between the lowest pending offset and this one.
    reached: i64,
    found: BTreeMap<i64, NextRecord>,
}

/// The search for a record gives up after this many decompressed bytes of its batch.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 20;

impl AgeSearch {
    /// `recall` supplies the timestamps that need no read.
    pub fn new(mut offsets: BTreeSet<i64>, end: i64, recall: &dyn Fn(i64) -> Option<i64>) -> Self {
        let found: BTreeMap<_, _> =
            offsets.iter().filter_map(|it| Some((*it, NextRecord::Timestamp(recall(*it)?)))).collect();
        offsets.retain(|offset| !found.contains_key(offset));
        Self { end, pending: offsets, reached: 0, found }
    }

    /// Where to fetch next, unless the search is over.
    pub fn next_offset(&self) -> Option<i64> {
        Some(self.reached.max(*self.pending.first()?))
    }

    /// Takes the fetched batches. `is_exhausted` means that the log has no further one.
    pub fn accept(&mut self, batches: &[u8], is_exhausted: bool) {
        for entry in entries(batches) {
            let Ok(entry) = entry else { return self.abandon() };
            let batch = entry.batch();
            while let Some(offset) = self.pending.first().copied().filter(|it| *it < batch.next_offset())
                && let Some(timestamp) = first_timestamp(&batch, offset)
            {
                self.pending.remove(&offset);
                self.found.insert(offset, NextRecord::Timestamp(timestamp));
            }
            self.reached = batch.next_offset();
        }
        if self.reached >= self.end || is_exhausted {
            self.found.extend(std::mem::take(&mut self.pending).into_iter().map(|it| (it, NextRecord::None)));
        }
    }

    pub fn abandon(&mut self) {
        self.pending.clear();
    }

    pub fn result(&self, offset: i64) -> Option<NextRecord> {
        self.found.get(&offset).copied()
    }

    pub fn results(&self) -> impl Iterator<Item = (i64, NextRecord)> {
        self.found.iter().map(|(offset, record)| (*offset, *record))
    }
}

/// Returns the timestamp of the batch's first record at or after `offset`. The newest timestamp is the best
/// estimate for a record that cannot be reached.
pub fn first_timestamp(batch: &BatchView<'_>, offset: i64) -> Option<i64> {
    // A consumer's position often stays just before a transaction marker, which it never receives.
    if batch.is_control() {
        return None;
    }
    let (newest, mut decompressor) = (Some(batch.max_timestamp()), Decompressor::new());
    let Ok(records) = batch.outlines(&mut decompressor, DECOMPRESSED_BYTES_MAX) else { return newest };
    for record in records {
        let Ok(record) = record else { return newest };
        if batch.offset_of(&record) >= offset {
            return Some(batch.timestamp_of(&record));
        }
    }
    None
}
