//! Follows what a batch waits for, and describes that to the flight recorder if the batch was slow.

use reactor::host;

use super::ProduceService;
use crate::flight_recorder::request::AppendTrace;
use crate::partition::append::InLog;
use crate::partition::trace::AppendWait;
use crate::placement::PartitionId;

#[derive(Default)]
pub(super) struct Tracer {
    /// When the batch reached this core.
    arrived_ns: u64,
    slow_from_ns: u64,
    acks_all: bool,
    /// The last append that the batch had to wait for, or else its first.
    awaited: Option<Awaited>,
    has_waited: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Awaited {
    pub(super) id: PartitionId,
    /// `None` while it is queued.
    pub(super) appended: Option<InLog>,
}

impl Tracer {
    pub(super) fn new(arrived_ns: u64, slow_from_ns: u64, acks_all: bool) -> Self {
        Self { arrived_ns, slow_from_ns, acks_all, awaited: None, has_waited: false }
    }

    /// Call for the first append, and then whenever the batch waits.
    pub(super) fn set_awaited(&mut self, awaited: Awaited) {
        self.has_waited = self.awaited.replace(awaited).is_some();
    }

    pub(super) fn finish(&self, service: &ProduceService) -> Option<Box<AppendTrace>> {
        let now_ns = host().recent_ns();
        let Awaited { id, appended } = self.awaited.filter(|_| now_ns >= self.slow_from_ns)?;
        let Self { arrived_ns, acks_all, has_waited, .. } = *self;
        let wait = AppendWait { arrived_ns, appended, acks_all, has_waited };
        service.partitions.existing(id)?.trace(&service.context, wait, now_ns)
    }
}
