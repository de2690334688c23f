//! Defers waking the sleeping cores that this core has sent jobs to. They are woken after this core's
//! runnable tasks have run, so that they find all jobs at once instead of falling asleep between two of them.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use crate::host::Job;
use crate::mailbox::Mailbox;

/// How long a busy core postpones a wakeup.
const DELAY_NS: u64 = 50_000;

pub(super) struct DeferredWakeups {
    mailboxes: Vec<Arc<Mailbox>>,
    cores: RefCell<Vec<usize>>,
    /// When the first of `cores` was added.
    since_ns: Cell<u64>,
}

impl DeferredWakeups {
    pub(super) fn new(mailboxes: Vec<Arc<Mailbox>>) -> Self {
        Self { mailboxes, cores: RefCell::default(), since_ns: Cell::new(0) }
    }

    /// Enqueues a job. Returns true if this job causes the target core to be woken.
    pub(super) fn send(&self, core: usize, job: Job, now_ns: impl FnOnce() -> u64) -> bool {
        if !self.mailboxes[core].push(job) {
            return false;
        }
        let (now_ns, mut cores) = (now_ns(), self.cores.borrow_mut());
        if cores.is_empty() {
            self.since_ns.set(now_ns);
        }
        let is_first = !cores.contains(&core);
        if is_first {
            cores.push(core);
        }
        drop(cores);
        // One task may handle many requests before the pump runs again.
        self.flush_overdue(now_ns);
        is_first
    }

    pub(super) fn flush_overdue(&self, now_ns: u64) {
        if now_ns >= self.since_ns.get() + DELAY_NS {
            self.flush();
        }
    }

    /// Must be called before this core sleeps.
    pub(super) fn flush(&self) {
        for core in self.cores.borrow_mut().drain(..) {
            self.mailboxes[core].wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::mailbox::testing::counting_mailbox;

    #[test]
    fn a_sleeping_core_is_woken_once_when_the_sender_is_done_or_late() {
        let (mailbox, signals) = counting_mailbox();
        let wakeups = DeferredWakeups::new(vec![mailbox.clone()]);
        let send = |now_ns| (wakeups.send(0, Box::new(|| {}), || now_ns), signals.load(Ordering::Relaxed));
        assert!(mailbox.begin_wait());
        assert_eq!([send(0), send(1)], [(true, 0), (false, 0)]);
        wakeups.flush();
        assert_eq!(send(2), (false, 1), "the receiver is awake");
        assert!(!mailbox.run_some() && mailbox.begin_wait());
        assert_eq!([send(3), send(2 + DELAY_NS), send(3 + DELAY_NS)], [(true, 1), (false, 1), (false, 2)]);
    }
}
