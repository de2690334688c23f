//! A core's timers. glommio checks its own timers only when it goes to sleep, which it never does here; see
//! `event_loop`.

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
    /// The first deadline, so that a round without one needs no search.
    first_ns: Cell<Option<u64>>,
    /// No later timer has fired.
    fired_ns: Cell<u64>,
}

impl Timers {
    /// Returns a future that completes once the event loop sees the clock reach `deadline_ns`.
    pub(super) fn until(self: &Rc<Self>, deadline_ns: u64) -> Sleep {
        let id = self.next_id.replace(self.next_id.get() + 1);
        Sleep { timers: self.clone(), key: (deadline_ns, id), waker: None }
    }

    /// The next deadline.
    pub(super) fn next_ns(&self) -> Option<u64> {
        self.first_ns.get()
    }

    /// Wakes all tasks whose deadline has passed.
    #[inline]
    pub(super) fn fire(&self, now_ns: u64) {
        self.fired_ns.set(now_ns);
        while self.first_ns.get().is_some_and(|first_ns| first_ns <= now_ns) {
            self.fire_first();
        }
    }

    fn fire_first(&self) {
        let (_, waker) = self.change(BTreeMap::pop_first).expect("a timer has the first deadline");
        waker.wake();
    }

    fn has_fired(&self, key: (u64, u64)) -> bool {
        key.0 <= self.fired_ns.get() && !self.waiting.borrow().contains_key(&key)
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<(u64, u64), Waker>) -> T) -> T {
        let mut waiting = self.waiting.borrow_mut();
        let result = change(&mut waiting);
        self.first_ns.set(waiting.first_key_value().map(|(key, _)| key.0));
        result
    }
}

pub(super) struct Sleep {
    timers: Rc<Timers>,
    key: (u64, u64),
    /// That of the last poll. From the first one on, the timer is in `waiting` until it fires.
    waker: Option<Waker>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.waker.is_some() && self.timers.has_fired(self.key) {
            return Poll::Ready(());
        }
        if !self.waker.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
            self.register(context.waker());
        }
        Poll::Pending
    }
}

impl Sleep {
    #[cold]
    fn register(&mut self, waker: &Waker) {
        self.timers.change(|waiting| waiting.insert(self.key, waker.clone()));
        self.waker = Some(waker.clone());
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if self.waker.is_some() {
            self.timers.change(|waiting| waiting.remove(&self.key));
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
