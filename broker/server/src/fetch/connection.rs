//! The state that a connection keeps between its fetches.
//!
//! A client without a fetch session names the same partitions in every request, so its last request stays
//! subscribed and the next one is compared with it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use reactor::host;

use super::allowance::Allowance;
use super::pipeline::Pipeline;
use super::tracer::Tracer;
use super::{FetchService, FetcherLease};

/// A client that is still consuming fetches again within this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct ConnectionFetchState {
    pub(crate) allowance: Allowance,
    pub(crate) pipeline: Pipeline,
    pub(crate) tracer: Tracer,
    /// The fetcher of the last fetch outside a session, and when that fetch ended.
    cached: RefCell<Option<(FetcherLease, u64)>>,
    is_disconnected: Cell<bool>,
    is_follower: Cell<bool>,
    share_fetches: Cell<usize>,
    /// The waker of the waiting fetch. There is at most one, because a connection's responses are processed
    /// in order.
    waker: RefCell<Option<Waker>>,
}

impl ConnectionFetchState {
    /// Returns the fetcher for a full fetch request.
    pub(crate) fn lease(&self, service: &Rc<FetchService>) -> FetcherLease {
        self.cached.take().map_or_else(|| FetcherLease::new(service), |(lease, _)| lease)
    }

    /// Returns how many share fetches the connection has had before.
    pub(crate) fn count_share_fetch(&self) -> usize {
        self.share_fetches.replace(self.share_fetches.get() + 1)
    }

    pub(crate) fn keep(&self, lease: FetcherLease) {
        self.cached.replace(Some((lease, host().now_ns())));
    }

    pub(crate) fn set_follower(&self, is_follower: bool) {
        self.is_follower.set(is_follower);
    }

    /// Whether the last fetch came from a registered broker that may replicate.
    pub(crate) fn is_follower(&self) -> bool {
        self.is_follower.get()
    }

    /// Records that the client has stopped sending, and ends the wait of its fetch, whose length the client
    /// chose.
    pub(crate) fn set_disconnected(&self) {
        self.is_disconnected.set(true);
        let waker = self.waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn is_disconnected(&self) -> bool {
        self.is_disconnected.get()
    }

    /// Returns whether the client has disconnected. If not, the fetch is woken when it does.
    pub(crate) fn poll_disconnected(&self, context: &Context<'_>) -> bool {
        let mut stored = self.waker.borrow_mut();
        if !stored.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *stored = Some(context.waker().clone());
        }
        self.is_disconnected.get()
    }

    /// Releases the connection's subscriptions.
    pub(crate) fn release(&self) {
        self.cached.take();
    }

    /// Releases the subscriptions if no fetch has used them for a while.
    pub(crate) fn release_if_idle(&self, now_ns: u64) {
        let is_old = |ended_ns: u64| now_ns.saturating_sub(ended_ns) >= IDLE_TIMEOUT.as_nanos() as u64;
        self.cached.borrow_mut().take_if(|(_, ended_ns)| is_old(*ended_ns));
    }
}
