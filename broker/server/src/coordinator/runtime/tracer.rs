//! Describes a slow request of a coordinator to the flight recorder.

use reactor::{host, recent_ns};

use crate::context::CoreContext;
use crate::flight_recorder::request::{AppendTrace, Category};
use crate::partition::Partition;
use crate::partition::append::InLog;
use crate::partition::trace::AppendWait;

#[derive(Clone, Copy)]
pub(crate) struct Tracer {
    sent_ns: u64,
    arrived_ns: u64,
    slow_from_ns: u64,
}

impl Tracer {
    /// For the broker's own requests, and parked ones.
    pub(crate) const OFF: Self = Self { sent_ns: 0, arrived_ns: 0, slow_from_ns: u64::MAX };

    /// Call on the core that sends the request.
    pub(crate) fn start(context: &CoreContext) -> Self {
        let sent_ns = recent_ns();
        // A coordinator that takes less than half of a slow request is not its cause.
        let slow_from_ns = sent_ns + context.recorder.threshold_ns(Category::Other, sent_ns) / 2;
        Self { sent_ns, arrived_ns: sent_ns, slow_from_ns }
    }

    pub(super) fn arrive(self) -> Self {
        Self { arrived_ns: recent_ns(), ..self }
    }

    /// See [`AppendWait`] for the last two parameters.
    pub(super) fn finish(
        self,
        context: &CoreContext,
        partition: &Partition,
        appended: Option<InLog>,
        has_waited: bool,
    ) -> Option<Box<AppendTrace>> {
        if recent_ns() < self.slow_from_ns {
            return None;
        }
        let wait = AppendWait { arrived_ns: self.arrived_ns, appended, acks_all: true, has_waited };
        let mut trace = partition.trace(context, wait, host().now_ns())?;
        trace.trip.start = self.sent_ns;
        Some(trace)
    }
}
