//! Schedules the flushes of one core's logs in one data directory, using a single task for any number of
//! logs.
//!
//! Logs with pending appends wait in one queue. Whenever a group commit may start, all of them are
//! dispatched: a log with few pending bytes joins the commit log's next group, and one with many writes
//! directly to its segment. `commit_log/policy.rs` decides when that is, and how many are few.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use futures_util::future::{Either, join};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::commit_log::{CommitLog, Destination, Round, Staging};
use crate::disk::LocalFuture;
use crate::log::{Flushed, Log};

/// While the commit log is busy, only this many logs write directly at a time and the rest wait. A flood of
/// small writes would starve the maintenance that frees the commit log. More than eight cores divide it.
const BUSY_WRITES_MAX: usize = 8;

/// Notifies a log's owner of its flushes.
pub trait FlushObserver {
    fn flush_began(&self);
    /// Called instead while an earlier flush of the log has not ended.
    fn second_flush_began(&self);
    /// Also called if the flush failed or had nothing to do.
    fn flush_ended(self: Rc<Self>, log: &Rc<Log>, flushed: Flushed);
}

#[derive(Default)]
pub struct GroupCommit {
    queue: RefCell<VecDeque<Scheduled>>,
    /// Logs to retry at the next tick; see [`Log::is_stalled`].
    stalled: RefCell<Vec<Scheduled>>,
    waker: Cell<Option<Waker>>,
    /// That of the logs, from the first group on.
    commit_log: RefCell<Weak<CommitLog>>,
    /// The number of groups that are delayed or in flight.
    groups: Cell<usize>,
    /// The number of direct writes in flight, and the pending bytes that they started with.
    direct_writes: Cell<usize>,
    direct_bytes: Cell<usize>,
    /// A moving average of the pending bytes of all logs.
    load_bytes: Cell<usize>,
    /// The log at the head of the queue is waiting until fewer than this many direct writes are in flight.
    held_back: Cell<Option<usize>>,
}

struct Scheduled {
    log: Rc<Log>,
    observer: Rc<dyn FlushObserver>,
}

impl Scheduled {
    /// Records that the log has left the queue for a flush.
    fn started(self) -> Self {
        self.log.scheduling.start_flush();
        self
    }
}

/// Why a log flushes outside a group commit.
#[derive(Clone, Copy)]
enum Direct {
    /// It only writes, so it counts as load on the device.
    Write,
    /// It is not ready for frames. It may first wait for its files, which says nothing about the device.
    Unprepared,
}

/// The logs in one group commit. While their leases differ, some go to either destination.
#[derive(Default)]
struct Group {
    commit_log: Option<Rc<CommitLog>>,
    /// By destination.
    rounds: [Option<Round>; 2],
    logs: Vec<(Scheduled, Flushed, Destination)>,
}

impl Group {
    fn await_round(&mut self, commit_log: Rc<CommitLog>, round: Round) {
        let known = self.commit_log.get_or_insert_with(|| Rc::clone(&commit_log));
        assert!(Rc::ptr_eq(known, &commit_log), "all logs share one commit log");
        self.rounds[round.destination as usize] = Some(round);
    }
}

impl GroupCommit {
    /// Schedules a log, so that [`Self::run`] makes all its appends durable, including those that arrive in
    /// the meantime, unless its write cache defers them. All logs share one commit log, or have none.
    #[inline]
    pub fn schedule(&self, log: &Rc<Log>, observer: Rc<dyn FlushObserver>) {
        if log.scheduling.is_queued() {
            // The queue may now be worth a second group.
            self.wake();
        } else if !log.scheduling.is_flushing() || log.needs_second_frame() {
            self.enqueue(Scheduled { log: Rc::clone(log), observer });
        }
    }

    fn enqueue(&self, scheduled: Scheduled) {
        scheduled.log.scheduling.enter_queue();
        self.queue.borrow_mut().push_back(scheduled);
        self.wake();
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Retries stalled logs. Call this about twice a second.
    pub fn tick(&self) {
        for Scheduled { log, observer } in self.stalled.take() {
            log.resume();
            self.schedule(&log, observer);
        }
    }

    /// The scheduler's task. It never finishes; dropping it fences the logs that are being flushed.
    pub fn run(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        let task = Task(Rc::clone(self));
        Box::pin(async move {
            let (this, direct) = (&*task.0, RefCell::new(FuturesUnordered::new()));
            let flush_directly = |scheduled, why| direct.borrow().push(this.flush_alone(scheduled, why));
            let mut first = pin!(this.commit_groups(flush_directly));
            let mut second = pin!(this.commit_groups(flush_directly));
            poll_fn(|context| {
                let _ = first.as_mut().poll(context);
                if this.groups.get() > 0 {
                    let _ = second.as_mut().poll(context);
                }
                // Order: after the groups, which add the writes.
                let mut writes = direct.borrow_mut();
                while !writes.is_empty() && writes.poll_next_unpin(context).is_ready() {}
                Poll::Pending
            })
            .await
        })
    }

    /// Commits one group at a time. Two of these run, so that groups can overlap.
    async fn commit_groups(&self, flush_directly: impl Fn(Scheduled, Direct)) {
        let mut group = Group::default();
        loop {
            poll_fn(|context| self.poll_due(context)).await;
            self.groups.update(|groups| groups + 1);
            // Order: wait before staging, so that the appends of the meantime join the group.
            if let Some(delay) = self.commit_log().and_then(|it| it.spacing(|bytes| self.has_queued(bytes))) {
                delay.await;
            }
            self.dispatch(&mut group, &flush_directly);
            if let Some(commit_log) = group.commit_log.take() {
                self.commit_log.replace(Rc::downgrade(&commit_log));
                let outcomes = match std::mem::take(&mut group.rounds) {
                    [Some(own), Some(shared)] => {
                        Box::pin(join(commit_log.commit(own), commit_log.commit(shared))).await.into()
                    }
                    [Some(own), None] => [commit_log.commit_group(own.group).await.is_ok(); 2],
                    [None, shared] => [commit_log.commit(shared.expect("a group has a round")).await; 2],
                };
                for (scheduled, flushed, destination) in group.logs.drain(..) {
                    let is_durable = outcomes[destination as usize];
                    self.finish(scheduled, if is_durable { flushed } else { Flushed::default() });
                }
            }
            self.groups.update(|groups| groups - 1);
        }
    }

    fn commit_log(&self) -> Option<Rc<CommitLog>> {
        self.commit_log.borrow().upgrade()
    }

    #[inline]
    fn poll_due(&self, context: &Context<'_>) -> Poll<()> {
        let is_due = if self.groups.get() == 0 {
            !self.queue.borrow().is_empty()
        } else if let Some(commit_log) = self.commit_log().filter(|it| it.overlap_bytes_min().is_some()) {
            commit_log.may_overlap(|bytes| self.has_queued(bytes))
        } else {
            // Appends need not wake the task, because the other group's end does.
            return Poll::Pending;
        };
        if is_due && self.held_back.get().is_none_or(|max| self.direct_writes.get() < max) {
            return Poll::Ready(());
        }
        self.waker.set(Some(context.waker().clone()));
        Poll::Pending
    }

    /// Whether the queued logs have at least this much to flush.
    fn has_queued(&self, bytes: usize) -> bool {
        let mut sum = 0;
        self.queue.borrow().iter().any(|scheduled| {
            sum += scheduled.log.unstaged_bytes();
            sum >= bytes
        })
    }

    /// Dispatches queued logs until the group is full or the remaining logs have to wait.
    fn dispatch(&self, group: &mut Group, flush_directly: &impl Fn(Scheduled, Direct)) {
        // Do not measure again after each direct write, because the queue may be long.
        let load_bytes =
            if self.held_back.take().is_some() { self.load_bytes.get() } else { self.measure_load() };
        loop {
            let Some(scheduled) = self.queue.borrow_mut().pop_front() else { return };
            let is_second = scheduled.log.scheduling.is_flushing();
            if !is_second {
                scheduled.observer.flush_began();
            }
            let Some(commit_log) = scheduled.log.commit_log().cloned() else {
                flush_directly(scheduled.started(), Direct::Unprepared);
                continue;
            };
            commit_log.set_load(load_bytes);
            let busy_writes_max = || commit_log.options().share_of(BUSY_WRITES_MAX);
            match scheduled.log.stage(commit_log.frame_bytes_max_at(load_bytes)) {
                Staging::Staged(round, flushed) => {
                    if is_second {
                        scheduled.observer.second_flush_began();
                    }
                    group.await_round(commit_log, round);
                    group.logs.push((scheduled.started(), flushed, round.destination));
                }
                Staging::GroupFull(round) => {
                    group.await_round(commit_log, round);
                    return self.queue.borrow_mut().push_front(scheduled);
                }
                // The end of its first flush queues the log again.
                _ if is_second => scheduled.log.scheduling.leave_queue(),
                Staging::Busy if self.direct_writes.get() >= busy_writes_max() => {
                    self.held_back.set(Some(busy_writes_max()));
                    return self.queue.borrow_mut().push_front(scheduled);
                }
                Staging::Busy | Staging::TooLarge => flush_directly(scheduled.started(), Direct::Write),
                Staging::Rejected => flush_directly(scheduled.started(), Direct::Unprepared),
            }
        }
    }

    /// Updates and returns the load estimate.
    #[inline]
    fn measure_load(&self) -> usize {
        let queued: usize = self.queue.borrow().iter().map(|scheduled| scheduled.log.pending_bytes()).sum();
        let load_bytes = (3 * self.load_bytes.get() + queued + self.direct_bytes.get()) / 4;
        self.load_bytes.set(load_bytes);
        load_bytes
    }

    /// A cold log is prepared and queued again. It may wait behind thousands, so it counts neither as load
    /// nor as a direct write.
    fn flush_alone(&self, scheduled: Scheduled, why: Direct) -> impl Future<Output = ()> {
        if !scheduled.log.is_cold() {
            return Either::Left(self.flush_directly(scheduled, why));
        }
        Either::Right(Box::pin(async move {
            scheduled.log.warm_up().await;
            self.finish(scheduled, Flushed::default());
        }))
    }

    fn flush_directly(&self, scheduled: Scheduled, why: Direct) -> impl Future<Output = ()> {
        let (writes, bytes, start_ns) = match why {
            Direct::Write => {
                (1, scheduled.log.pending_bytes(), scheduled.log.commit_log().and_then(|it| it.now_ns()))
            }
            Direct::Unprepared => (0, 0, None),
        };
        self.direct_bytes.set(self.direct_bytes.get() + bytes);
        self.direct_writes.set(self.direct_writes.get() + writes);
        async move {
            let flushed = scheduled.log.flush_directly().await;
            self.direct_bytes.set(self.direct_bytes.get() - bytes);
            self.direct_writes.set(self.direct_writes.get() - writes);
            if let Some(commit_log) = scheduled.log.commit_log() {
                commit_log.record_direct_write(start_ns);
            }
            if self.held_back.get().is_some() {
                self.wake();
            }
            self.finish(scheduled, flushed);
        }
    }

    #[inline]
    fn finish(&self, scheduled: Scheduled, flushed: Flushed) {
        let Scheduled { log, observer } = scheduled;
        let again = || Scheduled { log: Rc::clone(&log), observer: Rc::clone(&observer) };
        log.scheduling.end_flush();
        let has_batches =
            if log.scheduling.is_flushing() { log.needs_second_frame() } else { log.needs_flush() };
        let is_due = has_batches && !log.write_cache().defers_flush();
        if is_due && !log.scheduling.is_queued() {
            self.enqueue(again());
        } else if log.is_stalled() && !log.is_scheduled() {
            self.stalled.borrow_mut().push(again());
        }
        observer.flush_ended(&log, flushed);
    }
}

/// Clears the queues when the task is dropped. Observers may own the scheduler, so the queues could otherwise
/// form a reference cycle.
struct Task(Rc<GroupCommit>);

impl Drop for Task {
    fn drop(&mut self) {
        drop((self.0.queue.take(), self.0.stalled.take()));
    }
}
