//! Settings of consumer, share and streams groups, and of the topics that store their state.

use super::*;

const NO_WARMUP: &str = "the sticky assignor assigns no warmup tasks, as in Kafka";
const GROUP_COMMIT: &str = "writes are batched by the core's group commit";
const PRUNED: &str = "all share partitions are snapshotted whenever their state is pruned";

table! {
    SETTINGS: BrokerSetting;
    row("offsets.topic.num.partitions", Int, Text("50"), AtLeast(1), High, ReadOnly, Honoured,
        "Number of partitions of the offsets topic.") => OFFSETS_TOPIC_NUM_PARTITIONS: i32;
    row("offsets.topic.replication.factor", Short, Text("3"), AtLeast(1), High, ReadOnly, Honoured,
        "Replication factor of the offsets topic.") => OFFSETS_TOPIC_REPLICATION_FACTOR: i32;
    row("offsets.topic.segment.bytes", Int, Text("104857600"), AtLeast(1), High, ReadOnly, Honoured,
        "Segment size of the offsets topic.") => OFFSETS_TOPIC_SEGMENT_BYTES: i32;
    row("offsets.topic.compression.codec", Int, Text("0"), Any, High, ReadOnly, NotYet,
        "Numeric ID of the offsets topic's compression codec.");
    row("offsets.retention.minutes", Int, Text("10080"), AtLeast(1), High, ReadOnly, Honoured,
        "How long offsets are retained after their group becomes empty.") => OFFSETS_RETENTION_MINUTES: i32;
    row("offsets.retention.check.interval.ms", Long, Text("600000"), AtLeast(1), High, ReadOnly, Honoured,
        "How often to check for expired offsets.") => OFFSETS_RETENTION_CHECK_INTERVAL_MS: i64;
    row("offsets.commit.timeout.ms", Int, Text("5000"), AtLeast(1), High, ReadOnly, Honoured,
        "How long an offset commit waits for replication.") => OFFSETS_COMMIT_TIMEOUT_MS: Duration;
    row("offsets.load.buffer.size", Int, Text("5242880"), AtLeast(1), High, ReadOnly, Accepted(DIRECT),
        "Buffer size for loading groups from the offsets topic.");
    row("offset.metadata.max.bytes", Int, Text("4096"), Any, High, ReadOnly, Honoured,
        "Maximum size of the metadata of a committed offset.") => OFFSET_METADATA_MAX_BYTES: i32;
    row("group.coordinator.threads", Int, Text("4"), AtLeast(1), High, ReadOnly, Accepted(CORES),
        "Number of group coordinator threads.");
    row("group.coordinator.background.threads", Int, Text("2"), AtLeast(1), High, ReadOnly, Accepted(CORES),
        "Number of threads for the group coordinator's background work.");
    row("group.coordinator.append.linger.ms", Int, Text("-1"), AtLeast(-1), Medium, ReadOnly, NotYet,
        "How long the group coordinator batches records before writing them; -1 is adaptive.");
    row("group.coordinator.cached.buffer.max.bytes", Int, Text("1048588"), AtLeast(524_288), Medium, ClusterWide, NotYet,
        "Maximum size of a buffer that the group coordinator keeps for reuse.");
    row("group.coordinator.rebalance.protocols", List, Text("classic,consumer,streams"), ElementsOneOf { of: &["consumer", "classic", "share", "streams"], may_be_empty: false, may_repeat: false }, Medium, ReadOnly, Honoured,
        "The enabled rebalance protocols.") => GROUP_COORDINATOR_REBALANCE_PROTOCOLS: Vec<String>;
    row("group.initial.rebalance.delay.ms", Int, Text("3000"), Any, Medium, ReadOnly, Honoured,
        "How long a new classic group waits for more members before its first rebalance.")
        => GROUP_INITIAL_REBALANCE_DELAY_MS: i32;
    row("group.max.session.timeout.ms", Int, Text("1800000"), Any, Medium, ReadOnly, Honoured,
        "Maximum session timeout that a member of a classic group may request.") => GROUP_MAX_SESSION_TIMEOUT_MS: i32;
    row("group.min.session.timeout.ms", Int, Text("6000"), Any, Medium, ReadOnly, Honoured,
        "Minimum session timeout that a member of a classic group may request.") => GROUP_MIN_SESSION_TIMEOUT_MS: i32;
    row("group.max.size", Int, Text("2147483647"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum number of members of a classic group.") => GROUP_MAX_SIZE: i32;
    row("group.consumer.assignors", List, Text("uniform,range"), Elements { may_be_empty: false }, Medium, ReadOnly, Honoured,
        "Assignors that consumer groups can use; the first is the default.") => GROUP_CONSUMER_ASSIGNORS: Vec<String>;
    live("group.consumer.assignment.interval.ms") => GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS: i32;
    row("group.consumer.max.assignment.interval.ms", Int, Text("15000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum assignment interval of a consumer group.") => GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS: i32;
    row("group.consumer.min.assignment.interval.ms", Int, Text("0"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Minimum assignment interval of a consumer group.") => GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS: i32;
    internal("group.consumer.assignor.offload.enable", Boolean, Text("true"), Any, Medium, ClusterWide, Accepted(ASSIGNED_INLINE),
        "Whether consumer group assignments are computed on a background thread.");
    row("group.consumer.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Heartbeat interval of consumer group members.") => GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS: i32;
    row("group.consumer.max.heartbeat.interval.ms", Int, Text("15000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum heartbeat interval of a consumer group.") => GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS: i32;
    row("group.consumer.min.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum heartbeat interval of a consumer group.") => GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS: i32;
    row("group.consumer.session.timeout.ms", Int, Text("45000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How long a member stays in a consumer group without a heartbeat.") => GROUP_CONSUMER_SESSION_TIMEOUT_MS: i32;
    row("group.consumer.max.session.timeout.ms", Int, Text("60000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum session timeout of a consumer group.") => GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: i32;
    row("group.consumer.min.session.timeout.ms", Int, Text("45000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum session timeout of a consumer group.") => GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS: i32;
    row("group.consumer.max.size", Int, Text("2147483647"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum number of members of a consumer group.") => GROUP_CONSUMER_MAX_SIZE: i32;
    row("group.consumer.migration.policy", String, Text("bidirectional"), OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), Medium, ReadOnly, Honoured,
        "Whether groups may migrate online between the classic and the consumer protocol.")
        => GROUP_CONSUMER_MIGRATION_POLICY: MigrationPolicy;
    internal("group.consumer.regex.refresh.interval.ms", Int, Text("600000"), AtLeast(10_000), Medium, ReadOnly, Honoured,
        "How often regular expression subscriptions are re-evaluated.") => GROUP_CONSUMER_REGEX_REFRESH_INTERVAL_MS: i32;
    row("group.share.assignors", List, Text("simple"), Elements { may_be_empty: false }, Medium, ReadOnly, NotYet,
        "Assignors that share groups can use. Only the default exists.");
    live("group.share.assignment.interval.ms");
    internal("group.share.assignor.offload.enable", Boolean, Text("true"), Any, Medium, ClusterWide, Accepted(ASSIGNED_INLINE),
        "Whether share group assignments are computed on a background thread.");
    internal("group.share.dlq.manager.class.name", String, Text("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager"), Any, Medium, ReadOnly, NotYet,
        "Plug-in that manages the dead-letter queues of share groups.");
    live("errors.deadletterqueue.topic.name.prefix");
    live("errors.deadletterqueue.auto.create.topics.enable");
    row("group.share.max.assignment.interval.ms", Int, Text("15000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum assignment interval of a share group.");
    row("group.share.min.assignment.interval.ms", Int, Text("0"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Minimum assignment interval of a share group.");
    row("group.share.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Heartbeat interval of share group members.") => GROUP_SHARE_HEARTBEAT_INTERVAL_MS: i32;
    row("group.share.max.heartbeat.interval.ms", Int, Text("15000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum heartbeat interval of a share group.");
    row("group.share.min.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum heartbeat interval of a share group.");
    row("group.share.session.timeout.ms", Int, Text("45000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How long a member stays in a share group without a heartbeat.") => GROUP_SHARE_SESSION_TIMEOUT_MS: i32;
    row("group.share.max.session.timeout.ms", Int, Text("60000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum session timeout of a share group.");
    row("group.share.min.session.timeout.ms", Int, Text("45000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum session timeout of a share group.");
    row("group.share.max.size", Int, Text("200"), Between(1, 1000), Medium, ReadOnly, Honoured,
        "Maximum number of members of a share group.") => GROUP_SHARE_MAX_SIZE: i32;
    row("group.share.delivery.count.limit", Int, Text("5"), Between(2, 10), Medium, ReadOnly, Honoured,
        "Maximum number of delivery attempts for a record.");
    row("group.share.max.delivery.count.limit", Int, Text("10"), Between(5, 25), Medium, ReadOnly, Honoured,
        "Maximum delivery count limit of a share group.");
    row("group.share.min.delivery.count.limit", Int, Text("2"), Between(2, 5), Medium, ReadOnly, Honoured,
        "Minimum delivery count limit of a share group.");
    row("group.share.partition.max.record.locks", Int, Text("2000"), Between(100, 10_000), Medium, ReadOnly, Honoured,
        "Maximum number of record locks that a share group holds per partition.");
    row("group.share.max.partition.max.record.locks", Int, Text("4000"), Between(2000, 10_000), Medium, ReadOnly, Honoured,
        "Maximum record lock limit of a share group.");
    row("group.share.min.partition.max.record.locks", Int, Text("100"), Between(100, 2000), Medium, ReadOnly, Honoured,
        "Minimum record lock limit of a share group.");
    row("group.share.record.lock.duration.ms", Int, Text("30000"), Between(1000, 3_600_000), Medium, ReadOnly, Honoured,
        "How long a record stays locked for the member that acquired it.");
    row("group.share.max.record.lock.duration.ms", Int, Text("60000"), Between(30_000, 3_600_000), Medium, ReadOnly, Honoured,
        "Maximum record lock duration of a share group.");
    row("group.share.min.record.lock.duration.ms", Int, Text("15000"), Between(1000, 30_000), Medium, ReadOnly, Honoured,
        "Minimum record lock duration of a share group.");
    row("group.share.max.share.sessions", Int, Text("2000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum number of share sessions.") => GROUP_SHARE_MAX_SHARE_SESSIONS: usize;
    internal("group.share.persister.class.name", String, Text("org.apache.kafka.server.share.persister.DefaultStatePersister"), Any, Medium, ReadOnly, NotYet,
        "Plug-in that persists the state of share groups.");
    internal("group.share.initialize.retry.interval.ms", Int, Text("30000"), AtLeast(1), Low, ReadOnly, Honoured,
        "How often the initialization of a share partition's state is retried.") => GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS: i32;
    live("group.streams.assignment.interval.ms");
    row("group.streams.assignors", List, Text("sticky"), Any, Medium, ReadOnly, NotYet,
        "Assignors that streams groups can use. Only the default exists.");
    internal("group.streams.assignor.offload.enable", Boolean, Text("true"), Any, Medium, ClusterWide, Accepted(ASSIGNED_INLINE),
        "Whether streams group assignments are computed on a background thread.");
    row("group.streams.topology.description.plugin.class", Class, Null, Any, Medium, ReadOnly, NotYet,
        "Plug-in that stores the topology descriptions of streams groups.");
    row("group.streams.rack.aware.assignment.tags", List, Text(""), Any, Low, ReadOnly, Honoured,
        "Client tags across which standby tasks are distributed.");
    row("group.streams.max.assignment.interval.ms", Int, Text("15000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum assignment interval of a streams group.");
    row("group.streams.min.assignment.interval.ms", Int, Text("0"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Minimum assignment interval of a streams group.");
    row("group.streams.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Heartbeat interval of streams group members.") => GROUP_STREAMS_HEARTBEAT_INTERVAL_MS: i32;
    row("group.streams.max.heartbeat.interval.ms", Int, Text("15000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum heartbeat interval of a streams group.");
    row("group.streams.min.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum heartbeat interval of a streams group.");
    row("group.streams.session.timeout.ms", Int, Text("45000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How long a member stays in a streams group without a heartbeat.") => GROUP_STREAMS_SESSION_TIMEOUT_MS: i32;
    row("group.streams.max.session.timeout.ms", Int, Text("60000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum session timeout of a streams group.");
    row("group.streams.min.session.timeout.ms", Int, Text("45000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum session timeout of a streams group.");
    row("group.streams.initial.rebalance.delay.ms", Int, Text("3000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "How long a new streams group waits for more members before its first rebalance.");
    row("group.streams.max.size", Int, Text("2147483647"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum number of members of a streams group.") => GROUP_STREAMS_MAX_SIZE: i32;
    row("group.streams.num.standby.replicas", Int, Text("0"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Number of standby replicas of each task.");
    row("group.streams.max.standby.replicas", Int, Text("2"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum number of standby replicas of a streams group.");
    internal("group.streams.num.warmup.replicas", Int, Text("2"), AtLeast(0), Medium, ReadOnly, Accepted(NO_WARMUP),
        "Number of warmup replicas that may be assigned at once before tasks move.");
    internal("group.streams.max.warmup.replicas", Int, Text("20"), AtLeast(0), Medium, ReadOnly, Accepted(NO_WARMUP),
        "Maximum number of warmup replicas of a streams group.");
    internal("group.streams.acceptable.recovery.lag", Long, Text("10000"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum lag, in records, at which a task may move to a replica of its state.");
    internal("group.streams.task.offset.interval.ms", Int, Text("60000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How often members of a streams group report their task offsets.");
    internal("group.streams.min.task.offset.interval.ms", Int, Text("15000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Minimum task offset interval of a streams group.");
    row("share.coordinator.state.topic.num.partitions", Int, Text("50"), AtLeast(1), High, ReadOnly, Honoured,
        "Number of partitions of the share group state topic.") => SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS: i32;
    row("share.coordinator.state.topic.replication.factor", Short, Text("3"), AtLeast(1), High, ReadOnly, Honoured,
        "Replication factor of the share group state topic. If unset, a cluster of fewer than three brokers uses them all, provided that the offsets topic has fewer than three replicas too.")
        => SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: i32;
    row("share.coordinator.state.topic.min.isr", Short, Text("2"), AtLeast(1), High, ReadOnly, Honoured,
        "min.insync.replicas of the share group state topic. If unset, it is 1 where the replication factor is lowered automatically.")
        => SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: usize;
    row("share.coordinator.state.topic.segment.bytes", Int, Text("104857600"), AtLeast(1), High, ReadOnly, Honoured,
        "Segment size of the share group state topic.") => SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES: i32;
    row("share.coordinator.state.topic.compression.codec", Int, Text("0"), Any, High, ReadOnly, NotYet,
        "Numeric ID of the share group state topic's compression codec.");
    internal("share.coordinator.state.topic.prune.interval.ms", Int, Text("300000"), AtLeast(1), Low, ReadOnly, Honoured,
        "How often old share group state is pruned.") => SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS: Duration;
    row("share.coordinator.append.linger.ms", Int, Text("-1"), AtLeast(-1), Medium, ReadOnly, Accepted(GROUP_COMMIT),
        "How long the share coordinator batches records before writing them; -1 is adaptive.");
    row("share.coordinator.cached.buffer.max.bytes", Int, Text("1048588"), AtLeast(524_288), Medium, ClusterWide, Accepted(GROUP_COMMIT),
        "Maximum size of a buffer that the share coordinator keeps for reuse.");
    internal("share.coordinator.cold.partition.snapshot.interval.ms", Int, Text("300000"), AtLeast(1), Low, ReadOnly, Accepted(PRUNED),
        "How often idle share partitions are snapshotted.");
    row("share.coordinator.load.buffer.size", Int, Text("5242880"), AtLeast(1), High, ReadOnly, Accepted(DIRECT),
        "Buffer size for loading share group state.");
    row("share.coordinator.snapshot.update.records.per.snapshot", Int, Text("500"), Between(0, 500), Medium, ReadOnly, Honoured,
        "Number of update records between two snapshots of a share partition.")
        => SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT: usize;
    row("share.coordinator.threads", Int, Text("1"), AtLeast(1), Medium, ReadOnly, Accepted(CORES),
        "Number of share coordinator threads.");
    row("share.coordinator.write.timeout.ms", Int, Text("5000"), AtLeast(1), High, ReadOnly, Honoured,
        "How long a share coordinator write waits for replication.") => SHARE_COORDINATOR_WRITE_TIMEOUT_MS: Duration;
}
