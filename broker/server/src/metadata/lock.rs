//! A fair lock between the tasks of one core, which may be held across awaits.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::promise::{Promise, promise};

/// Holds the waiters, in order of arrival, while it is locked.
#[derive(Clone, Default)]
pub(super) struct Lock(Rc<RefCell<Option<VecDeque<Promise<LockGuard>>>>>);

pub(super) struct LockGuard(Lock);

impl Lock {
    pub(super) async fn acquire(&self) -> LockGuard {
        let promised = {
            let mut state = self.0.borrow_mut();
            let Some(waiters) = state.as_mut() else {
                *state = Some(VecDeque::new());
                return LockGuard(self.clone());
            };
            let (promise, promised) = promise();
            waiters.push_back(promise);
            promised
        };
        promised.await
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        let waiters = &self.0.0;
        let next = waiters.borrow_mut().as_mut().and_then(VecDeque::pop_front);
        match next {
            // If that waiter was canceled, its guard is dropped here, which passes the lock on.
            Some(next) => next.fulfil(Self(self.0.clone())),
            None => drop(waiters.take()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn lock_passes_in_order_of_arrival_and_skips_canceled_waiters() {
        let (lock, mut context) = (Lock::default(), Context::from_waker(Waker::noop()));
        let [mut first, mut canceled, mut second, mut late] = [(); 4].map(|()| Box::pin(lock.acquire()));
        let guard = first.as_mut().poll(&mut context);
        assert!(guard.is_ready());
        assert!(canceled.as_mut().poll(&mut context).is_pending());
        assert!(second.as_mut().poll(&mut context).is_pending());
        drop(canceled);
        drop(guard);
        assert!(late.as_mut().poll(&mut context).is_pending(), "a newcomer does not overtake");
        assert!(second.as_mut().poll(&mut context).is_ready());
        assert!(late.as_mut().poll(&mut context).is_ready());
    }
}
