//! Creates, opens and closes logs in bulk: a bounded number at a time, whose fsyncs are merged.
//!
//! A log takes a *slot*, changes its files, and requests the fsyncs that it needs. The requests that have
//! accumulated form a *round*, which is one [`Disk::sync_all`]. The flushes and rolls of logs that are in use
//! take no slot, so they compete with a bounded amount of this work. Only the roll of a log with one segment may
//! wait for its rounds, if they are saving that log's leader epochs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Poll, Waker};

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::disk::{Disk, LocalFuture, SyncTarget};
use crate::wait::{Permit, Promise, Semaphore, promise};

/// The slots of all cores in one data directory.
const SLOTS: usize = 128;
const SLOTS_PER_CORE_MIN: usize = 4;
/// A round never waits for this many logs, which may be slow.
const STRAGGLERS_MAX: usize = 8;

/// One per core and data directory.
pub struct BulkQueue {
    disk: Rc<dyn Disk>,
    slots: usize,
    permits: Semaphore,
    /// Those of the next round.
    requests: RefCell<Vec<Request>>,
    /// A request has waited since before the last tick.
    is_overdue: Cell<bool>,
    task: Cell<Option<Waker>>,
}

/// Where a log joins those that wait for a slot.
#[derive(Clone, Copy)]
pub(crate) enum Rank {
    First,
    Last,
}

struct Request {
    targets: Vec<SyncTarget>,
    reply: Promise<io::Result<()>>,
}

impl BulkQueue {
    /// `cores` share the disk. The caller spawns [`Self::run`].
    pub fn new(disk: Rc<dyn Disk>, cores: usize) -> Rc<Self> {
        let slots = (SLOTS / cores).max(SLOTS_PER_CORE_MIN);
        let (requests, is_overdue, task) = Default::default();
        Rc::new(Self { disk, slots, permits: Semaphore::new(slots), requests, is_overdue, task })
    }

    /// How many logs a job should submit at a time if no client waits for it.
    pub fn background_logs_max(&self) -> usize {
        self.slots / 2
    }

    /// The task that runs the rounds. It never finishes.
    pub fn run(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        let (this, mut rounds) = (Rc::clone(self), FuturesUnordered::new());
        Box::pin(poll_fn(move |context| {
            loop {
                while let Poll::Ready(Some(())) = rounds.poll_next_unpin(context) {}
                let is_due = this.is_overdue.take() || (rounds.is_empty() && this.has_enough_requests());
                if !is_due {
                    this.task.set(Some(context.waker().clone()));
                    return Poll::Pending;
                }
                rounds.push(run_round(Rc::clone(&this.disk), this.requests.take()));
            }
        }))
    }

    /// Starts a round that has been waiting for slow logs or a slow round. Call this about twice a second.
    pub fn tick(&self) {
        if !self.requests.borrow().is_empty() {
            self.is_overdue.set(true);
            self.wake();
        }
    }

    /// Fsyncs files and directories that belong to no log.
    pub async fn sync(self: &Rc<Self>, targets: Vec<SyncTarget>) -> io::Result<()> {
        self.take_slot(Rank::First).await.sync(targets).await
    }

    pub(crate) fn disk(&self) -> Rc<dyn Disk> {
        Rc::clone(&self.disk)
    }

    pub(crate) fn taken_slots(&self) -> usize {
        self.permits.taken()
    }

    pub(crate) async fn take_slot(self: &Rc<Self>, rank: Rank) -> Slot {
        Slot { _permit: self.permits.acquire(1, rank as u64).await, queue: Rc::clone(self) }
    }

    /// Half of the logs sync while the others change their files. Otherwise a fast device would get many
    /// small rounds.
    fn has_enough_requests(&self) -> bool {
        let requests = self.requests.borrow().len();
        requests > 0 && self.permits.taken().saturating_sub(requests) <= requests.max(STRAGGLERS_MAX)
    }

    fn wake(&self) {
        self.task.take().into_iter().for_each(Waker::wake);
    }
}

async fn run_round(disk: Rc<dyn Disk>, requests: Vec<Request>) {
    let targets: BTreeSet<_> = requests.iter().flat_map(|it| &it.targets).collect();
    let results = disk.sync_all(targets.iter().copied().cloned().collect()).await;
    assert_eq!(results.len(), targets.len(), "each target has a result");
    let failures: Vec<_> = targets
        .into_iter()
        .zip(results)
        .filter_map(|(target, it)| Some((target.clone(), it.err()?)))
        .collect();
    for request in requests {
        let failure = failures.iter().find(|(target, _)| request.targets.contains(target));
        request.reply.fulfil(failure.map_or(Ok(()), |(_, error)| Err(copy_of(error))));
    }
}

fn copy_of(error: &io::Error) -> io::Error {
    let without_errno = || io::Error::new(error.kind(), error.to_string());
    error.raw_os_error().map_or_else(without_errno, io::Error::from_raw_os_error)
}

/// Dropping it passes it to the next log.
pub(crate) struct Slot {
    queue: Rc<BulkQueue>,
    _permit: Permit,
}

impl Slot {
    /// Fsyncs the targets in a round that starts after this call.
    pub(crate) async fn sync(&self, targets: Vec<SyncTarget>) -> io::Result<()> {
        let (reply, synced) = promise();
        self.queue.requests.borrow_mut().push(Request { targets, reply });
        self.queue.wake();
        synced.await.map_err(io::Error::other)?
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.queue.wake();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;

    use super::*;
    use crate::disk::memory::{Executor, MemoryDisk};

    fn with_taken_slots(cores: usize, taken: usize) -> (Executor, Rc<BulkQueue>, Vec<Slot>) {
        let (executor, queue) = (Executor::new(1), BulkQueue::new(Rc::new(MemoryDisk::new(1)), cores));
        executor.spawn(queue.run());
        let slots = (0..taken).map(|_| executor.block_on(queue.take_slot(Rank::Last))).collect();
        (executor, queue, slots)
    }

    fn directories(paths: &[&str]) -> Vec<SyncTarget> {
        paths.iter().map(|it| SyncTarget::Directory((*it).to_owned())).collect()
    }

    #[test]
    fn a_few_stuck_logs_delay_no_round_and_many_only_until_the_next_tick() {
        for (stuck, is_delayed) in [(0, false), (8, false), (9, true)] {
            let (executor, queue, mut slots) = with_taken_slots(1, stuck + 1);
            let slot = slots.pop().unwrap();
            executor.spawn(async move { slot.sync(directories(&[""])).await.unwrap() });
            assert_eq!(executor.run(), 1 + usize::from(is_delayed));
            queue.tick();
            assert_eq!(executor.run(), 1);
        }
    }

    #[test]
    fn a_failure_concerns_only_the_logs_with_that_target() {
        let (executor, _queue, slots) = with_taken_slots(1, 2);
        let syncs = join(slots[0].sync(directories(&["", "missing"])), slots[1].sync(directories(&[""])));
        assert!(matches!(executor.block_on(syncs), (Err(_), Ok(()))));
    }
}
