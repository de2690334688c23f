//! Drives one [`SharePartition`] on its partition's core, for as long as this broker leads the partition.
//!
//! Every operation ends in [`Delivery::react`], which starts whatever the new state calls for. An instance
//! is never reloaded: it is closed, and the next fetch creates another.

use std::cell::{Cell, RefCell};
use std::future::{poll_fn, ready};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use cluster::group_settings::ShareGroupConfig;
use cluster::machine::Uptime;
use cluster::share_partition::{Acknowledgements, SessionId, SharePartition, Tally};
use cluster::share_state::ShareKey;
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::log_limit::LogLimit;
use reactor::timeout::{now_ms, with_deadline};
use storage::disk::LocalFuture;
use storage::log::Log;

use super::dead_letters::DeadLetterWriter;
use super::inbox::{FetchId, Inboxes};
use super::losses::Counts;
use super::waiters::Waiters;
use crate::context::CoreContext;
use crate::coordinator::share_state::ShareStateClient;
use crate::partition::Partition;
use crate::partition::partitions::Partitions;
use crate::partition::read::Reader;
use crate::partition::ready_list::ReadyList;
use crate::partition::subscribers::Subscription;
use crate::placement::PartitionId;
use crate::promise::{Notifier, either};

mod acquisition;
mod lease;
mod persistence;

use persistence::Persistence;

/// How often an instance without activity checks its leadership and the log start offset.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An instance that no fetch has visited for this long is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// What all instances of a core use.
pub(super) struct DeliveryContext {
    pub(super) core: Rc<CoreContext>,
    pub(super) partitions: Rc<Partitions>,
    pub(super) store: Rc<ShareStateClient>,
    pub(super) dead_letters: Rc<DeadLetterWriter>,
    pub(super) inboxes: Rc<Inboxes>,
    pub(super) failure_log: LogLimit,
}

/// The delivery of one partition to one share group.
pub(super) struct Delivery {
    context: Rc<DeliveryContext>,
    pub(super) key: ShareKey,
    partition: Rc<Partition>,
    /// The last epoch in which this broker was found to lead.
    leader_epoch: Cell<i32>,
    /// The group's configs, with the metadata offset at which they were computed.
    config: RefCell<Option<(i64, Rc<ShareGroupConfig>)>>,
    /// `None` until it is loaded, and after the close.
    state: RefCell<Option<SharePartition>>,
    counts: Counts,
    persistence: Persistence,
    leased_until_ns: Cell<u64>,
    waiters: RefCell<Waiters>,
    /// Armed only while fetches wait, so that appends otherwise wake nothing.
    subscription: Subscription,
    log_changes: Rc<ReadyList>,
    /// When [`Self::watch`] runs next, and how to make it run earlier.
    alarm_ns: Cell<u64>,
    alarm: Notifier,
    visited_ns: Cell<u64>,
    is_closed: Cell<bool>,
}

/// An instance on its way to another core.
pub(super) struct Snapshot {
    pub(super) key: ShareKey,
    state: SharePartition,
    pub(super) totals: Tally,
}

impl Delivery {
    pub(super) fn new(
        context: Rc<DeliveryContext>,
        key: ShareKey,
        partition: Rc<Partition>,
        counts: Counts,
    ) -> Self {
        let log_changes = Rc::default();
        Self {
            leader_epoch: Cell::new(partition.leader_epoch.get()),
            config: RefCell::default(),
            state: RefCell::default(),
            counts,
            persistence: Persistence::default(),
            leased_until_ns: Cell::new(0),
            waiters: RefCell::default(),
            subscription: partition.subscribe(&log_changes, 0, false),
            log_changes,
            alarm_ns: Cell::new(0),
            alarm: Notifier::default(),
            visited_ns: Cell::new(host().now_ns()),
            is_closed: Cell::new(false),
            context,
            key,
            partition,
        }
    }

    pub(super) fn id(&self) -> PartitionId {
        PartitionId { topic: self.key.topic, index: self.key.partition }
    }

    /// Closes the instance if the leadership has ended. Returns whether it is still open.
    pub(super) fn check_open(&self) -> bool {
        let is_leader = self.partition.check_leader().is_ok()
            && self.partition.leader_epoch.continues(self.leader_epoch.get())
            && self.context.partitions.existing(self.id()).is_some_and(|it| Rc::ptr_eq(&it, &self.partition));
        match is_leader {
            true => self.leader_epoch.set(self.partition.leader_epoch.get()),
            false => self.close(ErrorCode::NONE),
        }
        !self.is_closed.get()
    }

    /// Applies the acknowledgements at once, and resolves when they are stored.
    pub(super) fn acknowledge(
        self: &Rc<Self>,
        session: SessionId,
        acknowledgements: &Acknowledgements,
    ) -> LocalFuture<'static, ErrorCode> {
        self.catch_up();
        let now = Uptime(now_ms());
        let applied =
            self.with_state(|state, config| state.acknowledge(session, acknowledgements, now, config));
        let confirmed = match applied.unwrap_or(Err(ErrorCode::INVALID_RECORD_STATE)) {
            Ok(version) => self.when_stored(version),
            Err(error) => Box::pin(ready(error)),
        };
        self.react();
        confirmed
    }

    pub(super) fn release(self: &Rc<Self>, session: SessionId) {
        self.with_state(|state, config| state.release_session(session, config));
        self.react();
    }

    pub(super) fn remove_waiter(self: &Rc<Self>, fetch: FetchId) {
        self.waiters.borrow_mut().set(fetch, None);
        self.react();
    }

    /// The records in flight and the totals; `None` unless the state is loaded.
    pub(super) fn counts(&self) -> Option<(u64, Tally)> {
        Some((self.state.borrow().as_ref()?.in_flight(), self.counts.totals()))
    }

    /// Closes the instance of a drained partition, and returns what the next core needs to continue.
    pub(super) fn export(&self) -> Option<Snapshot> {
        let state = self.state.take();
        self.close(ErrorCode::NONE);
        Some(Snapshot { key: self.key.clone(), state: state?, totals: self.counts.totals() })
    }

    pub(super) fn import(&self, snapshot: Snapshot) {
        self.state.replace(Some(snapshot.state));
    }

    /// Reacts to changes of the log and to the passing of time, until the instance is closed.
    pub(super) async fn watch(self: &Rc<Self>) {
        while !self.context.core.is_closing() {
            self.react();
            if self.is_idle() {
                self.close(ErrorCode::NONE);
            }
            if self.is_closed.get() {
                return;
            }
            self.alarm_ns.set(self.next_expiry_ns().min(host().now_ns() + CHECK_INTERVAL.as_nanos() as u64));
            // One timer serves all the changes until the alarm.
            let following = async {
                loop {
                    poll_fn(|context| self.log_changes.poll_ready(context)).await;
                    self.log_changes.drain(|_| {});
                    self.waiters.borrow_mut().end_download_waits();
                    self.react();
                }
            };
            with_deadline(self.alarm_ns.get(), either(self.alarm.notified(), following)).await;
        }
    }

    fn react(self: &Rc<Self>) {
        if !self.check_open() {
            return;
        }
        self.catch_up();
        if let Some(mut tally) = self.with_state(|state, _| state.take_tally()) {
            if tally.discarded > 0 && self.config().drops_dead_letters {
                tally.dead_letter_failures += tally.discarded;
                self.context.dead_letters.warn_disabled(&self.key, tally.discarded);
            }
            self.counts.add(tally, self.partition.dir(), self.config().dead_letter_queue.is_some());
            self.context.core.metrics.share.borrow_mut().add(tally);
        }
        self.start_sync_if_needed();
        self.wake_waiters();
        if self.next_expiry_ns() < self.alarm_ns.get() {
            self.alarm.notify_all();
        }
    }

    /// Applies the clock and the log start offset.
    fn catch_up(&self) {
        let log_start_offset = self.partition.log().map_or(0, |log| log.start_offset());
        self.with_state(|state, config| {
            // Order: a deleted record is given up once its lock has ended.
            state.expire_locks(Uptime(now_ms()), config);
            state.skip_deleted(log_start_offset);
        });
    }

    fn wake_waiters(&self) {
        if self.waiters.borrow().is_empty() {
            return;
        }
        self.subscription.arm();
        if let Some(read_ns) = self.ready_since_ns() {
            // Without a log, a visit opens it or gets the error.
            let backlog = self.partition.log().map_or(0..i64::MAX, |log| self.backlog(&log));
            let wake = |fetch| self.context.inboxes.wake(fetch, self.id(), ErrorCode::NONE);
            self.waiters.borrow_mut().wake(read_ns, self.lease_end_ns(), &backlog, wake);
        }
    }

    /// From the first deliverable offset to the end of what the group may read.
    fn backlog(&self, log: &Log) -> Range<i64> {
        let end =
            self.partition.readable_end(log, Reader::Consumer { committed: self.config().is_read_committed });
        // The group would skip the records that get the offsets of a lost write cache.
        let end = end.min(log.durable_offset());
        let next = self.with_state(|state, config| state.next_read(1, config)).flatten();
        next.map_or(end, |next| next.start)..end
    }

    fn next_expiry_ns(&self) -> u64 {
        let expiry = self.state.borrow().as_ref().and_then(SharePartition::next_expiry);
        expiry.map_or(u64::MAX, |Uptime(time_ms)| time_ms.unsigned_abs() * 1_000_000)
    }

    fn is_idle(&self) -> bool {
        let is_expired = host().now_ns() - self.visited_ns.get() >= IDLE_TIMEOUT.as_nanos() as u64;
        self.waiters.borrow().is_empty()
            && !self.persistence.is_busy()
            && self.state.borrow().as_ref().is_none_or(|state| is_expired && state.in_flight() == 0)
    }

    /// Drops the state with its locks. Waiting fetches get the error or, without one, visit again.
    fn close(&self, error: ErrorCode) {
        self.is_closed.set(true);
        self.state.take();
        self.persistence.fail_confirmations(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.waiters
            .take()
            .into_fetches()
            .for_each(|fetch| self.context.inboxes.wake(fetch, self.id(), error));
        self.alarm.notify_all();
    }

    fn with_state<R>(&self, access: impl FnOnce(&mut SharePartition, &ShareGroupConfig) -> R) -> Option<R> {
        self.state.borrow_mut().as_mut().map(|state| access(state, &self.config()))
    }

    fn config(&self) -> Rc<ShareGroupConfig> {
        let (core, mut cached) = (&self.context.core, self.config.borrow_mut());
        let image = core.image.borrow();
        cached.take_if(|(offset, _)| *offset != image.offset);
        let compute = || Rc::new(ShareGroupConfig::of(&core.config.group_defaults, &image, &self.key.group));
        cached.get_or_insert_with(|| (image.offset, compute())).1.clone()
    }
}
