//! Where a log is in its [`GroupCommit`](crate::group_commit::GroupCommit). It can be queued during a flush.

use std::cell::Cell;

#[derive(Default)]
pub(crate) struct Scheduling {
    is_queued: Cell<bool>,
    flushes: Cell<u8>,
}

impl Scheduling {
    pub(crate) fn is_queued(&self) -> bool {
        self.is_queued.get()
    }

    pub(crate) fn is_flushing(&self) -> bool {
        self.flushes.get() > 0
    }

    pub(crate) fn enter_queue(&self) {
        assert!(!self.is_queued.replace(true), "a log is queued once");
    }

    pub(crate) fn leave_queue(&self) {
        assert!(self.is_queued.replace(false), "the log was queued");
    }

    pub(crate) fn start_flush(&self) {
        self.leave_queue();
        self.flushes.update(|flushes| flushes + 1);
    }

    pub(crate) fn end_flush(&self) {
        self.flushes.update(|flushes| flushes.checked_sub(1).expect("a flush was running"));
    }
}
