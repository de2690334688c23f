//! Lets a log that is being opened, and all requests queued on it, wait for a controller decision. Only
//! deleting the topic ends the wait early, because the deletion blocks the controller while it waits for the
//! log.

use storage::Error;

use super::Partition;
use crate::promise::{Promised, promise};

pub(crate) type Decision = Result<(), Error>;

impl Partition {
    pub(crate) fn expect_decision(&self) -> Promised<Decision> {
        let (promise, promised) = promise();
        *self.decision.borrow_mut() = Some(promise);
        promised
    }

    /// Completes the wait. Only the first result counts.
    pub(crate) fn complete_decision(&self, decided: Decision) {
        let promise = self.decision.borrow_mut().take();
        if let Some(promise) = promise {
            promise.fulfil(decided);
        }
    }
}

pub(crate) fn topic_is_deleted() -> Error {
    Error::Fenced("the topic is deleted".to_owned())
}
