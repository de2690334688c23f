//! Counts runnable tasks, so that the event loop knows when the core may sleep. glommio does not expose this.
//!
//! A task of class `Append` that wakes while no other is runnable leaves glommio nothing to decide. It becomes
//! the *successor* of the running task, and is polled in its place.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use slab::Slab;
use storage::disk::{Class, LocalFuture};

use crate::mailbox::Mailbox;
use crate::stalls::Work;

thread_local! {
    /// Cached, because `thread::current()` updates a reference count on every call.
    static THREAD: ThreadId = thread::current().id();
}

/// Values of [`RunnableCount::successor`] that are no task's key.
const VACANT: usize = usize::MAX;
const CLOSED: usize = usize::MAX - 1;

/// Counts a core's tasks that have been woken and not yet polled. The fields are atomic only because wakers
/// must be `Sync`; a single thread writes them.
pub(super) struct RunnableCount {
    appends: AtomicUsize,
    others: AtomicUsize,
    /// Closed unless glommio is running the queue of `Append`, to which it charges the time.
    successor: AtomicUsize,
    thread: ThreadId,
    mailbox: Arc<Mailbox>,
}

impl RunnableCount {
    pub(super) fn any(&self) -> bool {
        self.appends() + self.others.load(Ordering::Relaxed) > 0
    }

    /// The tasks of class `Append`.
    pub(super) fn appends(&self) -> usize {
        self.appends.load(Ordering::Relaxed)
    }

    /// Whether tasks of both `Append` and another class are runnable.
    pub(super) fn has_several_classes(&self) -> bool {
        self.others.load(Ordering::Relaxed) > 0 && self.appends() > 0
    }

    fn add(&self, class: Class, tasks: isize) {
        let count = if class == Class::Append { &self.appends } else { &self.others };
        count.store(count.load(Ordering::Relaxed).wrapping_add_signed(tasks), Ordering::Relaxed);
    }

    fn successor(&self) -> usize {
        self.successor.load(Ordering::Relaxed)
    }

    fn set_successor(&self, key: usize) {
        self.successor.store(key, Ordering::Relaxed);
    }
}

/// A core's tasks.
pub(super) struct Tasks {
    pub(super) runnable: Arc<RunnableCount>,
    by_key: RefCell<Slab<Rc<Task>>>,
}

impl Tasks {
    /// Must be called on the core's own thread.
    pub(super) fn new(mailbox: Arc<Mailbox>) -> Rc<Self> {
        let runnable = Arc::new(RunnableCount {
            appends: AtomicUsize::new(0),
            others: AtomicUsize::new(0),
            successor: AtomicUsize::new(CLOSED),
            thread: THREAD.with(|it| *it),
            mailbox,
        });
        Rc::new(Self { runnable, by_key: RefCell::default() })
    }

    /// The task starts out runnable, so it must be spawned immediately.
    pub(super) fn add(
        self: &Rc<Self>,
        future: LocalFuture<'static, ()>,
        class: Class,
        work: Work,
    ) -> CountedTask {
        self.runnable.add(class, 1);
        let mut by_key = self.by_key.borrow_mut();
        let state = Arc::new(TaskWaker {
            runnable: self.runnable.clone(),
            key: by_key.vacant_key(),
            class,
            is_runnable: AtomicBool::new(true),
            finished: AtomicBool::new(false),
            waker: OnceLock::new(),
        });
        let task = Rc::new(Task {
            future: RefCell::new(Some(future)),
            waker: Waker::from(state.clone()),
            state,
            work,
        });
        by_key.insert(task.clone());
        CountedTask { tasks: self.clone(), task }
    }

    fn take_successor(&self) -> Option<Rc<Task>> {
        let key = Some(self.runnable.successor()).filter(|key| *key < CLOSED)?;
        self.runnable.set_successor(VACANT);
        Some(self.by_key.borrow()[key].clone())
    }
}

struct Task {
    /// `None` once it has completed.
    future: RefCell<Option<LocalFuture<'static, ()>>>,
    state: Arc<TaskWaker>,
    waker: Waker,
    work: Work,
}

impl Task {
    /// A future that completes is dropped at once, because that may wake others.
    // Not inlined, so that a profile can count the polls.
    #[inline(never)]
    fn poll(&self) -> Poll<()> {
        self.state.clear_runnable();
        let mut future = self.future.borrow_mut();
        if future
            .as_mut()
            .is_some_and(|it| it.as_mut().poll(&mut Context::from_waker(&self.waker)).is_pending())
        {
            return Poll::Pending;
        }
        self.state.finish();
        *future = None;
        Poll::Ready(())
    }
}

/// glommio's handle to a task.
pub(super) struct CountedTask {
    tasks: Rc<Tasks>,
    task: Rc<Task>,
}

impl CountedTask {
    /// Polls this task and then its successors. `end_poll` follows each of those polls.
    pub(super) fn run(&self, context: &Context<'_>, end_poll: impl Fn(Class, Work)) -> Poll<()> {
        let Task { state, work, .. } = &*self.task;
        state.waker.get_or_init(|| context.waker().clone());
        if state.class == Class::Append {
            state.runnable.set_successor(VACANT);
        }
        let polled = self.task.poll();
        end_poll(state.class, *work);
        while let Some(successor) = self.tasks.take_successor() {
            if successor.poll().is_ready() {
                // glommio has yet to learn that.
                successor.state.set_runnable();
                successor.state.schedule();
            }
            end_poll(Class::Append, successor.work);
        }
        state.runnable.set_successor(CLOSED);
        polled
    }
}

impl Drop for CountedTask {
    fn drop(&mut self) {
        self.task.state.finish();
        self.tasks.by_key.borrow_mut().remove(self.task.state.key);
    }
}

/// A task's waker, which tracks whether the task is runnable.
struct TaskWaker {
    runnable: Arc<RunnableCount>,
    key: usize,
    class: Class,
    is_runnable: AtomicBool,
    finished: AtomicBool,
    /// glommio's waker, set at the first poll.
    waker: OnceLock<Waker>,
}

impl TaskWaker {
    fn set_runnable(&self) {
        self.is_runnable.store(true, Ordering::Relaxed);
        self.runnable.add(self.class, 1);
    }

    fn clear_runnable(&self) {
        // Only the core's own thread runs this, so a load and a store suffice; they are cheaper than a swap.
        if self.is_runnable.load(Ordering::Relaxed) {
            self.is_runnable.store(false, Ordering::Relaxed);
            self.runnable.add(self.class, -1);
        }
    }

    fn schedule(&self) {
        self.waker.get().expect("a task is runnable until its first poll").wake_by_ref();
    }

    /// Turns further wakeups into no-ops, since wakers may outlive their task.
    fn finish(&self) {
        self.finished.store(true, Ordering::Relaxed);
        self.clear_runnable();
        if self.runnable.successor() == self.key {
            self.runnable.set_successor(VACANT);
        }
    }

    #[cold]
    fn wake_from_other_thread(self: Arc<Self>) {
        self.runnable.mailbox.clone().post(Box::new(move || self.wake()));
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let runnable = &*self.runnable;
        if THREAD.with(|it| *it != runnable.thread) {
            return self.clone().wake_from_other_thread();
        }
        if self.finished.load(Ordering::Relaxed) || self.is_runnable.load(Ordering::Relaxed) {
            return;
        }
        let is_successor = self.class == Class::Append && !runnable.any() && runnable.successor() == VACANT;
        self.set_runnable();
        if is_successor { runnable.set_successor(self.key) } else { self.schedule() }
    }
}

/// Yields to the tasks that are currently runnable.
pub(super) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::mailbox::testing::counting_mailbox;

    /// Stands in for glommio's waker of a task.
    #[derive(Default)]
    struct Scheduled(AtomicUsize);

    impl Wake for Scheduled {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    struct Spawned {
        task: CountedTask,
        scheduled: Arc<Scheduled>,
    }

    impl Spawned {
        fn new(tasks: &Rc<Tasks>, class: Class, future: impl Future<Output = ()> + 'static) -> Self {
            Self { task: tasks.add(Box::pin(future), class, Work::EVENT_LOOP), scheduled: Arc::default() }
        }

        /// Also returns the number of polls.
        fn run(&self) -> (Poll<()>, usize) {
            let polls = std::cell::Cell::new(0);
            let waker = Waker::from(self.scheduled.clone());
            let polled = self.task.run(&Context::from_waker(&waker), |_, _| polls.update(|it| it + 1));
            (polled, polls.get())
        }

        fn waker(&self) -> Waker {
            self.task.task.waker.clone()
        }

        fn times_scheduled(&self) -> usize {
            self.scheduled.0.load(Ordering::Relaxed)
        }
    }

    fn waiting(tasks: &Rc<Tasks>, class: Class) -> Spawned {
        let task = Spawned::new(tasks, class, pending());
        assert_eq!(task.run(), (Poll::Pending, 1));
        task
    }

    fn waking(tasks: &Rc<Tasks>, class: Class, others: &[&Spawned]) -> Spawned {
        let wakers: Vec<Waker> = others.iter().map(|it| it.waker()).collect();
        Spawned::new(tasks, class, async move { wakers.into_iter().for_each(Waker::wake) })
    }

    #[test]
    fn task_is_counted_once_from_wake_to_poll() {
        let tasks = Tasks::new(counting_mailbox().0);
        let task = Spawned::new(&tasks, Class::Append, pending());
        assert!(tasks.runnable.any(), "a new task is runnable");
        assert!(task.run().0.is_pending());
        assert!(!tasks.runnable.any());
        let waker = task.waker();
        waker.wake_by_ref();
        waker.wake_by_ref();
        assert_eq!((tasks.runnable.appends(), task.times_scheduled()), (1, 1));
        assert!(task.run().0.is_pending());
        assert!(!tasks.runnable.any());
        waker.wake_by_ref();
        drop(task);
        assert!(!tasks.runnable.any(), "a dropped task is not runnable");
        waker.wake();
        assert!(!tasks.runnable.any(), "waking a dropped task has no effect");
    }

    #[test]
    fn cross_thread_wake_goes_through_the_mailbox() {
        let (mailbox, _) = counting_mailbox();
        let tasks = Tasks::new(mailbox.clone());
        let task = waiting(&tasks, Class::Read);
        let waker = task.waker();
        thread::spawn(move || waker.wake()).join().unwrap();
        assert!(!tasks.runnable.any(), "only the core's own thread updates the count");
        assert!(!mailbox.run_some(|| {}));
        assert!(tasks.runnable.any());
    }

    #[test]
    fn only_the_first_task_to_wake_is_a_successor() {
        let tasks = Tasks::new(counting_mailbox().0);
        let [first, second] = [(); 2].map(|()| waiting(&tasks, Class::Append));
        assert_eq!(waking(&tasks, Class::Append, &[&first, &second]).run(), (Poll::Ready(()), 2));
        assert_eq!((first.times_scheduled(), second.times_scheduled()), (0, 1));
        assert_eq!(tasks.runnable.appends(), 1);
    }

    #[test]
    fn other_classes_neither_have_nor_are_successors() {
        for (running, woken) in [(Class::Background, Class::Append), (Class::Append, Class::Read)] {
            let tasks = Tasks::new(counting_mailbox().0);
            let task = waiting(&tasks, woken);
            assert_eq!(waking(&tasks, running, &[&task]).run().1, 1);
            assert_eq!(task.times_scheduled(), 1);
        }
    }

    #[test]
    fn successor_that_completes_is_returned_to_the_scheduler() {
        let tasks = Tasks::new(counting_mailbox().0);
        let mut polls = [Poll::Pending, Poll::Ready(())].into_iter();
        let task = Spawned::new(&tasks, Class::Append, poll_fn(move |_| polls.next().unwrap()));
        assert_eq!(task.run(), (Poll::Pending, 1));
        assert_eq!(waking(&tasks, Class::Append, &[&task]).run().1, 2);
        assert_eq!((tasks.runnable.appends(), task.times_scheduled()), (1, 1));
        assert_eq!(task.run(), (Poll::Ready(()), 1));
        assert!(!tasks.runnable.any());
    }

    #[test]
    fn task_that_wakes_itself_as_it_completes_is_not_runnable() {
        let tasks = Tasks::new(counting_mailbox().0);
        let ending = poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::Ready(())
        });
        let task = Spawned::new(&tasks, Class::Append, ending);
        assert_eq!(task.run(), (Poll::Ready(()), 1));
        assert!(!tasks.runnable.any());
    }
}
