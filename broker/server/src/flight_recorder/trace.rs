//! Carries what happened on a partition's core to the writer of the response.

use std::cell::RefCell;
use std::ops::Range;

use reactor::host;

use super::request::AppendTrace;
use crate::placement::PartitionId;

/// A coordinator's result, with a trace if it was slow.
pub(crate) struct Traced<T> {
    pub(crate) result: T,
    pub(crate) trace: Option<Box<AppendTrace>>,
}

/// The slowest append of one request.
#[derive(Default)]
pub(crate) struct TraceSlot(RefCell<Option<Box<AppendTrace>>>);

/// How a fetch spent its time.
pub(crate) struct FetchTrace {
    /// From its first wait for records until it could have responded.
    pub(crate) wait: Option<Range<u64>>,
    /// Its slowest read outside that wait, unless all were fast.
    pub(crate) read: Option<Box<ReadTrace>>,
}

/// The way of one core's records to a fetch.
pub(crate) struct ReadTrace {
    pub(crate) core: usize,
    /// `None` if the core had nothing to read.
    pub(crate) id: Option<PartitionId>,
    /// From when they were both requested and available, until the fetch had them.
    pub(crate) trip: Range<u64>,
    /// The core's pass over its partitions. It has a length only if it waited for a disk.
    pub(crate) pass: Range<u64>,
}

impl<T> Traced<T> {
    pub(crate) fn without_trace(result: T) -> Self {
        Self { result, trace: None }
    }

    /// Call as soon as the result has arrived.
    pub(crate) fn record_in(self, slot: &TraceSlot) -> T {
        if let Some(mut trace) = self.trace {
            trace.trip.end = trace.trip.end.min(host().now_ns());
            let duration_ns = |it: &AppendTrace| it.trip.end.saturating_sub(it.trip.start);
            slot.set([trace].into_iter().chain(slot.take()).max_by_key(|it| duration_ns(it)));
        }
        self.result
    }
}

impl TraceSlot {
    #[inline]
    pub(crate) fn set(&self, trace: Option<Box<AppendTrace>>) {
        self.0.replace(trace);
    }

    pub(crate) fn take(&self) -> Option<Box<AppendTrace>> {
        self.0.take()
    }
}
