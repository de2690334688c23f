//! Counts runnable tasks, so that the event loop knows when the core may sleep. glommio does not expose this.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use storage::disk::{Class, LocalFuture};

use crate::mailbox::Mailbox;

thread_local! {
    /// Cached, because `thread::current()` updates a reference count on every call.
    static THREAD: ThreadId = thread::current().id();
}

/// Counts a core's tasks that have been woken and not yet polled.
pub(super) struct RunnableCount {
    appends: AtomicUsize,
    others: AtomicUsize,
    thread: ThreadId,
    mailbox: Arc<Mailbox>,
}

impl RunnableCount {
    /// Must be called on the core's own thread.
    pub(super) fn new(mailbox: Arc<Mailbox>) -> Arc<Self> {
        let thread = THREAD.with(|it| *it);
        Arc::new(Self { appends: AtomicUsize::new(0), others: AtomicUsize::new(0), thread, mailbox })
    }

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

    // The counts are atomic only because wakers must be `Sync`; a single thread writes them.
    fn add(&self, class: Class, tasks: isize) {
        let count = if class == Class::Append { &self.appends } else { &self.others };
        count.store(count.load(Ordering::Relaxed).wrapping_add_signed(tasks), Ordering::Relaxed);
    }
}

/// Wraps a task for glommio and keeps the runnable count up to date.
pub(super) struct CountedTask {
    /// `None` once it has completed.
    task: Option<LocalFuture<'static, ()>>,
    state: Arc<TaskWaker>,
    waker: Waker,
}

/// A task's waker, which tracks whether the task is runnable.
struct TaskWaker {
    runnable: Arc<RunnableCount>,
    class: Class,
    is_runnable: AtomicBool,
    finished: AtomicBool,
    /// glommio's waker, set at the first poll.
    waker: OnceLock<Waker>,
}

impl CountedTask {
    /// The task starts out runnable, so it must be spawned immediately.
    pub(super) fn new(task: LocalFuture<'static, ()>, class: Class, runnable: &Arc<RunnableCount>) -> Self {
        runnable.add(class, 1);
        let state = Arc::new(TaskWaker {
            runnable: runnable.clone(),
            class,
            is_runnable: AtomicBool::new(true),
            finished: AtomicBool::new(false),
            waker: OnceLock::new(),
        });
        Self { task: Some(task), waker: Waker::from(state.clone()), state }
    }

    /// A task that completes is dropped at once, because that may wake others.
    #[inline]
    pub(super) fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        self.state.clear_runnable();
        self.state.waker.get_or_init(|| context.waker().clone());
        let task = self.task.as_mut().expect("a completed task is not polled");
        let polled = task.as_mut().poll(&mut Context::from_waker(&self.waker));
        if polled.is_ready() {
            self.state.finish();
            self.task = None;
        }
        polled
    }
}

impl Drop for CountedTask {
    fn drop(&mut self) {
        self.state.finish();
    }
}

impl TaskWaker {
    fn clear_runnable(&self) {
        // Only the core's own thread runs this, so a load and a store suffice; they are cheaper than a swap.
        if self.is_runnable.load(Ordering::Relaxed) {
            self.is_runnable.store(false, Ordering::Relaxed);
            self.runnable.add(self.class, -1);
        }
    }

    /// Turns further wakeups into no-ops, since wakers may outlive their task.
    fn finish(&self) {
        self.finished.store(true, Ordering::Relaxed);
        self.clear_runnable();
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if THREAD.with(|it| *it != self.runnable.thread) {
            let state = self.clone();
            self.runnable.mailbox.post(Box::new(move || state.wake()));
            return;
        }
        if self.finished.load(Ordering::Relaxed) || self.is_runnable.load(Ordering::Relaxed) {
            return;
        }
        self.is_runnable.store(true, Ordering::Relaxed);
        self.runnable.add(self.class, 1);
        // The waker is always set here: before its first poll a task is runnable, which returns early above.
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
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
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, poll_fn};
    use std::rc::Rc;

    use super::*;
    use crate::core_context::{CoreContext, Shared};
    use crate::mailbox::testing::counting_mailbox;
    use crate::plan::CorePlan;
    use crate::{Affinity, Kind};

    fn test_context() -> Rc<CoreContext> {
        let (mailbox, _) = counting_mailbox();
        let shared = Shared::new(vec![mailbox], Vec::new(), &Affinity::default(), Kind::Ring);
        Rc::new(CoreContext::new(0, None, CorePlan::default(), Arc::new(shared)))
    }

    fn poll(task: &mut CountedTask) -> Poll<()> {
        task.poll(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn task_is_counted_once_from_wake_to_poll() {
        let ctx = test_context();
        let runnable = RunnableCount::new(ctx.mailbox().clone());
        let kept: Rc<RefCell<Option<Waker>>> = Rc::default();
        let keep = kept.clone();
        let waiting = poll_fn(move |context| {
            *keep.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        });
        let mut task = CountedTask::new(Box::pin(waiting), Class::Append, &runnable);
        assert!(runnable.any(), "a new task is runnable");
        assert!(poll(&mut task).is_pending());
        assert!(!runnable.any());
        let waker = kept.borrow().clone().expect("the task was polled");
        waker.wake_by_ref();
        waker.wake_by_ref();
        assert!(runnable.any());
        assert!(poll(&mut task).is_pending());
        assert!(!runnable.any());
        waker.wake_by_ref();
        drop(task);
        assert!(!runnable.any(), "a dropped task is not runnable");
        waker.wake();
        assert!(!runnable.any(), "waking a dropped task has no effect");
    }

    #[test]
    fn cross_thread_wake_goes_through_the_mailbox() {
        let ctx = test_context();
        let runnable = RunnableCount::new(ctx.mailbox().clone());
        let mut task = CountedTask::new(Box::pin(pending()), Class::Read, &runnable);
        assert!(poll(&mut task).is_pending());
        let waker = task.waker.clone();
        thread::spawn(move || waker.wake()).join().unwrap();
        assert!(!runnable.any(), "only the core's own thread updates the count");
        assert!(!ctx.mailbox().run_some(|| {}));
        assert!(runnable.any());
    }
}
