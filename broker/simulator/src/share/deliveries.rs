//! Everything that the workers of the share group have observed, and its guarantees:
//!
//! - Every committed record is delivered until a worker settles it, and no other record is delivered.
//! - No record is held by two workers at once.
//! - No record is delivered after a confirmed accept or reject, and a confirmed release is counted.
//!
//! Kafka: locks are only in the leader's memory, so they end when a later leader delivers the record. From
//! then on, the former leader must not deliver it.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use super::session::{ACCEPT, Partition, REJECT, RELEASE};
use crate::history::Value;
use crate::ledger::Entry;

/// High enough that a worker tries to settle every record before the broker archives it.
pub(super) const DELIVERY_LIMIT: i16 = 25;

/// A partition and an offset.
pub(super) type RecordId = (Partition, i64);

#[derive(Default)]
pub(super) struct Deliveries(RefCell<BTreeMap<RecordId, RecordHistory>>);

#[derive(Debug, Default)]
struct RecordHistory {
    deliveries: Vec<Delivery>,
    holds: Vec<Hold>,
    /// The types of the acknowledgements that may have taken effect.
    attempts: Vec<i8>,
    confirmations: Vec<Confirmation>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    /// When the fetch was sent.
    pub(super) requested_ns: u64,
    /// `None` for a transaction marker.
    pub(super) value: Option<Value>,
    pub(super) count: i16,
}

/// A time during which a worker's lock, its session and the leader epoch were all provably intact.
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) member_id: String,
    pub(super) leader_epoch: i32,
    /// When the fetch was sent.
    pub(super) requested_ns: u64,
    pub(super) during_ns: Range<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmation {
    pub(super) received_ns: u64,
    pub(super) acknowledge_type: i8,
    /// The count of the acknowledged delivery.
    pub(super) count: i16,
}

impl Deliveries {
    pub(super) fn observe_delivery(&self, record: RecordId, delivery: Delivery) {
        assert!(
            (1..=DELIVERY_LIMIT).contains(&delivery.count),
            "{record:?} has an invalid count: {delivery:?}"
        );
        self.with(record, |history| {
            history.confirmations.iter().for_each(|it| it.check(record, &delivery));
            history.deliveries.push(delivery);
        });
    }

    pub(super) fn observe_hold(&self, record: RecordId, hold: Hold) {
        self.with(record, |history| {
            let other = history.holds.iter().find(|it| it.conflicts_with(&hold));
            assert!(other.is_none(), "{record:?} was held twice at once: {hold:?}, {other:?}");
            history.holds.push(hold);
        });
    }

    pub(super) fn observe_attempt(&self, record: RecordId, acknowledge_type: i8) {
        self.with(record, |history| history.attempts.push(acknowledge_type));
    }

    pub(super) fn observe_confirmation(&self, record: RecordId, confirmation: Confirmation) {
        self.with(record, |history| {
            history.deliveries.iter().for_each(|it| confirmation.check(record, it));
            history.confirmations.push(confirmation);
        });
    }

    /// Compares the deliveries of a partition that has no lag with its committed records.
    pub(super) fn check(&self, partition: Partition, log: &[Entry]) {
        for &(offset, _) in log {
            self.with((partition, offset), |history| {
                let is_settled = history.attempts.iter().any(|it| [ACCEPT, REJECT].contains(it));
                assert!(is_settled, "offset {offset} of {partition:?} was dropped unsettled: {history:?}");
            });
        }
        for ((_, offset), history) in self.0.borrow().range((partition, 0)..(partition, i64::MAX)) {
            for value in history.deliveries.iter().filter_map(|it| it.value) {
                let is_committed = log.binary_search(&(*offset, value)).is_ok();
                assert!(
                    is_committed,
                    "{value:?} was delivered, but is not committed at {offset} of {partition:?}"
                );
            }
        }
    }

    pub(super) fn check_dead_letter(&self, record: RecordId, count: i16) {
        self.with(record, |history| {
            let is_dead = history.attempts.contains(&REJECT) || count == DELIVERY_LIMIT;
            assert!(is_dead, "{record:?} has a dead letter for no reason: {history:?}");
        });
    }

    fn with(&self, record: RecordId, visit: impl FnOnce(&mut RecordHistory)) {
        visit(self.0.borrow_mut().entry(record).or_default());
    }
}

impl Hold {
    fn conflicts_with(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.during_ns, &other.during_ns);
        match self.leader_epoch.cmp(&other.leader_epoch) {
            Ordering::Less => self.requested_ns >= theirs.start,
            Ordering::Equal => {
                self.member_id != other.member_id && ours.start.max(theirs.start) < ours.end.min(theirs.end)
            }
            Ordering::Greater => other.conflicts_with(self),
        }
    }
}

impl Confirmation {
    fn check(&self, record: RecordId, delivery: &Delivery) {
        if delivery.requested_ns < self.received_ns {
            return;
        }
        assert!(self.acknowledge_type == RELEASE, "{record:?} came again after {self:?}: {delivery:?}");
        assert!(delivery.count > self.count, "{record:?} lost its count after {self:?}: {delivery:?}");
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    const RECORD: RecordId = ((Uuid::ZERO, 0), 4);
    const VALUE: Value = Value { producer: 1, number: 2 };

    fn delivery(requested_ns: u64) -> Delivery {
        Delivery { requested_ns, value: Some(VALUE), count: 1 }
    }

    fn hold(member_id: &str, leader_epoch: i32, during_ns: Range<u64>) -> Hold {
        Hold { member_id: member_id.to_owned(), leader_epoch, requested_ns: during_ns.start, during_ns }
    }

    /// The record was delivered in epoch 5, and its acknowledgement confirmed at time 30.
    fn acknowledged(acknowledge_type: i8) -> Deliveries {
        let (deliveries, first) = (Deliveries::default(), delivery(0));
        deliveries.observe_delivery(RECORD, first);
        deliveries.observe_hold(RECORD, hold("a", 5, 10..20));
        deliveries.observe_attempt(RECORD, acknowledge_type);
        let confirmation = Confirmation { received_ns: 30, acknowledge_type, count: first.count };
        deliveries.observe_confirmation(RECORD, confirmation);
        deliveries
    }

    #[test]
    fn earlier_fetches_and_earlier_locks_are_allowed() {
        let deliveries = acknowledged(ACCEPT);
        deliveries.observe_delivery(RECORD, delivery(29));
        deliveries.observe_hold(RECORD, hold("b", 4, 0..20));
        deliveries.observe_hold(RECORD, hold("b", 5, 5..10));
        deliveries.check(RECORD.0, &[(4, VALUE)]);
    }

    #[test]
    #[should_panic(expected = "came again")]
    fn a_delivery_after_an_accept_is_detected() {
        acknowledged(ACCEPT).observe_delivery(RECORD, delivery(40));
    }

    #[test]
    #[should_panic(expected = "lost its count")]
    fn an_uncounted_release_is_detected() {
        acknowledged(RELEASE).observe_delivery(RECORD, delivery(40));
    }

    #[test]
    #[should_panic(expected = "held twice at once")]
    fn a_second_holder_is_detected() {
        acknowledged(ACCEPT).observe_hold(RECORD, hold("b", 5, 19..25));
    }

    #[test]
    #[should_panic(expected = "held twice at once")]
    fn a_lock_from_a_deposed_leader_is_detected() {
        acknowledged(ACCEPT).observe_hold(RECORD, hold("b", 4, 11..25));
    }

    #[test]
    #[should_panic(expected = "dropped unsettled")]
    fn a_dropped_record_is_detected() {
        acknowledged(RELEASE).check(RECORD.0, &[(4, VALUE)]);
    }

    #[test]
    #[should_panic(expected = "is not committed")]
    fn a_delivered_aborted_record_is_detected() {
        acknowledged(ACCEPT).check(RECORD.0, &[]);
    }

    #[test]
    #[should_panic(expected = "dead letter for no reason")]
    fn a_dead_letter_of_an_accepted_record_is_detected() {
        acknowledged(ACCEPT).check_dead_letter(RECORD, 1);
    }
}
