//! Tells a fetch's intended wait from its delays, for the flight recorder. Its callers pass times that the
//! event loop has read anyway.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use crate::flight_recorder::trace::{FetchTrace, ReadTrace};

/// Follows a connection's current fetch.
#[derive(Default)]
pub(crate) struct Tracer {
    /// The start of the first wait, and the end of the last.
    wait_ns: Cell<Option<(u64, u64)>>,
    /// The slowest read before the first wait.
    before_wait: RefCell<Option<Box<ReadTrace>>>,
    /// The slowest read since the last wait, or since the start.
    latest: RefCell<Option<Box<ReadTrace>>>,
}

impl Tracer {
    /// Reads between two waits found too little, so they are part of the wait.
    pub(crate) fn start_wait(&self, now_ns: u64) {
        let latest = self.latest.take();
        if self.wait_ns.get().is_none() {
            self.before_wait.replace(latest);
            self.wait_ns.set(Some((now_ns, now_ns)));
        }
    }

    /// Sets or corrects the time from which the fetch could have responded.
    pub(crate) fn end_wait(&self, end_ns: u64) {
        self.wait_ns.update(|it| it.map(|(start_ns, _)| (start_ns, end_ns.max(start_ns))));
    }

    pub(super) fn record_read(&self, read: ReadTrace) {
        self.latest.replace(slower(self.latest.take(), Some(Box::new(read))));
    }

    #[inline]
    pub(crate) fn take(&self) -> Option<FetchTrace> {
        let wait = self.wait_ns.take().map(|(start_ns, end_ns)| start_ns..end_ns);
        if self.latest.borrow().is_none() && self.before_wait.borrow().is_none() {
            return wait.is_some().then_some(FetchTrace { wait, read: None });
        }
        Some(self.take_slowest_read(wait))
    }

    fn take_slowest_read(&self, wait: Option<Range<u64>>) -> FetchTrace {
        let mut latest = self.latest.take();
        if let Some((read, wait)) = latest.as_mut().zip(wait.as_ref()) {
            read.trip.start = read.trip.start.max(wait.end);
        }
        FetchTrace { wait, read: slower(self.before_wait.take(), latest) }
    }
}

fn slower(one: Option<Box<ReadTrace>>, other: Option<Box<ReadTrace>>) -> Option<Box<ReadTrace>> {
    one.into_iter().chain(other).max_by_key(|it| it.trip.end.saturating_sub(it.trip.start))
}
