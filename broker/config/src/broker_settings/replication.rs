//! Replication settings.

use super::*;

#[rustfmt::skip]
pub(super) const SETTINGS: &[BrokerSetting] = &[
    row("min.insync.replicas", Int, Text("1"), AtLeast(1), High, ClusterWide, as_topic("min.insync.replicas"),
        "Minimum number of in-sync replicas for an acks=all write to succeed; capped at the replication \
         factor."),
    row("unclean.leader.election.enable", Boolean, Text("false"), Any, High, ClusterWide, as_topic("unclean.leader.election.enable"),
        "Whether a replica outside the ISR may become leader as a last resort, at the risk of losing records."),
    internal("unclean.leader.election.interval.ms", Long, Text("300000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How often the controller checks for partitions that need an unclean leader election."),
    row("auto.leader.rebalance.enable", Boolean, Text("true"), Any, High, ReadOnly, Honoured,
        "Whether leadership automatically returns to the preferred replica."),
    row("leader.imbalance.check.interval.seconds", Long, Text("300"), AtLeast(1), High, ReadOnly, Honoured,
        "How often the controller checks for leader imbalance."),
    row("num.replica.fetchers", Int, Text("1"), AtLeast(1), High, ClusterWide, Accepted(CORES),
        "Number of replica fetchers per source broker."),
    row("replica.fetch.backoff.ms", Int, Text("1000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Backoff of a follower after a failed fetch."),
    row("replica.fetch.max.bytes", Int, Text("1048576"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum bytes that a follower fetches per partition."),
    row("replica.fetch.min.bytes", Int, Text("1"), Any, High, ReadOnly, Honoured,
        "Minimum bytes that a follower's fetch waits for."),
    row("replica.fetch.response.max.bytes", Int, Text("10485760"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum size of a follower's fetch response."),
    row("replica.fetch.wait.max.ms", Int, Text("500"), Any, High, ReadOnly, Honoured,
        "Maximum time that a follower's fetch waits for records."),
    row("replica.high.watermark.checkpoint.interval.ms", Long, Text("5000"), Any, High, ReadOnly, Honoured,
        "How often high watermarks are checkpointed."),
    row("replica.lag.time.max.ms", Long, Text("30000"), Any, High, ReadOnly, Honoured,
        "How long a follower may lag before it is removed from the ISR."),
    row("replica.selector.class", String, Null, Any, Medium, ReadOnly, Honoured,
        "Selects the replica that a consumer fetches from: one in its own rack with the rack-aware \
         selector, otherwise the leader."),
    row("replica.socket.receive.buffer.bytes", Int, Text("65536"), Any, High, ReadOnly, Accepted(KERNEL),
        "Receive buffer size of connections to leaders."),
    row("replica.socket.timeout.ms", Int, Text("30000"), Any, High, ReadOnly, Honoured,
        "Socket timeout of connections to leaders."),
    row("replication.quota.window.num", Int, Text("11"), AtLeast(1), Low, ReadOnly, Accepted(PER_SECOND_THROTTLE),
        "Number of samples for replication quotas."),
    row("replication.quota.window.size.seconds", Int, Text("1"), AtLeast(1), Low, ReadOnly, Accepted(PER_SECOND_THROTTLE),
        "Duration of each sample for replication quotas."),
    live("follower.fetch.last.tiered.offset.enable"),
];
