//! The remote segments of one partition.
//!
//! Segments may overlap or nest, because each leader copies its own files, and may belong to a branch of the
//! log that an unclean election abandoned. Lookups therefore take the replica's epoch history. They take
//! logarithmic time, plus a step for each overlapping, unfinished or abandoned segment that they pass.

use std::iter::successors;
use std::sync::Arc;

use protocol::ids::Uuid;
use rpds::RedBlackTreeMapSync as Map;
use storage::leader_epochs::LeaderEpochs;

use super::deletion_intent;
use super::extent::Extent;
use super::record::{Event, PartitionDeletion, SegmentUpdate};
use crate::segment::{RemoteSegment, SegmentState};

/// A segment's last offset and id.
type Key = (i64, Uuid);

/// A segment is dropped when its deletion has finished.
#[derive(Clone, Debug, Default)]
pub struct RemoteLog {
    segments: Map<Key, Arc<RemoteSegment>>,
    last_offsets: Map<Uuid, i64>,
    finished: Totals,
    /// No segment starts further before its last offset, which bounds the search for one that fills a gap.
    span_max: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub segments: u64,
    pub bytes: u64,
}

/// Why an event is ignored. Retries and deposed leaders cause all but `Malformed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the segment is unknown")]
    UnknownSegment,
    #[error("a segment cannot go from {from:?} to {to:?}")]
    Transition { from: SegmentState, to: SegmentState },
    /// The only case in which Kafka applies the event. See [`deletion_intent`].
    #[error("the event is for an earlier version of the segment")]
    Stale,
    #[error("the segment has an invalid state, offsets or leader epochs")]
    Malformed,
}

impl RemoteLog {
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    pub fn get(&self, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.segments.get(&(*self.last_offsets.get(&id)?, id))
    }

    /// The segments of every state and history, by last offset.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> + ExactSizeIterator {
        self.segments.iter().map(|(_, segment)| segment)
    }

    /// The copies with a pending [`deletion_intent`] that end at or after `offset`. They ascend, because of
    /// two with one start offset, Kafka reads the one that was updated last.
    pub fn pending_deletions(&self, offset: i64) -> impl Iterator<Item = &RemoteSegment> {
        let later = self.segments.range((offset, Uuid::ZERO)..).map(|(_, it)| &**it);
        later.filter(|it| deletion_intent::is_pending(it))
    }

    /// Counts the finished copies of every history, in constant time.
    pub fn totals(&self) -> Totals {
        self.finished
    }

    /// Every finished copy that has records of `history` at or after `offset`, by last offset.
    pub fn readable<'a>(&'a self, offset: i64, history: &LeaderEpochs) -> impl Iterator<Item = Extent<'a>> {
        let later = self.segments.range((offset, Uuid::ZERO)..);
        later.filter_map(|(_, it)| finished_extent(it, history)).filter(move |it| it.end_offset > offset)
    }

    /// A finished copy that contains `offset`. A whole one is preferred, and then the one that ends first.
    pub fn find(&self, offset: i64, history: &LeaderEpochs) -> Option<Extent<'_>> {
        self.find_from(offset, history).filter(|it| it.segment.start_offset <= offset)
    }

    /// Like [`Self::find`], but in a gap it returns the copy that starts next.
    pub fn find_from(&self, offset: i64, history: &LeaderEpochs) -> Option<Extent<'_>> {
        let rank = |it: &Extent<'_>| (it.segment.start_offset.max(offset), !it.is_whole());
        let mut candidates = self.readable(offset, history);
        let mut best = candidates.next()?;
        while rank(&best) != (offset, false) {
            match candidates.next().filter(|it| it.segment.last_offset - self.span_max <= rank(&best).0) {
                Some(next) if rank(&next) < rank(&best) => best = next,
                Some(_) => {}
                None => break,
            }
        }
        Some(best)
    }

    /// The copies that a reader passes from `offset` on. Each is to be read from its predecessor's end.
    pub fn extents<'a>(&'a self, offset: i64, history: &LeaderEpochs) -> impl Iterator<Item = Extent<'a>> {
        successors(self.find_from(offset, history), |it| self.find_from(it.end_offset, history))
    }

    /// The first offset from `offset` on that is in no finished copy of `history`.
    pub fn contiguous_end(&self, offset: i64, history: &LeaderEpochs) -> i64 {
        let extents = successors(self.find(offset, history), |it| self.find(it.end_offset, history));
        extents.last().map_or(offset, |it| it.end_offset)
    }

    /// The highest offset of `history` in a finished copy. It may be beyond the end of the replica's log.
    pub fn last_tiered_offset(&self, history: &LeaderEpochs) -> Option<i64> {
        let mut highest = None;
        for segment in self.segments().rev() {
            if Some(segment.last_offset) <= highest {
                break;
            }
            highest = highest.max(finished_extent(segment, history).map(|it| it.end_offset - 1));
        }
        highest
    }

    /// A rejected event changes nothing.
    pub fn apply(&mut self, event: Event) -> Result<(), Rejection> {
        match event {
            Event::Add(segment) if segment.state != SegmentState::CopyStarted => Err(Rejection::Malformed),
            Event::Add(segment) => {
                self.get(segment.id).map_or(Ok(()), |it| check_transition(it.state, segment.state))?;
                self.insert(segment)
            }
            Event::Update(update) => self.update(update),
            Event::DeletePartition(deletion) => {
                if deletion.state == PartitionDeletion::FINISHED {
                    *self = Self::default();
                }
                Ok(())
            }
        }
    }

    /// Adds or replaces a segment in any state, for a log that is not built from events.
    pub fn insert(&mut self, segment: RemoteSegment) -> Result<(), Rejection> {
        if !is_well_formed(&segment) {
            return Err(Rejection::Malformed);
        }
        self.remove(segment.id);
        let (key, segment) = ((segment.last_offset, segment.id), Arc::new(segment));
        match segment.state {
            SegmentState::DeleteFinished => return Ok(()),
            SegmentState::CopyFinished => {
                self.finished.segments += 1;
                self.finished.bytes = self.finished.bytes.wrapping_add(segment.bytes);
            }
            SegmentState::CopyStarted | SegmentState::DeleteStarted => {}
        }
        self.span_max = self.span_max.max(segment.last_offset - segment.start_offset);
        self.last_offsets.insert_mut(segment.id, segment.last_offset);
        self.segments.insert_mut(key, segment);
        Ok(())
    }

    fn update(&mut self, update: SegmentUpdate) -> Result<(), Rejection> {
        let segment = RemoteSegment::clone(self.get(update.id).ok_or(Rejection::UnknownSegment)?);
        check_transition(segment.state, update.state)?;
        if deletion_intent::is_stale(&segment, &update) {
            return Err(Rejection::Stale);
        }
        let SegmentUpdate { state, broker_id, event_ms, custom_metadata, .. } = update;
        self.insert(RemoteSegment { state, broker_id, event_ms, custom_metadata, ..segment })
    }

    /// Forgets a segment, whatever its state.
    pub fn remove(&mut self, id: Uuid) {
        let Some(segment) = self.get(id).cloned() else { return };
        if segment.state == SegmentState::CopyFinished {
            self.finished.segments -= 1;
            self.finished.bytes = self.finished.bytes.wrapping_sub(segment.bytes);
        }
        self.segments.remove_mut(&(segment.last_offset, id));
        self.last_offsets.remove_mut(&id);
    }
}

impl PartialEq for RemoteLog {
    fn eq(&self, other: &Self) -> bool {
        self.segments == other.segments
    }
}

impl Eq for RemoteLog {}

fn finished_extent<'a>(segment: &'a Arc<RemoteSegment>, history: &LeaderEpochs) -> Option<Extent<'a>> {
    Extent::of(segment, history).filter(|_| segment.state == SegmentState::CopyFinished)
}

fn check_transition(from: SegmentState, to: SegmentState) -> Result<(), Rejection> {
    let is_valid = match to {
        SegmentState::DeleteFinished => from == SegmentState::DeleteStarted,
        _ => from <= to,
    };
    if is_valid { Ok(()) } else { Err(Rejection::Transition { from, to }) }
}

fn is_well_formed(segment: &RemoteSegment) -> bool {
    (0..=segment.last_offset).contains(&segment.start_offset)
        && segment.last_offset < i64::MAX
        && !segment.epochs.is_empty()
        // Kafka: an epoch without records starts where its successor does.
        && segment.epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset)
}
