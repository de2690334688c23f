//! Decides when tasks that have yielded resume. On a busy core each class gets its share of the time, and an
//! otherwise idle core resumes one task per round, so that it polls for I/O between any two.
//!
//! glommio's shares cannot do this: it runs a queue until it is empty, and forgets an empty queue's usage.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use storage::disk::{Class, LocalFuture};

use crate::budget::BUDGET_NS;
use crate::plan::Shares;
use crate::stalls::STALL_NS;

/// A [`Class`], with the connections of clients apart from the rest of `Append`.
#[derive(Clone, Copy)]
pub(super) enum YieldClass {
    Append,
    Client,
    Read,
    Background,
}

impl From<Class> for YieldClass {
    fn from(class: Class) -> Self {
        match class {
            Class::Append => Self::Append,
            Class::Read => Self::Read,
            Class::Background => Self::Background,
        }
    }
}

pub(super) struct Yields {
    /// By class, most urgent first.
    classes: [ClassQueue; 4],
    waiting: Cell<usize>,
    round_started_ns: Cell<u64>,
    /// The class as which the running task has resumed.
    resumed: Cell<Option<YieldClass>>,
}

#[derive(Default)]
struct ClassQueue {
    tasks: RefCell<VecDeque<Rc<YieldedTask>>>,
    share: f64,
    /// The time that the class is owed. Negative if it has had more than its share.
    credit_ns: Cell<i64>,
}

#[derive(Default)]
struct YieldedTask {
    is_released: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Yields {
    pub(super) fn new(shares: Shares) -> Self {
        let [append, read, background] =
            [shares.append, shares.read, shares.background].map(|it| it.max(1) as f64);
        let all = append + read + background;
        let classes = [append, append, read, background]
            .map(|it| ClassQueue { share: it / all, ..ClassQueue::default() });
        Self { classes, waiting: Cell::new(0), round_started_ns: Cell::new(0), resumed: Cell::new(None) }
    }

    /// Waits until the core is otherwise idle, or until the class is due its share.
    pub(super) fn wait(self: &Rc<Self>, class: YieldClass) -> LocalFuture<'static, ()> {
        let (yields, task) = (self.clone(), Rc::new(YieldedTask::default()));
        Box::pin(poll_fn(move |context| {
            if task.is_released.get() {
                yields.resumed.set(Some(class));
                return Poll::Ready(());
            }
            if task.waker.replace(Some(context.waker().clone())).is_none() {
                yields.classes[class as usize].tasks.borrow_mut().push_back(task.clone());
                yields.waiting.set(yields.waiting.get() + 1);
            }
            Poll::Pending
        }))
    }

    pub(super) fn any(&self) -> bool {
        self.waiting.get() > 0
    }

    /// Charges a poll to the class as which its task has resumed, if any. The debt is limited, so that time
    /// which no other task wanted is soon forgiven.
    pub(super) fn charge(&self, duration_ns: u64) {
        if let Some(class) = self.resumed.take() {
            let credit_ns = &self.classes[class as usize].credit_ns;
            credit_ns.set((credit_ns.get() - duration_ns as i64).max(-(STALL_NS as i64)));
        }
    }

    /// Starts a round of the event loop. Returns whether a task was resumed.
    #[inline]
    pub(super) fn release(&self, is_busy: bool, now_ns: u64) -> bool {
        let round_ns = now_ns - self.round_started_ns.replace(now_ns);
        self.any() && self.release_waiting(is_busy, round_ns)
    }

    fn release_waiting(&self, is_busy: bool, round_ns: u64) -> bool {
        let mut released: usize = self.classes.iter().map(|class| class.release_due(round_ns)).sum();
        if released == 0 && !is_busy {
            released = self.classes.iter().any(ClassQueue::release_next).into();
        }
        self.waiting.set(self.waiting.get() - released);
        released > 0
    }
}

impl ClassQueue {
    fn release_due(&self, round_ns: u64) -> usize {
        let usable_ns = self.tasks.borrow().len() as i64 * BUDGET_NS as i64;
        self.credit_ns
            .set((self.credit_ns.get() + (round_ns as f64 * self.share).ceil() as i64).min(usable_ns));
        let due = u64::try_from(self.credit_ns.get()).unwrap_or(0).div_ceil(BUDGET_NS);
        (0..due).filter(|_| self.release_next()).count()
    }

    fn release_next(&self) -> bool {
        let Some(task) = self.tasks.borrow_mut().pop_front() else { return false };
        task.is_released.set(true);
        task.waker.take().into_iter().for_each(Waker::wake);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::task::Context;

    use super::*;

    /// The percentage of a core that 50 readers get, if other tasks take `others_ns` of every round.
    fn percent_of_readers(read: usize, step_ns: u64, others_ns: u64) -> u64 {
        let yields = Rc::new(Yields::new(Shares { append: 950 - read, read, background: 50 }));
        let mut readers: Vec<_> = (0..50).map(|_| yields.wait(YieldClass::Read)).collect();
        let (mut now_ns, mut read_ns) = (0, 0);
        for _ in 0..2000 {
            yields.release(others_ns > 0, now_ns);
            now_ns += others_ns;
            for reader in &mut readers {
                while reader.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                    yields.charge(step_ns);
                    (*reader, now_ns, read_ns) =
                        (yields.wait(YieldClass::Read), now_ns + step_ns, read_ns + step_ns);
                }
            }
        }
        (100 * read_ns + now_ns / 2) / now_ns
    }

    #[test]
    fn other_tasks_resume_before_clients_that_yielded_earlier() {
        let yields = Rc::new(Yields::new(Shares::default()));
        let mut tasks =
            [YieldClass::Client, YieldClass::Client, YieldClass::Append].map(|it| yields.wait(it));
        let mut resumed = || {
            tasks.each_mut().map(|it| it.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready())
        };
        assert_eq!(resumed(), [false; 3]);
        yields.release(true, BUDGET_NS);
        assert_eq!(resumed(), [true, false, true]);
    }

    #[test]
    fn a_class_gets_its_share_of_a_busy_core_and_all_of_an_idle_one() {
        for step_ns in [50_000, 250_000] {
            for others_ns in [20_000, 2_000_000] {
                assert_eq!([100, 400].map(|read| percent_of_readers(read, step_ns, others_ns)), [10, 40]);
            }
            assert_eq!(percent_of_readers(100, step_ns, 0), 100);
        }
    }
}
