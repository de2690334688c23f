//! Tasks that wait for a partition's high watermark to reach an offset.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use protocol::error_code::ErrorCode;

/// The awaited offset, and a sequence number that makes the key unique.
type Key = (i64, u64);
type Outcome = Result<(), ErrorCode>;

/// The pending and failed waits. A wait that is in neither map has succeeded, so it needs no allocation of
/// its own.
#[derive(Default)]
pub(super) struct Waiters {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    failed: RefCell<BTreeMap<Key, ErrorCode>>,
    next: Cell<u64>,
}

impl Waiters {
    pub(super) fn wait(self: &Rc<Self>, offset: i64) -> Wait {
        let key = (offset, self.next.replace(self.next.get() + 1));
        self.waiting.borrow_mut().insert(key, Waker::noop().clone());
        Wait { waiters: self.clone(), key }
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.waiting.borrow().first_key_value().map(|((offset, _), _)| *offset)
    }

    pub(super) fn advance(&self, high_watermark: i64) {
        while let Some(waker) = self.take_reached(high_watermark) {
            waker.wake();
        }
    }

    fn take_reached(&self, high_watermark: i64) -> Option<Waker> {
        let mut waiting = self.waiting.borrow_mut();
        let first = waiting.first_entry()?;
        (first.key().0 <= high_watermark).then(|| first.remove())
    }

    pub(super) fn fail(&self, error: ErrorCode) {
        let waiting = self.waiting.take();
        self.failed.borrow_mut().extend(waiting.keys().map(|key| (*key, error)));
        waiting.into_values().for_each(Waker::wake);
    }
}

/// A wait for the high watermark. It unregisters on drop, because the high watermark may never advance.
pub(crate) struct Wait {
    waiters: Rc<Waiters>,
    key: Key,
}

impl Future for Wait {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        if let Some(waker) = self.waiters.waiting.borrow_mut().get_mut(&self.key) {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        Poll::Ready(self.waiters.failed.borrow().get(&self.key).copied().map_or(Ok(()), Err))
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waiters.waiting.borrow_mut().remove(&self.key);
        self.waiters.failed.borrow_mut().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(wait: &mut Wait) -> Poll<Outcome> {
        Pin::new(wait).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn completed_wait_is_unaffected_by_a_later_failure() {
        let waiters = Rc::<Waiters>::default();
        let (mut late, mut early) = (waiters.wait(8), waiters.wait(7));
        waiters.advance(7);
        assert!(poll(&mut late).is_pending());
        waiters.fail(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(poll(&mut early), Poll::Ready(Ok(())));
        assert_eq!(poll(&mut late), Poll::Ready(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    }

    #[test]
    fn dropped_waits_are_unregistered() {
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
