//! Pauses a coordinator while its log moves to another log directory. Clients only notice a delay.

use std::rc::Rc;

use cluster::machine::Machine;

use super::{Coordinator, Ready, State};

/// The state kept during the pause, and the log end offset that it corresponds to.
pub(super) struct Resting<M> {
    pub(super) ready: Ready<M>,
    end_offset: i64,
}

impl<M: Machine + 'static> Coordinator<M> {
    /// Queues requests from now on. Returns false while the coordinator is loading, because the loader still
    /// needs the log.
    pub(crate) fn rest(&self) -> bool {
        let mut state = self.state.borrow_mut();
        match std::mem::replace(&mut *state, State::Closed) {
            State::Ready(ready) => {
                let end_offset = ready.log.end_offset();
                *state = State::Resting(Box::new(Resting { ready: *ready, end_offset }), Vec::new());
                true
            }
            other => {
                let is_read = matches!(other, State::Loading(_));
                *state = other;
                !is_read
            }
        }
    }

    /// Resumes once the log is open again, in either directory.
    pub(crate) async fn go_on(self: &Rc<Self>) {
        let opened = self.partition.opened().await;
        let (resting, waiting) = match self.state.replace(State::Closed) {
            State::Resting(resting, waiting) => (*resting, waiting),
            // The coordinator was closed meanwhile.
            other => return drop(self.state.replace(other)),
        };
        *self.state.borrow_mut() = State::Loading(waiting);
        match opened {
            Ok(log) if log.end_offset() == resting.end_offset => {
                let mut ready = resting.ready;
                ready.log = log;
                self.loaded(ready);
            }
            // The log lacks records that were already applied, so reload it.
            Ok(_) => {
                self.end_generation();
                self.load();
            }
            Err(_) => self.close(),
        }
    }
}
