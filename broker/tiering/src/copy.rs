//! Decides which segments a leader copies.

use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;
use storage::log::SegmentInfo;

use crate::leader_log::LeaderLog;
use crate::segment::SegmentEpoch;

mod uncopied;

pub use uncopied::UncopiedSegments;

/// A segment is due once it reaches either lag, and at once if there is neither.
#[derive(Clone, Copy, Debug, Default)]
pub struct CopyLag {
    /// The age of its newest record.
    pub ms: Option<i64>,
    /// The size of the log after it.
    pub bytes: Option<u64>,
}

/// The local segments to copy, oldest first. They include those that fill a gap in the remote log, and those
/// that have to wait for the stable offset.
pub fn due_segments(log: &LeaderLog, lag: CopyLag, now_ms: i64) -> Vec<SegmentInfo> {
    let mut later_bytes: u64 = log.local.iter().map(|segment| u64::from(segment.bytes)).sum();
    let mut due = Vec::new();
    for segment in log.local.iter().take_while(|it| !it.is_active && it.next_offset <= log.sealed_offset) {
        later_bytes -= u64::from(segment.bytes);
        if log.is_copied(segment.base_offset..segment.next_offset) {
            continue;
        }
        if !lag.is_reached(now_ms.saturating_sub(segment.max_timestamp), later_bytes) {
            break;
        }
        due.push(*segment);
    }
    due
}

/// The epochs of `history` that have records in `segment`.
pub fn segment_epochs(history: &[EpochStart], segment: &SegmentInfo) -> Box<[SegmentEpoch]> {
    let mut epochs = LeaderEpochs::new(history.iter().copied());
    epochs.truncate_start(segment.base_offset);
    epochs.truncate_end(segment.next_offset);
    epochs
        .entries()
        .iter()
        .map(|it| SegmentEpoch { epoch: it.epoch, start_offset: it.start_offset })
        .collect()
}

impl CopyLag {
    fn is_reached(self, age_ms: i64, later_bytes: u64) -> bool {
        // One record from the future must not keep all later segments on the disk.
        self.ms.is_some_and(|ms| !(0..ms).contains(&age_ms))
            || self.bytes.map_or(self.ms.is_none(), |bytes| later_bytes >= bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader_log::tests::{history, log, segment};
    use crate::segment::SegmentState;

    const LOCAL: &[i64] = &[0, 10, 20, 30, 35];

    #[track_caller]
    fn check(log: &LeaderLog, expected: &[i64]) {
        let due = due_segments(log, CopyLag::default(), 0);
        assert_eq!(due.iter().map(|it| it.base_offset).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn sealed_segments_in_the_log_are_due() {
        check(&log(&[], LOCAL), &[0, 10, 20]);
        check(&LeaderLog { sealed_offset: 10, ..log(&[], LOCAL) }, &[0]);
        check(&LeaderLog { start_offset: 15, ..log(&[], LOCAL) }, &[10, 20]);
    }

    #[test]
    fn copies_with_other_boundaries_count_and_gaps_are_filled() {
        check(&log(&[0, 7, 15], LOCAL), &[10, 20]);
        check(&log(&[8, 22], LOCAL), &[0, 20]);
        check(&LeaderLog { start_offset: 8, ..log(&[8, 33], LOCAL) }, &[]);
    }

    #[test]
    fn unfinished_and_diverged_copies_do_not_count() {
        let mut unfinished = log(&[], LOCAL);
        unfinished.remote.insert(segment(0..10, 0, SegmentState::CopyStarted)).unwrap();
        unfinished.remote.insert(segment(10..20, 0, SegmentState::DeleteStarted)).unwrap();
        check(&unfinished, &[0, 10, 20]);
        check(&LeaderLog { history: history(&[(0, 0), (1, 20)]), ..log(&[0, 10, 25, 40], LOCAL) }, &[10, 20]);
    }

    #[test]
    fn either_lag_makes_a_segment_due() {
        let count = |ms, bytes, now_ms| due_segments(&log(&[], LOCAL), CopyLag { ms, bytes }, now_ms).len();
        assert_eq!(count(Some(0), Some(1000), 29), 3);
        assert_eq!(count(Some(100), None, 118), 1);
        assert_eq!(count(Some(100), None, 119), 2);
        assert_eq!(count(None, Some(16), 1000), 1);
        assert_eq!(count(Some(100), Some(15), 50), 2);
        assert_eq!(count(Some(100), None, 0), 3);
    }

    #[test]
    fn epochs_are_limited_to_the_segment() {
        let history = history(&[(0, 0), (1, 5), (3, 15), (4, 20)]);
        let epochs = segment_epochs(history.entries(), &log(&[], LOCAL).local[1]);
        assert_eq!(
            epochs.iter().map(|it| (it.epoch, it.start_offset)).collect::<Vec<_>>(),
            [(1, 10), (3, 15)]
        );
    }
}
