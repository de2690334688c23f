//! Schedules the flushes of one core's logs in one data directory, using a single task for any number of
//! logs.
//!
//! Logs with pending appends wait in one queue. Whenever no group commit is in flight, all of them are
//! dispatched: a log with few pending bytes joins the commit log's next group, and one with many writes
//! directly to its segment.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::task::{Poll, Waker};

use futures_util::future::{Either, OptionFuture, join};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::commit_log::{CommitLog, Destination, Round, Staging};
use crate::disk::LocalFuture;
use crate::log::{Flushed, Log};

/// A smaller direct write costs the device and filesystem more than writing the bytes twice.
const DIRECT_BYTES_MIN: usize = 8 << 10;
/// Up to this many pending bytes on all cores, the device keeps up and the threshold is at its maximum.
const LIGHT_LOAD_BYTES: usize = 256 << 10;
/// A core knows only its own load, and assumes that a quarter of all have as much, within this range.
/// Assuming more would make the only busy core of a large machine write medium batches directly.
const LOADED_CORES: RangeInclusive<usize> = 2..=8;
/// While the commit log is busy, only this many logs write directly at a time and the rest wait. A flood of
/// small writes would starve the maintenance that frees the commit log. More than eight cores divide it.
const BUSY_WRITES_MAX: usize = 8;

/// Notifies a log's owner of its flushes.
pub trait FlushObserver {
    fn flush_began(&self);
    /// Also called if the flush failed or had nothing to do.
    fn flush_ended(self: Rc<Self>, log: &Rc<Log>, flushed: Flushed);
}

#[derive(Default)]
pub struct GroupCommit {
    queue: RefCell<VecDeque<Scheduled>>,
    /// Logs to retry at the next tick; see [`Log::is_stalled`].
    stalled: RefCell<Vec<Scheduled>>,
    waker: Cell<Option<Waker>>,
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
    pub fn schedule(&self, log: &Rc<Log>, observer: Rc<dyn FlushObserver>) {
        if !log.is_scheduled.replace(true) {
            self.enqueue(Scheduled { log: Rc::clone(log), observer });
        }
    }

    fn enqueue(&self, scheduled: Scheduled) {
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
            let groups = this.commit_groups(|scheduled| direct.borrow().push(this.flush_alone(scheduled)));
            // Polled after `groups`, which is the only future that adds writes.
            let direct_writes = poll_fn(|context| {
                while let Poll::Ready(Some(())) = direct.borrow_mut().poll_next_unpin(context) {}
                Poll::<()>::Pending
            });
            join(groups, direct_writes).await;
        })
    }

    async fn commit_groups(&self, flush_directly: impl Fn(Scheduled)) {
        let mut group = Group::default();
        loop {
            self.until_queued().await;
            self.dispatch(&mut group, &flush_directly);
            let Some(commit_log) = group.commit_log.take() else { continue };
            let commit = |round: Option<Round>| OptionFuture::from(round.map(|it| commit_log.commit(it)));
            let [own, shared] = std::mem::take(&mut group.rounds).map(commit);
            let outcomes: [_; 2] = join(own, shared).await.into();
            for (scheduled, flushed, destination) in group.logs.drain(..) {
                let is_durable = outcomes[destination as usize] == Some(true);
                self.finish(scheduled, if is_durable { flushed } else { Flushed::default() });
            }
        }
    }

    async fn until_queued(&self) {
        poll_fn(|context| {
            let must_wait = self.held_back.get().is_some_and(|max| self.direct_writes.get() >= max);
            if !must_wait && !self.queue.borrow().is_empty() {
                return Poll::Ready(());
            }
            self.waker.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Dispatches queued logs until the group is full or the remaining logs have to wait.
    fn dispatch(&self, group: &mut Group, flush_directly: &impl Fn(Scheduled)) {
        // Do not measure again after each direct write, because the queue may be long.
        let load_bytes =
            if self.held_back.take().is_some() { self.load_bytes.get() } else { self.measure_load() };
        loop {
            let Some(scheduled) = self.queue.borrow_mut().pop_front() else { return };
            scheduled.observer.flush_began();
            let Some(commit_log) = scheduled.log.commit_log().cloned() else {
                flush_directly(scheduled);
                continue;
            };
            commit_log.set_load(load_bytes);
            let busy_writes_max = commit_log.options().share_of(BUSY_WRITES_MAX);
            let cores = (commit_log.options().cores / 4).clamp(*LOADED_CORES.start(), *LOADED_CORES.end());
            match scheduled.log.stage(threshold(commit_log.frame_bytes_max(), cores * load_bytes)) {
                Staging::Staged(round, flushed) => {
                    group.await_round(commit_log, round);
                    group.logs.push((scheduled, flushed, round.destination));
                }
                Staging::GroupFull(round) => {
                    group.await_round(commit_log, round);
                    return self.queue.borrow_mut().push_front(scheduled);
                }
                Staging::Busy if self.direct_writes.get() >= busy_writes_max => {
                    self.held_back.set(Some(busy_writes_max));
                    return self.queue.borrow_mut().push_front(scheduled);
                }
                Staging::Busy | Staging::Rejected => flush_directly(scheduled),
            }
        }
    }

    /// Updates and returns the load estimate. Pending bytes equal throughput times latency, so they rise
    /// steeply as a device of any speed runs out of bandwidth.
    fn measure_load(&self) -> usize {
        let queued: usize = self.queue.borrow().iter().map(|scheduled| scheduled.log.pending_bytes()).sum();
        let load_bytes = (3 * self.load_bytes.get() + queued + self.direct_bytes.get()) / 4;
        self.load_bytes.set(load_bytes);
        load_bytes
    }

    /// A cold log is prepared and queued again. It may wait behind thousands, so it counts neither as load
    /// nor as a direct write.
    fn flush_alone(&self, scheduled: Scheduled) -> impl Future<Output = ()> {
        if !scheduled.log.is_cold() {
            return Either::Left(self.flush_directly(scheduled));
        }
        Either::Right(Box::pin(async move {
            scheduled.log.warm_up().await;
            self.finish(scheduled, Flushed::default());
        }))
    }

    fn flush_directly(&self, scheduled: Scheduled) -> impl Future<Output = ()> {
        let bytes = scheduled.log.pending_bytes();
        self.direct_bytes.set(self.direct_bytes.get() + bytes);
        self.direct_writes.set(self.direct_writes.get() + 1);
        async move {
            let flushed = scheduled.log.flush_directly().await;
            self.direct_bytes.set(self.direct_bytes.get() - bytes);
            self.direct_writes.set(self.direct_writes.get() - 1);
            if self.held_back.get().is_some() {
                self.wake();
            }
            self.finish(scheduled, flushed);
        }
    }

    fn finish(&self, scheduled: Scheduled, flushed: Flushed) {
        let (log, observer) = (Rc::clone(&scheduled.log), Rc::clone(&scheduled.observer));
        if log.needs_flush() && !log.write_cache().defers_flush() {
            self.enqueue(scheduled);
        } else {
            log.is_scheduled.set(false);
            if log.is_stalled() {
                self.stalled.borrow_mut().push(scheduled);
            }
        }
        observer.flush_ended(&log, flushed);
    }
}

/// The most pending bytes that one log may send to the commit log. The limit is inversely proportional to the
/// load: under light load latency matters most, and under heavy load writing each byte only once.
fn threshold(bytes_max: usize, load_bytes: usize) -> usize {
    let scaled = bytes_max * LIGHT_LOAD_BYTES / load_bytes.max(LIGHT_LOAD_BYTES);
    scaled.max(DIRECT_BYTES_MIN).min(bytes_max)
}

/// Clears the queues when the task is dropped. Observers may own the scheduler, so the queues could otherwise
/// form a reference cycle.
struct Task(Rc<GroupCommit>);

impl Drop for Task {
    fn drop(&mut self) {
        drop((self.0.queue.take(), self.0.stalled.take()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threshold_falls_gradually_as_load_rises() {
        let at = |load_kib: usize| threshold(256 << 10, load_kib << 10) >> 10;
        assert_eq!([0, 256, 320, 512, 2048, 8192, 65536].map(at), [256, 256, 204, 128, 32, 8, 8]);
        assert_eq!(threshold(0, 1 << 30), 0);
    }
}
