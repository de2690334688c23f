//! Replication settings.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("min.insync.replicas", Int, Text("1"), AtLeast(1), High, ClusterWide, as_topic("min.insync.replicas"),
        "Minimum number of in-sync replicas for an acks=all write to succeed; capped at the replication \
         factor.");
    row("unclean.leader.election.enable", Boolean, Text("false"), Any, High, ClusterWide, as_topic("unclean.leader.election.enable"),
        "Whether a replica outside the ISR may become leader as a last resort, at the risk of losing records.");
    internal("unclean.leader.election.interval.ms", Long, Text("300000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How often the controller checks for partitions that need an unclean leader election.")
        => UNCLEAN_LEADER_ELECTION_INTERVAL_MS: Duration;
    row("auto.leader.rebalance.enable", Boolean, Text("true"), Any, High, ReadOnly, Honoured,
        "Whether leadership automatically returns to the preferred replica.") => AUTO_LEADER_REBALANCE_ENABLE: bool;
    row("leader.imbalance.check.interval.seconds", Long, Text("300"), AtLeast(1), High, ReadOnly, Honoured,
        "How often the controller checks for leader imbalance.") => LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: u64;
    row("num.replica.fetchers", Int, Text("1"), AtLeast(1), High, ClusterWide, Accepted(CORES),
        "Number of replica fetchers per source broker.");
    row("replica.fetch.backoff.ms", Int, Text("1000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Backoff of a follower after a failed fetch.") => REPLICA_FETCH_BACKOFF_MS: Duration;
    row("replica.fetch.max.bytes", Int, Text("1048576"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum bytes that a follower fetches per partition.") => REPLICA_FETCH_MAX_BYTES: i32;
    row("replica.fetch.min.bytes", Int, Text("1"), Any, High, ReadOnly, Honoured,
        "Minimum bytes that a follower's fetch waits for.") => REPLICA_FETCH_MIN_BYTES: i32;
    row("replica.fetch.response.max.bytes", Int, Text("10485760"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum size of a follower's fetch response.") => REPLICA_FETCH_RESPONSE_MAX_BYTES: i32;
    row("replica.fetch.wait.max.ms", Int, Text("500"), AtLeast(0), High, ReadOnly, Honoured,
        "Maximum time that a follower's fetch waits for records.") => REPLICA_FETCH_WAIT_MAX_MS: Duration;
    row("replica.high.watermark.checkpoint.interval.ms", Long, Text("5000"), Any, High, ReadOnly, Honoured,
        "How often high watermarks are checkpointed.") => REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS: i64;
    row("replica.lag.time.max.ms", Long, Text("30000"), Any, High, ReadOnly, Honoured,
        "How long a follower may lag before it is removed from the ISR.") => REPLICA_LAG_TIME_MAX_MS: i64;
    row("replica.selector.class", String, Null, Any, Medium, ReadOnly, Honoured,
        "Selects the replica that a consumer fetches from: one in its own rack with the rack-aware \
         selector, otherwise the leader.") => REPLICA_SELECTOR_CLASS: Option<String>;
    row("replica.socket.receive.buffer.bytes", Int, Text("65536"), Any, High, ReadOnly, Accepted(KERNEL),
        "Receive buffer size of connections to leaders.");
    row("replica.socket.timeout.ms", Int, Text("30000"), AtLeast(0), High, ReadOnly, Honoured,
        "Socket timeout of connections to leaders.") => REPLICA_SOCKET_TIMEOUT_MS: Duration;
    row("replication.quota.window.num", Int, Text("11"), AtLeast(1), Low, ReadOnly, Accepted(PER_SECOND_THROTTLE),
        "Number of samples for replication quotas.");
    row("replication.quota.window.size.seconds", Int, Text("1"), AtLeast(1), Low, ReadOnly, Accepted(PER_SECOND_THROTTLE),
        "Duration of each sample for replication quotas.");
    live("follower.fetch.last.tiered.offset.enable") => FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE: bool;
}
