//! Replication metrics of one core.

use std::cell::Cell;

use super::{Counter, Value};
use crate::log_limit::LogBudget;

#[derive(Debug, Default)]
pub(crate) struct ReplicationMetrics {
    pub(crate) fetch_failures: Counter,
    pub(crate) stuck_replicas: Cell<u64>,
    pub(crate) repairs: Counter,
    pub(crate) isr_shrinks: Counter,
    pub(crate) isr_expansions: Counter,
    pub(crate) isr_update_failures: Counter,
    /// Bounds the log lines that accompany `isr_shrinks` and `isr_expansions`.
    pub(crate) isr_lines: LogBudget,
}

impl ReplicationMetrics {
    pub(super) fn values(&self) -> Vec<Value> {
        vec![
            Value::counter(
                "replica_fetch_failures",
                "Replica fetches that failed, entirely or for one partition",
                &self.fetch_failures,
            ),
            Value::gauge(
                "stuck_replicas",
                "Replicas on this broker whose fetches keep failing, or that are corrupt and not yet replaced",
                self.stuck_replicas.get(),
            ),
            Value::counter(
                "replica_repairs",
                "Corrupt replicas discarded to be fetched again",
                &self.repairs,
            ),
            Value::counter(
                "isr_shrinks",
                "ISR shrinks of partitions that this broker leads",
                &self.isr_shrinks,
            ),
            Value::counter(
                "isr_expansions",
                "ISR expansions of partitions that this broker leads",
                &self.isr_expansions,
            ),
            Value::counter(
                "isr_update_failures",
                "ISR changes that the controller rejected or did not respond to",
                &self.isr_update_failures,
            ),
        ]
    }
}
