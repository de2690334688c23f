//! How much of a remote segment belongs to a replica's log.

use std::sync::Arc;

use storage::leader_epochs::LeaderEpochs;

use crate::segment::RemoteSegment;

/// The records from a segment's start up to `end_offset`, which are in a replica's epoch history.
///
/// That is the whole segment, unless an unclean election truncated the log inside it. The records from
/// `end_offset` on were then replaced and must not be served, but those before may have no other copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent<'a> {
    pub segment: &'a Arc<RemoteSegment>,
    /// Exclusive.
    pub end_offset: i64,
}

impl<'a> Extent<'a> {
    /// Returns `None` if the segment has diverged from `history`, or ends before that starts. The latest
    /// epoch of `history` is taken to have no end.
    pub fn of(segment: &'a Arc<RemoteSegment>, history: &LeaderEpochs) -> Option<Self> {
        Some(Self { segment, end_offset: Self::end_in(segment, history)? })
    }

    pub(crate) fn end_in(segment: &RemoteSegment, history: &LeaderEpochs) -> Option<i64> {
        // Two logs that have the same epoch at an offset are identical up to there.
        let (entries, mut epoch_end) = (history.entries(), segment.last_offset.saturating_add(1));
        for epoch in segment.epochs.iter().rev() {
            if let Ok(at) = entries.binary_search_by_key(&epoch.epoch, |entry| entry.epoch) {
                let start_offset = entries[at].start_offset.max(epoch.start_offset).max(segment.start_offset);
                let end_offset = entries.get(at + 1).map_or(i64::MAX, |it| it.start_offset).min(epoch_end);
                if start_offset < end_offset {
                    return Some(end_offset);
                }
            }
            epoch_end = epoch_end.min(epoch.start_offset);
        }
        None
    }

    /// Only then does the segment's producer snapshot describe the log.
    pub fn is_whole(&self) -> bool {
        self.end_offset > self.segment.last_offset
    }
}
