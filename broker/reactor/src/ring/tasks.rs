//! Counts runnable tasks, so that the pump knows when the core may sleep. glommio does not expose this.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use crate::mailbox::Mailbox;
use crate::seat::Guarded;

thread_local! {
    /// Cached, because `thread::current()` updates a reference count on every call.
    static THREAD: ThreadId = thread::current().id();
}

/// Counts a core's tasks that have been woken and not yet polled.
pub(super) struct Due {
    count: AtomicUsize,
    thread: ThreadId,
    mailbox: Arc<Mailbox>,
}

impl Due {
    /// Must be called on the core's own thread.
    pub(super) fn new(mailbox: Arc<Mailbox>) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), thread: THREAD.with(|it| *it), mailbox })
    }

    pub(super) fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    // The count is atomic only because wakers must be `Sync`; a single thread writes it.
    fn add(&self) {
        self.count.store(self.count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    fn subtract(&self) {
        self.count.store(self.count.load(Ordering::Relaxed) - 1, Ordering::Relaxed);
    }
}

/// Wraps a task for glommio and keeps the runnable count up to date.
pub(super) struct Counted {
    task: Guarded,
    turn: Arc<Turn>,
    waker: Waker,
}

/// A task's waker, which tracks whether the task is runnable.
struct Turn {
    due: Arc<Due>,
    is_due: AtomicBool,
    ended: AtomicBool,
    /// glommio's waker, set at the first poll.
    waker: OnceLock<Waker>,
}

impl Counted {
    /// The task starts out runnable, so it must be spawned immediately.
    pub(super) fn new(task: Guarded, due: &Arc<Due>) -> Self {
        due.add();
        let turn = Arc::new(Turn {
            due: due.clone(),
            is_due: AtomicBool::new(true),
            ended: AtomicBool::new(false),
            waker: OnceLock::new(),
        });
        Self { task, waker: Waker::from(turn.clone()), turn }
    }
}

impl Future for Counted {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        this.turn.begin();
        this.turn.waker.get_or_init(|| context.waker().clone());
        let polled = Pin::new(&mut this.task).poll(&mut Context::from_waker(&this.waker));
        if polled.is_ready() {
            this.turn.end();
        }
        polled
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.turn.end();
    }
}

impl Turn {
    fn begin(&self) {
        // Only the core's own thread runs this, so a load and a store suffice; they are cheaper than a swap.
        if self.is_due.load(Ordering::Relaxed) {
            self.is_due.store(false, Ordering::Relaxed);
            self.due.subtract();
        }
    }

    /// Turns further wakeups into no-ops, since wakers may outlive their task.
    fn end(&self) {
        self.ended.store(true, Ordering::Relaxed);
        self.begin();
    }
}

impl Wake for Turn {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if THREAD.with(|it| *it != self.due.thread) {
            let turn = self.clone();
            self.due.mailbox.post(Box::new(move || turn.wake()));
            return;
        }
        if self.ended.load(Ordering::Relaxed) || self.is_due.load(Ordering::Relaxed) {
            return;
        }
        self.is_due.store(true, Ordering::Relaxed);
        self.due.add();
        // The waker is always set here: before its first poll a task is runnable, which returns early above.
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::{pending, poll_fn};
    use std::rc::Rc;

    use super::*;
    use crate::machine::CorePlan;
    use crate::mailbox::Bell;
    use crate::seat::{Seat, Shared};

    struct Silent;

    impl Bell for Silent {
        fn ring(&self) {}
    }

    fn seat() -> Rc<Seat> {
        let mailbox = Arc::new(Mailbox::new(Box::new(Silent)));
        let shared = Shared::new(vec![mailbox], Vec::new(), Vec::new());
        Rc::new(Seat::new(0, None, CorePlan::default(), Arc::new(shared)))
    }

    fn poll(task: &mut Counted) -> Poll<()> {
        Pin::new(task).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_task_is_due_from_wake_to_poll_however_often_it_is_woken() {
        let seat = seat();
        let due = Due::new(seat.mailbox().clone());
        let kept: Rc<RefCell<Option<Waker>>> = Rc::default();
        let keep = kept.clone();
        let waiting = poll_fn(move |context| {
            *keep.borrow_mut() = Some(context.waker().clone());
            Poll::Pending
        });
        let mut task = Counted::new(seat.guard(Box::pin(waiting)), &due);
        assert!(due.any(), "a new task is runnable");
        assert!(poll(&mut task).is_pending());
        assert!(!due.any());
        let waker = kept.borrow().clone().expect("the task was polled");
        waker.wake_by_ref();
        waker.wake_by_ref();
        assert!(due.any());
        assert!(poll(&mut task).is_pending());
        assert!(!due.any());
        waker.wake_by_ref();
        drop(task);
        assert!(!due.any(), "a dropped task is not runnable");
        waker.wake();
        assert!(!due.any(), "waking a dropped task has no effect");
    }

    #[test]
    fn a_wake_from_another_thread_comes_by_the_mailbox() {
        let seat = seat();
        let due = Due::new(seat.mailbox().clone());
        let mut task = Counted::new(seat.guard(Box::pin(pending())), &due);
        assert!(poll(&mut task).is_pending());
        let waker = task.waker.clone();
        thread::spawn(move || waker.wake()).join().unwrap();
        assert!(!due.any(), "only the core's own thread updates the count");
        assert!(!seat.mailbox().run_some());
        assert!(due.any());
    }
}
