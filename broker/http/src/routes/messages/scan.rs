//! One call's scan of a topic, without I/O: it names the reads that it needs, and accepts their results.
//!
//! A log can only be read forward. A backward scan therefore reads a window that ends where the unread
//! offsets end, and adapts the window's span until it fits into one fetch.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use client::admin::Isolation;
use client::deserializer::Decode;
use client::search::{Filter, Found, Window};
use protocol::records::aborted::AbortedFilter;
use protocol::records::batch::BatchView;
use protocol::records::compression::{DecompressError, Decompressor};
use protocol::records::legacy::{Entry, entries};
use protocol::records::record::RecordError;

use super::cursor::{Cursor, Direction, Unread};
use super::model::Message;
use super::selection::{Rank, Selection};
use crate::brokers::{FETCH_BYTES_MAX, Fetched, Read};

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) messages: usize,
    pub(super) value_bytes: usize,
    pub(super) response_bytes: usize,
    /// Fetched and decompressed bytes together.
    pub(super) scan_bytes: usize,
    pub(super) isolation: Isolation,
    pub(super) decodes_headers: bool,
}

pub(super) struct Scan<'f> {
    filter: &'f Filter,
    limits: Limits,
    is_backward: bool,
    partitions: BTreeMap<i32, Progress>,
    selection: Selection,
    decompressor: Decompressor,
    scanned_bytes: usize,
    /// Whether a batch was read. Until then the budget does not apply, so that every call crosses any gap.
    has_advanced: bool,
    warnings: Vec<String>,
    /// The first offset of each partition that the filter could not test, and why.
    undecided: BTreeMap<i32, (i64, String)>,
}

#[derive(Clone)]
struct Progress {
    unread: Range<i64>,
    /// The highest `Rank::time` so far. Timestamps may be out of order, but a partition's ranks must not be.
    time: i64,
    /// The number of offsets in the next window of a backward scan.
    span: i64,
    /// Grows if a batch does not fit.
    read_bytes_min: i32,
    /// The partition cannot be read during this call.
    is_stopped: bool,
}

/// A larger batch is skipped with a warning, since a few kilobytes can expand to gigabytes.
const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;
/// Larger batches take turns, so that concurrent scans do not multiply the memory that they need.
const CONCURRENT_DECOMPRESSED_BYTES_MAX: usize = 4 << 20;
static LARGE_BATCH_TURN: Mutex<()> = Mutex::new(());
const READ_BYTES_MIN: i32 = 16 << 10;
const READ_BYTES_MAX: i32 = 1 << 20;
/// The first window of a search, which expects few matches.
const SEARCH_SPAN: i64 = 1_000;

impl Limits {
    /// What is left of a response that holds `items`. `None` if it is full.
    pub(super) fn after(self, items: &[Message]) -> Option<Self> {
        let messages = self.messages.checked_sub(items.len()).filter(|it| *it > 0)?;
        let response_bytes = self.response_bytes.checked_sub(items.iter().map(Message::bytes).sum())?;
        Some(Self { messages, response_bytes, ..self })
    }
}

impl<'f> Scan<'f> {
    pub(super) fn new(cursor: &Cursor, filter: &'f Filter, limits: Limits) -> Self {
        let span = match cursor.span {
            0 if filter.matches_all() => limits.messages as i64,
            0 => SEARCH_SPAN,
            span => span,
        };
        let progress = |unread: &Range<i64>| Progress {
            unread: unread.clone(),
            time: i64::MIN,
            span,
            read_bytes_min: READ_BYTES_MIN,
            is_stopped: false,
        };
        Self {
            filter,
            limits,
            is_backward: cursor.direction == Direction::Backward,
            partitions: cursor.unread.iter().map(|(index, unread)| (*index, progress(unread))).collect(),
            selection: Selection::new(limits.messages, limits.response_bytes),
            decompressor: Decompressor::new(),
            scanned_bytes: 0,
            has_advanced: false,
            warnings: Vec::new(),
            undecided: BTreeMap::new(),
        }
    }

    pub(super) fn isolation(&self) -> Isolation {
        self.limits.isolation
    }

    pub(super) fn has_advanced(&self) -> bool {
        self.has_advanced
    }

    /// The smallest window of a backward scan, or 0.
    pub(super) fn span(&self) -> i64 {
        let unfinished = self.partitions.values().filter(|it| self.is_backward && !it.unread.is_empty());
        unfinished.map(|it| it.span).min().unwrap_or(0)
    }

    /// Returns a read for each partition that may still contribute, the least advanced first.
    pub(super) fn next_reads(&self) -> Vec<(i32, Read)> {
        let wanted = self.partitions.iter().filter(|(index, progress)| self.wants(**index, progress));
        let mut wanted: Vec<(&i32, &Progress)> = wanted.collect();
        wanted.sort_by_key(|(index, progress)| self.next_rank(**index, progress));
        let share = (FETCH_BYTES_MAX / wanted.len().max(1) as i32).min(READ_BYTES_MAX);
        let read = |Progress { unread, span, read_bytes_min, .. }: &Progress| Read {
            offset: if self.is_backward { (unread.end - span).max(unread.start) } else { unread.start },
            bytes_max: share.max(*read_bytes_min),
        };
        wanted.into_iter().map(|(index, progress)| (*index, read(progress))).collect()
    }

    /// `fetched` is `None` if the read failed.
    pub(super) fn accept(&mut self, index: i32, read: Read, fetched: Option<&Fetched>, decode: Decode<'_>) {
        let mut progress = self.partitions[&index].clone();
        match fetched {
            Some(fetched) => self.read_response(index, &mut progress, read, fetched, decode),
            None => progress.is_stopped = true,
        }
        self.partitions.insert(index, progress);
    }

    /// Returns the messages, and the offsets that are left for the next call.
    pub(super) fn finish(self, mut warn: impl FnMut(String)) -> (Vec<Message>, Unread) {
        self.warnings.into_iter().for_each(&mut warn);
        let (messages, rejected) = self.selection.finish();
        let unread =
            self.partitions.into_iter().map(|(index, Progress { unread, .. })| match rejected.get(&index) {
                Some(negated) if self.is_backward => (index, unread.start..1 - negated),
                Some(offset) => (index, *offset..unread.end),
                None => (index, unread),
            });
        let unread: Unread = unread.collect();
        for (index, (offset, why)) in self.undecided {
            if !unread[&index].contains(&offset) {
                warn(format!(
                    "the filter cannot test offset {offset} of partition {index}, and perhaps others: {why}"
                ));
            }
        }
        (messages, unread)
    }

    fn wants(&self, index: i32, progress: &Progress) -> bool {
        let is_spent = self.has_advanced && self.scanned_bytes >= self.limits.scan_bytes;
        !(is_spent || progress.is_stopped || progress.unread.is_empty())
            && self.selection.admits(self.next_rank(index, progress))
    }

    /// A lower bound for the ranks of the partition's unread messages.
    fn next_rank(&self, partition: i32, progress: &Progress) -> Rank {
        let offset = if self.is_backward { 1 - progress.unread.end } else { progress.unread.start };
        Rank { time: progress.time, offset, partition }
    }

    fn read_response(
        &mut self,
        index: i32,
        progress: &mut Progress,
        read: Read,
        fetched: &Fetched,
        decode: Decode<'_>,
    ) {
        self.scanned_bytes += fetched.records().len();
        let mut batches = match self.batches(fetched, progress.unread.end) {
            Ok(batches) => batches,
            Err(why) => {
                self.warnings.push(format!("cannot read partition {index} at offset {}: {why}", read.offset));
                progress.is_stopped = true;
                return;
            }
        };
        let Some(reached) = batches.last().map(|(entry, _)| entry.batch().next_offset()) else {
            return self.handle_no_batch(progress, read, fetched);
        };
        if self.is_backward {
            if !progress.adapt_span(read, reached, &batches) {
                return;
            }
            batches.reverse();
        }
        for (entry, is_hidden) in &batches {
            let batch = entry.batch();
            if !self.wants(index, progress) {
                return;
            }
            let is_unread = batch.base_offset() < progress.unread.end;
            if is_unread
                && !is_hidden
                && let Err(why) = self.read_batch(index, progress, &batch, decode)
            {
                let (first, last) = (batch.base_offset(), batch.last_offset());
                self.warnings.push(format!("skipped offsets {first} to {last} of partition {index}: {why}"));
                self.scanned_bytes += DECOMPRESSED_BYTES_MAX;
            }
            self.has_advanced |= is_unread;
            progress.cover(batch.base_offset()..batch.next_offset(), self.is_backward);
        }
        // Compaction may have removed the start of the window.
        progress.cover(read.offset..reached, self.is_backward);
    }

    /// Returns the complete batches up to the first that reaches `end`, and whether each is hidden.
    fn batches<'r>(&self, fetched: &'r Fetched, end: i64) -> Result<Vec<(Entry<'r>, bool)>, String> {
        let mut aborted =
            AbortedFilter::new(fetched.partition.aborted_transactions.as_deref().unwrap_or_default());
        let mut batches = Vec::new();
        for entry in entries(fetched.records()) {
            let entry = entry.map_err(|error| error.to_string())?;
            let batch = entry.batch();
            let is_last = batch.next_offset() >= end;
            let is_hidden = match self.limits.isolation {
                Isolation::ReadCommitted => aborted.should_skip(&batch),
                Isolation::ReadUncommitted => batch.is_control(),
            };
            batches.push((entry, is_hidden));
            if is_last {
                break;
            }
        }
        Ok(batches)
    }

    fn handle_no_batch(&self, progress: &mut Progress, read: Read, fetched: &Fetched) {
        let readable_end = match self.limits.isolation {
            Isolation::ReadCommitted => fetched.partition.last_stable_offset,
            Isolation::ReadUncommitted => fetched.partition.high_watermark,
        };
        if readable_end < progress.unread.end {
            // A new leader has not reached the end that the old one reported.
            progress.is_stopped = true;
        } else if fetched.is_exhausted {
            progress.cover(read.offset..readable_end, self.is_backward);
            progress.span = progress.span.saturating_mul(4);
        } else {
            progress.read_bytes_min = Read::grown(read.bytes_max);
        }
    }

    fn read_batch(
        &mut self,
        partition: i32,
        progress: &mut Progress,
        batch: &BatchView<'_>,
        decode: Decode<'_>,
    ) -> Result<(), String> {
        batch.verify_crc().map_err(|error| error.to_string())?;
        // Order: the large buffer is freed before the turn ends.
        let (_turn, mut large);
        let records = match batch.records(&mut self.decompressor, CONCURRENT_DECOMPRESSED_BYTES_MAX) {
            Err(RecordError::Decompress(DecompressError::TooLarge { .. })) => {
                _turn = LARGE_BATCH_TURN.lock().unwrap_or_else(PoisonError::into_inner);
                large = Decompressor::new();
                batch.records(&mut large, DECOMPRESSED_BYTES_MAX)
            }
            records => records,
        };
        // One more than the limit is enough: the selection rejects it, and the next call resumes there.
        let matches_max = self.limits.messages + 1;
        let window = Window {
            partition,
            offsets: progress.unread.clone(),
            matches_max,
            is_backward: self.is_backward,
        };
        let records = records.map_err(|error| error.to_string())?;
        let Found { matches, undecided } =
            self.filter.find(batch, records, &window, decode, &mut self.scanned_bytes)?;
        if let Some(undecided) = undecided {
            self.undecided.entry(partition).or_insert(undecided);
        }
        let Limits { value_bytes, decodes_headers, .. } = self.limits;
        let sign = if self.is_backward { -1 } else { 1 };
        for record in &matches {
            progress.observe(batch.timestamp_of(record), sign);
            let rank = Rank { time: progress.time, offset: sign * batch.offset_of(record), partition };
            self.selection
                .offer(rank, || Message::of(partition, batch, record, value_bytes, decode, decodes_headers));
        }
        progress.observe(batch.max_timestamp(), sign);
        Ok(())
    }
}

impl Progress {
    fn observe(&mut self, timestamp: i64, sign: i64) {
        if timestamp >= 0 {
            self.time = self.time.max(sign * timestamp);
        }
    }

    /// Marks everything up to the far side of `offsets` as read.
    fn cover(&mut self, offsets: Range<i64>, is_backward: bool) {
        let Range { start, end } = self.unread;
        match is_backward {
            true => self.unread.end = offsets.start.clamp(start, end),
            false => self.unread.start = offsets.end.clamp(start, end),
        }
    }

    /// Sizes the next window by this one. Returns whether the batches reach the end of this one.
    fn adapt_span(&mut self, read: Read, reached: i64, batches: &[(Entry<'_>, bool)]) -> bool {
        let span = self.unread.end - read.offset;
        if reached < self.unread.end {
            self.span = (reached - read.offset).min(span / 2).max(1);
            return false;
        }
        let inside = batches.iter().filter(|(entry, _)| entry.batch().base_offset() < self.unread.end);
        let bytes: usize = inside.map(|(entry, _)| entry.stored().len()).sum();
        let growth = (i64::from(read.bytes_max) * 3 / 4 / bytes.max(1) as i64).clamp(1, 8);
        // A window that starts inside a batch gets all of it.
        let first = batches.first().map_or(read.offset, |(entry, _)| entry.batch().base_offset());
        self.span = (self.unread.end - first.min(read.offset)).saturating_mul(growth);
        true
    }
}

#[cfg(test)]
mod tests;
