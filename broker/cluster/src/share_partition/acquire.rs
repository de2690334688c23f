//! Chooses and locks the records that a fetch delivers.

use std::ops::Range;

use super::SharePartition;
use super::window::{Record, SessionId, Span, State};
use crate::group_settings::ShareGroupConfig;
use crate::machine::Uptime;

/// How far a batch may reach beyond the window. With the window's size, this bounds a write of the state.
const OVERSHOOT_MAX: i64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// The last batch is acquired to its end, even beyond the limits.
    BatchOptimized,
    RecordLimit,
}

impl AcquireMode {
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::BatchOptimized),
            1 => Some(Self::RecordLimit),
            _ => None,
        }
    }
}

/// How much a consumer wants.
#[derive(Clone, Copy, Debug)]
pub struct AcquireLimits {
    pub mode: AcquireMode,
    pub records_max: i64,
    /// Once a range has this many offsets, the next batch starts another.
    pub range_len: i64,
}

/// A record batch that was read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub offsets: Range<i64>,
    /// It has nothing to deliver: compaction has emptied it, or it is aborted under `read_committed`.
    pub is_skipped: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

impl SharePartition {
    /// The part of the log that holds the next `records_max` deliverable offsets. It may be beyond the log's
    /// end. `None` if the window is full, or the start offset is not stored yet.
    pub fn next_read(&self, records_max: i64, config: &ShareGroupConfig) -> Option<Range<i64>> {
        if !self.is_start_stored() {
            return None;
        }
        let (limit, mut left, mut read) = (self.window_limit(config), records_max, None::<Range<i64>>);
        for span in self.available(self.window.start()..i64::MAX) {
            let end = if span.record.count == 0 { span.end.min(limit) } else { span.end };
            let len = left.min(end - span.start);
            if len > 0 {
                read.get_or_insert(span.offsets()).end = span.start + len;
                left -= len;
            }
            if left <= 0 || end < span.end {
                break;
            }
        }
        read
    }

    /// Whether the first available record has only its last delivery left.
    pub fn is_last_delivery_next(&self, config: &ShareGroupConfig) -> bool {
        let first = self.available(self.window.start()..self.window.end()).next();
        first.is_some_and(|span| is_last_delivery(span.record, config.delivery_count_limit))
    }

    /// Locks available records of `batches`, lowest offsets first. These are consecutive batches of the log,
    /// read from the offset `from`. Offsets that they show to be aborted or compacted away are archived.
    pub fn acquire(
        &mut self,
        session: SessionId,
        read: (i64, &[LogBatch]),
        limits: AcquireLimits,
        now: Uptime,
        config: &ShareGroupConfig,
    ) -> Vec<AcquiredRange> {
        self.acquire_selected(session, read, Selection::new(limits, config), now, config)
    }

    /// As [`Self::acquire`], for a response that has records of another partition. It takes no record at its
    /// last delivery, which has to be alone.
    pub fn acquire_more(
        &mut self,
        session: SessionId,
        read: (i64, &[LogBatch]),
        limits: AcquireLimits,
        now: Uptime,
        config: &ShareGroupConfig,
    ) -> Vec<AcquiredRange> {
        let selection = Selection { is_alone: false, ..Selection::new(limits, config) };
        self.acquire_selected(session, read, selection, now, config)
    }

    fn acquire_selected(
        &mut self,
        session: SessionId,
        (from, batches): (i64, &[LogBatch]),
        mut selection: Selection,
        now: Uptime,
        config: &ShareGroupConfig,
    ) -> Vec<AcquiredRange> {
        let Some(first) = batches.first().filter(|_| self.is_start_stored()) else { return Vec::new() };
        // Order: a gap at the start moves the window.
        self.archive_available(from..first.offsets.start);
        selection.window_limit = self.window_limit(config);
        let Selection { taken, skipped, .. } = self.select(batches, selection);
        assert!(
            taken.is_sorted_by(|a, b| a.offsets.end <= b.offsets.start),
            "ranges are ordered and disjoint"
        );
        for range in &taken {
            let (state, len) = (self.new_lock(session, now, config), range.offsets.end - range.offsets.start);
            self.window.update(range.offsets.clone(), |span| {
                assert_eq!(span.record.state, State::Available, "only available records are acquired");
                let first_range_len = if span.record.count == 0 { len } else { span.record.first_range_len };
                span.record = Record { state, count: range.delivery_count, first_range_len };
            });
            self.tally.deliveries += len.unsigned_abs();
            self.tally.redeliveries += if range.delivery_count > 1 { len.unsigned_abs() } else { 0 };
        }
        skipped.into_iter().for_each(|offsets| _ = self.archive_available(offsets));
        taken
    }

    fn select(&self, batches: &[LogBatch], mut selection: Selection) -> Selection {
        let (window_end, mut previous_end) = (self.window.end(), batches[0].offsets.start);
        for batch in batches {
            let gap = std::mem::replace(&mut previous_end, batch.offsets.end)..batch.offsets.start;
            if selection.left <= 0 || gap.start >= selection.window_limit.max(window_end) {
                break;
            }
            if batch.is_skipped {
                selection.skipped.push(gap.start..batch.offsets.end);
                continue;
            }
            if !gap.is_empty() && (gap.start < window_end || !selection.extend_over(&gap)) {
                selection.skipped.push(gap);
            }
            if !self.available(batch.offsets.clone()).all(|span| selection.take(span, batch)) {
                break;
            }
        }
        selection
    }

    fn available(&self, offsets: Range<i64>) -> impl Iterator<Item = Span> {
        self.window.overlapping(offsets).filter(|span| span.record.state == State::Available)
    }

    /// Returns the number of offsets archived.
    pub(super) fn archive_available(&mut self, offsets: Range<i64>) -> u64 {
        self.transition(offsets, |it| if it.state == State::Available { State::Archived } else { it.state })
    }

    /// No first delivery starts at or beyond this offset.
    fn window_limit(&self, config: &ShareGroupConfig) -> i64 {
        self.window.start().saturating_add(config.max_record_locks.into())
    }
}

/// The outcome of an acquisition, while it is being chosen.
struct Selection {
    limits: AcquireLimits,
    window_limit: i64,
    delivery_limit: i16,
    /// Whether the response has no records of other partitions.
    is_alone: bool,
    /// How many more offsets are wanted.
    left: i64,
    /// Set if the selection consists of suspects, to their delivery count.
    suspect_count: Option<i16>,
    taken: Vec<AcquiredRange>,
    /// Offsets without a record to deliver.
    skipped: Vec<Range<i64>>,
}

impl Selection {
    fn new(limits: AcquireLimits, config: &ShareGroupConfig) -> Self {
        Self {
            limits,
            window_limit: 0,
            delivery_limit: config.delivery_count_limit,
            is_alone: true,
            left: limits.records_max,
            suspect_count: None,
            taken: Vec::new(),
            skipped: Vec::new(),
        }
    }

    /// Adds as much of an available span as is allowed. Returns whether that is all of it.
    fn take(&mut self, span: Span, batch: &LogBatch) -> bool {
        if !self.is_alone && is_last_delivery(span.record, self.delivery_limit) {
            return false;
        }
        let quota = suspect_quota(span.record, self.delivery_limit);
        let suspect_count = quota.map(|_| span.record.count);
        if self.taken.is_empty() {
            (self.suspect_count, self.left) = (suspect_count, self.left.min(quota.unwrap_or(i64::MAX)));
        }
        let is_new = span.record.count == 0;
        if suspect_count != self.suspect_count || (is_new && span.start >= self.window_limit) {
            return false;
        }
        let is_exact = self.limits.mode == AcquireMode::RecordLimit || quota.is_some();
        let mut end = if is_exact { span.end.min(span.start.saturating_add(self.left)) } else { span.end };
        if is_new {
            end = end.min(self.window_limit.saturating_add(if is_exact { 0 } else { OVERSHOOT_MAX }));
        }
        if span.start < end {
            let may_split = !is_exact && span.start == batch.offsets.start;
            self.push(span.start..end, span.record.count.saturating_add(1), may_split);
        }
        end == span.end
    }

    fn push(&mut self, offsets: Range<i64>, delivery_count: i16, may_split: bool) {
        self.left -= offsets.end - offsets.start;
        let continues = |last: &&mut AcquiredRange| {
            let is_full = may_split && offsets.start - last.offsets.start >= self.limits.range_len;
            last.offsets.end == offsets.start && last.delivery_count == delivery_count && !is_full
        };
        match self.taken.last_mut().filter(continues) {
            Some(last) => last.offsets.end = offsets.end,
            None => self.taken.push(AcquiredRange { offsets, delivery_count }),
        }
    }

    /// Kafka: a gap between two batches of a first delivery is acquired with them, and the client reports it.
    fn extend_over(&mut self, gap: &Range<i64>) -> bool {
        let follows =
            self.taken.last().is_some_and(|it| it.offsets.end == gap.start && it.delivery_count == 1);
        let extends = follows && gap.end - gap.start < self.left && gap.end < self.window_limit;
        if extends {
            self.push(gap.clone(), 1, false);
        }
        extends
    }
}

/// A record is a suspect once half of its deliveries have failed: it or a neighbor may be crashing the
/// consumers. Suspects go out in ever smaller numbers, and alone at their last delivery, so that one bad
/// record does not get its neighbors discarded. Returns that number, for a suspect.
fn suspect_quota(record: Record, delivery_limit: i16) -> Option<i64> {
    if is_last_delivery(record, delivery_limit) {
        return Some(1);
    }
    let threshold = (delivery_limit - delivery_limit / 2).max(2);
    let halvings = u32::try_from(record.count - threshold).ok()? + 1;
    Some(record.first_range_len.checked_shr(halvings).unwrap_or(0).max(1))
}

/// Whether the record is discarded if its next delivery fails too.
fn is_last_delivery(record: Record, delivery_limit: i16) -> bool {
    record.count >= (delivery_limit - 1).max(1)
}
