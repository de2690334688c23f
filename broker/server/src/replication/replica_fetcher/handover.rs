//! Keeps a replica fetcher from delaying writes after a leader change.
//!
//! The new leader acknowledges nothing until its followers fetch in the new epoch. But the fetcher may be in
//! a long poll without that partition, or may fetch a moment before the leader knows and then back off. So
//! for a short time after the change all its waits are short, and a long one in progress is abandoned. A
//! pipelining fetcher sends the change behind that request instead.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use reactor::host;

#[derive(Default)]
pub(super) struct Handover {
    until_ns: Cell<u64>,
    hurry_count: Cell<u64>,
    has_started: Cell<bool>,
    has_changes: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

const DURATION: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// A retry may name every partition, so retries are spaced in proportion.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(5);

impl Handover {
    /// Call when the fetcher gets a partition, or one of its partitions a new leader epoch.
    pub(super) fn start(&self) {
        self.has_started.update(|it| it || !self.is_in_progress());
        self.extend();
    }

    /// Call when a partition can be fetched again. That casts no doubt on the connection.
    pub(super) fn extend(&self) {
        self.until_ns.set(host().now_ns() + DURATION.as_nanos() as u64);
        self.record_change();
    }

    /// Call when the session needs an update that does not justify abandoning a request.
    pub(super) fn record_change(&self) {
        self.has_changes.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Call when the fetcher gets a partition from another core. The leader's writes have been waiting for
    /// this replica since that core stopped fetching, and a new connection is quicker than the end of a poll.
    pub(super) fn hurry(&self) {
        self.hurry_count.set(self.hurry_count.get() + 1);
        self.start();
    }

    /// Whether a handover has started since the last call. One that was only extended does not count.
    pub(super) fn take_start(&self) -> bool {
        self.has_started.take()
    }

    pub(super) fn take_changes(&self) -> bool {
        self.has_changes.take()
    }

    pub(super) fn poll_changes(&self, context: &Context<'_>) -> Poll<()> {
        self.waker.replace(Some(context.waker().clone()));
        if self.take_changes() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn is_in_progress(&self) -> bool {
        host().now_ns() < self.until_ns.get()
    }

    pub(super) fn shorten(&self, usual: Duration, partitions: usize) -> Duration {
        if self.is_in_progress() { usual.min(pause(partitions)) } else { usual }
    }

    /// Awaits `waiting`, or returns `None` shortly after a handover has started. A wait that starts during a
    /// handover is short already, so a fetcher loses at most one response per handover, and only a slow one.
    /// After [`Self::hurry`] any wait ends.
    pub(super) async fn interrupt<T>(
        &self,
        waiting: impl Future<Output = T>,
        partitions: usize,
    ) -> Option<T> {
        let (mut waiting, mut grace) = (pin!(waiting), None);
        let hurry_count = self.hurry_count.get();
        let (is_short, until_ns) = (self.is_in_progress(), self.until_ns.get());
        poll_fn(|context| {
            if let Poll::Ready(output) = waiting.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            if self.hurry_count.get() != hurry_count {
                return Poll::Ready(None);
            }
            self.waker.replace(Some(context.waker().clone()));
            if is_short || self.until_ns.get() == until_ns {
                return Poll::Pending;
            }
            grace.get_or_insert_with(|| host().sleep(pause(partitions))).as_mut().poll(context).map(|()| None)
        })
        .await
    }
}

fn pause(partitions: usize) -> Duration {
    PAUSE_MIN + PAUSE_PER_PARTITION * partitions as u32
}
