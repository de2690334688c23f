//! A machine rests while its log moves to another data directory: clients wait, and notice nothing else.

use std::rc::Rc;

use cluster::machine::Machine;

use super::{Coordinator, Ready, State};

/// What is kept, and the end of the log that it follows from.
pub(super) struct Resting<M> {
    pub(super) ready: Ready<M>,
    end_offset: i64,
}

impl<M: Machine + 'static> Coordinator<M> {
    /// From now on questions wait. False: the machine is being read, and what reads must not lose its log.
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

    /// The log is open again, wherever it is.
    pub(crate) async fn go_on(self: &Rc<Self>) {
        let opened = self.partition.opened().await;
        let (resting, waiting) = match self.state.replace(State::Closed) {
            State::Resting(resting, waiting) => (*resting, waiting),
            // Closed meanwhile.
            other => return drop(self.state.replace(other)),
        };
        *self.state.borrow_mut() = State::Loading(waiting);
        match opened {
            Ok(log) if log.end_offset() == resting.end_offset => {
                let mut ready = resting.ready;
                ready.log = log;
                self.loaded(ready);
            }
            // Something that was decided is not in it.
            Ok(_) => {
                self.end_generation();
                self.load();
            }
            Err(_) => self.close(),
        }
    }
}
