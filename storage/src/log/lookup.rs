//! Looks up offsets by timestamp, and the aborted transactions that `read_committed` consumers must skip.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use protocol::records::batch::NO_TIMESTAMP;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::Entry;
use protocol::records::legacy::entries;

use super::Slices;
use super::read::{BatchValidator, SegmentExtent};
use super::{Log, has_timestamp};
use crate::Error;
use crate::disk::LocalFuture;
use crate::format::{Corruption, SegmentFile};
use crate::segment::aborted_index::AbortedTransaction;
use crate::segment::reader::{BatchCursor, Step};

/// The result of a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampAndOffset {
    pub timestamp: i64,
    pub offset: i64,
    pub leader_epoch: i32,
}

/// The record to search for in a segment.
#[derive(Clone, Copy, Debug)]
pub enum TimestampQuery {
    /// The first record with this timestamp or a later one.
    AtLeast(i64),
    /// The first record with exactly this timestamp.
    Exactly(i64),
}

impl Log {
    /// Finds the first readable record whose timestamp is at least `timestamp`.
    pub fn offset_for_timestamp(
        self: &Rc<Self>,
        timestamp: i64,
    ) -> LocalFuture<'static, Result<Option<TimestampAndOffset>, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move { log.retry_on_swap(async || log.find_by_timestamp(timestamp).await).await })
    }

    async fn find_by_timestamp(&self, timestamp: i64) -> Result<Option<TimestampAndOffset>, Error> {
        let mut from = self.local_start_offset();
        while let Some(extent) = self.find_segment(from, |latest| latest >= timestamp) {
            let offset = self.offset_before(extent, timestamp).await?.max(self.local_start_offset());
            if let Some(found) = self.search(extent, offset, TimestampQuery::AtLeast(timestamp)).await? {
                return Ok(Some(found));
            }
            // The segment's matching records are all below the log start offset.
            let Some(next) = extent.next else { break };
            from = next;
        }
        Ok(None)
    }

    /// Finds the first readable record with the largest timestamp. `None` if no record has a timestamp.
    pub fn max_timestamp(self: &Rc<Self>) -> LocalFuture<'static, Result<Option<TimestampAndOffset>, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move { log.retry_on_swap(async || log.find_max_timestamp().await).await })
    }

    async fn find_max_timestamp(&self) -> Result<Option<TimestampAndOffset>, Error> {
        let start = self.local_start_offset();
        let Some((extent, largest)) = self.largest_from(start) else { return Ok(None) };
        let offset = self.offset_before(extent, largest).await?.max(start);
        if let Some(found) = self.search(extent, offset, TimestampQuery::Exactly(largest)).await? {
            return Ok(Some(found));
        }
        // That timestamp belongs to a record below the log start offset, which is possible only in the first
        // segment.
        let kept = self.largest_in(extent, start).await?;
        let later = extent.next.and_then(|next| self.largest_from(next));
        let later = later.filter(|(_, largest)| kept.is_none_or(|kept| kept.timestamp < *largest));
        let Some((extent, largest)) = later else { return Ok(kept) };
        let offset = self.offset_before(extent, largest).await?;
        self.search(extent, offset, TimestampQuery::Exactly(largest)).await
    }

    /// The aborted transactions that overlap `[from, before)`. Their markers may be beyond that range.
    /// Those whose markers are below the local log start offset are not found.
    pub fn aborted_transactions(
        self: &Rc<Self>,
        from: i64,
        before: i64,
    ) -> LocalFuture<'static, Result<Vec<AbortedTransaction>, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move { log.retry_on_swap(async || log.find_aborted(from, before).await).await })
    }

    /// The aborted transactions among `slices`, which were read from `offset`.
    pub async fn aborted_among(
        self: &Rc<Self>,
        offset: i64,
        slices: &Slices,
    ) -> Result<Vec<AbortedTransaction>, Error> {
        let has_transactions =
            || entries(&slices.parts.concat()).map_while(Result::ok).any(|it| it.batch().is_transactional());
        match self.aborted_transactions(offset, slices.next_offset).await {
            // The markers that a later hole hides do not concern these records.
            Err(_) if self.refused_gap().is_some() && !has_transactions() => Ok(Vec::new()),
            aborted => aborted,
        }
    }

    async fn find_aborted(&self, from: i64, before: i64) -> Result<Vec<AbortedTransaction>, Error> {
        let mut found = Vec::new();
        let first = from.max(self.local_start_offset());
        let mut next = Some(first);
        while let Some(extent) = next.map(|offset| self.extent_of(offset)).transpose()?.flatten() {
            if self.collect_aborted(extent.base_offset, from, before, &mut found).await? {
                break;
            }
            self.check_hole_after(extent).await?;
            next = extent.next;
        }
        if self.is_remote(first) {
            // An index may have been deleted before it was read, and its records are still in the log.
            self.extent_of(first)?;
        }
        Ok(found)
    }

    /// Adds one segment's matching aborted transactions to `found`. Returns true if no later segment can hold
    /// more.
    async fn collect_aborted(
        &self,
        base_offset: i64,
        from: i64,
        before: i64,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, Error> {
        if self.is_open(base_offset) {
            if self.is_untouched(base_offset) {
                self.open_file(base_offset).await?;
            }
            let state = self.state.borrow();
            if let Some(open) = state.segment(base_offset).and_then(|segment| segment.open.as_ref()) {
                return Ok(open.indexes.aborted.collect(from, before, found));
            }
        }
        if self.state.borrow().segment(base_offset).is_some_and(|segment| segment.has_no_aborts) {
            return Ok(false);
        }
        let id = self.cache.file_id(base_offset, SegmentFile::AbortedIndex);
        if let Some(aborted) = self.cache.aborted(id) {
            return Ok(aborted.collect(from, before, found));
        }
        let swaps = self.swap_count();
        let digest = self.state.borrow().segment(base_offset).map(|it| it.aborted).unwrap_or_default();
        let read = self.index_files(base_offset).read_vouched_aborted(digest).await;
        let aborted = Rc::new(read.map_err(|error| self.out_of_range_or(error, from))?);
        if self.is_unswapped(swaps) {
            // A read passes all later segments without aborts, so those must not depend on the cache.
            match self.state.borrow_mut().segment_mut(base_offset) {
                Some(segment) if aborted.entries().is_empty() => segment.has_no_aborts = true,
                Some(segment) => {
                    segment.aborted = digest.extended(aborted.entries());
                    self.cache.insert_aborted(id, Rc::clone(&aborted));
                }
                None => {}
            }
        }
        Ok(aborted.collect(from, before, found))
    }

    /// Each segment's base offset, largest readable timestamp and next base offset, oldest first.
    fn readable_max_timestamps(&self) -> Vec<(i64, i64, Option<i64>)> {
        let state = self.state.borrow();
        let nexts = state.segments.iter().skip(1).map(|next| Some(next.base_offset)).chain([None]);
        let latest = |segment: &crate::segment::Segment| match &segment.open {
            Some(open) => {
                let pending = open.tail.batches_from(open.durable.end.offset).map(|batch| batch.mark);
                let cached = pending.take_while(|mark| mark.end.offset <= state.acknowledged_offset());
                cached.last().unwrap_or(open.durable).latest.timestamp
            }
            None => segment.latest.timestamp,
        };
        state
            .segments
            .iter()
            .zip(nexts)
            .map(|(segment, next)| (segment.base_offset, latest(segment), next))
            .collect()
    }

    /// The first segment, starting with the one that holds `from`, whose largest timestamp satisfies
    /// `predicate`.
    fn find_segment(&self, from: i64, predicate: impl Fn(i64) -> bool) -> Option<SegmentExtent> {
        let ahead = self
            .readable_max_timestamps()
            .into_iter()
            .filter(|(_, _, next)| next.is_none_or(|next| next > from));
        let (base_offset, _, _) = ahead.into_iter().find(|(_, latest, _)| predicate(*latest))?;
        let state = self.state.borrow();
        state.segment_extent(base_offset)
    }

    /// The largest timestamp in the segments from the one that holds `from` on, and the first segment that
    /// has it.
    fn largest_from(&self, from: i64) -> Option<(SegmentExtent, i64)> {
        let ahead = self
            .readable_max_timestamps()
            .into_iter()
            .filter(|(_, _, next)| next.is_none_or(|next| next > from));
        let largest = ahead.map(|(_, latest, _)| latest).max().filter(|latest| has_timestamp(*latest))?;
        Some((self.find_segment(from, |latest| latest == largest)?, largest))
    }

    /// Searches a segment's records, starting at the batch that holds `from`.
    async fn search(
        &self,
        extent: SegmentExtent,
        from: i64,
        query: TimestampQuery,
    ) -> Result<Option<TimestampAndOffset>, Error> {
        let path = self.path(extent.base_offset, SegmentFile::Log);
        let mut cursor = self.readable_cursor(extent, from).await?;
        let mut validator = BatchValidator::new(&path, extent);
        let mut decompressor = Decompressor::new();
        loop {
            let step = cursor.next().await.map_err(|error| Error::io(&path, error))?;
            let bytes = if let Step::Batch { bytes, .. } = &step { bytes.clone() } else { Bytes::new() };
            let Some((position, batch)) = validator.batch(step)? else { return Ok(None) };
            if batch.last_offset < from || !query.may_be_in(batch.max_timestamp) {
                continue;
            }
            let found = record_in(&bytes, from, query, &mut decompressor);
            match found.map_err(|found| Corruption::new(position as usize, found).at(&path))? {
                Some(found) => return Ok(Some(found)),
                // The batch's max timestamp belongs to a record below the log start offset, or was wrong to
                // begin with.
                None => continue,
            }
        }
    }
}

/// Iterates over a segment's readable batches: first those in its file, then those in its tail.
struct ReadableCursor {
    file: Option<BatchCursor>,
    tail: VecDeque<Step>,
}

impl ReadableCursor {
    async fn next(&mut self) -> io::Result<Step> {
        let step = match &mut self.file {
            Some(cursor) => cursor.next().await?,
            None => Step::End,
        };
        Ok(if matches!(step, Step::End) { self.tail.pop_front().unwrap_or(Step::End) } else { step })
    }
}

impl Log {
    /// Returns a cursor that starts at or before the batch that holds `from`.
    async fn readable_cursor(&self, extent: SegmentExtent, from: i64) -> Result<ReadableCursor, Error> {
        // Order: capture the file's extent and the tail without an await in between, since a write moves
        // batches from the tail to the file.
        let (extent, tail, needs_file) = {
            let state = self.state.borrow();
            let open = state.segment(extent.base_offset).and_then(|segment| segment.open.as_ref());
            let readable = open.into_iter().flat_map(|open| {
                let batches = open.tail.batches_from(from);
                batches.take_while(|batch| batch.mark.end.offset <= state.acknowledged_offset())
            });
            let tail = readable
                .map(|it| Step::Batch { position: it.position(), bytes: it.data.clone().into_bytes() });
            let bytes = state.segment_extent(extent.base_offset).map_or(extent.bytes, |now| now.bytes);
            let needs_file = open.is_none_or(|open| from < open.tail.written().end.offset);
            (SegmentExtent { bytes, ..extent }, tail.collect(), needs_file)
        };
        let file = if needs_file { Some(self.seek(extent, from, SEARCH_BYTES).await?) } else { None };
        Ok(ReadableCursor { file, tail })
    }
}

/// The batches that, according to their headers, may hold a segment's largest timestamp.
#[derive(Default)]
struct MaxTimestampCandidates {
    /// The batch that straddles `from`. Its max timestamp may belong to an earlier record.
    straddling: Bytes,
    best_batch: Bytes,
    timestamp: Option<i64>,
}

impl Log {
    /// Finds the segment's first record with the largest timestamp among those from `from` on.
    async fn largest_in(
        &self,
        extent: SegmentExtent,
        from: i64,
    ) -> Result<Option<TimestampAndOffset>, Error> {
        let path = self.path(extent.base_offset, SegmentFile::Log);
        let mut cursor = self.readable_cursor(extent, from).await?;
        let mut validator = BatchValidator::new(&path, extent);
        let mut largest = MaxTimestampCandidates::default();
        loop {
            let step = cursor.next().await.map_err(|error| Error::io(&path, error))?;
            let bytes = if let Step::Batch { bytes, .. } = &step { bytes.clone() } else { Bytes::new() };
            let Some((_, batch)) = validator.batch(step)? else { break };
            if batch.last_offset < from {
                continue;
            }
            if batch.base_offset < from {
                largest.straddling = bytes;
            } else if has_timestamp(batch.max_timestamp) && largest.timestamp < Some(batch.max_timestamp) {
                (largest.best_batch, largest.timestamp) = (bytes, Some(batch.max_timestamp));
            }
        }
        largest.record(from).map_err(|found| Corruption::new(0, found).at(&path))
    }
}

impl MaxTimestampCandidates {
    fn record(&self, from: i64) -> Result<Option<TimestampAndOffset>, String> {
        let mut decompressor = Decompressor::new();
        let mut best = None;
        if !self.straddling.is_empty() {
            let latest = max_timestamp_in(&self.straddling, from, &mut decompressor)?;
            best = record_in(&self.straddling, from, TimestampQuery::Exactly(latest), &mut decompressor)?;
        }
        let batch_max =
            self.timestamp.filter(|batch_max| best.is_none_or(|best| best.timestamp < *batch_max));
        match batch_max {
            Some(batch_max) => {
                record_in(&self.best_batch, from, TimestampQuery::Exactly(batch_max), &mut decompressor)
            }
            None => Ok(best.filter(|best| has_timestamp(best.timestamp))),
        }
    }
}

impl TimestampQuery {
    fn may_be_in(self, max_timestamp: i64) -> bool {
        match self {
            Self::AtLeast(timestamp) | Self::Exactly(timestamp) => max_timestamp >= timestamp,
        }
    }

    fn matches(self, timestamp: i64) -> bool {
        match self {
            Self::AtLeast(query) => timestamp >= query,
            Self::Exactly(query) => timestamp == query,
        }
    }
}

/// The first of a batch's records from `from` on that matches `query`.
pub fn record_in(
    bytes: &[u8],
    from: i64,
    query: TimestampQuery,
    decompressor: &mut Decompressor,
) -> Result<Option<TimestampAndOffset>, String> {
    let entry = Entry::parse(bytes).map_err(|error| error.to_string())?;
    let batch = entry.batch();
    let leader_epoch = batch.leader_epoch();
    if batch.has_log_append_time() {
        let (timestamp, offset) = (batch.max_timestamp(), batch.base_offset().max(from));
        return Ok(query.matches(timestamp).then_some(TimestampAndOffset {
            timestamp,
            offset,
            leader_epoch,
        }));
    }
    for record in batch.outlines(decompressor, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let (timestamp, offset) = (batch.timestamp_of(&record), batch.offset_of(&record));
        if offset >= from && query.matches(timestamp) {
            return Ok(Some(TimestampAndOffset { timestamp, offset, leader_epoch }));
        }
    }
    Ok(None)
}

/// The largest timestamp among a batch's records from `from` on.
pub fn max_timestamp_in(bytes: &[u8], from: i64, decompressor: &mut Decompressor) -> Result<i64, String> {
    let entry = Entry::parse(bytes).map_err(|error| error.to_string())?;
    let batch = entry.batch();
    if batch.has_log_append_time() {
        return Ok(batch.max_timestamp());
    }
    let mut latest = NO_TIMESTAMP;
    for record in batch.outlines(decompressor, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        if batch.offset_of(&record) >= from {
            latest = latest.max(batch.timestamp_of(&record));
        }
    }
    Ok(latest)
}

/// The read size for a search that starts at an index entry.
const SEARCH_BYTES: usize = 64 << 10;
/// Batches that decompress to more than this are not searched. The output is not buffered, so the limit only
/// bounds the time spent.
const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;
