//! Limits a core's loads in flight, and with them their buffers and descriptors. Each disk has its own queue,
//! so one that hangs holds up no other. A permit expires, because its holder may be rebuilding an index, or
//! belong to a connection that has stopped polling it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use crate::disk::Disk;

#[derive(Default)]
pub(super) struct Permits {
    /// One for each disk that has loads.
    queues: RefCell<Vec<Queue>>,
    next_ticket: Cell<u64>,
}

#[derive(Default)]
struct Queue {
    /// The disk's address.
    disk: usize,
    /// Whether each ticket was already running at the last tick.
    running: BTreeMap<u64, bool>,
    waiting: BTreeMap<u64, Waker>,
}

#[must_use]
pub(crate) struct Permit<'a> {
    permits: &'a Permits,
    ticket: u64,
}

impl Permits {
    /// Grants permits in the order of the calls. Cancel safe.
    pub(super) async fn acquire(&self, disk: &Rc<dyn Disk>) -> Permit<'_> {
        let permit = self.enqueue(Rc::as_ptr(disk).addr());
        poll_fn(|context| {
            let mut queues = self.queues.borrow_mut();
            let waker = queues.iter_mut().find_map(|queue| queue.waiting.get_mut(&permit.ticket));
            let Some(waker) = waker else { return Poll::Ready(()) };
            waker.clone_from(context.waker());
            Poll::Pending
        })
        .await;
        permit
    }

    pub(super) fn advance_clock(&self) {
        self.update(|queue| queue.running.retain(|_, is_old| !std::mem::replace(is_old, true)));
    }

    fn enqueue(&self, disk: usize) -> Permit<'_> {
        let ticket = self.next_ticket.replace(self.next_ticket.get() + 1);
        if !self.queues.borrow().iter().any(|queue| queue.disk == disk) {
            self.queues.borrow_mut().push(Queue { disk, ..Queue::default() });
        }
        self.update(|queue| {
            if queue.disk == disk {
                queue.waiting.insert(ticket, Waker::noop().clone());
            }
        });
        Permit { permits: self, ticket }
    }

    /// Changes every queue, and grants the permits that are then free.
    fn update(&self, change: impl Fn(&mut Queue)) {
        let mut granted = Vec::new();
        self.queues.borrow_mut().retain_mut(|queue| {
            change(queue);
            while queue.running.len() < LOADS_MAX
                && let Some((ticket, waker)) = queue.waiting.pop_first()
            {
                queue.running.insert(ticket, false);
                granted.push(waker);
            }
            !queue.running.is_empty()
        });
        granted.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.permits.update(|queue| {
            queue.running.remove(&self.ticket);
            queue.waiting.remove(&self.ticket);
        });
    }
}

const LOADS_MAX: usize = 16;
