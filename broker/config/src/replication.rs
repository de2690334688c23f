//! The `replica.*` settings: how this broker fetches from leaders, and how far followers may lag.

use std::time::Duration;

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
pub fn check(values: &Values) -> Option<Problem> {
    let name = values.text("replica.selector.class").filter(|name| !name.is_empty())?;
    let message = || format!("the replica selector `{name}` is not supported; use {BY_RACK} or {BY_LEADER}");
    (![BY_RACK, BY_LEADER].contains(&&*name)).then(|| values.problem("replica.selector.class", message()))
}

impl Replication {
    pub fn of(values: &Values) -> Self {
        let ms = |name: &str| Duration::from_millis(values.size(name) as u64);
        Self {
            fetch_backoff: ms("replica.fetch.backoff.ms"),
            fetch_wait_max: ms("replica.fetch.wait.max.ms"),
            fetch_min_bytes: values.int("replica.fetch.min.bytes"),
            fetch_max_bytes: values.int("replica.fetch.max.bytes"),
            fetch_response_max_bytes: values.int("replica.fetch.response.max.bytes"),
            socket_timeout: ms("replica.socket.timeout.ms"),
            lag_max_ms: values.long("replica.lag.time.max.ms"),
            is_rack_aware: values.text("replica.selector.class").as_deref() == Some(BY_RACK),
            commit_timeout: ms("offsets.commit.timeout.ms"),
            checkpoint_interval: Duration::from_millis(
                values.long("replica.high.watermark.checkpoint.interval.ms").max(1).unsigned_abs(),
            ),
        }
    }
}
