//! The connections of the controller listeners, which core 0 serves. They have connection counts of
//! their own, so that clients cannot use up what the quorum needs, and they outlive the broker's shutdown.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use super::balancer::ConnectionBalancer;
use crate::metadata::Voter;

/// What a connection to a controller listener has in addition to a client's.
#[derive(Clone)]
pub(crate) struct ControllerConnection {
    pub(crate) voter: Rc<Voter>,
    /// Identifies the connection to the failure detector.
    pub(crate) id: u64,
    /// Whether the current request came in an envelope, so that a broker has validated it.
    pub(crate) is_forwarded: bool,
}

/// The state that all controller listeners share.
pub(crate) struct ControllerListener {
    voter: OnceCell<Rc<Voter>>,
    next_id: Cell<u64>,
    pub(super) is_closed: Cell<bool>,
    pub(super) balancer: RefCell<ConnectionBalancer>,
}

impl ControllerListener {
    pub(super) fn new() -> Self {
        Self {
            voter: OnceCell::new(),
            next_id: Cell::new(0),
            is_closed: Cell::new(false),
            balancer: RefCell::new(ConnectionBalancer::new(1)),
        }
    }

    /// Called before the first connection is accepted.
    pub(crate) fn set_voter(&self, voter: &Rc<Voter>) {
        self.voter.get_or_init(|| voter.clone());
    }

    pub(crate) fn new_connection(&self) -> ControllerConnection {
        let voter = self.voter.get().expect("the voter starts before its listener").clone();
        ControllerConnection { voter, id: self.next_id.replace(self.next_id.get() + 1), is_forwarded: false }
    }
}
