//! A partition's two tiers as its leader sees them, from which it decides what to copy and to delete.

use std::ops::Range;

use storage::leader_epochs::LeaderEpochs;
use storage::log::SegmentInfo;

use crate::metadata::{Extent, RemoteLog};
use crate::segment::SegmentState;

#[derive(Clone, Debug)]
pub struct LeaderLog {
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// The records below are replicated, and in no open transaction.
    pub stable_offset: i64,
    /// The local segments below are sealed.
    pub sealed_offset: i64,
    /// Ends with `leader_epoch`.
    pub history: LeaderEpochs,
    pub local: Vec<SegmentInfo>,
    pub remote: RemoteLog,
}

impl LeaderLog {
    /// Whether finished copies hold all of `offsets` from the log start offset on. A copy whose end has
    /// diverged does not count, because no follower can start from it and Kafka does not read it.
    pub fn is_copied(&self, offsets: Range<i64>) -> bool {
        let mut offset = offsets.start.max(self.start_offset);
        while offset < offsets.end {
            match self.remote.find(offset, &self.history).filter(Extent::is_whole) {
                Some(extent) => offset = extent.end_offset,
                None => return false,
            }
        }
        true
    }

    /// Whether the history lacks the epochs of some remote records, as after the loss of its file. Their
    /// segments would be taken for those of another branch of the log.
    pub fn has_lost_epochs(&self) -> bool {
        let known_from = self.history.entries().first().map_or(i64::MAX, |first| first.start_offset);
        let unknown = self.start_offset..known_from.min(self.local_start_offset());
        let mut finished = self.remote.segments().filter(|it| it.state == SegmentState::CopyFinished);
        !unknown.is_empty() && finished.any(|it| unknown.contains(&it.last_offset))
    }

    /// The first offset that either tier has, if that is above the log start offset.
    pub fn leading_gap_end(&self) -> Option<i64> {
        let first = self.remote.find_from(self.start_offset, &self.history);
        let offset = first.map_or(i64::MAX, |it| it.segment.start_offset).min(self.local_start_offset());
        (offset > self.start_offset && !self.has_lost_epochs()).then_some(offset)
    }

    /// The epochs that a restore needs: those of the offsets that have, or may soon have, a copy. A later one
    /// would end the restored log where this leader started, even if it is only a backup that is being
    /// tested.
    pub fn stored_history(&self) -> LeaderEpochs {
        let listed_end = self.remote.segments().next_back().map_or(0, |last| last.last_offset + 1);
        let mut history = self.history.clone();
        history.truncate_end(self.sealed_offset.max(listed_end));
        history
    }

    pub fn end_offset(&self) -> i64 {
        self.local.last().map_or(self.stable_offset, |last| last.next_offset)
    }

    pub fn local_start_offset(&self) -> i64 {
        self.local.first().map_or(self.start_offset, |first| first.base_offset)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use protocol::ids::Uuid;
    use storage::checkpoint::EpochStart;

    use super::*;
    use crate::segment::{RemoteSegment, SegmentEpoch};

    pub(crate) fn history(epochs: &[(i32, i64)]) -> LeaderEpochs {
        LeaderEpochs::new(epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }))
    }

    /// Each record takes one byte, and has its offset as its timestamp.
    pub(crate) fn segment(offsets: Range<i64>, epoch: i32, state: SegmentState) -> RemoteSegment {
        RemoteSegment {
            id: Uuid::from_u64_pair(
                (offsets.start << 32 | offsets.end) as u64,
                4 * epoch as u64 + state as u64,
            ),
            state,
            start_offset: offsets.start,
            last_offset: offsets.end - 1,
            max_timestamp_ms: offsets.end - 1,
            bytes: (offsets.end - offsets.start) as u64,
            epochs: [SegmentEpoch { epoch, start_offset: offsets.start }].into(),
            is_txn_index_empty: true,
            broker_id: 1,
            event_ms: 0,
            custom_metadata: None,
        }
    }

    /// A log of epoch 0, from the boundaries of its finished copies and of its local segments.
    pub(crate) fn log(copied: &[i64], local: &[i64]) -> LeaderLog {
        let (mut remote, end_offset) = (RemoteLog::default(), local[local.len() - 1]);
        for pair in copied.windows(2) {
            remote.insert(segment(pair[0]..pair[1], 0, SegmentState::CopyFinished)).unwrap();
        }
        let info = |pair: &[i64]| SegmentInfo {
            base_offset: pair[0],
            next_offset: pair[1],
            bytes: (pair[1] - pair[0]) as u32,
            max_timestamp: pair[1] - 1,
            is_active: pair[1] == end_offset,
        };
        LeaderLog {
            leader_epoch: 0,
            start_offset: 0,
            stable_offset: end_offset,
            sealed_offset: local[local.len() - 2],
            history: history(&[(0, 0)]),
            local: local.windows(2).map(info).collect(),
            remote,
        }
    }

    #[test]
    fn leading_gap_ends_where_either_tier_starts() {
        assert_eq!(log(&[0, 20], &[20, 25]).leading_gap_end(), None);
        assert_eq!(log(&[10, 20], &[0, 25]).leading_gap_end(), None);
        assert_eq!(log(&[10, 20], &[20, 25]).leading_gap_end(), Some(10));
        assert_eq!(log(&[], &[20, 25]).leading_gap_end(), Some(20));
        assert_eq!(
            LeaderLog { history: history(&[(0, 20)]), ..log(&[0, 20], &[20, 25]) }.leading_gap_end(),
            None
        );
    }

    #[test]
    fn epochs_are_lost_only_if_a_copy_needs_them() {
        let with_history_from =
            |offset| LeaderLog { history: history(&[(0, offset)]), ..log(&[10, 20, 30], &[30, 35]) };
        assert!(with_history_from(30).has_lost_epochs());
        assert!(!with_history_from(10).has_lost_epochs());
        assert!(!LeaderLog { start_offset: 30, ..with_history_from(30) }.has_lost_epochs());
    }
}
