//! Decides which segment of a log directory is checked next, and how fast.
//!
//! A pass visits the replicas in the order of their ids. A request for all of them adds them again, and the pass
//! continues from its position and wraps around, so that no series of requests keeps it from its end.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;

use super::progress_file::{Position, Progress};
use super::scrub::{Remainder, Step};
use crate::placement::PartitionId;

#[derive(Default)]
pub(super) struct Pass {
    progress: Progress,
    /// When the pass should end: 0 if it was requested, and `None` unless it is running.
    deadline_ns: Option<u64>,
    /// The time of a request for which the pass wraps around.
    restarted_ms: Option<i64>,
    replicas: BTreeMap<PartitionId, Replica>,
    /// The sum of their remainders.
    bytes: u64,
    named: VecDeque<PartitionId>,
    /// The replica whose step is running, unless that was cancelled.
    reading: Option<PartitionId>,
    was_interrupted: bool,
    /// How much more was read of the named replicas than of the others, since the deadline.
    lead_bytes: i64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    #[default]
    Periodic,
    Requested,
    /// A request has named its topic, so it goes first.
    Named,
}

#[derive(Default)]
struct Replica {
    left: Remainder,
    reason: Reason,
    /// It was requested again after its scrub had begun. Starting over at once, it might never reach its end.
    repeats: bool,
    /// It goes first because it was postponed, and counts as no request.
    is_retry: bool,
}

impl Pass {
    pub(super) fn new(progress: Progress) -> Self {
        Self { progress, ..Self::default() }
    }

    pub(super) fn progress(&self) -> Progress {
        self.progress
    }

    pub(super) fn is_running(&self) -> bool {
        self.deadline_ns.is_some()
    }

    /// False once the running step is cancelled.
    pub(super) fn is_reading(&self, id: PartitionId) -> bool {
        self.reading == Some(id)
    }

    /// Returns whether that adds to the requested scrubs of replicas.
    pub(super) fn add(&mut self, id: PartitionId, left: Remainder, reason: Reason) -> bool {
        let replica = self.replicas.entry(id).or_default();
        let before = replica.reason;
        replica.reason = before.max(reason);
        self.named.extend((reason == Reason::Named && before != reason).then_some(id));
        let has_begun = self.reading == Some(id) || replica.left.from_offset > 0;
        if has_begun && before.min(reason) > Reason::Periodic {
            return !replace(&mut replica.repeats, true);
        }
        let left = if before == Reason::Periodic { left } else { left.starting_at(0) };
        self.bytes = self.bytes + left.bytes - replace(&mut replica.left, left).bytes;
        self.reading.take_if(|it| *it == id);
        let was_retry = reason > Reason::Periodic && replace(&mut replica.is_retry, false);
        was_retry || before == Reason::Periodic && reason != before
    }

    /// Puts a postponed replica first. Returns false if a newer scrub of it was requested anyway.
    pub(super) fn retry(&mut self, id: PartitionId, left: Remainder) -> bool {
        let replica = self.replicas.entry(id).or_insert_with(|| {
            self.bytes += left.bytes;
            Replica { left, ..Replica::default() }
        });
        if replica.reason > Reason::Periodic {
            return false;
        }
        // A newer periodic pass knows a later end of the log.
        replica.left = replica.left.starting_at(replica.left.from_offset.min(left.from_offset));
        (replica.reason, replica.is_retry) = (Reason::Named, true);
        self.named.push_back(id);
        self.reading.take_if(|it| *it == id);
        true
    }

    /// Call once all replicas from `position` on were added. A request has the deadline 0.
    pub(super) fn begin(&mut self, position: Position, deadline_ns: u64, now_ms: i64) {
        // The clock may have been set back.
        self.progress.checked_since_ms = self.progress.checked_since_ms.min(now_ms);
        match (self.deadline_ns, deadline_ns) {
            (None, _) => self.progress.position = Some(position),
            (Some(_), 0) => self.restarted_ms = Some(position.started_ms),
            (Some(_), _) => return,
        }
        self.deadline_ns = Some(deadline_ns);
        self.advance();
    }

    /// Cancels the running step for the named replicas, but not twice in a row, or it might never end.
    pub(super) fn interrupt(&mut self) {
        let is_other = self.reading.is_some_and(|id| self.replicas[&id].reason != Reason::Named);
        if is_other && !self.named.is_empty() && !replace(&mut self.was_interrupted, true) {
            self.reading = None;
        }
    }

    /// The named replicas go first, but take only half of the reads from a pass that is past its deadline.
    pub(super) fn next_step(&mut self) -> Option<Step> {
        let next = self.position().map(|it| it.id);
        self.reading =
            self.named.front().copied().filter(|_| next.is_none() || self.lead_bytes <= 0).or(next);
        let (id, replica) = self.replicas.get_key_value(&self.reading?)?;
        Some(Step { id: *id, left: replica.left, is_requested: replica.reason > Reason::Periodic })
    }

    /// The rate that the running step needs, or `None` if it is cancelled.
    pub(super) fn byte_rate(&self, now_ns: u64) -> Option<u64> {
        self.reading?;
        let left_ns = self.deadline_ns.filter(|_| self.named.is_empty()).unwrap_or(0).saturating_sub(now_ns);
        Some(self.bytes.saturating_mul(1000).checked_div(left_ns / 1_000_000).unwrap_or(u64::MAX))
    }

    /// Ends the running step with what is `left` of its replica. Returns whether that ends a requested scrub of it.
    pub(super) fn end_step(&mut self, left: Option<Remainder>, now_ns: u64) -> bool {
        let Some(id) = self.reading.take() else { return false };
        let replica = self.replicas.get_mut(&id).expect("only the end of its step removes a replica");
        let (reason, is_retry, rest) = (replica.reason, replica.is_retry, left.unwrap_or_default());
        let read_bytes = replace(&mut replica.left, rest).bytes as i64 - rest.bytes as i64;
        self.bytes = self.bytes.saturating_sub_signed(read_bytes);
        let is_next = self.progress.position.is_some_and(|it| it.id == id) && self.deadline_ns.is_some();
        self.was_interrupted &= !is_next;
        self.lead_bytes += if is_next { -read_bytes.max(0) } else { read_bytes.max(0) };
        if left.is_none() {
            let repeats = replace(&mut replica.repeats, false);
            replica.is_retry = false;
            if reason == Reason::Named {
                self.named.remove(self.named.iter().position(|it| *it == id).expect("it is queued"));
                self.named.extend(repeats.then_some(id));
            }
            if !repeats {
                self.replicas.remove(&id);
            }
            self.progress.position.iter_mut().filter(|_| is_next).for_each(|it| it.id.index += 1);
        }
        if self.named.is_empty() || self.deadline_ns.is_none_or(|it| now_ns < it) {
            self.lead_bytes = 0;
        }
        self.advance();
        left.is_none() && reason > Reason::Periodic && !is_retry
    }

    fn position(&self) -> Option<Position> {
        self.progress.position.filter(|_| self.is_running())
    }

    /// Moves the position to the next replica that is left, or ends the pass.
    fn advance(&mut self) {
        while let Some(position) = self.position() {
            if let Some((&id, replica)) = self.replicas.range(position.id..).next() {
                self.progress.position =
                    Some(Position { id, from_offset: replica.left.from_offset, ..position });
                return;
            }
            let checked_since_ms = self.progress.checked_since_ms.max(position.started_ms);
            let position = self.restarted_ms.take().map(Position::first);
            self.progress = Progress { checked_since_ms, has_complete_pass: true, position };
            self.deadline_ns = position.and(self.deadline_ns);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_overtakes_a_periodic_scrub_but_not_a_request() {
        let id = |index| PartitionId { index, ..Position::first(0).id };
        let mut pass = Pass::default();
        pass.add(id(0), Remainder::default(), Reason::Requested);
        pass.add(id(1), Remainder::default().starting_at(9), Reason::Periodic);
        pass.begin(Position::first(0), u64::MAX, 0);
        assert!(!pass.retry(id(0), Remainder::default()));
        assert!(pass.retry(id(1), Remainder::default().starting_at(5)));
        let step = pass.next_step().unwrap();
        assert_eq!((step.id, step.left.from_offset), (id(1), 5));
        assert!(!pass.end_step(None, 0), "a retry is no request");
    }
}
