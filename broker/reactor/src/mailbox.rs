//! A core's queue of jobs from other cores and other threads.
//!
//! There is one queue per receiving core, and jobs from one sender stay in order. A sender wakes the receiver
//! only if the receiver has announced that it is about to sleep, so a burst of jobs costs one wakeup.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};

use crossbeam_queue::SegQueue;

use crate::host::{Job, Message};
use crate::sys::monotonic_ns;

/// Wakes the task that drains a core's mailbox. May be called from any thread.
pub(crate) trait Wakeup: Send + Sync {
    fn signal(&self);
    /// An eventfd, if writing to it is the same as [`Self::signal`].
    fn eventfd(&self) -> Option<RawFd> {
        None
    }
}

pub(crate) enum Mail {
    Job(Job),
    Message(Box<dyn Message>),
}

pub(crate) struct Mailbox {
    jobs: SegQueue<Mail>,
    waiting: AtomicBool,
    /// When a sender last claimed the wakeup, by [`monotonic_ns`].
    woken_ns: AtomicU64,
    wakeup: Box<dyn Wakeup>,
}

impl Mailbox {
    pub(crate) fn new(wakeup: Box<dyn Wakeup>) -> Self {
        Self { jobs: SegQueue::new(), waiting: AtomicBool::new(false), woken_ns: AtomicU64::new(0), wakeup }
    }

    /// Enqueues a job and wakes the receiver if needed. Returns true if it was woken.
    pub(crate) fn post(&self, job: Job) -> bool {
        self.push(Mail::Job(job)) && self.wake()
    }

    /// Enqueues a job. Returns true if the receiver is asleep; the caller must then call [`Mailbox::wake`],
    /// now or soon.
    pub(crate) fn push(&self, mail: Mail) -> bool {
        self.jobs.push(mail);
        // Order: publish the job before reading `waiting`; `begin_wait` does the reverse. So at least one
        // side sees the other's write.
        fence(Ordering::SeqCst);
        self.waiting.load(Ordering::Relaxed)
    }

    /// Wakes the receiver. Returns true if it was still asleep.
    pub(crate) fn wake(&self) -> bool {
        self.claim_wakeup().map(Wakeup::signal).is_some()
    }

    /// If the receiver is still asleep, the caller must wake it, since no other sender will.
    pub(crate) fn claim_wakeup(&self) -> Option<&dyn Wakeup> {
        self.waiting.swap(false, Ordering::AcqRel).then(|| {
            self.woken_ns.store(monotonic_ns(), Ordering::Relaxed);
            &*self.wakeup
        })
    }

    pub(crate) fn woken_ns(&self) -> u64 {
        self.woken_ns.load(Ordering::Relaxed)
    }

    /// Runs queued jobs, up to a limit. Returns true if more may be queued.
    #[inline]
    pub(crate) fn run_some(&self, after_each: impl Fn()) -> bool {
        for _ in 0..JOBS_PER_BATCH {
            match self.jobs.pop() {
                Some(Mail::Job(job)) => job(),
                Some(Mail::Message(message)) => message.deliver(),
                None => return false,
            }
            after_each();
            // Cheaper than a `pop` that finds nothing.
            if self.jobs.is_empty() {
                return false;
            }
        }
        true
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The number of queued jobs.
    pub(crate) fn len(&self) -> usize {
        self.jobs.len()
    }

    /// Marks the receiver as awake, so that senders skip the wakeup.
    pub(crate) fn end_wait(&self) {
        self.waiting.store(false, Ordering::Relaxed);
    }

    /// Announces that the receiver is about to sleep. Returns false if a job is queued, in which case it must
    /// not sleep.
    pub(crate) fn begin_wait(&self) -> bool {
        self.waiting.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if self.jobs.is_empty() {
            return true;
        }
        self.waiting.store(false, Ordering::Relaxed);
        false
    }
}

/// Maximum number of jobs to run before yielding to the core's other tasks.
const JOBS_PER_BATCH: usize = 256;

#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::{Mailbox, Wakeup};

    /// A mailbox, and the number of times that it has woken its receiver.
    pub(crate) fn counting_mailbox() -> (Arc<Mailbox>, Arc<AtomicUsize>) {
        let signals = Arc::new(AtomicUsize::new(0));
        (Arc::new(Mailbox::new(Box::new(CountingWakeup(Arc::clone(&signals))))), signals)
    }

    struct CountingWakeup(Arc<AtomicUsize>);

    impl Wakeup for CountingWakeup {
        fn signal(&self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::counting_mailbox;
    use super::*;

    #[test]
    fn burst_wakes_once_and_only_a_sleeping_receiver() {
        let (mailbox, signals) = counting_mailbox();
        assert!(!mailbox.post(Box::new(|| {})));
        assert_eq!(signals.load(Ordering::Relaxed), 0);
        assert!(!mailbox.begin_wait(), "a job is queued");
        assert!(!mailbox.run_some(|| {}));
        assert!(mailbox.begin_wait());
        let woke = (0..10).filter(|_| mailbox.post(Box::new(|| {}))).count();
        assert_eq!(woke, 1);
        assert_eq!(signals.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn job_flood_does_not_starve_other_tasks() {
        let (mailbox, _) = counting_mailbox();
        for _ in 0..=JOBS_PER_BATCH {
            mailbox.post(Box::new(|| {}));
        }
        assert!(mailbox.run_some(|| {}));
        assert!(!mailbox.run_some(|| {}));
    }
}
