//! Replication metrics of one core.

use std::cell::Cell;

use reactor::log_limit::LogBudget;

use super::Counter;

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
