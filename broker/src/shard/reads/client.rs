//! The state that a connection keeps between its fetches.
//!
//! A client without a fetch session names the same partitions in every request, so its last request stays
//! subscribed and the next one is compared with it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use reactor::host;

use super::Lease;
use crate::shard::Shard;

/// A client that is still consuming fetches again within this time.
const UNUSED_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct LeftWaiting {
    /// The fetcher of the last fetch outside a session, and when that fetch ended.
    kept: RefCell<Option<(Lease, u64)>>,
    is_gone: Cell<bool>,
    /// The waker of the waiting fetch. There is at most one, because a connection's responses are processed
    /// in order.
    fetch: RefCell<Option<Waker>>,
}

impl LeftWaiting {
    /// Returns the fetcher for a full fetch request.
    pub(crate) fn lease(&self, shard: &Rc<Shard>) -> Lease {
        self.kept.take().map_or_else(|| Lease::new(shard), |(lease, _)| lease)
    }

    pub(crate) fn keep(&self, lease: Lease) {
        self.kept.replace(Some((lease, host().now_ns())));
    }

    /// Records that the client has stopped sending, and ends the wait of its fetch, whose length the client
    /// chose.
    pub(crate) fn client_is_gone(&self) {
        self.is_gone.set(true);
        let fetch = self.fetch.take();
        if let Some(fetch) = fetch {
            fetch.wake();
        }
    }

    pub(crate) fn client_has_gone(&self) -> bool {
        self.is_gone.get()
    }

    /// Returns whether the client has disconnected. If not, the fetch is woken when it does.
    pub(super) fn poll_gone(&self, context: &Context<'_>) -> bool {
        let mut fetch = self.fetch.borrow_mut();
        if !fetch.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *fetch = Some(context.waker().clone());
        }
        self.is_gone.get()
    }

    /// Releases the connection's subscriptions.
    pub(crate) fn forget(&self) {
        self.kept.take();
    }

    /// Releases the subscriptions if no fetch has used them for a while.
    pub(crate) fn forget_old(&self, now_ns: u64) {
        let is_old = |ended_ns: u64| now_ns.saturating_sub(ended_ns) >= UNUSED_MAX.as_nanos() as u64;
        self.kept.borrow_mut().take_if(|(_, ended_ns)| is_old(*ended_ns));
    }
}
