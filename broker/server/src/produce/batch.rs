//! The partitions of a Produce request that one core owns. A batch is also the message that carries their
//! records there and their outcomes back, and is then used again.

use std::sync::Arc;

use bytes::Bytes;
use fairness::Name;
use protocol::error_code::ErrorCode;

use crate::flight_recorder::request::AppendTrace;
use crate::memory::Charge;
use crate::partition::append::ProduceOutcome;
use crate::partition::meter::Transit;
use crate::placement::PartitionId;
use crate::spares::Reusable;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) entries: Vec<Entry>,
    pub(super) origin: Origin,
    /// Set on the way to another core, which takes them.
    pub(super) params: Option<ProduceParams>,
    pub(super) trace: Option<Box<AppendTrace>>,
    /// The time that the other core has spent on it, if quotas are set.
    pub(super) spent_ns: u64,
}

/// The core that sent a batch, and the batch's key there.
#[derive(Clone, Copy, Default)]
pub(super) struct Origin {
    pub(super) core: usize,
    pub(super) key: usize,
    /// Whether the time spent on the batch counts towards a request quota.
    pub(super) is_timed: bool,
}

/// The parameters that apply to all partitions of a request.
#[derive(Clone)]
pub(crate) struct ProduceParams {
    pub(crate) charge: Option<Arc<Charge>>,
    pub(crate) version: i16,
    /// Whether the request has acks=all.
    pub(crate) acks_all: bool,
    /// False for acks=0.
    pub(crate) has_response: bool,
    pub(crate) transactional_id: Option<Arc<str>>,
    /// When the handler started.
    pub(crate) started_ns: u64,
    pub(crate) deadline_ns: u64,
    /// A batch that ends after this time is traced for the flight recorder.
    pub(crate) slow_from_ns: u64,
    pub(crate) transit: Transit,
    pub(crate) user: Option<Name>,
}

/// One partition of a request. It carries the records to their core and the outcome back.
pub(super) struct Entry {
    /// The partition's position in the request.
    pub(super) position: usize,
    pub(super) id: PartitionId,
    pub(super) records: Bytes,
    pub(super) outcome: ProduceOutcome,
}

impl Entry {
    /// The outcome starts as a timeout. Kafka: after a timeout the records stay in the log; they may still
    /// become durable, and a retry finds them there.
    pub(super) fn new(position: usize, id: PartitionId, records: Bytes) -> Self {
        let outcome = ProduceOutcome::rejected(ErrorCode::REQUEST_TIMED_OUT);
        Self { position, id, records, outcome }
    }
}

impl Reusable for Box<Batch> {
    fn clear(&mut self) {
        self.entries.clear();
        self.spent_ns = 0;
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Batch>() + self.entries.memory_bytes()
    }
}
