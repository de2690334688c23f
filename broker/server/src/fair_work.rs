//! Runs a client's long computation on a helper thread: in its turn, and only while somebody waits for it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::access::Principal;
use fairness::{Name, Ticket};
use reactor::host;
use reactor::timeout::{with_deadline, with_timeout};
use storage::disk::LocalFuture;

/// How often a running job is charged, and may be stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Makes a helper thread abandon its job.
#[derive(Clone, Default)]
pub(crate) struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) fn user_of(principal: &Principal) -> Option<Name> {
    (!principal.is_anonymous()).then(|| Name::of(&principal.name))
}

/// Runs a job to its end, which may take several attempts. `start` offloads one, which returns `None` if the
/// flag stopped it. `should_stop` gets the time that the attempt has run. Returns `None` if that is true, or
/// at the deadline, and in any case the time of all attempts.
pub(crate) async fn run<'a, T>(
    mut ticket: Ticket,
    deadline_ns: u64,
    should_stop: &dyn Fn(u64) -> bool,
    start: &dyn Fn(StopFlag) -> LocalFuture<'a, Option<T>>,
) -> (Option<T>, u64) {
    let mut total_ns = 0;
    while with_deadline(deadline_ns, ticket.turn()).await.is_some() {
        let (flag, started_ns) = (StopFlag::default(), host().now_ns());
        let (mut attempt, mut charged_ns, mut is_abandoned) = (pin!(start(flag.clone())), started_ns, false);
        let outcome = loop {
            let outcome = with_timeout(CHECK_INTERVAL, attempt.as_mut()).await;
            let now_ns = host().now_ns();
            let is_preempted = ticket.charge(now_ns - std::mem::replace(&mut charged_ns, now_ns));
            is_abandoned |= now_ns >= deadline_ns || should_stop(now_ns - started_ns);
            match outcome {
                Some(outcome) => break outcome,
                None if is_preempted || is_abandoned => flag.set(),
                None => {}
            }
        };
        total_ns += charged_ns - started_ns;
        if outcome.is_some() || is_abandoned {
            return (outcome, total_ns);
        }
        ticket.requeue();
    }
    (None, total_ns)
}
