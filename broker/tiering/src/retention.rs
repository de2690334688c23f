//! Decides how far `retention.ms` and `retention.bytes` move the start of a tiered log, and which remote
//! segments are obsolete. Retention never passes a record that has not been copied.

use std::sync::Arc;

use storage::log::SegmentInfo;
use storage::retention::{Limits, deletable_segments};

use crate::leader_log::LeaderLog;
use crate::metadata::Extent;
use crate::segment::{RemoteSegment, SegmentState};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The limits cover both tiers.
    Retain(Limits),
    /// Tiering was disabled with `remote.log.delete.on.disable`.
    DeleteAll,
}

/// What a leader has to do, in this order.
#[derive(Clone, Debug)]
pub struct Plan {
    pub start_offset: i64,
    pub obsolete: Vec<Arc<RemoteSegment>>,
}

/// Visits every remote segment.
pub fn plan(mut log: LeaderLog, policy: Policy, now_ms: i64) -> Plan {
    let Policy::Retain(limits) = policy else {
        return Plan { start_offset: log.start_offset, obsolete: log.remote.segments().cloned().collect() };
    };
    if limits != Limits::default() && !log.has_lost_epochs() {
        log.start_offset = retained_start(&log, &limits, now_ms);
    }
    let is_expired = |it: &RemoteSegment| limits.ms.is_some_and(|ms| now_ms.saturating_sub(time_of(it)) > ms);
    let is_obsolete = |segment: &&Arc<RemoteSegment>| match (segment.state, Extent::of(segment, &log.history))
    {
        (SegmentState::DeleteStarted, _) => true,
        (SegmentState::CopyFinished, Some(extent)) => extent.end_offset <= log.start_offset,
        // A deposed leader may finish its copy at any moment, after which replicas delete their files.
        (_, Some(_)) => is_redundant(&log, segment),
        // Another unclean election may return to this branch, whose replicas have deleted their files.
        (SegmentState::CopyFinished, None) => {
            (segment.last_offset < log.start_offset || is_expired(segment))
                && !is_of_later_leader(&log, segment)
        }
        (_, None) => is_redundant(&log, segment) || is_expired(segment) && !is_of_later_leader(&log, segment),
    };
    Plan {
        start_offset: log.start_offset,
        obsolete: log.remote.segments().filter(is_obsolete).cloned().collect(),
    }
}

/// For a segment that is no finished copy of this log: whether each of its offsets is in one, or is deleted.
pub fn is_redundant(log: &LeaderLog, segment: &RemoteSegment) -> bool {
    !is_of_later_leader(log, segment) && log.is_copied(segment.start_offset..segment.last_offset + 1)
}

fn is_of_later_leader(log: &LeaderLog, segment: &RemoteSegment) -> bool {
    segment.epochs.iter().any(|it| it.epoch > log.leader_epoch)
}

/// Applies the rules of a local log to the remote segments, followed by the local ones that they lack.
fn retained_start(log: &LeaderLog, limits: &Limits, now_ms: i64) -> i64 {
    let local_start = log.local.first().map_or(i64::MAX, |first| first.base_offset);
    let (mut segments, mut copied_end) = (Vec::new(), log.start_offset);
    for Extent { segment, end_offset } in log.remote.extents(log.start_offset, &log.history) {
        if segment.start_offset > copied_end.max(local_start) {
            // The gap is yet to be copied.
            break;
        }
        let whole = SegmentInfo {
            base_offset: segment.start_offset,
            next_offset: segment.last_offset + 1,
            bytes: u32::try_from(segment.bytes).unwrap_or(u32::MAX),
            max_timestamp: time_of(segment),
            is_active: false,
        };
        segments.push(part_of(whole, copied_end, end_offset));
        copied_end = end_offset;
    }
    let uncopied = log.local.iter().filter(|it| it.next_offset > copied_end);
    segments.extend(uncopied.map(|it| part_of(*it, copied_end, it.next_offset)));
    deletable_segments(&segments, log.start_offset, copied_end.min(log.stable_offset), limits, now_ms)
        .start_offset
}

/// Estimates the size of some of a segment's offsets, so that overlapping segments do not count twice.
fn part_of(segment: SegmentInfo, from: i64, next_offset: i64) -> SegmentInfo {
    let base_offset = segment.base_offset.max(from);
    let (offsets, all) = (next_offset - base_offset, (segment.next_offset - segment.base_offset).max(1));
    let bytes = (i128::from(segment.bytes) * i128::from(offsets) / i128::from(all)) as u32;
    SegmentInfo { base_offset, next_offset, bytes, ..segment }
}

/// A segment without timestamps ages from the time of its copy.
fn time_of(segment: &RemoteSegment) -> i64 {
    if segment.max_timestamp_ms < 0 { segment.event_ms } else { segment.max_timestamp_ms }
}

#[cfg(test)]
mod tests {
    use SegmentState::{CopyFinished, CopyStarted, DeleteStarted};

    use super::*;
    use crate::leader_log::tests::{history, log, segment};

    const FOREVER: Policy = Policy::Retain(Limits { ms: None, bytes: None });
    const NOW_MS: i64 = 1000;

    fn bytes(bytes: u64) -> Policy {
        Policy::Retain(Limits { ms: None, bytes: Some(bytes) })
    }

    fn since(timestamp_ms: i64) -> Policy {
        Policy::Retain(Limits { ms: Some(NOW_MS - timestamp_ms), bytes: None })
    }

    /// `obsolete` has the segments' start offsets.
    #[track_caller]
    fn check(log: &LeaderLog, policy: Policy, start_offset: i64, obsolete: &[i64]) {
        let plan = plan(log.clone(), policy, NOW_MS);
        let starts: Vec<_> = plan.obsolete.iter().map(|it| it.start_offset).collect();
        assert_eq!((plan.start_offset, starts.as_slice()), (start_offset, obsolete));
    }

    #[test]
    fn limits_cover_both_tiers_and_stop_at_the_last_copy() {
        let log = log(&[0, 10, 20, 30], &[20, 30, 40, 45]);
        check(&log, FOREVER, 0, &[]);
        check(&log, bytes(36), 0, &[]);
        check(&log, bytes(35), 10, &[0]);
        check(&log, bytes(0), 30, &[0, 10, 20]);
        check(&log, since(19), 10, &[0]);
        check(&log, since(500), 30, &[0, 10, 20]);
        check(&log, Policy::DeleteAll, 0, &[0, 10, 20]);
        check(&LeaderLog { stable_offset: 25, ..log.clone() }, bytes(0), 20, &[0, 10]);
        check(&LeaderLog { start_offset: 19, ..log }, FOREVER, 19, &[0]);
    }

    #[test]
    fn overlapping_copies_count_once() {
        let mut log = log(&[0, 10, 20], &[15, 30, 40]);
        log.remote.insert(segment(5..25, 0, CopyFinished)).unwrap();
        check(&log, bytes(31), 0, &[]);
        check(&log, bytes(20), 20, &[0, 10]);
    }

    #[test]
    fn retention_passes_only_the_gaps_that_cannot_be_copied() {
        check(&log(&[10, 20], &[0, 10, 20, 25]), bytes(0), 0, &[]);
        check(&log(&[10, 20], &[20, 25]), bytes(0), 20, &[10]);
    }

    #[test]
    fn young_segment_keeps_its_successors() {
        let mut log = log(&[10, 20], &[20, 25]);
        let undated =
            RemoteSegment { max_timestamp_ms: -1, event_ms: 900, ..segment(0..10, 0, CopyFinished) };
        log.remote.insert(undated).unwrap();
        check(&log, since(900), 0, &[]);
        check(&log, since(901), 20, &[0, 10]);
    }

    #[test]
    fn unfinished_copy_stays_until_it_is_replaced() {
        let mut log = log(&[0, 10], &[10, 20, 35]);
        log.remote.insert(segment(5..15, 0, CopyStarted)).unwrap();
        log.remote.insert(segment(20..30, 0, DeleteStarted)).unwrap();
        check(&log, FOREVER, 0, &[20]);
        log.remote.insert(segment(10..20, 0, CopyFinished)).unwrap();
        check(&log, FOREVER, 0, &[5, 20]);
    }

    #[test]
    fn abandoned_branch_stays_until_it_expires() {
        let history = history(&[(0, 0), (1, 15)]);
        let mut log = LeaderLog { leader_epoch: 1, history, ..log(&[0, 10, 20, 30, 40], &[15, 35, 36]) };
        check(&log, FOREVER, 0, &[]);
        check(&log, bytes(36), 0, &[]);
        check(&log, since(500), 15, &[0, 10, 20, 30]);
        log.remote.insert(segment(15..35, 1, CopyFinished)).unwrap();
        check(&log, FOREVER, 0, &[]);
        check(&LeaderLog { start_offset: 30, ..log }, FOREVER, 30, &[0, 10, 20]);
    }

    #[test]
    fn deposed_leader_keeps_the_copies_of_its_successor() {
        let mut log = log(&[0, 10, 20], &[20, 25]);
        log.remote.insert(segment(5..15, 1, CopyFinished)).unwrap();
        check(&log, since(500), 20, &[0, 10]);
    }

    #[test]
    fn lost_epochs_suspend_retention() {
        let log = LeaderLog { history: history(&[(0, 20)]), ..log(&[0, 10, 20, 30], &[20, 30, 35]) };
        check(&log, bytes(5), 0, &[]);
    }
}
