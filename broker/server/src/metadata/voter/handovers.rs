//! The active controller's side of a handover. Before it takes leaderships from brokers that run, it has them stop
//! acknowledging what their ISRs lack, and lets those catch up.
//!
//! Controllers open no connections to brokers, so each broker keeps a PollHandovers request waiting. Brokers that
//! send none, such as Apache Kafka's, are not awaited. Safety does not depend on any of this.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::poll_handovers_response::Handover;
use protocol::messages::{PollHandoversRequest, PollHandoversResponse};
use reactor::timeout::with_timeout;

use crate::promise::Notifier;

/// How long a leader waits for its ISR.
pub(crate) const CATCH_UP_MAX: Duration = Duration::from_millis(300);
/// How long the controller waits for a leader. All other decisions wait too.
pub(in crate::metadata) const RESPONSE_MAX: Duration =
    CATCH_UP_MAX.saturating_add(Duration::from_millis(200));
/// How long a leader holds appends if the controller does not commit its decision.
pub(crate) const HOLD_MAX: Duration = RESPONSE_MAX.saturating_mul(2);
/// How long the controller waits for a broker that it demotes. Nothing else waits, and writes continue. It is as long
/// as Kafka lets a follower lag.
pub(crate) const DEMOTION_MAX: Duration = Duration::from_secs(30);
/// How long a poll waits.
pub(crate) const POLL_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in crate::metadata) struct Handovers {
    leaders: RefCell<BTreeMap<i32, Rc<Leader>>>,
    /// Notified when a broker polls.
    polls: Notifier,
}

#[derive(Default)]
struct Leader {
    /// What the next poll returns.
    due: RefCell<Option<PollHandoversResponse>>,
    /// From when handovers are due until the poll after the one that returns them.
    is_catching_up: Cell<bool>,
    /// How many more deadlines it may miss before it has to poll again to be awaited.
    misses_left: Cell<u8>,
    demotion: Cell<Option<Demotion>>,
    /// The number of the latest poll. An earlier one may be on a dead connection.
    poll: Cell<u64>,
    changes: Notifier,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Demotion {
    Due,
    /// Every poll repeats it, until one says that the broker is prepared.
    Announced,
    Prepared,
}

/// One missed deadline does not cost a broker the next step's handover.
const MISSES_MAX: u8 = 2;

impl Handovers {
    /// Waits until these brokers are ready to hand over, or for a bounded time.
    pub(super) async fn prepare(&self, planned: BTreeMap<i32, Vec<Handover>>, metadata_end_offset: i64) {
        let mut awaited = Vec::new();
        for (id, handovers) in planned {
            let leader = self.leader(id);
            if leader.misses_left.get() == 0 {
                continue;
            }
            leader.due.replace(Some(PollHandoversResponse {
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
            leader.misses_left.update(|it| it.saturating_sub(1));
        }
    }

    /// Waits until a broker is ready to lose any of its leaderships, or returns false after a bounded time. It need not
    /// have polled yet: on a slow network, it takes long to find a new controller.
    pub(in crate::metadata) async fn prepare_demotion(&self, broker: i32) -> bool {
        let leader = self.leader(broker);
        leader.demotion.set(Some(Demotion::Due));
        leader.changes.notify_all();
        let is_prepared = || leader.demotion.get() == Some(Demotion::Prepared);
        with_timeout(DEMOTION_MAX, self.polls.until_true(is_prepared)).await;
        leader.demotion.take() == Some(Demotion::Prepared)
    }

    /// Records that the broker is ready for its last handovers, and waits for the next.
    pub(in crate::metadata) async fn poll(&self, request: &PollHandoversRequest) -> PollHandoversResponse {
        let leader = self.leader(request.broker_id);
        let poll = leader.poll.get() + 1;
        leader.poll.set(poll);
        leader.misses_left.set(MISSES_MAX);
        if leader.due.borrow().is_none() {
            leader.is_catching_up.set(false);
        }
        if leader.demotion.get() == Some(Demotion::Announced) && !request.is_unprepared {
            leader.demotion.set(Some(Demotion::Prepared));
        }
        leader.changes.notify_all();
        self.polls.notify_all();
        let outcome = || if leader.poll.get() == poll { leader.take_due().map(Some) } else { Some(None) };
        with_timeout(POLL_MAX, leader.changes.until(outcome)).await.flatten().unwrap_or_default()
    }

    fn leader(&self, broker: i32) -> Rc<Leader> {
        self.leaders.borrow_mut().entry(broker).or_default().clone()
    }
}

impl Leader {
    fn take_due(&self) -> Option<PollHandoversResponse> {
        if matches!(self.demotion.get(), None | Some(Demotion::Prepared)) {
            return self.due.take();
        }
        self.demotion.set(Some(Demotion::Announced));
        Some(PollHandoversResponse { is_demotion: true, ..self.due.take().unwrap_or_default() })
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
        assert!(
            handovers
                .poll(&PollHandoversRequest { broker_id: 1, ..Default::default() })
                .now_or_never()
                .is_none()
        );
        step().await;
        assert!(is_awaited());
        step().await;
        assert!(!is_awaited());
    }

    async fn demote() {
        let handovers = Handovers::default();
        let is_announced = |is_unprepared| {
            let request = PollHandoversRequest { broker_id: 1, broker_epoch: 0, is_unprepared };
            handovers.poll(&request).now_or_never().is_some_and(|it| it.is_demotion)
        };
        let mut preparing = Box::pin(handovers.prepare_demotion(1));
        for is_unprepared in [false, true, true] {
            assert_eq!(preparing.as_mut().now_or_never(), None);
            assert!(is_announced(is_unprepared));
        }
        assert!(!is_announced(false));
        assert!(preparing.await);
    }

    #[test]
    fn a_broker_is_awaited_until_it_has_missed_two_deadlines() {
        run(|| Box::pin(miss_deadlines()));
    }

    #[test]
    fn a_demotion_is_announced_until_the_broker_is_prepared() {
        run(|| Box::pin(demote()));
    }

    fn run(main: fn() -> LocalFuture<'static, ()>) {
        let plan = Plan { pin: reactor::Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
