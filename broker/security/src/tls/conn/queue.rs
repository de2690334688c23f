//! Orders the computations of handshakes, so that a storm of them still lets clients in.
//!
//! The handshake that has come furthest goes first. Among equals it is the newest, because the oldest client
//! is the most likely to give up before it has logged in. A place is held only while a helper thread
//! computes, so a silent or slow client holds none.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use reactor::Pool;

/// Keeps a helper thread busy while the core collects results.
const RUNNING_MAX: usize = 4;

/// The handshakes of one listener on one core.
pub struct HandshakeQueue {
    pool: Pool,
    running: Cell<usize>,
    next_number: Cell<u64>,
    waiting: RefCell<BTreeMap<Rank, Waker>>,
}

/// The greatest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    flights_sent: usize,
    number: u64,
}

/// One computation, which waits or runs.
pub(super) struct Place<'a> {
    queue: &'a HandshakeQueue,
    rank: Rank,
    is_running: bool,
}

impl HandshakeQueue {
    /// Urgent handshakes overtake those of other queues, so that reconnecting clients delay no election.
    pub fn new(is_urgent: bool) -> Self {
        let pool = if is_urgent { Pool::UrgentHandshake } else { Pool::Handshake };
        Self { pool, running: Cell::new(0), next_number: Cell::new(0), waiting: RefCell::default() }
    }

    pub(super) fn pool(&self) -> Pool {
        self.pool
    }

    pub(super) fn join(&self, flights_sent: usize) -> Place<'_> {
        let number = self.next_number.replace(self.next_number.get() + 1);
        Place { queue: self, rank: Rank { flights_sent, number }, is_running: false }
    }

    fn remove(&self, rank: Rank) {
        let mut waiting = self.waiting.borrow_mut();
        waiting.remove(&rank);
        if let Some((_, next)) = waiting.last_key_value().filter(|_| self.running.get() < RUNNING_MAX) {
            next.wake_by_ref();
        }
    }
}

impl Place<'_> {
    pub(super) fn poll_turn(&mut self, context: &Context<'_>) -> Poll<()> {
        assert!(!self.is_running, "a place has one turn");
        let queue = self.queue;
        let is_next = queue.waiting.borrow().last_key_value().is_none_or(|(rank, _)| *rank <= self.rank);
        if !is_next || queue.running.get() == RUNNING_MAX {
            queue.waiting.borrow_mut().insert(self.rank, context.waker().clone());
            return Poll::Pending;
        }
        self.is_running = true;
        queue.running.update(|it| it + 1);
        queue.remove(self.rank);
        Poll::Ready(())
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.queue.running.update(|it| it - usize::from(self.is_running));
        self.queue.remove(self.rank);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshakes_in_progress_go_first_and_then_the_newest() {
        let queue = HandshakeQueue::new(false);
        let starts = |place: &mut Place<'_>| place.poll_turn(&Context::from_waker(Waker::noop())).is_ready();
        let mut running: Vec<_> = (0..RUNNING_MAX).map(|_| queue.join(0)).collect();
        assert!(running.iter_mut().all(starts));
        let arrivals = [("old", 0), ("in progress", 1), ("new", 0), ("abandoned", 2)];
        let mut waiting = Vec::from(arrivals.map(|(name, flights)| (name, queue.join(flights))));
        assert!(!waiting.iter_mut().any(|(_, place)| starts(place)));
        drop((waiting.pop(), running.pop()));
        for expected in ["in progress", "new", "old"] {
            let next = waiting.iter_mut().position(|(_, place)| starts(place)).unwrap();
            assert_eq!(waiting.remove(next).0, expected);
        }
    }
}
