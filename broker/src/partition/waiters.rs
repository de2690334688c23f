//! Who waits for a partition's high watermark to reach which offset.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use protocol::error_code::ErrorCode;

use crate::promise::{Promise, Promised, promise};

/// The offset, and a number that makes it unique.
type Key = (i64, u64);
type Outcome = Result<(), ErrorCode>;

#[derive(Default)]
pub(super) struct Waiters {
    waiting: RefCell<BTreeMap<Key, Promise<Outcome>>>,
    next: Cell<u64>,
}

impl Waiters {
    pub(super) fn wait(self: &Rc<Self>, offset: i64) -> Wait {
        let (promise, promised) = promise();
        let key = (offset, self.next.replace(self.next.get() + 1));
        self.waiting.borrow_mut().insert(key, promise);
        Wait { waiters: self.clone(), key, promised }
    }

    pub(super) fn advance(&self, high_watermark: i64) {
        while let Some(promise) = self.take_reached(high_watermark) {
            promise.fulfil(Ok(()));
        }
    }

    fn take_reached(&self, high_watermark: i64) -> Option<Promise<Outcome>> {
        let mut waiting = self.waiting.borrow_mut();
        let first = waiting.first_entry()?;
        (first.key().0 <= high_watermark).then(|| first.remove())
    }

    pub(super) fn fail(&self, error: ErrorCode) {
        for promise in self.waiting.take().into_values() {
            promise.fulfil(Err(error));
        }
    }
}

/// Leaves nothing behind when it is given up: every fetch waits at each of its partitions, and some of them never grow.
pub(crate) struct Wait {
    waiters: Rc<Waiters>,
    key: Key,
    promised: Promised<Outcome>,
}

impl Future for Wait {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        Pin::new(&mut self.promised).poll(context)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waiters.waiting.borrow_mut().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn poll(wait: &mut Wait) -> Poll<Outcome> {
        Pin::new(wait).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn what_was_reached_stays_so_when_the_rest_fails() {
        let waiters = Rc::<Waiters>::default();
        let (mut late, mut early) = (waiters.wait(8), waiters.wait(7));
        waiters.advance(7);
        assert!(poll(&mut late).is_pending());
        waiters.fail(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(poll(&mut early), Poll::Ready(Ok(())));
        assert_eq!(poll(&mut late), Poll::Ready(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    }

    #[test]
    fn fetches_that_came_and_went_leave_nothing_at_a_quiet_partition() {
        let waiters = Rc::<Waiters>::default();
        let mut staying = waiters.wait(1);
        for _ in 0..1000 {
            assert!(poll(&mut waiters.wait(1)).is_pending());
        }
        assert_eq!(waiters.waiting.borrow().len(), 1);
        waiters.advance(1);
        assert_eq!(poll(&mut staying), Poll::Ready(Ok(())));
    }
}
