//! Describes a log for the catalogue, entirely or as far as it has changed.

use std::collections::BTreeMap;

use super::recent_writers::RecentWriters;
use super::{Log, State};
use crate::catalogue::{self, Amendment, Entry, RecoveryPoint};
use crate::checkpoint::EpochStart;
use crate::producers::Producer;
use crate::segment::{OnDisk, Segment};

/// An entry lists up to this many producers, which spares most logs a snapshot's I/O and a replay.
const LISTED_PRODUCERS_MAX: usize = 64;

/// What a checkpoint of one open log was derived from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointMark {
    swaps: u64,
    start_offset: i64,
    first_offset: i64,
    /// Only a swap changes the segments below this offset.
    sealed_offset: i64,
    /// The fsynced part of the segment with the recovery point.
    last: catalogue::Segment,
    is_on_disk: bool,
    has_unsynced_deletions: bool,
    epochs: (usize, Option<EpochStart>),
    /// Their number, unless they are omitted.
    producers: Option<usize>,
}

impl Log {
    /// Returns a catalogue entry for the data that is on stable storage now. The entry is not clean, since a
    /// crash may follow. [`Self::maintain`] then saves the aborted transactions that the entry counts, and
    /// perhaps a producer snapshot; a crash before that only slows down the next open.
    ///
    /// With many producers, the entry [lists only some](Entry::producers()). [`Self::producers`] has all.
    pub fn checkpoint(&self) -> Entry {
        self.state.borrow_mut().start_checkpoint();
        self.entry(false, i64::MIN)
    }

    /// As [`Self::checkpoint`], but returns only what has changed since `mark`, and updates that.
    pub fn checkpoint_since(&self, mark: &mut Option<CheckpointMark>) -> Option<Amendment> {
        let now = self.state.borrow_mut().start_checkpoint();
        let from_offset = match mark.replace(now) {
            // The mark does not cover a rolled segment that is still being sealed.
            Some(before) if before == now && now.sealed_offset == now.last.base_offset => return None,
            Some(before) if before.swaps == now.swaps => before.sealed_offset,
            _ => i64::MIN,
        };
        Some(Amendment::new(now.first_offset, self.entry(false, from_offset)))
    }

    /// Leaves out the segments that start below `from_offset`, except for the last.
    pub(super) fn entry(&self, is_clean: bool, from_offset: i64) -> Entry {
        let mut state = self.state.borrow_mut();
        let mut entry = Entry {
            topic: self.dir.topic.clone(),
            partition: self.dir.partition,
            topic_id: self.dir.topic_id.0,
            log_start_offset: state.start.offset(),
            is_clean,
            ..Entry::default()
        };
        if !state.is_on_disk() {
            if state.deletions.has_unsynced() {
                // None of the log's data is known to be durable.
                entry.log_start_offset = 0;
            } else {
                entry.recovery.offset = state.start.local();
            }
            entry.set_epochs(state.epochs.entries());
            return entry;
        }
        state.describe_segments(&mut entry, from_offset);
        let offset = entry.recovery.offset;
        // The in-memory start offset may be beyond the data that survives a power loss.
        entry.log_start_offset = state.start.offset().min(offset);
        let epochs: Vec<EpochStart> =
            state.epochs.entries().iter().filter(|epoch| epoch.start_offset <= offset).copied().collect();
        entry.set_epochs(&epochs);
        if state.omits_producers(offset) {
            entry.omit_producers_except(state.listed_producers_at(offset));
        } else {
            entry.set_producers(&state.producers_at(offset));
        }
        entry
    }
}

impl State {
    /// Makes the maintenance due that follows a checkpoint.
    fn start_checkpoint(&mut self) -> CheckpointMark {
        self.active_mut().aborted = self.active().synced_aborted();
        if let Some(open) = &mut self.active_mut().open {
            open.aborted_due = open.indexes.aborted.entries().len();
        }
        let (last, producers) = (self.describe_segment(self.recovery_segment()), self.producers.len());
        if producers > LISTED_PRODUCERS_MAX {
            self.snapshots.plan(&last, producers);
        }
        CheckpointMark {
            swaps: self.activities.swap_count(),
            start_offset: self.start.offset(),
            first_offset: self.segments[0].base_offset,
            sealed_offset: self.segments[self.first_open].base_offset.min(last.base_offset),
            last,
            is_on_disk: self.is_on_disk(),
            has_unsynced_deletions: self.deletions.has_unsynced(),
            epochs: (self.epochs.entries().len(), self.epochs.entries().last().copied()),
            producers: (!self.omits_producers(last.next_offset)).then_some(producers),
        }
    }

    /// Producers stay in the entry until a snapshot replaces their deleted batches, as on a full disk.
    fn omits_producers(&self, offset: i64) -> bool {
        let first_kept = || self.segments[self.segment_of(self.start.local()).unwrap_or(0)].base_offset;
        self.producers.len() > LISTED_PRODUCERS_MAX && self.snapshots.covers(first_kept(), offset)
    }

    /// The recent writers and the producers with an open transaction, as they were at `offset`.
    fn listed_producers_at(&mut self, offset: i64) -> BTreeMap<i64, &Producer> {
        let (producers, end_offset) = (&self.producers, self.end.offset());
        let recent = &mut self.rare.get_or_insert_default().recent_writers;
        let recent = recent.get_or_insert_with(|| RecentWriters::of(producers, end_offset));
        recent.trim(producers, end_offset);
        let recent = recent.ids().iter().filter_map(|id| Some((*id, producers.get(*id)?)));
        let mut listed: BTreeMap<_, _> = recent.chain(producers.in_transaction()).collect();
        for undo in self.undo.iter().rev().take_while(|undo| undo.last_offset >= offset) {
            match &undo.before {
                Some(before) if before.transaction_start.is_some() || before.batches().len() > 1 => {
                    listed.insert(undo.producer_id, before)
                }
                _ => listed.remove(&undo.producer_id),
            };
        }
        listed
    }

    /// The index of the segment with the recovery point: the first that is not fully fsynced, or the last.
    pub(super) fn recovery_segment(&self) -> usize {
        let unsynced = self.segments[self.first_open..].iter().position(|segment| {
            segment.open.as_ref().is_some_and(|open| open.synced.end.position < segment.bytes)
        });
        let last = unsynced.map_or(self.segments.len() - 1, |at| self.first_open + at);
        // A segment without a file is omitted, unless it is the only record of where the log continues.
        let has_file = |segment: &Segment| {
            segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::NotCreated))
        };
        self.segments[..=last].iter().rposition(has_file).unwrap_or(0)
    }

    fn describe_segments(&self, entry: &mut Entry, from_offset: i64) {
        let last = self.recovery_segment();
        let from = self.segments[..last].partition_point(|segment| segment.base_offset < from_offset);
        entry.segments = (from..=last).map(|at| self.describe_segment(at)).collect();
        let catalogue::Segment { next_offset, bytes, max_timestamp, .. } = entry.segments[last - from];
        entry.recovery = RecoveryPoint { offset: next_offset, position: bytes, max_timestamp };
        let reserved = self.segments[last].open.as_ref().map_or(0, |open| open.preallocation.reserved);
        entry.physical_bytes = reserved.max(bytes.into());
    }

    pub(super) fn describe_segment(&self, at: usize) -> catalogue::Segment {
        self.segments[at].describe(self.segments.get(at + 1).map(|next| next.base_offset))
    }
}
