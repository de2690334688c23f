//! Log compaction: keeps the newest record of each key, preserves offsets and order, and merges the result
//! into fewer segments.
//!
//! This module does no I/O. It decides whether and how far to compact a log (this file), maps each key to its
//! newest offset (`key_offsets.rs`), tracks transactions (`transactions.rs`), filters batches (`rewrite.rs`)
//! and builds new segments (`segment_builder.rs`). `log/compact.rs` does the reads and writes, and swaps the
//! new segments in.
//!
//! A log has a clean section, which earlier compactions have processed, followed by a dirty section. A
//! compaction collects the keys of the dirty section, as far as the key map's memory allows, and then
//! rewrites the log from its start up to that point.

pub(crate) mod key_offsets;
pub(crate) mod rewrite;
pub(crate) mod segment_builder;
pub(crate) mod transactions;

use std::ops::Range;
use std::rc::Rc;

use crate::disk::LocalFuture;
use crate::segment::info::SegmentInfo;

/// The state of a log that is needed to decide whether to compact it.
#[derive(Clone, Debug)]
pub struct CompactionSummary {
    pub segments: Vec<SegmentInfo>,
    pub start_offset: i64,
    /// Below this offset all transactions are complete and all records are durable.
    pub stable_offset: i64,
}

/// The range of a log that can be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cleanable {
    /// The first offset of the dirty section.
    pub first_dirty: i64,
    /// The first uncleanable offset. Always the base offset of a segment.
    pub end: i64,
    pub clean_bytes: u64,
    pub dirty_bytes: u64,
}

impl Cleanable {
    /// Computes the cleanable range. `checkpoint` is the offset at which the last compaction ended.
    pub fn of(summary: &CompactionSummary, checkpoint: i64, min_lag_ms: i64, now_ms: i64) -> Self {
        let Some(first) = summary.segments.first() else { return Self::default() };
        let log_end = summary.segments.last().map_or(0, |last| last.next_offset);
        // Kafka: a checkpoint outside the log is ignored.
        let is_usable = (summary.start_offset..=log_end).contains(&checkpoint);
        let first_dirty = if is_usable { checkpoint } else { summary.start_offset.max(first.base_offset) };
        let is_too_young = |segment: &SegmentInfo| {
            min_lag_ms > 0
                && segment.next_offset > first_dirty
                && segment.max_timestamp > now_ms.saturating_sub(min_lag_ms)
        };
        let is_uncleanable = |segment: &&SegmentInfo| {
            segment.is_active || segment.next_offset > summary.stable_offset || is_too_young(segment)
        };
        let end = summary.segments.iter().find(is_uncleanable).map_or(log_end, |segment| segment.base_offset);
        let bytes = |offsets: Range<i64>| {
            let inside = summary.segments.iter().filter(|segment| offsets.contains(&segment.base_offset));
            inside.map(|segment| u64::from(segment.bytes)).sum()
        };
        // The segment in which the clean section ends counts as dirty.
        let boundary = summary.segments.iter().rfind(|segment| segment.base_offset <= first_dirty);
        let boundary = boundary.map_or(first.base_offset, |segment| segment.base_offset);
        Self {
            first_dirty,
            end,
            clean_bytes: bytes(i64::MIN..boundary),
            dirty_bytes: bytes(boundary..end.max(boundary)),
        }
    }

    pub fn has_work(&self) -> bool {
        self.dirty_bytes > 0 && self.end > self.first_dirty
    }

    /// The most memory that the key map can use at this load factor.
    pub fn key_bytes_max(&self, load: f64) -> usize {
        key_offsets::KeyOffsets::bytes_for(self.end - self.first_dirty, load)
    }

    /// The dirty section's share of the cleanable bytes.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.dirty_bytes {
            0 => 0.0,
            all => self.dirty_bytes as f64 / all as f64,
        }
    }
}

/// The parameters of one compaction of one log.
#[derive(Clone, Debug)]
pub struct Task {
    pub cleanable: Cleanable,
    pub delete_retention_ms: i64,
    pub now_ms: i64,
    /// Tombstones and markers are removed only if their delete horizon is this or earlier.
    pub expired_ms: i64,
    /// Memory limit of the key map. `key_load` is its maximum load factor.
    pub key_bytes_max: usize,
    pub key_load: f64,
    /// Key for hashing record keys. Secret, and specific to this run of the process.
    pub secret: [u64; 2],
}

/// A CPU-intensive piece of work.
pub type Job = Box<dyn FnOnce() + Send>;

/// Callbacks from the caller that keep compaction from delaying other work.
#[derive(Clone)]
pub struct CompactionHooks {
    /// Runs a job of up to a few milliseconds where it blocks no other task.
    pub offload: Rc<dyn Fn(Job) -> LocalFuture<'static, ()>>,
    /// Called with the number of bytes just read or written, to yield to other tasks and enforce an I/O rate
    /// limit.
    pub pause: Rc<dyn Fn(u64) -> LocalFuture<'static, ()>>,
}

/// The results of one compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionStats {
    /// The new first offset of the dirty section.
    pub first_dirty: i64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub records_read: u64,
    pub records_kept: u64,
    /// Total size of the cleaned segments before and after compaction.
    pub bytes_before: u64,
    pub bytes_after: u64,
}

/// A sealed segment that compaction reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SourceSegment {
    pub(crate) base_offset: i64,
    pub(crate) bytes: u32,
    pub(crate) next_offset: i64,
}

/// Groups adjacent segments that are merged into one. A group does not exceed `segment_bytes` or the offset
/// range of an index.
pub(crate) fn groups(sources: &[SourceSegment], segment_bytes: u32) -> Vec<Range<usize>> {
    let mut groups: Vec<Range<usize>> = Vec::new();
    let mut bytes = 0;
    for (at, source) in sources.iter().enumerate() {
        let joins = groups.last().is_some_and(|group| {
            bytes + u64::from(source.bytes) <= u64::from(segment_bytes)
                && source.next_offset - 1 - sources[group.start].base_offset <= i64::from(i32::MAX)
        });
        match groups.last_mut().filter(|_| joins) {
            Some(group) => {
                group.end = at + 1;
                bytes += u64::from(source.bytes);
            }
            None => {
                groups.push(at..at + 1);
                bytes = source.bytes.into();
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds segments of 100 offsets and 100 bytes each. The last one is active.
    fn summary(max_timestamps: &[i64]) -> CompactionSummary {
        let info = |(at, max_timestamp): (usize, &i64)| SegmentInfo {
            base_offset: at as i64 * 100,
            next_offset: at as i64 * 100 + 100,
            bytes: 100,
            max_timestamp: *max_timestamp,
            is_active: at + 1 == max_timestamps.len(),
        };
        let segments: Vec<SegmentInfo> = max_timestamps.iter().enumerate().map(info).collect();
        CompactionSummary { segments, start_offset: 0, stable_offset: i64::MAX }
    }

    fn cleanable(summary: &CompactionSummary, checkpoint: i64, min_lag_ms: i64) -> (i64, i64, u64, u64) {
        let Cleanable { first_dirty, end, clean_bytes, dirty_bytes } =
            Cleanable::of(summary, checkpoint, min_lag_ms, 1000);
        (first_dirty, end, clean_bytes, dirty_bytes)
    }

    #[test]
    fn active_segment_and_open_transactions_are_uncleanable() {
        let mut log = summary(&[0, 0, 0, 0]);
        assert_eq!(cleanable(&log, 0, 0), (0, 300, 0, 300));
        assert_eq!(cleanable(&log, 200, 0), (200, 300, 200, 100));
        log.stable_offset = 250;
        assert_eq!(cleanable(&log, 100, 0), (100, 200, 100, 100));
        log.stable_offset = 20;
        assert!(!Cleanable::of(&log, 0, 0, 0).has_work());
        assert_eq!(cleanable(&log, 200, 0), (200, 0, 200, 0));
    }

    #[test]
    fn segment_in_which_the_clean_part_ends_is_dirty() {
        assert_eq!(cleanable(&summary(&[0, 0, 0, 0]), 150, 0), (150, 300, 100, 200));
        assert_eq!(Cleanable::of(&summary(&[0, 0, 0, 0]), 150, 0, 0).dirty_ratio(), 2.0 / 3.0);
    }

    #[test]
    fn checkpoint_outside_the_log_is_ignored() {
        let mut log = summary(&[0, 0, 0]);
        assert_eq!(cleanable(&log, 301, 0).0, 0);
        log.start_offset = 120;
        assert_eq!(cleanable(&log, 100, 0), (120, 200, 100, 100));
    }

    #[test]
    fn dirty_segments_wait_for_the_minimum_lag() {
        let log = summary(&[100, 990, 100, 0]);
        assert_eq!(cleanable(&log, 0, 10).1, 300);
        assert_eq!(cleanable(&log, 0, 11).1, 100);
        assert_eq!(cleanable(&log, 200, 11).1, 300);
        assert_eq!(
            Cleanable::of(&CompactionSummary { segments: Vec::new(), ..log }, 7, 0, 0),
            Cleanable::default()
        );
    }

    #[test]
    fn adjacent_segments_are_grouped_while_they_fit() {
        let bounds = |sources: &[SourceSegment], bytes| -> Vec<(usize, usize)> {
            groups(sources, bytes).into_iter().map(|group| (group.start, group.end)).collect()
        };
        let source = |base_offset, bytes, next_offset| SourceSegment { base_offset, bytes, next_offset };
        let sources = [source(0, 40, 10), source(10, 40, 20), source(20, 40, 30), source(30, 200, 40)];
        assert_eq!(bounds(&sources, 100), [(0, 2), (2, 3), (3, 4)]);
        assert_eq!(bounds(&sources, 1000), [(0, 4)]);
        let distant = [source(0, 1, 10), source(10, 1, 1 << 31), source(1 << 31, 1, 1 << 32)];
        assert_eq!(bounds(&distant, 100), [(0, 2), (2, 3)]);
        assert_eq!(bounds(&[], 100), []);
    }
}
