//! Counts runnable tasks, so that the event loop knows when the core may sleep. glommio does not expose this.
//!
//! While only a few tasks of class `Append` are runnable, glommio has nothing to decide. They become *successors*
//! of the running task, and are polled in its place, in the order in which they woke.

use std::cell::{Cell, RefCell};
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
    static THREAD: Cell<Option<ThreadId>> = const { Cell::new(None) };
}

const SUCCESSORS_MAX: usize = 8;

/// Counts a core's tasks that have been woken and not yet polled. The fields are atomic only because wakers
/// must be `Sync`; a single thread writes them.
pub(super) struct RunnableCount {
    appends: AtomicUsize,
    others: AtomicUsize,
    successors: Successors,
    thread: ThreadId,
    mailbox: Arc<Mailbox>,
}

impl RunnableCount {
    pub(super) fn any(&self) -> bool {
        self.all() > 0
    }

    fn all(&self) -> usize {
        self.appends() + self.others.load(Ordering::Relaxed)
    }

    pub(super) fn has_only_successors(&self) -> bool {
        self.successors.len.load(Ordering::Relaxed) == self.all()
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
}

/// A queue of task keys. It is atomic for the same reason.
#[derive(Default)]
struct Successors {
    /// Whether glommio is running the queue of `Append`, to which it charges the time.
    is_open: AtomicBool,
    keys: [AtomicUsize; SUCCESSORS_MAX],
    first: AtomicUsize,
    len: AtomicUsize,
}

impl Successors {
    /// Refuses a task unless all the `runnable` ones are here, so that it overtakes none.
    fn try_push(&self, key: usize, runnable: usize) -> bool {
        let len = self.len.load(Ordering::Relaxed);
        let is_admitted = len == runnable && len < SUCCESSORS_MAX && self.is_open.load(Ordering::Relaxed);
        if is_admitted {
            self.keys[(self.first.load(Ordering::Relaxed) + len) % SUCCESSORS_MAX]
                .store(key, Ordering::Relaxed);
            self.len.store(len + 1, Ordering::Relaxed);
        }
        is_admitted
    }

    fn pop(&self) -> Option<usize> {
        self.len.store(self.len.load(Ordering::Relaxed).checked_sub(1)?, Ordering::Relaxed);
        let first = self.first.load(Ordering::Relaxed) % SUCCESSORS_MAX;
        self.first.store(first + 1, Ordering::Relaxed);
        Some(self.keys[first].load(Ordering::Relaxed))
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
        THREAD.set(Some(thread::current().id()));
        let runnable = Arc::new(RunnableCount {
            appends: AtomicUsize::new(0),
            others: AtomicUsize::new(0),
            successors: Successors::default(),
            thread: thread::current().id(),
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

    #[inline]
    fn take_successor(&self) -> Option<Rc<Task>> {
        loop {
            let task = &self.by_key.borrow()[self.runnable.successors.pop()?];
            // It may have woken itself in its last poll.
            if !task.state.finished.load(Ordering::Relaxed) {
                return Some(task.clone());
            }
        }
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
        let state = &self.task.state;
        state.waker.get_or_init(|| context.waker().clone());
        let is_open = &state.runnable.successors.is_open;
        is_open.store(state.class == Class::Append, Ordering::Relaxed);
        let mut next = Some(self.task.clone());
        while let Some(task) = next {
            if task.poll().is_ready() && !Rc::ptr_eq(&task, &self.task) {
                // glommio has yet to learn that.
                task.state.set_runnable();
                task.state.schedule();
            }
            end_poll(task.state.class, task.work);
            next = self.tasks.take_successor();
        }
        is_open.store(false, Ordering::Relaxed);
        if state.finished.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }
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
    }

    #[cold]
    fn wake_from_other_thread(self: &Arc<Self>) {
        let this = self.clone();
        self.runnable.mailbox.post(Box::new(move || this.wake()));
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let runnable = &*self.runnable;
        if THREAD.get() != Some(runnable.thread) {
            return self.wake_from_other_thread();
        }
        if self.finished.load(Ordering::Relaxed) || self.is_runnable.load(Ordering::Relaxed) {
            return;
        }
        let is_successor =
            self.class == Class::Append && runnable.successors.try_push(self.key, runnable.all());
        self.set_runnable();
        if !is_successor {
            self.schedule();
        }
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
mod tests;
