//! Compares a sealed segment's indexes with its batches. Each entry must lead a reader to what it indexes, and
//! no aborted transaction may be missing.

use std::collections::VecDeque;

use super::{LogLayout, SegmentLayout};
use crate::Error;
use crate::batch_info::{BatchInfo, BatchOrigin};
use crate::checkpoint::read_small_file;
use crate::disk::Disk;
use crate::format::{
    ABORTED_INDEX_ENTRY_BYTES, Corruption, OFFSET_INDEX_ENTRY_BYTES, SegmentFile, TIME_INDEX_ENTRY_BYTES,
};
use crate::segment::aborted_index::{AbortedIndex, AbortedTransaction};
use crate::segment::index_files::INDEX_BYTES_MAX;
use crate::segment::offset_index::OffsetIndex;
use crate::segment::time_index::TimeIndex;

pub(super) struct IndexChecks {
    /// Offset and position.
    offsets: Entries<(i64, u32)>,
    /// Timestamp and offset.
    times: Entries<(i64, i64)>,
    aborted: Entries<AbortedTransaction>,
    /// A transaction that began below this offset may have begun earlier than its remaining batches show.
    exact_from: i64,
    max_timestamp: i64,
}

/// The entries of one file that have not met their batch yet.
struct Entries<T> {
    left: VecDeque<T>,
    entry_bytes: usize,
    /// That of the first entry left.
    position: usize,
    fault: Option<Corruption>,
}

impl IndexChecks {
    pub(super) async fn read(
        disk: &dyn Disk,
        layout: &LogLayout,
        segment: SegmentLayout,
        exact_from: i64,
    ) -> Result<Self, Error> {
        let base_offset = segment.base_offset;
        let read = async |file| match read_small_file(disk, &layout.path(base_offset, file), INDEX_BYTES_MAX)
            .await
        {
            Ok(None) if file != SegmentFile::AbortedIndex => Ok(Err(Corruption::new(0, MISSING))),
            Ok(bytes) => Ok(Ok(bytes.unwrap_or_default())),
            Err(error) => Corruption::of_rebuildable(error).map(Err),
        };
        let offsets = read(SegmentFile::OffsetIndex)
            .await?
            .and_then(|bytes| Ok(OffsetIndex::decode(base_offset, bytes.len(), &bytes)?.entries().collect()));
        let times = read(SegmentFile::TimeIndex)
            .await?
            .and_then(|bytes| Ok(TimeIndex::decode(base_offset, bytes.len(), &bytes)?.entries().collect()));
        let aborted = read(SegmentFile::AbortedIndex).await?.and_then(|bytes| {
            let index = AbortedIndex::decode(&bytes)?;
            segment.aborted.check(&index).map(|()| index.entries().iter().copied().collect())
        });
        Ok(Self {
            offsets: Entries::new(offsets, OFFSET_INDEX_ENTRY_BYTES),
            times: Entries::new(times, TIME_INDEX_ENTRY_BYTES),
            aborted: Entries::new(aborted, ABORTED_INDEX_ENTRY_BYTES),
            exact_from,
            max_timestamp: i64::MIN,
        })
    }

    /// `aborted` is the transaction that the batch aborts, if it must have an entry.
    pub(super) fn check_batch(
        &mut self,
        position: u32,
        batch: &BatchInfo,
        aborted: Option<AbortedTransaction>,
    ) {
        let (first, last) = (batch.base_offset, batch.last_offset);
        // Kafka: a follower's entry has the last offset of all the batches that it appended at once.
        self.offsets.check_while(
            |&(_, target)| target <= position,
            |&(offset, target)| {
                if target < position {
                    Some(format!("the entry for offset {offset} points to a position where no batch starts"))
                } else {
                    (offset < first).then(|| {
                        format!(
                            "the entry for offset {offset} points to a batch with offsets {first} to {last}"
                        )
                    })
                }
            },
        );
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
        let latest = self.max_timestamp;
        self.times.check_while(|&(_, offset)| offset <= last, |&(timestamp, offset)| {
            (latest > timestamp).then(|| {
                format!("the entry claims that nothing up to offset {offset} is later than {timestamp}, but a batch has timestamp {latest}")
            })
        });
        self.check_aborted(batch, aborted);
    }

    fn check_aborted(&mut self, batch: &BatchInfo, expected: Option<AbortedTransaction>) {
        let (offset, stored) = (batch.last_offset, self.aborted.left.front().copied());
        let aborting = match batch.origin {
            BatchOrigin::Coordinator(marker) if !marker.is_commit => Some(marker.producer_id),
            _ => None,
        };
        self.aborted.check_while(
            |it| it.last_offset <= offset,
            |it| {
                (it.last_offset < offset || aborting != Some(it.producer_id))
                    .then(|| format!("at offset {} no transaction was aborted", it.last_offset))
            },
        );
        let is_listed = |expected: AbortedTransaction| {
            let is_start =
                |it: i64| it == expected.first_offset || it < expected.first_offset.min(self.exact_from);
            stored.is_some_and(|it| it.last_offset == offset && is_start(it.first_offset))
        };
        if expected.is_some_and(|it| !is_listed(it)) {
            self.aborted.fail(format!("the transaction that was aborted at offset {offset} is missing"));
        }
    }

    /// Passes over the entries of batches that are damaged.
    pub(super) fn skip_to(&mut self, position: u32, offset: i64) {
        self.offsets.check_while(|&(_, target)| target < position, |_| None);
        self.times.check_while(|&(_, it)| it < offset, |_| None);
        self.aborted.check_while(|it| it.last_offset < offset, |_| None);
    }

    /// The first fault of each file.
    pub(super) fn finish(self, bytes: u32) -> impl Iterator<Item = (SegmentFile, Corruption)> {
        let faults = [
            (SegmentFile::OffsetIndex, self.offsets.finish(bytes)),
            (SegmentFile::TimeIndex, self.times.finish(bytes)),
            (SegmentFile::AbortedIndex, self.aborted.finish(bytes)),
        ];
        faults.into_iter().filter_map(|(file, fault)| Some((file, fault?)))
    }
}

impl<T> Entries<T> {
    fn new(decoded: Result<VecDeque<T>, Corruption>, entry_bytes: usize) -> Self {
        let fault = decoded.as_ref().err().cloned();
        Self { left: decoded.unwrap_or_default(), entry_bytes, position: 0, fault }
    }

    fn check_while(&mut self, is_due: impl Fn(&T) -> bool, find_fault: impl Fn(&T) -> Option<String>) {
        while let Some(entry) = self.left.front().filter(|it| is_due(it)) {
            if let Some(found) = find_fault(entry) {
                self.fail(found);
            }
            self.left.pop_front();
            self.position += self.entry_bytes;
        }
    }

    fn fail(&mut self, found: String) {
        self.fault.get_or_insert(Corruption::new(self.position, found));
    }

    fn finish(mut self, bytes: u32) -> Option<Corruption> {
        if !self.left.is_empty() {
            self.fail(format!("entries point beyond the segment's {bytes} bytes"));
        }
        self.fault
    }
}

pub(super) const MISSING: &str = "the file is missing";
