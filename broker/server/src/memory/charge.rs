//! Memory that is accounted for until its holder drops it.

use std::rc::Rc;

use super::{Memory, Use};

#[must_use]
pub(crate) struct Charge {
    memory: Rc<Memory>,
    usage: Use,
    /// The part from the core's own account.
    own_bytes: usize,
    borrowed_bytes: usize,
    loan: u64,
}

impl Charge {
    pub(super) fn own(memory: &Rc<Memory>, usage: Use, bytes: usize) -> Self {
        let mut charge = Self { memory: memory.clone(), usage, own_bytes: 0, borrowed_bytes: 0, loan: 0 };
        charge.set(bytes, 0);
        charge
    }

    pub(super) fn borrowed(memory: &Rc<Memory>, usage: Use, loan: u64, bytes: usize) -> Self {
        let mut charge = Self { memory: memory.clone(), usage, own_bytes: 0, borrowed_bytes: 0, loan };
        charge.set(0, bytes);
        charge
    }

    pub(crate) fn bytes(&self) -> usize {
        self.own_bytes + self.borrowed_bytes
    }

    pub(crate) fn own_bytes(&self) -> usize {
        self.own_bytes
    }

    pub(crate) fn usage(&self) -> Use {
        self.usage
    }

    /// Corrects the size to what is really held. Growing never waits.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let borrowed_bytes = self.borrowed_bytes.min(bytes);
        if borrowed_bytes < self.borrowed_bytes {
            self.memory.reduce_loan(self.usage, self.loan, borrowed_bytes);
        }
        let frees_own = bytes - borrowed_bytes < self.own_bytes;
        self.set(bytes - borrowed_bytes, borrowed_bytes);
        if frees_own {
            self.memory.serve_waiting(self.usage);
        }
    }

    fn set(&mut self, own_bytes: usize, borrowed_bytes: usize) {
        let mut account = self.memory.account(self.usage).borrow_mut();
        account.own.resize(self.own_bytes, own_bytes);
        account.borrowed_bytes = account.borrowed_bytes + borrowed_bytes - self.borrowed_bytes;
        drop(account);
        self.memory.record_resize(self.usage, self.bytes(), own_bytes + borrowed_bytes);
        (self.own_bytes, self.borrowed_bytes) = (own_bytes, borrowed_bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
