//! Metrics of this broker's cluster membership: heartbeats, metadata fetches and fencing.

use std::cell::Cell;

use super::Counter;

#[derive(Debug, Default)]
pub(crate) struct MembershipMetrics {
    pub(crate) heartbeat_failures: Counter,
    pub(crate) metadata_fetch_failures: Counter,
    pub(crate) metadata_fetch_failing: Cell<bool>,
    pub(crate) metadata_unwritten_bytes: Cell<u64>,
    pub(crate) is_fenced: Cell<bool>,
    pub(crate) fencings: Counter,
    pub(crate) pending_assignments: Cell<u64>,
    pub(crate) full_disk_handovers: Counter,
}
