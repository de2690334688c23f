//! A two-phase deletion, for the copies of a topic whose tiering is disabled.
//!
//! Some of their records are still in the log. If tiering is enabled again, replicas rely on those copies
//! again, and a deletion that was delayed must not take effect. No timeout can ensure that, so:
//!
//! 1. The leader [declares](declare) its intent, and then confirms that tiering is still disabled.
//! 2. It [commits](commit) the deletion, which takes effect only while the intent is pending.
//!
//! A replica that catches up after tiering was enabled therefore sees every intent that may be committed, and
//! [cancels](cancel) it first. The order in the metadata topic decides between the two.
//!
//! All three are updates that Apache Kafka accepts. An intent and its commit have a broker id below -1, and
//! the segment's event time serves as a version.

use super::record::{Event, SegmentUpdate};
use crate::segment::RemoteSegment;
use crate::segment::SegmentState::{CopyFinished, DeleteStarted};

/// Broker `n` is written as `FLAGGED_ID_MAX - n`.
const FLAGGED_ID_MAX: i32 = -2;

/// The segment's broker id without the flag of an intent.
pub(crate) fn plain_broker_id(segment: &RemoteSegment) -> i32 {
    if is_pending(segment) { FLAGGED_ID_MAX - segment.broker_id } else { segment.broker_id }
}

pub(super) fn is_pending(segment: &RemoteSegment) -> bool {
    segment.state == CopyFinished && segment.broker_id <= FLAGGED_ID_MAX
}

/// Returns `None` if the intent is pending already, or if no replica can rely on the segment.
pub fn declare(segment: &RemoteSegment) -> Option<Event> {
    (segment.state == CopyFinished && !is_pending(segment))
        .then(|| Event::update(segment, CopyFinished, flagged_id(segment), segment.event_ms))
}

/// Returns `None` if the deletion has started already.
pub fn commit(segment: &RemoteSegment) -> Option<Event> {
    (segment.state < DeleteStarted)
        .then(|| Event::update(segment, DeleteStarted, flagged_id(segment), segment.event_ms))
}

/// Returns `None` if no intent is pending.
pub fn cancel(segment: &RemoteSegment) -> Option<Event> {
    let version = segment.event_ms.saturating_add(1);
    is_pending(segment).then(|| Event::update(segment, CopyFinished, plain_broker_id(segment), version))
}

/// Whether `update` was written for an earlier version of a finished copy.
pub(super) fn is_stale(segment: &RemoteSegment, update: &SegmentUpdate) -> bool {
    let is_flagged = update.broker_id <= FLAGGED_ID_MAX;
    match (segment.state, update.state, is_flagged) {
        (CopyFinished, CopyFinished, false) => update.event_ms <= segment.event_ms,
        (CopyFinished, CopyFinished, true) => update.event_ms != segment.event_ms,
        (CopyFinished, DeleteStarted, true) => update.event_ms != segment.event_ms || !is_pending(segment),
        _ => false,
    }
}

fn flagged_id(segment: &RemoteSegment) -> i32 {
    match segment.broker_id {
        id @ ..=FLAGGED_ID_MAX => id,
        id => FLAGGED_ID_MAX.saturating_sub(id.max(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader_log::tests::segment;
    use crate::metadata::RemoteLog;
    use crate::segment::SegmentState::CopyStarted;

    fn after(segment: &RemoteSegment, event: Option<Event>) -> RemoteSegment {
        let mut log = RemoteLog::default();
        log.insert(segment.clone()).unwrap();
        _ = log.apply(event.unwrap());
        RemoteSegment::clone(log.get(segment.id).unwrap())
    }

    #[test]
    fn the_first_of_commit_and_cancel_wins() {
        let copy = segment(0..10, 0, CopyFinished);
        let pending = after(&copy, declare(&copy));
        let deleted = after(&pending, commit(&copy));
        assert_eq!(after(&deleted, cancel(&pending)).state, DeleteStarted);

        let kept = after(&pending, cancel(&pending));
        assert_eq!(kept, RemoteSegment { event_ms: copy.event_ms + 1, ..copy.clone() });
        let pending_again = after(&kept, declare(&kept));
        let finish = Some(Event::update(&copy, CopyFinished, copy.broker_id, copy.event_ms));
        for delayed in [finish, declare(&copy), commit(&copy), cancel(&pending)] {
            assert_eq!(after(&kept, delayed.clone()), kept);
            assert_eq!(after(&pending_again, delayed), pending_again);
        }
        assert_eq!(after(&pending_again, commit(&kept)).state, DeleteStarted);
    }

    #[test]
    fn an_unfinished_copy_needs_an_intent_only_if_it_finishes() {
        let started = segment(0..10, 0, CopyStarted);
        assert_eq!(after(&started, commit(&started)).state, DeleteStarted);
        let finished = RemoteSegment { state: CopyFinished, ..started.clone() };
        assert_eq!(after(&finished, commit(&started)), finished);
    }
}
