//! Counters of the group and transaction coordinators of one core.

use super::Counter;

#[derive(Debug, Default)]
pub(crate) struct CoordinatorMetrics {
    pub(crate) markers_rejected: Counter,
    pub(crate) markers_retried: Counter,
    pub(crate) writes_rejected: Counter,
    pub(crate) timeouts: Counter,
}
