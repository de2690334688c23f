//! Counters of the group and transaction coordinators of one core.

use super::{Counter, Value};

#[derive(Debug, Default)]
pub(crate) struct CoordinatorMetrics {
    pub(crate) markers_refused: Counter,
}

impl CoordinatorMetrics {
    pub(super) fn values(&self) -> Vec<Value> {
        vec![Value::counter(
            "transaction_markers_refused",
            "Transaction markers that a partition refused",
            &self.markers_refused,
        )]
    }
}
