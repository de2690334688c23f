//! Tasks that wait for a group commit or for maintenance to finish.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

#[derive(Default)]
pub(super) struct Waiters(RefCell<Vec<Waker>>);

impl Waiters {
    /// Checks `condition` now and after each [`Self::wake_all`].
    pub(super) async fn until(&self, condition: impl Fn() -> bool) {
        poll_fn(|context| {
            if condition() {
                return Poll::Ready(());
            }
            let mut wakers = self.0.borrow_mut();
            if wakers.last().is_none_or(|last| !last.will_wake(context.waker())) {
                wakers.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    pub(super) fn wake_all(&self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }
}
