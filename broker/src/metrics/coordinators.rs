//! Counters of the group and transaction coordinators of one core.

use super::{Counter, Value};

#[derive(Debug, Default)]
pub(crate) struct CoordinatorMetrics {
    pub(crate) markers_rejected: Counter,
    pub(crate) markers_retried: Counter,
    pub(crate) writes_rejected: Counter,
    pub(crate) timeouts: Counter,
}

impl CoordinatorMetrics {
    pub(super) fn values(&self) -> Vec<Value> {
        vec![
            Value::counter(
                "transaction_markers_refused",
                "Transaction markers that a partition rejected",
                &self.markers_rejected,
            ),
            Value::counter(
                "transaction_markers_retried",
                "Transaction markers that a coordinator had to send again",
                &self.markers_retried,
            ),
            Value::counter(
                "coordinator_writes_refused",
                "Group and transaction requests rejected because the ISR was too small",
                &self.writes_rejected,
            ),
            Value::counter(
                "coordinator_timeouts",
                "Group and transaction requests that timed out waiting for replicas or for loading",
                &self.timeouts,
            ),
        ]
    }
}
