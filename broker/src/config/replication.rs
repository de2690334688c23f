//! `replica.*`: how this broker keeps copies of what others lead, and how far others may be behind.

use std::time::Duration;

use super::values::{Problem, Values};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Replication {
    pub(crate) fetch_backoff: Duration,
    pub(crate) fetch_wait_max: Duration,
    pub(crate) fetch_min_bytes: i32,
    /// Of one partition.
    pub(crate) fetch_max_bytes: i32,
    pub(crate) fetch_response_max_bytes: i32,
    pub(crate) socket_timeout: Duration,
    pub(crate) lag_max_ms: i64,
    /// Consumers are sent to a replica in their own rack.
    pub(crate) serves_near: bool,
    /// What a group has decided waits no longer for its replicas.
    pub(crate) commit_timeout: Duration,
    /// Between two notes of high watermarks.
    pub(crate) checkpoint_interval: Duration,
}

/// Kafka's two ways to choose the replica that a consumer reads from.
const BY_RACK: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const BY_LEADER: &str = "org.apache.kafka.common.replica.LeaderSelector";

/// Plug-ins are not for this broker.
pub(super) fn check(values: &Values) -> Option<Problem> {
    let name = values.text("replica.selector.class").filter(|name| !name.is_empty())?;
    let message = || format!("there is no selector `{name}`: {BY_RACK} and {BY_LEADER}");
    (![BY_RACK, BY_LEADER].contains(&&*name)).then(|| values.problem("replica.selector.class", message()))
}

impl Replication {
    pub(super) fn of(values: &Values) -> Self {
        let ms = |name: &str| Duration::from_millis(values.size(name) as u64);
        Self {
            fetch_backoff: ms("replica.fetch.backoff.ms"),
            fetch_wait_max: ms("replica.fetch.wait.max.ms"),
            fetch_min_bytes: values.int("replica.fetch.min.bytes"),
            fetch_max_bytes: values.int("replica.fetch.max.bytes"),
            fetch_response_max_bytes: values.int("replica.fetch.response.max.bytes"),
            socket_timeout: ms("replica.socket.timeout.ms"),
            lag_max_ms: values.long("replica.lag.time.max.ms"),
            serves_near: values.text("replica.selector.class").as_deref() == Some(BY_RACK),
            commit_timeout: ms("offsets.commit.timeout.ms"),
            checkpoint_interval: Duration::from_millis(
                values.long("replica.high.watermark.checkpoint.interval.ms").max(1).unsigned_abs(),
            ),
        }
    }
}
