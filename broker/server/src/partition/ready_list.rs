//! What a partition tells its subscribers' tasks. After a small commit, their reads run at once, in the commit's
//! own task.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use futures_util::future::{MaybeDone, maybe_done};
use reactor::{host, recent_ns};
use storage::disk::{Class, LocalFuture};

/// The most ready partitions that a commit reads itself. Its acknowledgements and the next commit wait for that.
const DIRECT_READS_MAX: usize = 4;

thread_local! {
    static IS_COMMITTING: Cell<bool> = const { Cell::new(false) };
    static DUE: RefCell<Vec<Rc<ReadyList>>> = const { RefCell::new(Vec::new()) };
}

type Task = RefCell<MaybeDone<LocalFuture<'static, ()>>>;

/// Wraps the task of a group commit, so that it serves the lists that it makes ready.
pub(super) fn serving_ready_lists(mut commits: LocalFuture<'static, ()>) -> LocalFuture<'static, ()> {
    Box::pin(poll_fn(move |context| {
        let collection = Collection::start();
        let polled = commits.as_mut().poll(context);
        drop(collection);
        let mut reads = 0;
        while let Some(list) = DUE.with_borrow_mut(Vec::pop) {
            reads += list.slots.borrow().len();
            if reads <= DIRECT_READS_MAX { list.serve() } else { list.wake() }
        }
        polled
    }))
}

/// While this exists, the lists that become ready are collected instead of woken.
struct Collection;

impl Collection {
    fn start() -> Self {
        IS_COMMITTING.set(true);
        Self
    }
}

impl Drop for Collection {
    fn drop(&mut self) {
        IS_COMMITTING.set(false);
    }
}

/// One session's partitions on this core that changed since its last fetch.
#[derive(Default)]
pub(crate) struct ReadyList {
    slots: RefCell<Vec<u32>>,
    waker: Cell<Option<Waker>>,
    /// The task that waits for the list, if commits may poll it.
    task: OnceCell<Weak<Task>>,
    is_due: Cell<bool>,
    counted_bytes: Cell<usize>,
    threshold_bytes: Cell<usize>,
    /// Some change is not reflected in `counted_bytes`.
    needs_visit: Cell<bool>,
    /// The times of the first and the last change since the last drain.
    changed_ns: Cell<Option<(u64, u64)>>,
    /// When the session last fetched. That fetch also counts for the partitions that it did not visit.
    pub(crate) fetched_ms: Cell<i64>,
}

impl ReadyList {
    /// Spawns the task that waits for this list.
    pub(crate) fn spawn_reader(&self, reader: LocalFuture<'static, ()>) {
        let task = Rc::new(RefCell::new(maybe_done(reader)));
        assert!(self.task.set(Rc::downgrade(&task)).is_ok(), "a list has one reader");
        host().spawn(
            Class::Append,
            Box::pin(poll_fn(move |context| Pin::new(&mut *task.borrow_mut()).poll(context))),
        );
    }

    /// Removes the ready slots, and resets the count and the threshold.
    pub(crate) fn drain(&self, visit: impl FnMut(u32)) {
        let mut slots = self.slots.borrow_mut();
        slots.iter().copied().for_each(visit);
        slots.clear();
        self.counted_bytes.set(0);
        self.threshold_bytes.set(0);
        self.needs_visit.set(false);
        self.changed_ns.set(None);
    }

    pub(crate) fn first_change_ns(&self) -> Option<u64> {
        self.changed_ns.get().map(|(first_ns, _)| first_ns)
    }

    pub(crate) fn last_change_ns(&self) -> Option<u64> {
        self.changed_ns.get().map(|(_, last_ns)| last_ns)
    }

    /// Changes that are counted make the list ready only once they amount to `bytes`.
    pub(crate) fn set_threshold(&self, bytes: usize) {
        self.threshold_bytes.set(bytes);
    }

    /// The bytes that have become readable since the last call or drain. `None` if only a visit can tell.
    pub(crate) fn take_count(&self) -> Option<usize> {
        (!self.needs_visit.get()).then(|| self.counted_bytes.take())
    }

    /// Ready if any partition is, subject to the threshold; otherwise the task is woken when that changes.
    pub(crate) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        if self.is_ready() {
            return Poll::Ready(());
        }
        self.waker.set(Some(context.waker().clone()));
        Poll::Pending
    }

    fn is_ready(&self) -> bool {
        (self.needs_visit.get() || self.counted_bytes.get() >= self.threshold_bytes.get())
            && !self.slots.borrow().is_empty()
    }

    #[inline]
    pub(super) fn record_change(self: &Rc<Self>, new_slot: Option<u32>, counted_bytes: Option<usize>) {
        let now_ns = recent_ns();
        self.changed_ns.set(Some((self.first_change_ns().unwrap_or(now_ns), now_ns)));
        if let Some(slot) = new_slot {
            self.slots.borrow_mut().push(slot);
        }
        match counted_bytes {
            Some(bytes) => self.counted_bytes.update(|it| it + bytes),
            None => self.needs_visit.set(true),
        }
        if self.is_ready() && !self.is_due.get() && !self.leave_to_commit() {
            self.wake();
        }
    }

    /// Returns false if no commit is going to serve the list.
    fn leave_to_commit(self: &Rc<Self>) -> bool {
        let has_room = || DUE.with_borrow(Vec::len) < DIRECT_READS_MAX;
        self.is_due.set(IS_COMMITTING.get() && self.task.get().is_some() && has_room());
        if self.is_due.get() {
            DUE.with_borrow_mut(|due| due.push(self.clone()));
        }
        self.is_due.get()
    }

    fn wake(&self) {
        self.is_due.set(false);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Polls the task in place of its scheduler, with its own waker.
    fn serve(&self) {
        self.is_due.set(false);
        let task = self.task.get().and_then(Weak::upgrade);
        if let Some((task, waker)) = task.zip(self.waker.take())
            && Pin::new(&mut *task.borrow_mut()).poll(&mut Context::from_waker(&waker)).is_ready()
        {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use reactor::Plan;

    use super::*;

    async fn let_tasks_run() {
        for _ in 0..4 {
            host().yield_as(Class::Append).await;
        }
    }

    /// Returns how many lists were read when the commit's poll ended, and how many in the end.
    async fn lists_read(lists: usize, slots: u32) -> (usize, usize) {
        let read = Rc::new(Cell::new(0));
        let lists: Vec<Rc<ReadyList>> = (0..lists).map(|_| Rc::default()).collect();
        for list in &lists {
            let ready = list.clone();
            let read = read.clone();
            list.spawn_reader(Box::pin(async move {
                poll_fn(|context| ready.poll_ready(context)).await;
                read.update(|it| it + 1);
            }));
        }
        let_tasks_run().await;
        let commit = async move {
            for list in &lists {
                (0..slots).for_each(|slot| list.record_change(Some(slot), None));
            }
        };
        serving_ready_lists(Box::pin(commit)).await;
        let by_commit = read.get();
        let_tasks_run().await;
        (by_commit, read.get())
    }

    #[test]
    fn a_commit_reads_a_few_ready_partitions_and_wakes_the_readers_of_the_rest() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                assert_eq!(lists_read(1, 1).await, (1, 1));
                assert_eq!(lists_read(9, 1).await, (4, 9));
                assert_eq!(lists_read(3, 2).await, (2, 3));
                assert_eq!(lists_read(1, 5).await, (0, 1));
            })
        };
        let plan = Plan { pin: reactor::Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
