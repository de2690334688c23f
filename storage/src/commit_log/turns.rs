//! The cores that share a commit log take turns with their background writes, so that a group commit queues
//! behind no more of them than on a single core. The host grants the turns, in the order of the requests.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use super::{Sharing, WRITES_IN_FLIGHT};
use crate::disk::LocalFuture;

/// Each has a queue of its own.
#[derive(Clone, Copy, Debug)]
pub enum TurnKind {
    /// One write of a tail to its segment.
    WriteBack,
    /// Zero-filling one region of a forwarder's own file. When the device is overloaded, all want that at
    /// once.
    Growth,
}

/// The host's side.
#[derive(Default)]
pub struct Turns([Queue; 2]);

#[derive(Default)]
struct Queue {
    requested: Cell<u64>,
    ended: Cell<u64>,
    /// By the number of the request.
    waiting: RefCell<BTreeMap<u64, Waker>>,
}

impl Turns {
    /// Resolves when the turn begins. Each call needs one of [`Self::end`], even if the future is dropped.
    pub fn request(self: &Rc<Self>, kind: TurnKind) -> LocalFuture<'static, ()> {
        let requested = &self.0[kind as usize].requested;
        let (this, number) = (Rc::clone(self), requested.replace(requested.get() + 1));
        Box::pin(poll_fn(move |context| {
            if number < this.first_waiting(kind) {
                return Poll::Ready(());
            }
            this.0[kind as usize].waiting.borrow_mut().insert(number, context.waker().clone());
            Poll::Pending
        }))
    }

    pub fn end(&self, kind: TurnKind) {
        let queue = &self.0[kind as usize];
        assert!(queue.ended.get() < queue.requested.get(), "only a requested turn ends");
        let next = queue.waiting.borrow_mut().remove(&self.first_waiting(kind));
        queue.ended.update(|ended| ended + 1);
        next.into_iter().for_each(Waker::wake);
    }

    fn first_waiting(&self, kind: TurnKind) -> u64 {
        let at_a_time = match kind {
            TurnKind::WriteBack => WRITES_IN_FLIGHT as u64,
            TurnKind::Growth => 1,
        };
        self.0[kind as usize].ended.get() + at_a_time
    }
}

/// Dropping it ends the turn.
pub(super) struct Turn<'a>(&'a Sharing, TurnKind);

impl<'a> Turn<'a> {
    /// `None`, at once, for a core that shares no commit log.
    pub(super) async fn take(sharing: Option<&'a Sharing>, kind: TurnKind) -> Option<Self> {
        let turn = Self(sharing?, kind);
        turn.0.peers.request_turn(turn.0.host, kind).await;
        Some(turn)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.peers.end_turn(self.0.host, self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Context;

    use super::*;

    #[test]
    fn four_turns_run_at_a_time_in_the_order_of_their_requests() {
        let turns = Rc::new(Turns::default());
        let mut requests: Vec<_> = (0..7).map(|_| turns.request(TurnKind::WriteBack)).collect();
        let mut begun = || {
            let polls =
                requests.iter_mut().map(|it| it.as_mut().poll(&mut Context::from_waker(Waker::noop())));
            polls.take_while(Poll::is_ready).count()
        };
        drop(turns.request(TurnKind::Growth));
        turns.end(TurnKind::Growth);
        assert_eq!(begun(), 4);
        (0..2).for_each(|_| turns.end(TurnKind::WriteBack));
        assert_eq!(begun(), 6);
    }
}
