//! Counters of the group and transaction coordinators of one core.

use super::Counter;

#[derive(Debug, Default)]
pub(crate) struct CoordinatorMetrics {
    pub(crate) markers_rejected: Counter,
    pub(crate) markers_retried: Counter,
    pub(crate) writes_rejected: Counter,
    pub(crate) timeouts: Counter,
    pub(crate) unloaded: UnloadedTallies,
}

/// What state machines had counted when they were dropped, so that the totals do not fall when a
/// coordinator moves away or is loaded again.
#[derive(Debug, Default)]
pub(crate) struct UnloadedTallies {
    pub(crate) rebalances: Counter,
    pub(crate) offsets_expired: Counter,
    pub(crate) committed: Counter,
    pub(crate) aborted: Counter,
    pub(crate) timed_out: Counter,
}
