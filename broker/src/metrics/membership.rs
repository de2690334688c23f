//! Metrics of this broker's cluster membership: heartbeats, metadata fetches and fencing.

use std::cell::Cell;

use super::{Counter, Value};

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

impl MembershipMetrics {
    pub(super) fn values(&self) -> Vec<Value> {
        vec![
            Value::counter(
                "broker_heartbeat_failures",
                "Broker heartbeats that failed or were rejected",
                &self.heartbeat_failures,
            ),
            Value::counter(
                "metadata_fetch_failures",
                "Fetches of the metadata log that failed or were rejected",
                &self.metadata_fetch_failures,
            ),
            Value::gauge(
                "metadata_fetch_failing",
                "1 while the metadata log cannot be fetched from the controllers",
                self.metadata_fetch_failing.get().into(),
            ),
            Value::gauge(
                "metadata_unwritten_bytes",
                "Fetched metadata that is only in memory, because its log cannot be written",
                self.metadata_unwritten_bytes.get(),
            ),
            Value::gauge("broker_fenced", "1 while this broker is fenced", self.is_fenced.get().into()),
            Value::counter("broker_fencings", "Times that this broker was fenced", &self.fencings),
            Value::gauge(
                "directory_assignments_pending",
                "Replicas whose directory was reported to the controller and is not recorded yet",
                self.pending_assignments.get(),
            ),
            Value::counter(
                "full_disk_handovers",
                "Requests to give up a leadership or leave an ISR because a disk is full",
                &self.full_disk_handovers,
            ),
        ]
    }
}
