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
use super::{Shard, current_shard};
use crate::promise::{Promise, Promised, promise};

/// The work's result, and the nanoseconds that the other core spent on it if quotas are set.
type WorkResult = (Box<dyn Any + Send>, u64);

/// The results that this core is waiting for, by the id sent with the work.
#[derive(Default)]
pub(crate) struct Mailbox {
    next_id: Cell<u64>,
    waiting: RefCell<HashMap<u64, Promise<WorkResult>>>,
    cores_used: Cell<CoresUsed>,
    spent_ns: Cell<u64>,
}

/// Which cores were given work since the last [`Mailbox::take_cores_used`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CoresUsed {
    #[default]
    Unused,
    /// Exactly one other core, which was asleep.
    Woken(usize),
    /// This core, a core that was awake, or several cores.
    Mixed,
}

impl CoresUsed {
    fn and(self, core: usize, woken: bool) -> Self {
        match self {
            Self::Unused if woken => Self::Woken(core),
            Self::Woken(before) if before == core => self,
            _ => Self::Mixed,
        }
    }
}

impl Mailbox {
    fn register(&self) -> (u64, Promised<WorkResult>) {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        let (promise, promised) = promise();
        self.waiting.borrow_mut().insert(id, promise);
        (id, promised)
    }

    pub(crate) fn take_cores_used(&self) -> CoresUsed {
        self.cores_used.take()
    }

    /// Records that the request being handled has work on this core.
    pub(super) fn record_local_work(&self) {
        self.cores_used.set(CoresUsed::Mixed);
    }

    pub(super) fn add_spent_ns(&self, spent_ns: u64) {
        self.spent_ns.set(self.spent_ns.get() + spent_ns);
    }

    /// Returns and resets the time that other cores have spent on work that this core waited for.
    pub(crate) fn take_spent_ns(&self) -> u64 {
        self.spent_ns.take()
    }

    fn deliver(&self, id: u64, result: WorkResult) {
        let promise = self.waiting.borrow_mut().remove(&id);
        promise.expect("each result is awaited exactly once").fulfil(result);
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
            self.mailbox.record_local_work();
            return work(self);
        }
        let (id, promised) = self.mailbox.register();
        let from = self.core;
        let is_timed = self.quotas.are_set();
        self.post(
            core,
            Box::new(move || {
                let started_ns = if is_timed { host().now_ns() } else { 0 };
                let running = work(&current_shard());
                let spent_ns = Cell::new(if is_timed { host().now_ns() - started_ns } else { 0 });
                host().spawn(
                    Class::Append,
                    Box::pin(async move {
                        let output = if is_timed {
                            timed(running, |time_ns| spent_ns.set(spent_ns.get() + time_ns)).await
                        } else {
                            running.await
                        };
                        let result: WorkResult = (Box::new(output), spent_ns.get());
                        host().send(from, Box::new(move || current_shard().mailbox.deliver(id, result)));
                    }),
                );
            }),
        );
        Box::pin(async move {
            let (output, spent_ns) = promised.await;
            if spent_ns > 0 {
                current_shard().mailbox.add_spent_ns(spent_ns);
            }
            *output.downcast::<R>().expect("the result has the work's return type")
        })
    }

    /// Sends a job to another core and counts the hop.
    pub(super) fn post(&self, core: usize, job: Job) {
        self.metrics.hops.add(1);
        let woken = host().send(core, job);
        self.mailbox.cores_used.set(self.mailbox.cores_used.get().and(core, woken));
    }

    /// Runs `work` on every core and waits for all results.
    pub(crate) async fn on_every_core<R, F>(self: &Rc<Self>, work: F) -> Vec<R>
    where
        R: Send + 'static,
        F: Fn(&Rc<Self>) -> LocalFuture<'static, R> + Clone + Send + 'static,
    {
        let running: Vec<_> = (0..self.cores).map(|core| self.on(core, work.clone())).collect();
        let mut results = Vec::with_capacity(running.len());
        for result in running {
            results.push(result.await);
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_woken_core_is_distinguished_from_other_cases() {
        assert_eq!(CoresUsed::Unused.and(1, true), CoresUsed::Woken(1));
        assert_eq!(
            CoresUsed::Woken(1).and(1, false),
            CoresUsed::Woken(1),
            "more work for a core that was just woken"
        );
        assert_eq!(CoresUsed::Woken(1).and(2, true), CoresUsed::Mixed);
        assert_eq!(CoresUsed::Unused.and(1, false), CoresUsed::Mixed, "the core was already awake");
        assert_eq!(CoresUsed::Mixed.and(1, true), CoresUsed::Mixed);
    }
}
