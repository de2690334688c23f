//! Tiered storage.

use super::*;

const BUILT_IN: &str = "tiered storage is built in, and loads no plug-ins";
const INTER_BROKER: &str = "remote log metadata travels over the inter-broker listener";
const IN_MEMORY: &str = "downloads are limited by the memory of the `rsm.config.fetch.` caches";
const OWN_JITTER: &str = "the object store's client chooses its own jitter";

table! {
    SETTINGS: BrokerSetting;
    row("remote.log.storage.system.enable", Boolean, Text("false"), Any, Medium, ReadOnly, Honoured,
        "Whether tiered storage is enabled. Set it on all brokers and controllers.") => REMOTE_LOG_STORAGE_SYSTEM_ENABLE: bool;
    row("remote.log.storage.manager.class.name", String, Null, NonEmptyString, Medium, ReadOnly, Honoured,
        "Plug-in that reads and writes the object store. If set, it must be Aiven's, whose layout is built in.")
        => REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME: Option<String>;
    row("remote.log.storage.manager.class.path", String, Null, Any, Medium, ReadOnly, Accepted(BUILT_IN),
        "Class path of the remote storage manager plug-in.");
    row("remote.log.storage.manager.impl.prefix", String, Text("rsm.config."), NonEmptyString, Medium, ReadOnly, NotYet,
        "Prefix of the remote storage manager's settings.");
    row("remote.log.metadata.manager.class.name", String, Text("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"), NonEmptyString, Medium, ReadOnly, Honoured,
        "Plug-in that tracks the segments in the object store. It must be the default.")
        => REMOTE_LOG_METADATA_MANAGER_CLASS_NAME: Option<String>;
    row("remote.log.metadata.manager.class.path", String, Null, Any, Medium, ReadOnly, Accepted(BUILT_IN),
        "Class path of the remote log metadata manager plug-in.");
    row("remote.log.metadata.manager.impl.prefix", String, Text("rlmm.config."), NonEmptyString, Medium, ReadOnly, NotYet,
        "Prefix of the remote log metadata manager's settings.");
    row("remote.log.metadata.manager.listener.name", String, Null, NonEmptyString, Medium, ReadOnly, Accepted(INTER_BROKER),
        "Listener that the remote log metadata manager connects to.");
    row("remote.log.metadata.custom.metadata.max.bytes", Int, Text("128"), AtLeast(0), Low, ReadOnly, Accepted(BUILT_IN),
        "Maximum size of a plug-in's custom metadata for a segment.");
    row("remote.log.index.file.cache.total.size.bytes", Long, Text("1073741824"), AtLeast(1), Low, ClusterWide, Accepted(IN_MEMORY),
        "Disk space for caching indexes fetched from the object store.");
    internal("remote.log.index.file.cache.ttl.ms", Long, Text("900000"), AtLeast(-1), Low, ReadOnly, Accepted(IN_MEMORY),
        "How long an unused index stays in the remote index cache.");
    row("remote.log.manager.task.interval.ms", Long, Text("30000"), AtLeast(1), Low, ReadOnly, Honoured,
        "How often to check for segments to copy or delete.") => REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: Duration;
    internal("remote.log.manager.task.retry.backoff.ms", Long, Text("500"), AtLeast(1), Low, ReadOnly, Honoured,
        "Initial backoff after a failed copy or deletion.") => REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS: Duration;
    internal("remote.log.manager.task.retry.backoff.max.ms", Long, Text("30000"), AtLeast(1), Low, ReadOnly, Honoured,
        "Maximum backoff after a failed copy or deletion.") => REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS: Duration;
    internal("remote.log.manager.task.retry.jitter", Double, Text("0.2"), UpTo(0.5), Low, ReadOnly, Accepted(OWN_JITTER),
        "Random jitter of the retry backoff, as a fraction of it.");
    row("remote.log.manager.thread.pool.size", Int, Text("2"), AtLeast(1), Medium, ReadOnly, Accepted(CORES),
        "Number of threads for tiered storage tasks.");
    row("remote.log.manager.copier.thread.pool.size", Int, Text("10"), AtLeast(1), Medium, ClusterWide, Accepted(CORES),
        "Number of threads that copy segments to the object store.");
    row("remote.log.manager.expiration.thread.pool.size", Int, Text("10"), AtLeast(1), Medium, ClusterWide, Accepted(CORES),
        "Number of threads that delete expired segments from the object store.");
    row("remote.log.manager.follower.thread.pool.size", Int, Text("2"), AtLeast(1), Medium, ClusterWide, Accepted(CORES),
        "Number of threads for the tiered storage tasks of followers.");
    live("remote.log.manager.copy.max.bytes.per.second") => REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: Option<i64>;
    row("remote.log.manager.copy.quota.window.num", Int, Text("11"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Number of samples for the remote copy quota.") => REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM: i64;
    row("remote.log.manager.copy.quota.window.size.seconds", Int, Text("1"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Duration of each sample for the remote copy quota.") => REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS: i64;
    live("remote.log.manager.fetch.max.bytes.per.second") => REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: Option<i64>;
    row("remote.log.manager.fetch.quota.window.num", Int, Text("11"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Number of samples for the remote fetch quota.") => REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM: i64;
    row("remote.log.manager.fetch.quota.window.size.seconds", Int, Text("1"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Duration of each sample for the remote fetch quota.") => REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_SIZE_SECONDS: i64;
    row("remote.log.reader.threads", Int, Text("10"), AtLeast(1), Medium, ClusterWide, Accepted(CORES),
        "Number of threads that read from the object store for consumers.");
    row("remote.log.reader.max.pending.tasks", Int, Text("100"), AtLeast(1), Medium, ReadOnly, Accepted(IN_MEMORY),
        "Maximum number of queued reads from the object store.");
    live("remote.fetch.max.wait.ms") => REMOTE_FETCH_MAX_WAIT_MS: Duration;
    live("remote.list.offsets.request.timeout.ms") => REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS: Duration;
}
