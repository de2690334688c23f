//! The catalogue entry of one partition. These types define the file format, so any change needs a new
//! [`CATALOGUE_VERSION`](crate::format::CATALOGUE_VERSION).

use rkyv::{Archive, Deserialize, Serialize};

use crate::checkpoint::EpochStart;
use crate::compaction::CompactionSummary;
use crate::format::SEGMENT_BYTES_MAX;
use crate::producers::{Producer, Producers, Sequence};
use crate::segment::info::SegmentInfo;

/// No producer has this id. The stored layout of [`Entry`] has no field for the purpose.
pub(super) const OMITTED_PRODUCERS_ID: i64 = -1;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub topic: String,
    pub partition: i32,
    pub topic_id: [u8; 16],
    pub log_start_offset: i64,
    pub recovery: RecoveryPoint,
    /// The log was closed cleanly and has no data beyond the recovery point.
    pub is_clean: bool,
    /// Sorted by base offset; the last is the active segment. Empty if nothing was ever appended.
    pub segments: Vec<Segment>,
    /// Length of the active segment's file, including preallocated space.
    pub physical_bytes: u64,
    pub epochs: Vec<Epoch>,
    /// Producer state at the recovery point, so that recovery need not read anything below it. A log with
    /// many producers omits most, and its list then starts with the producer id -1. Its snapshots have them.
    pub producers: Vec<ProducerState>,
}

/// The point up to which the log is on stable storage and described by the rest of the entry.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryPoint {
    pub offset: i64,
    /// Byte position in the active segment.
    pub position: u32,
    /// The largest timestamp in the active segment below `position`, or -1 if there is none.
    pub max_timestamp: i64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    pub base_offset: i64,
    /// Size of the batches, excluding preallocated space.
    pub bytes: u32,
    /// One past the last offset.
    pub next_offset: i64,
    pub max_timestamp: i64,
    pub offset_of_max_timestamp: i64,
    pub first_timestamp: i64,
    pub offset_index_entries: u32,
    /// If the highest bit is set, the others are instead a checksum of the aborted index's entries.
    pub time_index_entries: u32,
    pub aborted_index_entries: u32,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch {
    pub epoch: i32,
    pub start_offset: i64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    pub producer_id: i64,
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    pub transaction_start: Option<i64>,
    pub batches: Vec<SavedBatch>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedBatch {
    pub last_sequence: i32,
    pub offset_delta: i32,
    pub last_offset: i64,
    pub timestamp: i64,
}

impl Entry {
    /// Describes an internal inconsistency, if there is one. The checksum detects corruption; this detects
    /// our own bugs.
    pub(super) fn find_inconsistency(&self) -> Option<&'static str> {
        let is_ordered = |pair: &[Segment]| pair[0].next_offset <= pair[1].base_offset;
        let is_valid = |segment: &Segment| {
            segment.base_offset >= 0
                && segment.next_offset >= segment.base_offset
                && u64::from(segment.bytes) <= SEGMENT_BYTES_MAX
        };
        let active = self.segments.last();
        let (first, end) =
            (active.map_or(0, |active| active.base_offset), active.map(|active| active.next_offset));
        if self.partition < 0 || self.topic.is_empty() || self.topic.contains('/') {
            Some("invalid topic name or partition number")
        } else if !self.segments.iter().all(is_valid) || !self.segments.windows(2).all(is_ordered) {
            Some("segments are invalid or do not follow each other")
        } else if self.log_start_offset < 0 || end.is_some_and(|end| self.log_start_offset > end) {
            Some("log start offset is outside the log")
        } else if end.is_some_and(|end| !(first..=end).contains(&self.recovery.offset)) {
            Some("recovery point is outside the active segment")
        } else if self.recovery.position > active.map_or(0, |active| active.bytes) {
            Some("recovery position is beyond the end of the active segment")
        } else {
            None
        }
    }

    /// The segments, as [`crate::log::Log::segments`] would return them.
    pub fn segment_infos(&self) -> impl Iterator<Item = SegmentInfo> {
        let last = self.segments.len().saturating_sub(1);
        self.segments.iter().enumerate().map(move |(at, segment)| SegmentInfo {
            base_offset: segment.base_offset,
            next_offset: segment.next_offset,
            bytes: segment.bytes,
            max_timestamp: segment.max_timestamp,
            is_active: at == last,
        })
    }

    /// The compaction summary that the log would return if it were open.
    pub fn compaction_summary(&self) -> CompactionSummary {
        let first_unstable = self.producers.iter().filter_map(|producer| producer.transaction_start).min();
        CompactionSummary {
            segments: self.segment_infos().collect(),
            start_offset: self.log_start_offset,
            stable_offset: first_unstable.unwrap_or(i64::MAX).min(self.recovery.offset),
        }
    }

    pub(crate) fn set_epochs(&mut self, epochs: &[EpochStart]) {
        let saved = |epoch: &EpochStart| Epoch { epoch: epoch.epoch, start_offset: epoch.start_offset };
        self.epochs = epochs.iter().map(saved).collect();
    }

    pub fn epochs(&self) -> impl Iterator<Item = EpochStart> {
        self.epochs.iter().map(|saved| EpochStart { epoch: saved.epoch, start_offset: saved.start_offset })
    }

    pub(crate) fn set_producers(&mut self, producers: &Producers) {
        self.producers = producers.iter().map(|(id, producer)| ProducerState::of(id, producer)).collect();
    }

    /// `listed` must include every producer with an open transaction.
    pub(crate) fn omit_producers_except<'a>(
        &mut self,
        listed: impl IntoIterator<Item = (i64, &'a Producer)>,
    ) {
        self.producers = vec![ProducerState::blank(OMITTED_PRODUCERS_ID)];
        self.producers.extend(listed.into_iter().map(|(id, producer)| ProducerState::of(id, producer)));
    }

    pub fn omits_producers(&self) -> bool {
        self.producers.first().is_some_and(|first| first.producer_id == OMITTED_PRODUCERS_ID)
    }

    /// The listed producers, with their full time to expire. They are few, so restarts cannot pile them up.
    pub(crate) fn producers_active_at(&self, now_ms: i64) -> Producers {
        let mut producers = self.producers();
        producers.reset_idle_times(now_ms);
        producers
    }

    /// The producers that the entry lists, without the id -1. If the log has more than 64, these may be only
    /// the recent writers and those with an open transaction. Open the log to get all.
    pub fn producers(&self) -> Producers {
        let mut producers = Producers::default();
        for saved in &self.producers[usize::from(self.omits_producers())..] {
            producers.restore(saved.producer_id, saved.producer());
        }
        producers
    }
}

impl Segment {
    /// Only an open segment has these fields. Its indexes may be incomplete or torn.
    pub(crate) fn was_open(&self) -> bool {
        self.first_timestamp != 0 || self.offset_index_entries > 0
    }
}

impl ProducerState {
    pub(super) fn blank(producer_id: i64) -> Self {
        Self::of(producer_id, &Producer::default())
    }

    fn of(producer_id: i64, producer: &Producer) -> Self {
        let saved = |batch: &Sequence| SavedBatch {
            last_sequence: batch.last_sequence,
            offset_delta: batch.offset_delta,
            last_offset: batch.last_offset,
            timestamp: batch.timestamp,
        };
        Self {
            producer_id,
            epoch: producer.epoch,
            coordinator_epoch: producer.coordinator_epoch,
            last_timestamp: producer.last_timestamp,
            transaction_start: producer.transaction_start,
            batches: producer.batches().iter().map(saved).collect(),
        }
    }

    fn producer(&self) -> Producer {
        let batches = self.batches.iter().map(|saved| Sequence {
            last_sequence: saved.last_sequence,
            offset_delta: saved.offset_delta,
            last_offset: saved.last_offset,
            timestamp: saved.timestamp,
        });
        Producer::saved(
            self.epoch,
            self.coordinator_epoch,
            self.last_timestamp,
            self.transaction_start,
            batches,
        )
    }
}
