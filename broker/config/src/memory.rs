//! The process's memory limit, and how much of it each kind of work may take.

use super::keys::*;
use super::values::Values;

/// The limits are for the whole process. The cache gets whatever is not in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    pub limit_bytes: usize,
    /// Produce requests. Their records are also copied to the logs' tails.
    pub produce_bytes: usize,
    /// All other requests, and responses without records.
    pub request_bytes: usize,
    /// Records on their way to consumers.
    pub fetch_bytes: usize,
    /// Records on their way to followers, and requests to the controller.
    pub replication_bytes: usize,
    /// The key maps of running compactions.
    pub compaction_bytes: usize,
}

impl MemoryPlan {
    pub fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            produce_bytes: limit_bytes / 8,
            request_bytes: limit_bytes / 16,
            fetch_bytes: limit_bytes / 4,
            replication_bytes: limit_bytes / 16,
            compaction_bytes: limit_bytes / 8,
        }
    }

    pub(crate) fn of(values: &Values) -> Self {
        let plan = Self::new(values.get(MEMORY_BYTES).unwrap_or(4 << 30));
        // Kafka: -1 and 0 mean no limit.
        let queued = usize::try_from(values.get(QUEUED_MAX_REQUEST_BYTES)).ok().filter(|it| *it > 0);
        let capped = |bytes: usize| queued.map_or(bytes, |it| it.min(bytes));
        Self { produce_bytes: capped(plan.produce_bytes), request_bytes: capped(plan.request_bytes), ..plan }
    }
}
