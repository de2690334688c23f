//! The `replica.*` settings: how this broker fetches from leaders, and how far followers may lag.

use std::time::Duration;

use super::keys::*;
use super::values::{Problem, Values};

#[derive(Clone, Copy, Debug)]
pub struct Replication {
    pub fetch_backoff: Duration,
    pub fetch_wait_max: Duration,
    pub fetch_min_bytes: i32,
    /// The limit per partition.
    pub fetch_max_bytes: i32,
    pub fetch_response_max_bytes: i32,
    pub socket_timeout: Duration,
    pub lag_max_ms: i64,
    /// Whether consumers are directed to a replica in their own rack.
    pub is_rack_aware: bool,
    /// How long a group coordinator write waits for replication.
    pub commit_timeout: Duration,
    /// The interval between high watermark checkpoints.
    pub checkpoint_interval: Duration,
}

/// Kafka's two built-in replica selectors.
const BY_RACK: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const BY_LEADER: &str = "org.apache.kafka.common.replica.LeaderSelector";

/// Rejects any other replica selector, because plug-ins are not supported.
pub(crate) fn check(values: &Values) -> Option<Problem> {
    let name = values.get(REPLICA_SELECTOR_CLASS).filter(|name| !name.is_empty())?;
    let message = || format!("the replica selector `{name}` is not supported; use {BY_RACK} or {BY_LEADER}");
    (![BY_RACK, BY_LEADER].contains(&&*name)).then(|| values.problem(REPLICA_SELECTOR_CLASS, message()))
}

impl Replication {
    pub(crate) fn of(values: &Values) -> Self {
        Self {
            fetch_backoff: values.get(REPLICA_FETCH_BACKOFF_MS),
            fetch_wait_max: values.get(REPLICA_FETCH_WAIT_MAX_MS),
            fetch_min_bytes: values.get(REPLICA_FETCH_MIN_BYTES),
            fetch_max_bytes: values.get(REPLICA_FETCH_MAX_BYTES),
            fetch_response_max_bytes: values.get(REPLICA_FETCH_RESPONSE_MAX_BYTES),
            socket_timeout: values.get(REPLICA_SOCKET_TIMEOUT_MS),
            lag_max_ms: values.get(REPLICA_LAG_TIME_MAX_MS),
            is_rack_aware: values.get(REPLICA_SELECTOR_CLASS).as_deref() == Some(BY_RACK),
            commit_timeout: values.get(OFFSETS_COMMIT_TIMEOUT_MS),
            checkpoint_interval: Duration::from_millis(
                values.get(REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS).max(1).unsigned_abs(),
            ),
        }
    }
}
