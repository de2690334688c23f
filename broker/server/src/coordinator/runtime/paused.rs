//! Pauses a coordinator while its log moves to another log directory. Clients only notice a delay.

use std::rc::Rc;

use cluster::machine::Machine;

use super::ready::Ready;
use super::{Coordinator, State, Undecided};

/// The state kept during the pause, and the log end offset that it corresponds to.
pub(super) struct Paused<M> {
    pub(super) ready: Ready<M>,
    end_offset: i64,
}

impl<M: Machine + 'static> Coordinator<M> {
    /// Queues requests from now on. Returns false while the coordinator is loading, because the loader still
    /// needs the log, as does the backlog.
    pub(crate) fn pause(&self) -> bool {
        if !self.backlog.borrow().is_empty() {
            return false;
        }
        let mut state = self.state.borrow_mut();
        match std::mem::replace(&mut *state, State::Closed) {
            State::Ready(ready) => {
                let end_offset = ready.log.end_offset();
                *state = State::Paused(Box::new(Paused { ready: *ready, end_offset }), Undecided::new());
                true
            }
            other => {
                let is_loading = matches!(other, State::Loading(_));
                *state = other;
                !is_loading
            }
        }
    }

    /// Resumes once the log is open again, in either directory.
    pub(crate) async fn resume(self: &Rc<Self>) {
        let opened = self.partition.opened().await;
        let (paused, waiting) = match self.state.replace(State::Closed) {
            State::Paused(paused, waiting) => (*paused, waiting),
            // The coordinator was closed meanwhile.
            other => return drop(self.state.replace(other)),
        };
        *self.state.borrow_mut() = State::Loading(waiting);
        match opened {
            Ok(log) if log.end_offset() == paused.end_offset => {
                let mut ready = paused.ready;
                ready.log = log;
                self.set_ready(ready);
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
