//! The fetch sessions that are subscribed to a partition, and the only place where they are notified.
//!
//! A notification marks the partition ready in each session's list; a fetch visits only what is ready.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use cluster::replication::FollowerFetch;

use super::Partition;
use super::read::Reader;

/// One session's partitions on this core that changed since its last fetch.
#[derive(Default)]
pub(crate) struct ReadyList {
    slots: RefCell<Vec<u32>>,
    waker: RefCell<Option<Waker>>,
    /// When the session last fetched. That fetch also counts for the partitions that it did not visit.
    pub(crate) fetched_ms: Cell<i64>,
}

impl ReadyList {
    /// Moves the ready slots to the end of `slots`.
    pub(crate) fn drain_into(&self, slots: &mut Vec<u32>) {
        slots.append(&mut self.slots.borrow_mut());
    }

    /// Ready if any partition is; otherwise the task is woken by the next notification.
    pub(crate) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        if !self.slots.borrow().is_empty() {
            return Poll::Ready(());
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
        Poll::Pending
    }

    fn push(&self, slot: u32) {
        self.slots.borrow_mut().push(slot);
        let waker = self.waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A session's subscription to one partition. Dropping it unsubscribes.
pub(crate) struct Subscription {
    partition: Rc<Partition>,
    subscriber: Rc<Subscriber>,
}

struct Subscriber {
    ready: Rc<ReadyList>,
    slot: u32,
    is_follower: bool,
    /// Cleared by a notification, so that the slot is listed once.
    is_armed: Cell<bool>,
    /// The position of a follower that was caught up when the partition was last visited.
    caught_up: Cell<Option<FollowerFetch>>,
    /// This subscriber's index in [`Subscribers::list`].
    position: Cell<usize>,
}

impl Subscription {
    pub(crate) fn partition(&self) -> &Rc<Partition> {
        &self.partition
    }

    /// Requests the next notification. Call it before reading the partition, so that no change is missed.
    pub(crate) fn arm(&self) {
        self.partition.credit(&self.subscriber);
        self.subscriber.is_armed.set(true);
    }

    /// Until the next notification, every fetch of the session proves that this follower is caught up.
    pub(crate) fn set_caught_up(&self, fetched: FollowerFetch) {
        self.subscriber.caught_up.set(self.subscriber.is_armed.get().then_some(fetched));
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.partition.credit(&self.subscriber);
        let (mut list, position) =
            (self.partition.subscribers.list.borrow_mut(), self.subscriber.position.get());
        let removed = list.swap_remove(position);
        assert!(Rc::ptr_eq(&removed, &self.subscriber), "a subscriber's position matches the list");
        if let Some(moved) = list.get(position) {
            moved.position.set(position);
        }
    }
}

#[derive(Default)]
pub(crate) struct Subscribers {
    list: RefCell<Vec<Rc<Subscriber>>>,
    /// The offsets at the last notification.
    offsets: Cell<Offsets>,
    /// Nothing has changed since the periodic replication check last found nothing to wait for.
    is_checked: Cell<bool>,
}

impl Subscribers {
    pub(crate) fn needs_replication_check(&self) -> bool {
        !self.is_checked.get()
    }

    /// When a follower's session that includes the partition last fetched.
    pub(super) fn last_follower_fetch_ms(&self) -> i64 {
        let list = self.list.borrow();
        list.iter().filter(|it| it.is_follower).map(|it| it.ready.fetched_ms.get()).max().unwrap_or(i64::MIN)
    }

    pub(crate) fn record_replication_check(&self, is_idle: bool) {
        self.is_checked.set(is_idle);
    }
}

/// The offsets on which a fetch response depends.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Offsets {
    /// Log start offset, high watermark and last stable offset: reported to every reader.
    reported: [i64; 3],
    follower_end: i64,
    /// Share groups do not read from the write cache.
    share_end: i64,
}

impl Partition {
    /// Lists `slot` in `ready` at the first change after each [`Subscription::arm`].
    pub(crate) fn subscribe(
        self: &Rc<Self>,
        ready: &Rc<ReadyList>,
        slot: u32,
        is_follower: bool,
    ) -> Subscription {
        if self.subscribers.list.borrow().is_empty() {
            self.subscribers.offsets.set(self.offsets().unwrap_or_default());
        }
        let mut list = self.subscribers.list.borrow_mut();
        let subscriber = Rc::new(Subscriber {
            ready: ready.clone(),
            slot,
            is_follower,
            is_armed: Cell::new(false),
            caught_up: Cell::new(None),
            position: Cell::new(list.len()),
        });
        list.push(subscriber.clone());
        Subscription { partition: self.clone(), subscriber }
    }

    pub(crate) fn subscriber_count(&self) -> usize {
        self.subscribers.list.borrow().len()
    }

    /// Call after anything that may have moved a log offset or the high watermark. Consumers are not notified
    /// if only the end offset for followers moved, and no session is if nothing moved.
    pub(crate) fn notify_offsets(&self) {
        self.subscribers.is_checked.set(false);
        if self.subscribers.list.borrow().is_empty() {
            return;
        }
        let Some(now) = self.offsets() else { return };
        let before = self.subscribers.offsets.replace(now);
        if before != now {
            self.notify(before.reported != now.reported || before.share_end != now.share_end);
        }
    }

    /// Call after a change that offsets may not show: the log was truncated, replaced or closed.
    pub(crate) fn notify_all(&self) {
        self.subscribers.is_checked.set(false);
        self.subscribers.offsets.set(self.offsets().unwrap_or_default());
        self.notify(true);
    }

    /// Call when a read of remote records has finished.
    pub(crate) fn notify_download(&self) {
        self.notify(true);
    }

    fn offsets(&self) -> Option<Offsets> {
        let log = self.log()?;
        let high_watermark = self.high_watermark(&log);
        Some(Offsets {
            reported: [log.start_offset(), high_watermark, log.last_stable_offset(high_watermark)],
            share_end: high_watermark.min(log.durable_offset()),
            follower_end: self.readable_end(&log, Reader::Follower),
        })
    }

    fn notify(&self, includes_consumers: bool) {
        for subscriber in self.subscribers.list.borrow().iter() {
            if (includes_consumers || subscriber.is_follower) && subscriber.is_armed.replace(false) {
                self.credit(subscriber);
                subscriber.ready.push(subscriber.slot);
            }
        }
    }

    /// Ends a follower's idle period: it was caught up at least until its session's last fetch.
    fn credit(&self, subscriber: &Subscriber) {
        if let Some(fetched) = subscriber.caught_up.take() {
            self.credit_idle_follower(fetched, subscriber.ready.fetched_ms.get());
        }
    }
}
