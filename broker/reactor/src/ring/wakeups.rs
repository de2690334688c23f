//! Defers waking the sleeping cores that this core has sent jobs to. They are woken after this core's
//! runnable tasks have run, so that they find all jobs at once instead of falling asleep between two of them.
//! The wakeups go through the ring, so they share the system call in which this core goes to sleep.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;

use rustix::event::{EventfdFlags, eventfd};

use super::driver::{Driver, RING_FAILED};
use crate::mailbox::{Mail, Mailbox, Wakeup};

/// How long a busy core postpones a wakeup.
const DELAY_NS: u64 = 50_000;
const NEVER: u64 = u64::MAX;

pub(super) struct DeferredWakeups {
    mailboxes: Vec<Arc<Mailbox>>,
    /// `None` if the kernel's rings cannot wake other cores.
    driver: Option<Rc<Driver>>,
    cores: RefCell<Vec<usize>>,
    /// When the first of `cores` becomes overdue, or [`NEVER`] if there is none.
    due_ns: Cell<u64>,
}

impl DeferredWakeups {
    pub(super) fn new(mailboxes: Vec<Arc<Mailbox>>, driver: Option<Rc<Driver>>) -> Self {
        let driver = driver.filter(|driver| driver.can_signal());
        Self { mailboxes, driver, cores: RefCell::default(), due_ns: Cell::new(NEVER) }
    }

    /// Enqueues a job. Returns true if this job causes the target core to be woken.
    #[inline]
    pub(super) fn send(&self, core: usize, mail: Mail, now_ns: impl FnOnce() -> u64) -> bool {
        if !self.mailboxes[core].push(mail) {
            return false;
        }
        let (now_ns, mut cores) = (now_ns(), self.cores.borrow_mut());
        self.due_ns.update(|it| it.min(now_ns + DELAY_NS));
        let is_first = !cores.contains(&core);
        if is_first {
            cores.push(core);
        }
        drop(cores);
        // One task may handle many requests before its round ends.
        if self.are_overdue(now_ns) && self.queue() {
            self.driver.iter().for_each(|driver| driver.submit_queued().expect(RING_FAILED));
        }
        is_first
    }

    pub(super) fn are_overdue(&self, now_ns: u64) -> bool {
        now_ns >= self.due_ns.get()
    }

    /// Must be called before this core sleeps. Returns true if the ring has got wakeups. It must then be
    /// submitted at once, because no other core will wake those.
    #[inline]
    pub(super) fn queue(&self) -> bool {
        self.due_ns.replace(NEVER) != NEVER && self.queue_all()
    }

    fn queue_all(&self) -> bool {
        // Order: first the file I/O, whose submission may be slow. Until a wakeup is claimed, others can send it.
        self.driver.iter().for_each(|driver| driver.submit_transfers());
        let mut has_queued = false;
        while let Some(core) = self.cores.borrow_mut().pop() {
            let Some(wakeup) = self.mailboxes[core].claim_wakeup() else { continue };
            match self.driver.as_ref().zip(wakeup.eventfd()) {
                Some((driver, eventfd)) => {
                    driver.signal(eventfd);
                    has_queued = true;
                }
                None => wakeup.signal(),
            }
        }
        has_queued
    }
}

pub(super) struct Eventfd(OwnedFd);

impl Eventfd {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    pub(super) fn try_clone(&self) -> io::Result<OwnedFd> {
        self.0.as_fd().try_clone_to_owned()
    }
}

impl Wakeup for Eventfd {
    fn signal(&self) {
        // This only fails if the counter overflows, which would take an impossible number of wakeups.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    fn eventfd(&self) -> Option<RawFd> {
        Some(self.0.as_raw_fd())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use test_support::prerequisites::skip;

    use super::*;
    use crate::mailbox::testing::counting_mailbox;
    use crate::ring;

    fn mail() -> Mail {
        Mail::Job(Box::new(|| {}))
    }

    #[test]
    fn a_sleeping_core_is_woken_once_when_the_sender_is_done_or_late() {
        let (mailbox, signals) = counting_mailbox();
        let wakeups = DeferredWakeups::new(vec![mailbox.clone()], None);
        let send = |now_ns| (wakeups.send(0, mail(), || now_ns), signals.load(Ordering::Relaxed));
        assert!(mailbox.begin_wait());
        assert_eq!([send(0), send(1)], [(true, 0), (false, 0)]);
        wakeups.queue();
        assert_eq!(send(2), (false, 1), "the receiver is awake");
        assert!(!mailbox.run_some(|| {}) && mailbox.begin_wait());
        assert_eq!([send(3), send(2 + DELAY_NS), send(3 + DELAY_NS)], [(true, 1), (false, 1), (false, 2)]);
    }

    #[test]
    fn several_cores_are_woken_through_the_ring() {
        let (mailboxes, mut eventfds): (Vec<_>, Vec<_>) = (0..300).map(|_| ring::mailbox().unwrap()).unzip();
        let Some(driver) = Driver::new(eventfds.pop().unwrap(), 0, 1, 1).ok().filter(|it| it.can_signal())
        else {
            return skip("io_uring is not available");
        };
        let wakeups = DeferredWakeups::new(mailboxes.clone(), Some(driver.clone()));
        for (core, mailbox) in mailboxes.iter().enumerate().take(eventfds.len()) {
            assert!(mailbox.begin_wait() && wakeups.send(core, mail(), || 0));
        }
        assert!(wakeups.queue());
        driver.submit_queued().unwrap();
        for eventfd in eventfds {
            let mut count = [0; 8];
            assert_eq!((rustix::io::read(eventfd, &mut count), u64::from_ne_bytes(count)), (Ok(8), 1));
        }
    }
}
