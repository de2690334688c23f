//! Tells an active controller whose disk hangs from a stall that all voters share.
//!
//! The other voters have nothing to write while it is stuck, so each tries a write of its own. A voter stands
//! against the controller only if that write was quick, and the controller is still stuck afterwards.

use std::cell::Cell;
use std::rc::Rc;

use cluster::health::Target;
use cluster::health::thresholds::{CONTROLLER_STALL, OUTLIER_FACTOR};
use reactor::host;
use storage::disk::Class;

use super::now;
use crate::metadata::Voter;

#[derive(Default)]
pub(super) struct StallCheck {
    is_writing: Cell<bool>,
    /// The controller during whose stall a quick write has ended, until the next request to it.
    overtaken: Cell<Option<Target>>,
}

impl StallCheck {
    /// Call when the controller has reported a stall.
    pub(super) fn start_write(self: &Rc<Self>, voter: &Rc<Voter>, controller: Target) {
        if self.is_writing.replace(true) {
            return;
        }
        let (this, voter, started) = (self.clone(), voter.clone(), now());
        let writing = async move {
            let is_quick = voter.probe_disk().await && OUTLIER_FACTOR * (now() - started) <= CONTROLLER_STALL;
            this.overtaken.set(is_quick.then_some(controller));
            this.is_writing.set(false);
        };
        host().spawn(Class::Append, Box::pin(writing));
    }

    /// Call before a request. Returns whether a stall in its response would be the target's alone.
    pub(super) fn take_overtaken(&self, target: Target) -> bool {
        target.is_controller() && self.overtaken.take() == Some(target)
    }
}
