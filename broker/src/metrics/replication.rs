//! Replication counters of one core.

use super::{Counter, Value};

#[derive(Debug, Default)]
pub(crate) struct ReplicationMetrics {
    pub(crate) fetch_failures: Counter,
}

impl ReplicationMetrics {
    pub(super) fn values(&self) -> Vec<Value> {
        vec![Value::counter("replica_fetch_failures", "Replica fetches that failed", &self.fetch_failures)]
    }
}
