//! State shared between the orchestrating thread and the sender and reader threads.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// The start of the warm-up and of the measurement window, in `CLOCK_MONOTONIC`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PhaseTimes {
    pub(crate) start_ns: i64,
    pub(crate) measure_ns: i64,
}

#[derive(Debug)]
pub(crate) struct Signals {
    /// Threads that are connected and have written their part of the backlog.
    ready: AtomicUsize,
    times: OnceLock<PhaseTimes>,
    /// When sending stops.
    until_ns: AtomicI64,
    /// When waiting for acknowledgements and deliveries stops.
    deadline_ns: AtomicI64,
    /// The end offsets that consumers must reach, by slot.
    end_offsets: OnceLock<Vec<i64>>,
    /// The first fatal error.
    failure: Mutex<Option<String>>,
    /// The first non-fatal error, for the result.
    first_error: Mutex<Option<String>>,
}

impl Signals {
    pub(crate) fn new() -> Self {
        Self {
            ready: AtomicUsize::new(0),
            times: OnceLock::new(),
            until_ns: AtomicI64::new(i64::MAX),
            deadline_ns: AtomicI64::new(i64::MAX),
            end_offsets: OnceLock::new(),
            failure: Mutex::new(None),
            first_error: Mutex::new(None),
        }
    }

    pub(crate) fn report_ready(&self) {
        self.ready.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn ready(&self) -> usize {
        self.ready.load(Ordering::Acquire)
    }

    pub(crate) fn start(&self, times: PhaseTimes, until_ns: i64, deadline_ns: i64) {
        self.until_ns.store(until_ns, Ordering::Relaxed);
        self.deadline_ns.store(deadline_ns, Ordering::Relaxed);
        self.times.set(times).expect("a run starts once");
    }

    pub(crate) fn times(&self) -> Option<PhaseTimes> {
        self.times.get().copied()
    }

    pub(crate) fn until_ns(&self) -> i64 {
        self.until_ns.load(Ordering::Relaxed)
    }

    pub(crate) fn deadline_ns(&self) -> i64 {
        self.deadline_ns.load(Ordering::Relaxed)
    }

    /// Stops sending at `now_ns` and waiting at `deadline_ns`.
    pub(crate) fn abort(&self, now_ns: i64, deadline_ns: i64) {
        self.until_ns.fetch_min(now_ns, Ordering::Relaxed);
        self.deadline_ns.fetch_min(deadline_ns, Ordering::Relaxed);
    }

    pub(crate) fn set_end_offsets(&self, end_offsets: Vec<i64>) {
        self.end_offsets.set(end_offsets).expect("end offsets are set once");
    }

    pub(crate) fn end_offsets(&self) -> Option<&[i64]> {
        self.end_offsets.get().map(Vec::as_slice)
    }

    /// Records a fatal error. Only the first one is kept.
    pub(crate) fn fail(&self, why: impl FnOnce() -> String) {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(why);
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn record_error(&self, why: impl FnOnce() -> String) {
        self.first_error.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(why);
    }

    pub(crate) fn first_error(&self) -> Option<String> {
        self.first_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
