//! The fetch sessions that are subscribed to a partition, and the only place where they are notified.
//!
//! A notification marks the partition ready in each session's list; a fetch visits only what is ready. For a
//! fetch that waits for many bytes, new records are only counted, and wake nobody below a threshold.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use cluster::replication::FollowerFetch;
use storage::log::ReadRequest;

use super::Partition;
use super::read::Reader;
use super::ready_list::ReadyList;

/// A larger step of a partition's offsets is not counted, so that counting it cannot stall the core.
const COUNTED_BYTES_MAX: usize = 1 << 20;

/// How far a consumer's records have been read or counted.
#[derive(Clone, Copy)]
pub(crate) struct Tally {
    pub(crate) offset: i64,
    /// Whether the isolation level is `read_committed`.
    pub(crate) committed: bool,
    /// What is left of the fetch's limit for the partition.
    pub(crate) bytes_left: usize,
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
    tally: Cell<Option<Tally>>,
    /// This subscriber's index in [`Subscribers::list`].
    position: Cell<usize>,
}

impl Subscription {
    pub(crate) fn partition(&self) -> &Rc<Partition> {
        &self.partition
    }

    /// Requests the next notification. Call it before reading the partition, so that no change is missed.
    #[inline]
    pub(crate) fn arm(&self) {
        self.partition.credit(&self.subscriber);
        self.subscriber.is_armed.set(true);
        self.subscriber.tally.set(None);
    }

    /// Counts further records instead of asking for a visit, unless the partition has changed since its read.
    pub(crate) fn count_from(&self, tally: Tally) {
        self.subscriber.tally.set(self.subscriber.is_armed.get().then_some(tally));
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

/// A change that has only made more records readable.
struct Growth {
    high_watermark: i64,
    last_stable_offset: i64,
    /// The size of the offsets that were last measured for each isolation level, which subscribers share.
    measured: [(Range<i64>, Option<usize>); 2],
}

impl Growth {
    /// Returns the new bytes and the tally after them. `None` if they exceed its limit or are not in memory.
    fn count(&mut self, partition: &Partition, tally: Tally) -> Option<(usize, Tally)> {
        let end = if tally.committed { self.last_stable_offset } else { self.high_watermark };
        if end == tally.offset {
            return Some((0, tally));
        }
        let measured = &mut self.measured[usize::from(tally.committed)];
        if measured.0 != (tally.offset..end) {
            let slices =
                partition.log()?.read_recent(ReadRequest::new(tally.offset, COUNTED_BYTES_MAX, end, false));
            *measured = (tally.offset..end, slices.filter(|it| it.next_offset == end).map(|it| it.bytes));
        }
        let bytes = measured.1?;
        Some((bytes, Tally { offset: end, bytes_left: tally.bytes_left.checked_sub(bytes)?, ..tally }))
    }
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
            tally: Cell::new(None),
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
            let [start_offset, high_watermark, last_stable_offset] = now.reported;
            let mut growth = Growth { high_watermark, last_stable_offset, measured: Default::default() };
            let growth = (start_offset == before.reported[0]).then_some(&mut growth);
            self.notify(before.reported != now.reported || before.share_end != now.share_end, growth);
        }
    }

    /// Call after an append that is not durable yet, which only followers can see.
    pub(super) fn notify_append(&self) {
        self.subscribers.is_checked.set(false);
        let has_followers = self.subscribers.list.borrow().iter().any(|it| it.is_follower);
        if has_followers {
            self.notify_offsets();
        }
    }

    /// Call after a change that offsets may not show: the log was truncated, replaced or closed.
    pub(crate) fn notify_all(&self) {
        self.subscribers.is_checked.set(false);
        self.subscribers.offsets.set(self.offsets().unwrap_or_default());
        self.notify(true, None);
    }

    /// Call when a read of remote records has finished.
    pub(crate) fn notify_download(&self) {
        self.notify(true, None);
    }

    #[inline]
    fn offsets(&self) -> Option<Offsets> {
        let log = self.log()?;
        let high_watermark = self.high_watermark(&log);
        Some(Offsets {
            reported: [log.start_offset(), high_watermark, log.last_stable_offset(high_watermark)],
            share_end: high_watermark.min(log.durable_offset()),
            follower_end: self.readable_end(&log, Reader::Follower),
        })
    }

    fn notify(&self, includes_consumers: bool, mut growth: Option<&mut Growth>) {
        for subscriber in
            self.subscribers.list.borrow().iter().filter(|it| includes_consumers || it.is_follower)
        {
            let (was_armed, tally) = (subscriber.is_armed.replace(false), subscriber.tally.get());
            if was_armed || tally.is_some() {
                let (bytes, tally) = tally.and_then(|it| growth.as_mut()?.count(self, it)).unzip();
                subscriber.tally.set(tally);
                self.credit(subscriber);
                subscriber.ready.record_change(was_armed.then_some(subscriber.slot), bytes);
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
