//! Wakes any number of tasks that wait for some state to change.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A notification for which nothing waits has no effect.
#[derive(Default)]
pub struct Notifier(Rc<RefCell<Waiters>>);

/// Resolves at the first notification after its creation, even if it is first polled later.
pub struct Notified {
    waiters: Rc<RefCell<Waiters>>,
    id: u64,
}

#[derive(Default)]
struct Waiters {
    next_id: u64,
    /// Sorted by id. It keeps its capacity, so that waiting for a group commit allocates nothing.
    wakers: VecDeque<(u64, Waker)>,
}

impl Notifier {
    pub fn notified(&self) -> Notified {
        let mut waiters = self.0.borrow_mut();
        let id = waiters.next_id;
        waiters.next_id += 1;
        waiters.wakers.push_back((id, Waker::noop().clone()));
        Notified { waiters: Rc::clone(&self.0), id }
    }

    /// Checks at each poll, and so after each notification, until `check` returns a value.
    pub async fn until<T>(&self, mut check: impl FnMut() -> Option<T>) -> T {
        let mut notified = None;
        poll_fn(|context| {
            if let Some(value) = check() {
                return Poll::Ready(value);
            }
            while Pin::new(notified.get_or_insert_with(|| self.notified())).poll(context).is_ready() {
                notified = None;
            }
            Poll::Pending
        })
        .await
    }

    pub fn until_true(&self, condition: impl Fn() -> bool) -> impl Future<Output = ()> {
        self.until(move || condition().then_some(()))
    }

    #[inline]
    pub fn notify_all(&self) {
        let is_any = !self.0.borrow().wakers.is_empty();
        if is_any {
            self.wake_all();
        }
    }

    fn wake_all(&self) {
        std::iter::from_fn(|| self.0.borrow_mut().wakers.pop_front()).for_each(|(_, waker)| waker.wake());
    }
}

impl Notified {
    fn position(&self) -> Option<usize> {
        self.waiters.borrow().wakers.binary_search_by_key(&self.id, |(id, _)| *id).ok()
    }
}

impl Future for Notified {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some(at) = self.position() else { return Poll::Ready(()) };
        self.waiters.borrow_mut().wakers[at].1.clone_from(context.waker());
        Poll::Pending
    }
}

impl Drop for Notified {
    fn drop(&mut self) {
        drop(self.position().and_then(|at| self.waiters.borrow_mut().wakers.remove(at)));
    }
}
