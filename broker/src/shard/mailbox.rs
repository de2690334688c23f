//! Sends work to the core that owns a partition, as a message: `shard.on(owner, ...)`.
//!
//! The synchronous part of the work runs on the owner in the order sent, per pair of cores. Its future
//! completes there, and the result comes back as another message.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use foldhash::HashMap;
use reactor::{Job, host};
use storage::disk::{Class, LocalFuture};

use super::timed::timed;
use super::{Shard, here};
use crate::promise::{Promise, Promised, promise};

/// The work's result, and the nanoseconds that the other core spent on it if quotas are set.
type Answer = (Box<dyn Any + Send>, u64);

/// The results that this core is waiting for, by the id sent with the work.
#[derive(Default)]
pub(crate) struct Mailbox {
    next: Cell<u64>,
    waiting: RefCell<HashMap<u64, Promise<Answer>>>,
    asked: Cell<Asked>,
    spent_ns: Cell<u64>,
}

/// Which cores were given work since the last [`Mailbox::take_cores_used`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Asked {
    #[default]
    Nobody,
    /// Exactly one other core, which was asleep.
    Woken(usize),
    /// This core, a core that was awake, or several cores.
    Others,
}

impl Asked {
    fn and(self, core: usize, woken: bool) -> Self {
        match self {
            Self::Nobody if woken => Self::Woken(core),
            Self::Woken(before) if before == core => self,
            _ => Self::Others,
        }
    }
}

impl Mailbox {
    fn expect(&self) -> (u64, Promised<Answer>) {
        let number = self.next.get();
        self.next.set(number + 1);
        let (promise, promised) = promise();
        self.waiting.borrow_mut().insert(number, promise);
        (number, promised)
    }

    pub(crate) fn take_asked(&self) -> Asked {
        self.asked.take()
    }

    /// Records that the request being handled has work on this core.
    pub(super) fn note_own_work(&self) {
        self.asked.set(Asked::Others);
    }

    pub(super) fn add_spent_ns(&self, spent_ns: u64) {
        self.spent_ns.set(self.spent_ns.get() + spent_ns);
    }

    /// Returns and resets the time that other cores have spent on work that this core waited for.
    pub(crate) fn take_spent_ns(&self) -> u64 {
        self.spent_ns.take()
    }

    fn deliver(&self, number: u64, answer: Answer) {
        let promise = self.waiting.borrow_mut().remove(&number);
        promise.expect("each result is awaited exactly once").fulfil(answer);
    }
}

impl Shard {
    /// Runs `work` on `core` and resolves to its result. On the current core the work starts at once.
    pub(crate) fn on<R, F>(self: &Rc<Self>, core: usize, work: F) -> LocalFuture<'static, R>
    where
        R: Send + 'static,
        F: FnOnce(&Rc<Self>) -> LocalFuture<'static, R> + Send + 'static,
    {
        if core == self.core {
            self.mailbox.note_own_work();
            return work(self);
        }
        let (number, promised) = self.mailbox.expect();
        let from = self.core;
        let is_timed = self.quotas.are_set();
        self.post(
            core,
            Box::new(move || {
                let began_ns = if is_timed { host().now_ns() } else { 0 };
                let running = work(&here());
                let spent_ns = Cell::new(if is_timed { host().now_ns() - began_ns } else { 0 });
                host().spawn(
                    Class::Append,
                    Box::pin(async move {
                        let given = if is_timed {
                            timed(running, |time_ns| spent_ns.set(spent_ns.get() + time_ns)).await
                        } else {
                            running.await
                        };
                        let answer: Answer = (Box::new(given), spent_ns.get());
                        host().send(from, Box::new(move || here().mailbox.deliver(number, answer)));
                    }),
                );
            }),
        );
        Box::pin(async move {
            let (given, spent_ns) = promised.await;
            if spent_ns > 0 {
                here().mailbox.add_spent_ns(spent_ns);
            }
            *given.downcast::<R>().expect("the result has the work's return type")
        })
    }

    /// Sends a job to another core and counts the hop.
    pub(super) fn post(&self, core: usize, job: Job) {
        self.metrics.hops.add(1);
        let woken = host().send(core, job);
        self.mailbox.asked.set(self.mailbox.asked.get().and(core, woken));
    }

    /// Runs `work` on every core and waits for all results.
    pub(crate) async fn on_every_core<R, F>(self: &Rc<Self>, work: F) -> Vec<R>
    where
        R: Send + 'static,
        F: Fn(&Rc<Self>) -> LocalFuture<'static, R> + Clone + Send + 'static,
    {
        let running: Vec<_> = (0..self.cores).map(|core| self.on(core, work.clone())).collect();
        let mut answers = Vec::with_capacity(running.len());
        for answer in running {
            answers.push(answer.await);
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_core_that_had_to_be_woken_is_told_from_all_else() {
        assert_eq!(Asked::Nobody.and(1, true), Asked::Woken(1));
        assert_eq!(Asked::Woken(1).and(1, false), Asked::Woken(1), "more work for a core that was just woken");
        assert_eq!(Asked::Woken(1).and(2, true), Asked::Others);
        assert_eq!(Asked::Nobody.and(1, false), Asked::Others, "the core was already awake");
        assert_eq!(Asked::Others.and(1, true), Asked::Others);
    }
}
