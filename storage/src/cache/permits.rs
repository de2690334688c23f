//! Limits a core's loads in flight, and with them their buffers and descriptors. Each disk has its own queue,
//! so one that hangs holds up no other. A permit expires, because its holder may be rebuilding an index, or
//! belong to a connection that has stopped polling it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use crate::disk::Disk;

/// Whom a load is for, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Internal,
    Follower,
    Consumer,
}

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
    /// By priority.
    lanes: [Lane; PERMIT_COSTS.len()],
}

#[derive(Default)]
struct Lane {
    /// Whether each ticket was already running at the last tick.
    running: BTreeMap<u64, bool>,
    waiting: BTreeMap<u64, Waker>,
}

#[must_use]
pub(crate) struct Permit<'a> {
    permits: &'a Permits,
    priority: Priority,
    ticket: u64,
}

impl Permits {
    /// Grants the permits of one priority in the order of the calls. Cancel safe.
    pub(super) async fn acquire(&self, disk: &Rc<dyn Disk>, priority: Priority) -> Permit<'_> {
        let permit = self.enqueue(Rc::as_ptr(disk).addr(), priority);
        poll_fn(|context| {
            let mut queues = self.queues.borrow_mut();
            let waker =
                queues.iter_mut().find_map(|queue| queue.lane(priority).waiting.get_mut(&permit.ticket));
            let Some(waker) = waker else { return Poll::Ready(()) };
            waker.clone_from(context.waker());
            Poll::Pending
        })
        .await;
        permit
    }

    pub(super) fn advance_clock(&self) {
        self.update(|queue| {
            for lane in &mut queue.lanes {
                lane.running.retain(|_, is_old| !std::mem::replace(is_old, true));
            }
        });
    }

    fn enqueue(&self, disk: usize, priority: Priority) -> Permit<'_> {
        let ticket = self.next_ticket.replace(self.next_ticket.get() + 1);
        if !self.queues.borrow().iter().any(|queue| queue.disk == disk) {
            self.queues.borrow_mut().push(Queue { disk, ..Queue::default() });
        }
        self.update(|queue| {
            if queue.disk == disk {
                queue.lane(priority).waiting.insert(ticket, Waker::noop().clone());
            }
        });
        Permit { permits: self, priority, ticket }
    }

    /// Changes every queue, and grants the permits that are then free.
    fn update(&self, change: impl Fn(&mut Queue)) {
        let mut granted = Vec::new();
        self.queues.borrow_mut().retain_mut(|queue| {
            change(queue);
            granted.extend(std::iter::from_fn(|| queue.grant()));
            queue.running() > 0
        });
        granted.into_iter().for_each(Waker::wake);
    }
}

impl Queue {
    fn lane(&mut self, priority: Priority) -> &mut Lane {
        &mut self.lanes[priority as usize]
    }

    fn running(&self) -> usize {
        self.lanes.iter().map(|lane| lane.running.len()).sum()
    }

    /// Gives a free permit to the lane whose permits cost least, so that no backlog starves another lane.
    fn grant(&mut self) -> Option<Waker> {
        if self.running() == LOADS_MAX {
            return None;
        }
        let candidates = self.lanes.iter_mut().zip(PERMIT_COSTS).filter(|(lane, _)| !lane.waiting.is_empty());
        let (lane, _) = candidates.min_by_key(|(lane, cost)| lane.running.len() * cost)?;
        let (ticket, waker) = lane.waiting.pop_first()?;
        lane.running.insert(ticket, false);
        Some(waker)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.permits.update(|queue| {
            let lane = queue.lane(self.priority);
            lane.running.remove(&self.ticket);
            lane.waiting.remove(&self.ticket);
        });
    }
}

const LOADS_MAX: usize = 16;
/// By priority. Consumers keep a quarter of the permits while followers catch up.
const PERMIT_COSTS: [usize; 3] = [1, 1, 3];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_keep_a_quarter_behind_a_backlog_of_followers() {
        let permits = Permits::default();
        let enqueue = |priority, count| (0..count).map(|_| permits.enqueue(0, priority)).collect::<Vec<_>>();
        let running = enqueue(Priority::Follower, LOADS_MAX);
        let _waiting = [enqueue(Priority::Follower, 100), enqueue(Priority::Consumer, 100)];
        drop(running);
        assert_eq!(permits.queues.borrow()[0].lanes.each_ref().map(|lane| lane.running.len()), [0, 12, 4]);
    }
}
