//! The appends that have to wait, because the log is not open yet, because the leader is handing over, or
//! because a batch is being validated on a helper thread or waits for the schema registry.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use protocol::records::produced::only_batch;

use super::{AppendFuture, ProducedRecords};
use crate::promise::{Assured, Promise, promise};

/// Producers have timed out and resent the batch by then, so without this limit the queue would only grow.
const VALIDATION_QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// The circumstances in which an append was queued.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) queued_ns: u64,
    pub(super) leader_epoch: i32,
    pub(super) was_log_open: bool,
    /// The core has tried to validate the batch, and given up.
    pub(super) needs_offload: bool,
}

/// One task works off the queue. An append stays in it until it has its result, so that no batch that arrives
/// meanwhile overtakes it.
#[derive(Default)]
pub(in crate::partition) struct AppendQueue(
    RefCell<VecDeque<(ProducedRecords, Arrival, Promise<AppendFuture>)>>,
);

impl AppendQueue {
    pub(in crate::partition) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(super) fn push(&self, produced: ProducedRecords, arrival: Arrival) -> Assured<AppendFuture> {
        let (promise, promised) = promise();
        self.0.borrow_mut().push_back((produced, arrival, promise));
        Assured(promised)
    }

    pub(super) fn first(&self) -> Option<(ProducedRecords, Arrival)> {
        self.0.borrow().front().map(|(produced, arrival, _)| (produced.clone(), *arrival))
    }

    /// Whether the oldest batch has waited for validation beyond its request's timeout, or that of the queue.
    pub(super) fn is_overdue(&self, now_ns: u64) -> bool {
        self.0.borrow().front().is_some_and(|(produced, arrival, _)| {
            let stale_ns = arrival.queued_ns + VALIDATION_QUEUE_TIMEOUT.as_nanos() as u64;
            arrival.was_log_open && now_ns >= produced.deadline_ns.min(stale_ns)
        })
    }

    pub(super) fn complete_first(&self, appended: AppendFuture) {
        let (_, _, promise) = self.0.borrow_mut().pop_front().expect("only one task dequeues");
        promise.fulfil(appended);
    }

    pub(in crate::partition) fn has_batch_of(&self, producer_id: i64) -> bool {
        self.0.borrow().iter().any(|(produced, ..)| {
            only_batch(&produced.records, produced.version).is_ok_and(|it| it.producer_id() == producer_id)
        })
    }
}
