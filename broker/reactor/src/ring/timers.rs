//! A core's timers. glommio checks its own timers only when it goes to sleep, which it never does here; see
//! `pump`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

#[derive(Default)]
pub(super) struct Timers {
    /// Keyed by deadline (nanoseconds on the runtime's clock) and a unique id.
    waiting: RefCell<BTreeMap<(u64, u64), Waker>>,
    next_id: Cell<u64>,
}

impl Timers {
    /// Returns a future that completes once the pump sees the clock reach `deadline_ns`.
    pub(super) fn until(self: &Rc<Self>, deadline_ns: u64) -> Sleep {
        let id = self.next_id.replace(self.next_id.get() + 1);
        Sleep { timers: self.clone(), key: (deadline_ns, id), state: State::New }
    }

    /// The next deadline.
    pub(super) fn next_ns(&self) -> Option<u64> {
        self.waiting.borrow().first_key_value().map(|(key, _)| key.0)
    }

    /// Wakes all tasks whose deadline has passed.
    pub(super) fn fire(&self, now_ns: u64) {
        while let Some(waker) = self.take_due(now_ns) {
            waker.wake();
        }
    }

    fn take_due(&self, now_ns: u64) -> Option<Waker> {
        let mut waiting = self.waiting.borrow_mut();
        let first = waiting.first_entry()?;
        (first.key().0 <= now_ns).then(|| first.remove())
    }
}

pub(super) struct Sleep {
    timers: Rc<Timers>,
    key: (u64, u64),
    state: State,
}

#[derive(PartialEq)]
enum State {
    New,
    Waiting,
    Expired,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut waiting = self.timers.waiting.borrow_mut();
        let known = waiting.get_mut(&self.key);
        let state = match (&self.state, known) {
            (State::New, _) => {
                waiting.insert(self.key, context.waker().clone());
                State::Waiting
            }
            (State::Waiting, Some(waker)) => {
                waker.clone_from(context.waker());
                State::Waiting
            }
            (State::Waiting | State::Expired, _) => State::Expired,
        };
        drop(waiting);
        let polled = if state == State::Expired { Poll::Ready(()) } else { Poll::Pending };
        self.state = state;
        polled
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if self.state == State::Waiting {
            // Order: release the borrow before dropping the waker, which may re-enter this code.
            let waker = self.timers.waiting.borrow_mut().remove(&self.key);
            drop(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn poll(sleep: &mut Sleep) -> bool {
        Pin::new(sleep).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn sleeps_complete_in_deadline_order() {
        let timers = Rc::new(Timers::default());
        let mut late = timers.until(30);
        let mut early = timers.until(10);
        assert!(!poll(&mut late) && !poll(&mut early));
        assert_eq!(timers.next_ns(), Some(10));
        timers.fire(9);
        assert!(!poll(&mut early));
        timers.fire(10);
        assert!(poll(&mut early) && !poll(&mut late));
        assert_eq!(timers.next_ns(), Some(30));
        timers.fire(31);
        assert!(poll(&mut late));
        assert_eq!(timers.next_ns(), None);
    }

    #[test]
    fn dropped_sleep_is_removed() {
        let timers = Rc::new(Timers::default());
        let mut sleep = timers.until(10);
        assert!(!poll(&mut sleep));
        drop(sleep);
        assert_eq!(timers.next_ns(), None);
    }
}
