//! Log storage settings. Most are the defaults of topic settings.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("log.dirs", List, Null, Elements { may_be_empty: false }, High, ReadOnly, Honoured,
        "Data directories, separated by commas; defaults to log.dir.") => LOG_DIRS: Option<Vec<String>>;
    row("log.dir", List, Text("/tmp/kafka-logs"), Elements { may_be_empty: false }, High, ReadOnly, Honoured,
        "The data directory, if log.dirs is not set. A broker does not start with the default.") => LOG_DIR: Vec<String>;
    row("cordoned.log.dirs", List, Text(""), Elements { may_be_empty: true }, Medium, PerBroker, Honoured,
        "Data directories that get no new replicas, or `*` for all.");
    row("log.dir.failure.timeout.ms", Long, Text("30000"), AtLeast(1), Low, ReadOnly, NotYet,
        "How long a broker keeps running if it cannot report a failed data directory to the controller.");
    row("log.segment.bytes", Int, Text("1073741824"), AtLeast(1_048_576), High, ClusterWide, as_topic("log.segment.bytes"),
        "Size at which a new segment is rolled.");
    row("log.roll.ms", Long, Null, Any, High, ClusterWide, as_topic("log.roll.ms"),
        "Age at which a new segment is rolled, even if the current one is not full.");
    row("log.roll.hours", Int, Text("168"), AtLeast(1), High, ReadOnly, as_topic("log.roll.hours"),
        "Like log.roll.ms, in hours; used if that is not set.");
    row("log.roll.jitter.ms", Long, Null, Any, High, ClusterWide, as_topic("log.roll.jitter.ms"),
        "Maximum random jitter subtracted from the segment roll time.");
    row("log.roll.jitter.hours", Int, Text("0"), AtLeast(0), High, ReadOnly, as_topic("log.roll.jitter.hours"),
        "Like log.roll.jitter.ms, in hours; used if that is not set.");
    row("log.index.size.max.bytes", Int, Text("10485760"), AtLeast(4), Medium, ClusterWide, as_topic("log.index.size.max.bytes"),
        "Maximum size of a segment's offset index.");
    row("log.index.interval.bytes", Int, Text("4096"), AtLeast(0), Medium, ClusterWide, as_topic("log.index.interval.bytes"),
        "Bytes of log between two entries of the offset index.");
    row("log.preallocate", Boolean, Text("false"), Any, Medium, ClusterWide, as_topic("log.preallocate"),
        "Whether a new segment file is preallocated to its full size.");
    row("log.flush.interval.messages", Long, Text("9223372036854775807"), AtLeast(1), High, ClusterWide, as_topic("log.flush.interval.messages"),
        "The default of flush.messages, for topics with write.caching.");
    row("log.flush.interval.ms", Long, Null, Any, High, ClusterWide, as_topic("log.flush.interval.ms"),
        "The default of flush.ms, for topics with write.caching. Unset: log.flush.scheduler.interval.ms.");
    row("log.flush.scheduler.interval.ms", Long, Text("9223372036854775807"), Any, High, ReadOnly, as_topic("log.flush.scheduler.interval.ms"),
        "How often to check whether a log needs an fsync.");
    row("log.flush.offset.checkpoint.interval.ms", Int, Text("60000"), AtLeast(0), High, ReadOnly, Accepted(CATALOGUE),
        "How often recovery points are checkpointed.");
    row("log.flush.start.offset.checkpoint.interval.ms", Int, Text("60000"), AtLeast(0), High, ReadOnly, Accepted(CATALOGUE),
        "How often log start offsets are checkpointed.");
    row("log.retention.ms", Long, Null, Any, High, ClusterWide, as_topic("log.retention.ms"),
        "How long a segment is retained after its newest record; -1 means no limit.");
    row("log.retention.minutes", Int, Null, Any, High, ReadOnly, as_topic("log.retention.minutes"),
        "Like log.retention.ms, in minutes; used if that is not set.");
    row("log.retention.hours", Int, Text("168"), Any, High, ReadOnly, as_topic("log.retention.hours"),
        "Like log.retention.ms, in hours; used if neither that nor log.retention.minutes is set.");
    row("log.retention.bytes", Long, Text("-1"), Any, High, ClusterWide, as_topic("log.retention.bytes"),
        "Size of a partition above which its oldest segments are deleted; -1 means no limit.");
    row("log.retention.check.interval.ms", Long, Text("300000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How often to check for segments that retention can delete.")
        => LOG_RETENTION_CHECK_INTERVAL_MS: u64, log_retention_check_interval_ms;
    row("log.segment.delete.delay.ms", Long, Text("60000"), AtLeast(0), High, ClusterWide, as_topic("log.segment.delete.delay.ms"),
        "How long the renamed files of a deleted segment stay on disk.");
    row("log.cleanup.policy", List, Text("delete"), ElementsOneOf { of: &["compact", "delete"], may_be_empty: true, may_repeat: false }, Medium, ClusterWide, as_topic("log.cleanup.policy"),
        "Cleanup policy for old records: delete by age and size, compact by key, both, or neither.");
    row("log.cleaner.enable", Boolean, Text("true"), Any, Medium, ReadOnly, Honoured,
        "Whether log compaction is enabled.") => LOG_CLEANER_ENABLE: bool;
    row("log.cleaner.threads", Int, Text("1"), AtLeast(0), Medium, ClusterWide, Accepted(CORES),
        "Number of log cleaner threads.");
    live("log.cleaner.backoff.ms") => LOG_CLEANER_BACKOFF_MS: u64;
    live("log.cleaner.dedupe.buffer.size") => LOG_CLEANER_DEDUPE_BUFFER_SIZE: i64;
    row("log.cleaner.io.buffer.size", Int, Text("524288"), AtLeast(0), Medium, ClusterWide, Accepted(DIRECT),
        "Size of the log cleaner's I/O buffers.");
    live("log.cleaner.io.buffer.load.factor") => LOG_CLEANER_IO_BUFFER_LOAD_FACTOR: f64;
    live("log.cleaner.io.max.bytes.per.second") => LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: f64;
    row("log.cleaner.delete.retention.ms", Long, Text("86400000"), AtLeast(0), Medium, ClusterWide, as_topic("log.cleaner.delete.retention.ms"),
        "How long a compacted topic retains a tombstone.");
    row("log.cleaner.min.compaction.lag.ms", Long, Text("0"), AtLeast(0), Medium, ClusterWide, as_topic("log.cleaner.min.compaction.lag.ms"),
        "Minimum time that a record stays uncompacted.");
    row("log.cleaner.max.compaction.lag.ms", Long, Text("9223372036854775807"), AtLeast(1), Medium, ClusterWide, as_topic("log.cleaner.max.compaction.lag.ms"),
        "Maximum time before a record becomes eligible for compaction.");
    row("log.cleaner.min.cleanable.ratio", Double, Text("0.5"), UpTo(1.0), Medium, ClusterWide, as_topic("log.cleaner.min.cleanable.ratio"),
        "Minimum uncompacted fraction of a log for it to be compacted.");
    row("log.message.timestamp.type", String, Text("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, as_topic("log.message.timestamp.type"),
        "Whether a record keeps its producer's timestamp or gets the time at which it was appended.");
    row("log.message.timestamp.before.max.ms", Long, Text("9223372036854775807"), AtLeast(0), Medium, ClusterWide, as_topic("log.message.timestamp.before.max.ms"),
        "How far behind the broker's clock a producer's timestamp may be.");
    row("log.message.timestamp.after.max.ms", Long, Text("3600000"), AtLeast(0), Medium, ClusterWide, as_topic("log.message.timestamp.after.max.ms"),
        "How far ahead of the broker's clock a producer's timestamp may be.");
    row("log.local.retention.ms", Long, Text("-2"), AtLeast(-2), Medium, ClusterWide, as_topic("log.local.retention.ms"),
        "How long a segment stays on local disk once it is in the object store; -2 uses log.retention.ms.");
    row("log.local.retention.bytes", Long, Text("-2"), AtLeast(-2), Medium, ClusterWide, as_topic("log.local.retention.bytes"),
        "How much of a partition stays on local disk once it is in the object store; -2 uses \
         log.retention.bytes.");
    internal("log.initial.task.delay.ms", Long, Text("30000"), AtLeast(0), Low, ReadOnly, Honoured,
        "Delay after startup before periodic log maintenance starts.")
        => LOG_INITIAL_TASK_DELAY_MS: u64, log_initial_task_delay_ms;
    row("log.remote.copy.lag.ms", Long, Text("0"), AtLeast(-1), Medium, ClusterWide, as_topic("log.remote.copy.lag.ms"),
        "How long a rolled segment stays only on local disk before it is copied to the object store.");
    row("log.remote.copy.lag.bytes", Long, Text("-1"), AtLeast(-1), Medium, ClusterWide, as_topic("log.remote.copy.lag.bytes"),
        "How much of a partition stays only on local disk before it is copied to the object store.");
    row("max.decompressed.message.bytes", Int, Text("2147483639"), Between(1, 2_147_483_639), Medium, ClusterWide, as_topic("max.decompressed.message.bytes"),
        "Maximum decompressed size of a record in a compressed batch.");
    row("message.max.bytes", Int, Text("1048588"), AtLeast(0), High, ClusterWide, as_topic("message.max.bytes"),
        "Maximum size of a record batch, after compression.");
    row("compression.type", String, Text("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), High, ClusterWide, as_topic("compression.type"),
        "Compression codec of stored batches; producer keeps the producer's codec.");
    row("compression.gzip.level", Int, Text("-1"), GzipLevel, Medium, ClusterWide, as_topic("compression.gzip.level"),
        "Compression level when the broker compresses with gzip.");
    row("compression.lz4.level", Int, Text("9"), Between(1, 17), Medium, ClusterWide, as_topic("compression.lz4.level"),
        "Compression level when the broker compresses with lz4.");
    row("compression.zstd.level", Int, Text("3"), Between(-131_072, 22), Medium, ClusterWide, as_topic("compression.zstd.level"),
        "Compression level when the broker compresses with zstd.");
    row("num.recovery.threads.per.data.dir", Int, Text("2"), AtLeast(1), High, ClusterWide, Accepted(CORES),
        "Number of threads per data directory that recover logs at startup.");
    row("num.replica.alter.log.dirs.threads", Int, Null, Any, High, ReadOnly, NotYet,
        "Number of threads that move replicas between data directories.");
    row("alter.log.dirs.replication.quota.window.num", Int, Text("11"), AtLeast(1), Low, ReadOnly, NotYet,
        "Number of samples for the quota on moves between data directories.");
    row("alter.log.dirs.replication.quota.window.size.seconds", Int, Text("1"), AtLeast(1), Low, ReadOnly, NotYet,
        "Duration of each sample for the quota on moves between data directories.");
    live("producer.id.expiration.ms") => PRODUCER_ID_EXPIRATION_MS: i64;
    internal("producer.id.expiration.check.interval.ms", Int, Text("600000"), AtLeast(1), Low, ReadOnly, Accepted(LAZY),
        "How often to check for expired producer IDs.");
}
