//! The deadlines of a client that holds memory while it sends or receives. They apply only while other work
//! waits for that memory.

use std::cell::Cell;
use std::time::Duration;

use crate::memory::{Memory, Use};

/// For each eighth of a request, so a request may take longer than clients wait by default.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const READ_STEPS: usize = 8;
/// For each write to the socket.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Transfers {
    read: Cell<Option<Deadline>>,
    write: Cell<Option<Deadline>>,
}

#[derive(Clone, Copy)]
struct Deadline {
    usage: Use,
    step: u8,
    due_ns: u64,
}

impl Transfers {
    pub(crate) fn record_read(&self, usage: Use, received_bytes: usize, request_bytes: usize, now_ns: u64) {
        let step = (received_bytes * READ_STEPS / request_bytes) as u8;
        if self.read.get().is_none_or(|it| it.step != step) {
            self.read.set(Some(Deadline { usage, step, due_ns: now_ns + READ_TIMEOUT.as_nanos() as u64 }));
        }
    }

    /// The request is complete, or the broker has paused reading.
    pub(crate) fn end_read(&self) {
        self.read.set(None);
    }

    pub(crate) fn start_write(&self, usage: Use, now_ns: u64) {
        self.write.set(Some(Deadline { usage, step: 0, due_ns: now_ns + WRITE_TIMEOUT.as_nanos() as u64 }));
    }

    pub(crate) fn end_write(&self) {
        self.write.set(None);
    }

    pub(super) fn blocks_others(&self, memory: &Memory, now_ns: u64) -> bool {
        self.overdue(now_ns).any(|usage| memory.is_contended(usage))
    }

    fn overdue(&self, now_ns: u64) -> impl Iterator<Item = Use> {
        let deadlines = [self.read.get(), self.write.get()].into_iter().flatten();
        deadlines.filter(move |it| now_ns >= it.due_ns).map(|it| it.usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_is_no_progress() {
        const SECOND: u64 = 1_000_000_000;
        let transfers = Transfers::default();
        for (second, received, overdue) in [(0, 10, 0), (4, 99, 0), (5, 99, 1), (6, 100, 0), (11, 199, 1)] {
            transfers.record_read(Use::Produce, received, 800, second * SECOND);
            assert_eq!(transfers.overdue(second * SECOND).count(), overdue, "after {second} s");
        }
        transfers.end_read();
        assert_eq!(transfers.overdue(u64::MAX).count(), 0);
    }
}
