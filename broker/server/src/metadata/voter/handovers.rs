//! The active controller's side of a planned handover. Before it commits a decision that takes leaderships from
//! healthy brokers, it has them stop appending and lets their ISRs catch up.
//!
//! Controllers open no connections to brokers, so each broker keeps a PollHandovers request waiting. Brokers that
//! send none, such as Apache Kafka's, are not awaited. Safety does not depend on any of this.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::PollHandoversResponse;
use protocol::messages::poll_handovers_response::Handover;
use reactor::timeout::with_timeout;

use crate::promise::Notifier;

/// How long a leader waits for its ISR.
pub(crate) const CATCH_UP_MAX: Duration = Duration::from_millis(300);
/// How long the controller waits for a leader. All other decisions wait too.
pub(in crate::metadata) const RESPONSE_MAX: Duration =
    CATCH_UP_MAX.saturating_add(Duration::from_millis(200));
/// How long a leader holds appends if the controller does not commit its decision.
pub(crate) const HOLD_MAX: Duration = RESPONSE_MAX.saturating_mul(2);
/// How long a poll waits.
pub(crate) const POLL_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in crate::metadata) struct Handovers {
    /// The brokers that poll, unless they have missed two deadlines since.
    leaders: RefCell<BTreeMap<i32, Rc<Leader>>>,
    /// Notified when a broker polls.
    polls: Notifier,
}

#[derive(Default)]
struct Leader {
    /// What the next poll returns.
    due: Cell<Option<PollHandoversResponse>>,
    /// From when handovers are due until the poll after the one that returns them.
    is_catching_up: Cell<bool>,
    /// It has missed a deadline since its last poll. That alone does not cost it the next step's handover.
    is_late: Cell<bool>,
    /// The number of the latest poll. An earlier one may be on a dead connection.
    poll: Cell<u64>,
    changes: Notifier,
}

impl Handovers {
    /// Waits until these brokers are ready to hand over, or for a bounded time.
    pub(super) async fn prepare(&self, planned: BTreeMap<i32, Vec<Handover>>, metadata_end_offset: i64) {
        let mut awaited = Vec::new();
        for (id, handovers) in planned {
            let Some(leader) = self.leaders.borrow().get(&id).cloned() else { continue };
            leader.due.set(Some(PollHandoversResponse {
                metadata_end_offset,
                handovers,
                ..Default::default()
            }));
            leader.is_catching_up.set(true);
            leader.changes.notify_all();
            awaited.push((id, leader));
        }
        let are_ready = || awaited.iter().all(|(_, it)| !it.is_catching_up.get());
        with_timeout(RESPONSE_MAX, self.polls.until_true(are_ready)).await;
        for (broker, leader) in awaited.iter().filter(|(_, it)| it.is_catching_up.get()) {
            tracing::info!(broker, "changing leaders although a broker has not prepared for it in time");
            if leader.is_late.replace(true) {
                self.leaders.borrow_mut().remove(broker);
            }
        }
    }

    /// Records that the broker is ready for its last handovers, and waits for the next.
    pub(in crate::metadata) async fn poll(&self, broker: i32) -> PollHandoversResponse {
        let leader = self.leaders.borrow_mut().entry(broker).or_default().clone();
        let poll = leader.poll.get() + 1;
        leader.poll.set(poll);
        leader.is_late.set(false);
        leader.changes.notify_all();
        if let Some(due) = leader.due.take() {
            return due;
        }
        leader.is_catching_up.set(false);
        self.polls.notify_all();
        let outcome = || if leader.poll.get() == poll { leader.due.take().map(Some) } else { Some(None) };
        with_timeout(POLL_MAX, leader.changes.until(outcome)).await.flatten().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use reactor::Plan;
    use storage::disk::LocalFuture;

    use super::*;

    async fn miss_deadlines() {
        let handovers = Handovers::default();
        let step = || handovers.prepare(BTreeMap::from([(1, vec![Handover::default()])]), 0);
        let is_awaited = || step().now_or_never().is_none();
        assert!(!is_awaited(), "it has never polled");
        assert!(handovers.poll(1).now_or_never().is_none());
        step().await;
        assert!(is_awaited());
        step().await;
        assert!(!is_awaited());
    }

    #[test]
    fn a_broker_is_awaited_until_it_has_missed_two_deadlines() {
        let main = || -> LocalFuture<'static, ()> { Box::pin(miss_deadlines()) };
        let plan = Plan { pin: reactor::Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
