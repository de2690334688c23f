//! Every metric that the broker exports. `/metrics` and `docs/reference/metrics.md` come from this table.
//!
//! To add a metric, add a row here and the value that it reads: a field of [`Metrics`](super::Metrics) if it
//! is counted as the core works, or of [`CoreState`](super::state::CoreState) if it is computed on a scrape.

use std::collections::BTreeSet;

use protocol::messages::ScrubResponse;

use super::histogram::{BATCHES, BYTES, LATENCY};
use super::metric::NodeSource::{Follower, Listener, Phases, Single, Software, User};
use super::metric::Number::{Float, Integer, Signed};
use super::metric::Source::{
    self, AnyCore, Api, ApiErrors, ApiHistogram, Build, CommitMode, Controller, ControllerHistogram, Core,
    CoreHistogram, CoreIfKnown, Findings, Gateway, GroupState, Hidden, LogDir, MemoryUse, Node, Offset,
    Process, QuorumRole, Quota, Readiness, Scrub, ShareGroup, Tier, TierErrors, TierGauge, TierPartition,
    TierSum, Topic, VoterLag,
};
use super::metric::{Kind, Metric, PREFIX};

/// The metrics under their headings in `docs/reference/metrics.md`.
pub(super) const SECTIONS: &[(&str, &[Metric])] = &[
    ("Requests", REQUESTS),
    ("Topics", TOPICS),
    ("Connections and security", CONNECTIONS),
    ("Quotas", QUOTAS),
    ("Memory", MEMORY),
    ("Storage", STORAGE),
    ("Data directories", LOG_DIRS),
    ("Scrubbing and repair", SCRUB),
    ("Retention and compaction", CLEANUP),
    ("Tiered storage", TIER),
    ("Replication", REPLICATION),
    ("Cluster membership", MEMBERSHIP),
    ("Metadata quorum", QUORUM),
    ("Controller", CONTROLLER),
    ("Consumer groups", GROUPS),
    ("Share groups", SHARE_GROUPS),
    ("Transactions", TRANSACTIONS),
    ("Group and transaction coordinators", COORDINATORS),
    ("Schema registry", SCHEMA_REGISTRY),
    ("REST proxy and registry port", GATEWAYS),
    ("Client telemetry", TELEMETRY),
    ("Process", PROCESS),
    // Order: last, because it counts what the others have left out.
    ("Access control", ACCESS),
];

/// A file can have several findings.
fn damaged_files(scrub: &ScrubResponse) -> u64 {
    let damaged = scrub.findings.iter().filter(|it| !it.is_repaired);
    BTreeSet::from_iter(damaged.map(|it| (&it.topic, it.partition, &it.file))).len() as u64
}

pub(crate) fn all() -> impl Iterator<Item = &'static Metric> {
    SECTIONS.iter().flat_map(|(_, metrics)| *metrics)
}

/// Ours, Kafka's in the recording rules, and those that Prometheus adds to each scrape.
const RESERVED_PREFIXES: &[&str] = &[
    PREFIX,
    "kafka_cluster_",
    "kafka_controller_",
    "kafka_log_",
    "kafka_network_",
    "kafka_server_",
    "scrape_",
];

/// Whether a metric that a client pushes under this name could be mistaken for one of the broker's.
pub(crate) fn is_reserved(name: &str) -> bool {
    let family = name.trim_end_matches(Kind::Counter.suffix());
    name == "up"
        || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || PROCESS.iter().any(|metric| metric.name == family && matches!(metric.source, Process(_)))
}

const fn counter(name: &'static str, source: Source, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Counter, source, help }
}

const fn gauge(name: &'static str, source: Source, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Gauge, source, help }
}

const fn histogram(name: &'static str, source: Source, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Histogram, source, help }
}

#[rustfmt::skip]
const REQUESTS: &[Metric] = &[
    counter("requests", Api(|api| api.requests),
        "Requests completed, with or without a response. Requests with an unknown API key are counted as \
         `unknown`."),
    counter("request_errors", ApiErrors,
        "Error codes in responses, one per failed request, resource or partition (Apache Kafka's \
         `ErrorsPerSec`, without `NONE`)."),
    counter("request_bytes", Api(|api| api.request_bytes),
        "Bytes of requests, without their length prefix."),
    counter("response_bytes", Api(|api| api.response_bytes),
        "Bytes of responses, with their length prefix."),
    histogram("request_latency_seconds", ApiHistogram(&LATENCY, |api| &api.latency_ns),
        "Time from reading a complete request until its response is written."),
    histogram("request_phase_seconds", Node(Phases),
        "Time that requests spent in each phase. Fetch is divided into `FetchConsumer` and `FetchFollower`."),
    counter("produced_batches", Core(|it| it.metrics.produced_batches.get()),
        "Record batches appended for producers. Rejected batches and duplicates are not counted."),
    counter("produced_records", Core(|it| it.metrics.produced_records.get()),
        "Records appended for producers."),
    counter("produced_bytes", Core(|it| it.metrics.produced_bytes.get()),
        "Bytes appended for producers."),
    counter("schema_rejected_batches", Core(|it| it.metrics.schema_rejected_batches.get()),
        "Record batches that schema validation rejected as invalid."),
    counter("schema_undecided_batches", Core(|it| it.metrics.schema_undecided_batches.get()),
        "Record batches that got a retriable error, because schema validation took too long or needed the \
         unavailable registry."),
    counter("fetched_bytes", Core(|it| it.metrics.fetched_bytes.get()),
        "Record bytes returned in Fetch responses, to consumers and to followers."),
    gauge("fetches_waiting", Core(|it| it.state.fetches_waiting as u64),
        "Fetches that wait for records, each counted once per core that it reads from."),
    counter("fetch_partition_visits", Core(|it| it.metrics.fetch_partition_visits.get()),
        "Partitions visited by fetches, on the owning core and on the connection's core. Idle partitions \
         are skipped."),
    counter("core_hops", Core(|it| it.metrics.hops.get()),
        "Units of request work sent to another core."),
    counter("partitions_moved", Core(|it| it.metrics.partitions_moved.get()),
        "Partitions moved to this core from another."),
    histogram("partition_move_pause_seconds", CoreHistogram(&LATENCY, |it| &it.move_pause_ns),
        "Time for which the requests of a partition were held while it moved to this core."),
    counter("core_busy_seconds", CoreIfKnown(|it| Some(Float(it.state.busy_ns as f64 / 1e9))),
        "CPU time in which the core worked, without polling while idle. Its rate is the load in \
         `millstream top`, and nears 1 on a saturated core that has a CPU to itself."),
    histogram("core_stall_seconds", CoreHistogram(&LATENCY, |it| &it.state.stalls.held_ns),
        "Times above 0.5 ms for which one task or message held the core."),
    histogram("core_descheduled_seconds", CoreHistogram(&LATENCY, |it| &it.state.stalls.descheduled_ns),
        "Times above 0.5 ms for which the core had work, but its thread did not run."),
    gauge("mailbox_jobs", Core(|it| it.state.load.mailbox as u64),
        "Jobs sent to this core that have not run yet."),
];

#[rustfmt::skip]
const TOPICS: &[Metric] = &[
    counter("topic_produced_bytes", Topic(|it| Some(it.traffic.produced_bytes)),
        "Bytes appended for producers, as stored (Apache Kafka's `BytesInPerSec`)."),
    counter("topic_produced_records", Topic(|it| Some(it.traffic.produced_records)),
        "Records appended for producers (Apache Kafka's `MessagesInPerSec`)."),
    counter("topic_fetched_bytes", Topic(|it| Some(it.traffic.fetched_bytes)),
        "Record bytes returned to consumers (Apache Kafka's `BytesOutPerSec`). Replication is not counted."),
    counter("topic_fetched_records", Topic(|it| Some(it.traffic.fetched_records)),
        "Records in the batches returned to consumers, without transaction markers."),
    gauge("topic_log_bytes", Topic(|it| it.log_bytes),
        "Size of this broker's replicas of the topic; see `millstream_log_bytes`."),
];

#[rustfmt::skip]
const CONNECTIONS: &[Metric] = &[
    gauge("connections", Core(|it| it.state.connections as u64),
        "Open client connections."),
    gauge("client_connections", Node(Software),
        "Open client connections by the software that they report, or `unknown`. The 100 most common \
         versions are named. The rest, and clients that have yet to authenticate, are `(other)`."),
    counter("connections_opened", Node(Listener(|it| it.opened)),
        "Connections admitted, including those of other nodes. Migrations between cores are not counted."),
    counter("connections_closed", Node(Listener(|it| it.closed)),
        "Admitted connections that either side has closed."),
    counter("connections_refused", Core(|it| it.metrics.connections_refused.get()),
        "Connections refused because of a connection limit."),
    counter("connections_moved", Core(|it| it.metrics.connections_moved.get()),
        "Connections migrated from this core to the one that owns their partitions or groups."),
    counter("received_bytes", Core(|it| it.metrics.received_bytes.get()),
        "Bytes received on client connections."),
    counter("sent_bytes", Core(|it| it.metrics.sent_bytes.get()),
        "Bytes sent on client connections."),
    counter("user_received_bytes", Node(User(|it| it.received)),
        "Bytes of a user's requests to broker listeners, updated every second. Only the first \
         `user_metrics_max` users are named, by default none. The rest are summed under `(other)`."),
    counter("user_sent_bytes", Node(User(|it| it.sent)),
        "Bytes of the responses to those requests."),
    counter("tls_handshakes_failed", Core(|it| it.metrics.handshakes_failed.get()),
        "TLS handshakes that failed."),
    counter("logins_refused", Core(|it| it.metrics.auth.failures.get()),
        "Failed SASL and HTTP authentications, and connections closed because the client did not \
         authenticate or its session expired."),
    counter("jwks_fetch_failures", Core(|it| it.metrics.auth.jwks_failures.get()),
        "Fetches of an identity provider's keys (JWKS) that failed or returned no usable key."),
    counter("audit_lines_dropped", Core(|it| it.metrics.audit_lines_dropped.get()),
        "Audit log lines dropped because there were too many."),
];

#[rustfmt::skip]
const QUOTAS: &[Metric] = &[
    counter("throttled_requests", Quota(|it| Integer(it.times)),
        "Responses that throttled a client. Beyond 1,000 series per core, further clients are summed under \
         an empty `user` and `client_id`."),
    counter("throttled_seconds", Quota(|it| Float(it.time_ms as f64 / 1000.0)),
        "Throttle time imposed on clients."),
];

#[rustfmt::skip]
const MEMORY: &[Metric] = &[
    gauge("memory_limit_bytes", CoreIfKnown(|it| it.state.memory_limit_bytes.map(Integer)),
        "The value of `memory_bytes` in effect. Core 0 reports it for the whole process."),
    gauge("memory_used_bytes", MemoryUse(|it| &it.state.memory.used_bytes),
        "Memory for `produce` and other `requests`, for `fetch` and `replication` responses, the broker's \
         own `scans`, `compaction`, `validation`, `unwritten` records, `cached_writes`, `cached_reads` and \
         `cached_indexes`. A buffer counts once however many responses refer to it, but can also be cached."),
    counter("memory_waits", MemoryUse(|it| &it.state.memory.waits),
        "Times that the core's own share was not enough, so that work asked core 0 for memory."),
    gauge("memory_contended", AnyCore(&["use"], |it| &it.memory_contention),
        "1 while work on any core waits for memory, and the cache can give up no more for it."),
    counter("cache_hit_bytes", Core(|it| it.state.memory.cache_hit_bytes),
        "Record bytes that readers got from memory."),
    counter("cache_miss_bytes", Core(|it| it.state.memory.cache_miss_bytes),
        "Record bytes that had to be read from disk."),
    gauge("cache_recent_seconds", Core(|it| it.state.memory.cache_recent_seconds),
        "Age of the oldest cached write, in steps of five seconds. Consumers that lag less read from memory."),
];

#[rustfmt::skip]
const STORAGE: &[Metric] = &[
    histogram("durable_seconds", CoreHistogram(&LATENCY, |it| &it.durable_ns),
        "Time from appending a batch to a log until it is on stable storage."),
    histogram("fsync_seconds", CoreHistogram(&LATENCY, |it| &it.fsync_ns),
        "Duration of each fsync and synchronous write in a data directory, including its time in a queue."),
    histogram("flush_seconds", CoreHistogram(&LATENCY, |it| &it.flushes.duration_ns),
        "Duration of a flush: the write that puts one log's pending batches on stable storage."),
    histogram("flush_batches", CoreHistogram(&BATCHES, |it| &it.flushes.batches),
        "Batches per flush."),
    histogram("flush_bytes", CoreHistogram(&BYTES, |it| &it.flushes.bytes),
        "Bytes per flush, rounded up to full blocks if the flush wrote directly to the segment."),
    counter("commit_log_writes", Core(|it| it.state.commit_logs.writes),
        "Durable writes to the core's commit logs (its write-ahead logs), which other cores may share."),
    counter("commit_log_flushes", Core(|it| it.state.commit_logs.flushes),
        "Flushes of partition logs that were part of a commit log write."),
    counter("commit_log_written_bytes", Core(|it| it.state.commit_logs.written_bytes),
        "Bytes written to commit logs, in full blocks."),
    gauge("commit_logs", CommitMode,
        "The core's commit logs, one per data directory, by their current mode. See `commit_policy`."),
    gauge("unwritten_bytes", Core(|it| it.state.commit_logs.unwritten_bytes),
        "Memory for records that are in a commit log and not yet in their segments. Producers are slowed \
         down when it reaches the limit `unwritten_bytes`."),
    gauge("disk_transfers", Core(|it| it.state.load.transfers as u64),
        "File reads and writes in flight in the core's io_uring. With the portable reactor, core 0 reports \
         the helper threads, which serve all cores."),
    gauge("disk_transfers_waiting", Core(|it| it.state.load.transfers_waiting as u64),
        "File reads and writes that are queued and not started yet."),
    gauge("disk_full", Core(|it| it.state.log_dirs.iter().any(|dir| dir.is_full).into()),
        "1 while appends are rejected because a disk is full."),
    gauge("open_logs", Core(|it| it.state.open_logs as u64),
        "Partition logs that are open."),
    gauge("log_bytes", CoreIfKnown(|it| it.state.log_bytes.map(Integer)),
        "Size of the record batches in all partition logs, open or not, without indexes and preallocated \
         space. After a crash it is absent until the logs are recovered, which the first scrape starts."),
];

#[rustfmt::skip]
const LOG_DIRS: &[Metric] = &[
    gauge("log_dir_size_bytes", LogDir(|it| Some(it.space?.total_bytes)),
        "Size of the directory's filesystem. Absent if the directory is offline or the size is unknown."),
    gauge("log_dir_free_bytes", LogDir(|it| Some(it.space?.free_bytes)),
        "Space that is available on the directory's filesystem. Absent if the size is."),
    gauge("log_dir_reserve_bytes", LogDir(|it| Some(it.reserve_bytes)),
        "Free space below which appends are rejected: the setting `reserve_bytes`."),
    gauge("log_dir_full", LogDir(|it| Some(it.is_full.into())),
        "1 while appends are rejected because the free space is below the reserve."),
    gauge("log_dir_hung", LogDir(|it| Some(it.hangs.into())),
        "1 while an operation on the directory's disk has taken longer than `disk_timeout_ms`."),
    gauge("log_dir_offline", LogDir(|it| Some(it.is_offline.into())),
        "1 if the directory has failed. Its partitions are offline until the next start."),
];

#[rustfmt::skip]
const SCRUB: &[Metric] = &[
    gauge("damaged_segments", Scrub(|it| Integer(damaged_files(it))),
        "Segments and indexes that are known to be damaged, and are neither repaired nor deleted yet."),
    counter("segment_repairs", Scrub(|it| Signed(it.repairs)),
        "Damaged segments and indexes that were repaired."),
    counter("scrubbed_bytes", Scrub(|it| Signed(it.checked_bytes)),
        "Bytes of segments that the scrubber has checked, plus 32 KiB for the small files of each."),
    gauge("scrub_unchecked_age_seconds", Scrub(|it| Float(it.unchecked_ms as f64 / 1e3)),
        "Age of the oldest data that the scrubber has not checked."),
    gauge("scrub_period_seconds", Scrub(|it| Float(it.period_ms as f64 / 1e3)),
        "The setting `scrub_period_ms`. 0 if only requested scrubs run."),
];

#[rustfmt::skip]
const CLEANUP: &[Metric] = &[
    counter("deleted_segments", Core(|it| it.metrics.deleted_segments.get()),
        "Segments deleted by retention."),
    counter("deleted_bytes", Core(|it| it.metrics.deleted_bytes.get()),
        "Bytes of segments deleted by retention."),
    counter("log_losses", Core(|it| it.metrics.log_losses.get()),
        "Logs that were found to lack acknowledged records, or possibly so, at a recovery, after an \
         election or after a restore from a backup."),
    counter("cleaner_runs", Core(|it| it.metrics.cleaner_runs.get()),
        "Log compaction runs."),
    counter("cleaner_read_bytes", Core(|it| it.metrics.cleaner_read_bytes.get()),
        "Bytes read by compaction."),
    counter("cleaner_written_bytes", Core(|it| it.metrics.cleaner_written_bytes.get()),
        "Bytes written by compaction, in full blocks."),
    counter("cleaner_removed_bytes", Core(|it| it.metrics.cleaner_removed_bytes.get()),
        "Bytes by which compaction shrank logs."),
    gauge("cleaner_dirty_percent_max", Core(|it| (it.state.cleaner.dirty_ratio_max * 100.0) as u64),
        "Dirty ratio of the dirtiest compacted log, in percent. If it stays near 100, compaction is not \
         keeping up."),
    gauge("cleaner_failed_logs", Core(|it| it.state.cleaner.failed_logs as u64),
        "Logs that could not be compacted; an `ERROR` log line has the cause. They are retried after a \
         restart."),
];

#[rustfmt::skip]
const REPLICATION: &[Metric] = &[
    gauge("offline_partitions", Core(|it| it.state.offline_partitions as u64),
        "Partitions without a leader (Apache Kafka's `OfflinePartitionsCount`)."),
    gauge("led_partitions", Core(|it| it.state.replicas.leaders as u64),
        "Partitions for which this broker is the leader."),
    gauge("non_preferred_leaders", Node(Single(|it| it.non_preferred_leaders as u64)),
        "Partitions that this broker leads although it is not their first replica."),
    gauge("followed_partitions", Core(|it| it.state.replicas.followers as u64),
        "Partitions for which this broker is a follower."),
    gauge("under_replicated_partitions", Core(|it| it.state.replicas.under_replicated as u64),
        "Partitions led by this broker that have replicas outside the ISR, other than those that a \
         reassignment is adding."),
    gauge("under_min_isr_partitions", Core(|it| it.state.replicas.under_min_isr as u64),
        "Partitions led by this broker whose ISR is smaller than `min.insync.replicas`, so that `acks=all` \
         is rejected."),
    gauge("at_min_isr_partitions", Core(|it| it.state.replicas.at_min_isr as u64),
        "Under-replicated partitions whose ISR is exactly `min.insync.replicas`, so that the next loss \
         stops `acks=all`."),
    gauge("reassigning_partitions", Core(|it| it.state.replicas.reassigning as u64),
        "Partitions led by this broker that are being reassigned."),
    gauge("out_of_sync_replicas", Core(|it| it.state.replicas.out_of_sync as u64),
        "Replicas on this broker that are outside the ISR, other than those that a reassignment is adding."),
    gauge("offline_replicas", Core(|it| it.state.replicas.offline as u64),
        "Replicas on this broker whose log or data directory has failed or is missing."),
    gauge("follower_lag_records", Node(Follower(|it| Integer(it.records))),
        "The most offsets that a follower lacks of any partition led by this broker. Until it has fetched \
         from this leader, only those written since the election count."),
    gauge("follower_lag_seconds", Node(Follower(|it| Float(it.time_ms as f64 / 1000.0))),
        "The longest time since a follower was known to be caught up, among the partitions of which it lacks \
         records, and at most since the election. `replica.lag.time.max.ms` limits it within the ISR. \
         After a partition was idle, it can be too high by a tenth of that setting."),
    gauge("replica_fetch_lag_records", Node(Single(|it| it.lags.own_records)),
        "The most offsets by which a follower on this broker is behind the high watermark that its leader \
         last sent (Apache Kafka's `MaxLag`). It does not grow while the leader is unreachable."),
    counter("isr_shrinks", Core(|it| it.metrics.replication.isr_shrinks.get()),
        "ISR shrinks of partitions that this broker leads."),
    counter("isr_expansions", Core(|it| it.metrics.replication.isr_expansions.get()),
        "ISR expansions of partitions that this broker leads."),
    counter("isr_update_failures", Core(|it| it.metrics.replication.isr_update_failures.get()),
        "ISR changes that the controller rejected or did not respond to."),
    counter("follower_fetched_bytes", Node(Single(|it| it.follower_fetched_bytes)),
        "Record bytes returned to followers (Apache Kafka's `ReplicationBytesOutPerSec`)."),
    counter("replicated_bytes", Core(|it| it.metrics.replicated_bytes.get()),
        "Record bytes fetched from leaders."),
    counter("replica_fetch_failures", Core(|it| it.metrics.replication.fetch_failures.get()),
        "Replica fetches that failed, entirely or for one partition."),
    gauge("stuck_replicas", Core(|it| it.metrics.replication.stuck_replicas.get()),
        "Replicas on this broker whose fetches keep failing, or that are corrupt and not yet replaced."),
    counter("replica_repairs", Core(|it| it.metrics.replication.repairs.get()),
        "Corrupt replicas discarded to be fetched again from the leader."),
];

#[rustfmt::skip]
const MEMBERSHIP: &[Metric] = &[
    gauge("node_role", AnyCore(&["process_role"], |it| &it.roles),
        "1 for each role that this node has: `broker`, `controller` or both."),
    gauge("ready", Readiness,
        "1 while `/readyz` responds with 200."),
    gauge("broker_fenced", Core(|it| it.metrics.membership.is_fenced.get().into()),
        "1 while the controller has fenced this broker."),
    gauge("health_findings", Findings,
        "1 for each slow node or broken link that this node knows of. `witness` has observed it, and is \
         empty for the controller's verdict. Without a finding, one series with empty labels is 0."),
    counter("broker_fencings", Core(|it| it.metrics.membership.fencings.get()),
        "Times that the controller fenced this broker."),
    counter("broker_heartbeat_failures", Core(|it| it.metrics.membership.heartbeat_failures.get()),
        "Broker heartbeats that failed or were rejected; a `WARN` log line has the cause."),
    gauge("metadata_fetch_failing", Core(|it| it.metrics.membership.metadata_fetch_failing.get().into()),
        "1 while the metadata log cannot be fetched from the controllers; a `WARN` log line has the cause."),
    counter("metadata_fetch_failures", Core(|it| it.metrics.membership.metadata_fetch_failures.get()),
        "Fetches of the metadata log that failed or were rejected."),
    gauge("metadata_unwritten_bytes", Core(|it| it.metrics.membership.metadata_unwritten_bytes.get()),
        "Fetched metadata that is only in memory, because the local metadata log cannot be written."),
    counter("controller_request_failures", Core(|it| it.metrics.controller_request_failures.get()),
        "Requests to the controller that timed out or were rejected: forwarded requests, topic creation, \
         producer id allocation and directory assignments."),
    gauge("directory_assignments_pending", Core(|it| it.metrics.membership.pending_assignments.get()),
        "Replicas whose data directory the controller has not recorded yet."),
    counter("full_disk_handovers", Core(|it| it.metrics.membership.full_disk_handovers.get()),
        "Requests to give up a leadership or leave an ISR because a disk is full."),
];

#[rustfmt::skip]
const QUORUM: &[Metric] = &[
    gauge("quorum_role", QuorumRole,
        "1 for this controller's present role: `leader`, `follower`, `candidate`, `prospective`, \
         `unattached`, `resigned`, or `observer` if it follows without a vote."),
    gauge("quorum_leader_id", Controller(|it| Some(Signed(it.leader_id.unwrap_or(-1).into()))),
        "The node id of the quorum's leader, or -1 while this controller knows of none."),
    gauge("quorum_epoch", Controller(|it| Some(Signed(it.epoch.into()))),
        "The quorum's epoch, which every election raises."),
    counter("quorum_elections", Controller(|it| Some(Integer(it.elections))),
        "Epochs in which this controller has known a leader, starting with the one that it found or won at \
         its start."),
    gauge("quorum_voters", Controller(|it| Some(Integer(it.voters as u64))),
        "Voters in the quorum."),
    gauge("quorum_log_end_offset", Controller(|it| Some(Signed(it.end_offset))),
        "The end offset of this controller's metadata log."),
    gauge("quorum_high_watermark", Controller(|it| Some(Signed(it.high_watermark))),
        "The offset below which this controller knows the metadata log to be committed."),
    gauge("quorum_voter_lag", VoterLag,
        "Records of the leader's metadata log that a voter has not acknowledged; all of them if it has not \
         fetched in this epoch. Only the leader exports it."),
    histogram("quorum_commit_seconds", ControllerHistogram(&LATENCY, |it| &it.commit_ns),
        "Time from a decision of this controller until its records are on the disks of a majority, and \
         applied."),
];

#[rustfmt::skip]
const CONTROLLER: &[Metric] = &[
    gauge("controller_active", Controller(|it| Some(Integer(it.is_active.into()))),
        "1 on the active controller (Apache Kafka's `ActiveControllerCount`)."),
    gauge("controller_active_brokers", Controller(|it| Some(Integer(it.active_brokers as u64))),
        "Registered brokers that are not fenced (Apache Kafka's `ActiveBrokerCount`)."),
    gauge("controller_fenced_brokers", Controller(|it| Some(Integer(it.fenced_brokers as u64))),
        "Registered brokers that are fenced: stopped, failed or still starting (Apache Kafka's \
         `FencedBrokerCount`)."),
    gauge("controller_topics", Controller(|it| Some(Integer(it.topics as u64))),
        "Topics in the cluster (Apache Kafka's `GlobalTopicCount`)."),
    gauge("controller_partitions", Controller(|it| Some(Integer(it.partitions as u64))),
        "Partitions in the cluster (Apache Kafka's `GlobalPartitionCount`)."),
    gauge("controller_offline_partitions", Controller(|it| Some(Integer(it.offline_partitions as u64))),
        "Partitions in the cluster that have no leader (Apache Kafka's `OfflinePartitionsCount`)."),
    gauge("controller_non_preferred_leaders", Controller(|it| Some(Integer(it.non_preferred_leaders as u64))),
        "Partitions in the cluster that are not led by their first replica (Apache Kafka's \
         `PreferredReplicaImbalanceCount`)."),
    counter("controller_fast_failovers", Controller(|it| Some(Integer(it.fast_failovers))),
        "Brokers that this controller fenced early, because their process was gone or silent."),
    counter("controller_session_expirations", Controller(|it| Some(Integer(it.session_expirations))),
        "Brokers that this controller fenced after `broker.session.timeout.ms` without a heartbeat."),
    counter("controller_unclean_elections", Controller(|it| Some(Integer(it.unclean_elections))),
        "Partition leaders that this controller elected although they may lack acknowledged records."),
];

#[rustfmt::skip]
const GROUPS: &[Metric] = &[
    gauge("groups", GroupState,
        "Groups that this core coordinates. Types and states are named as in ListGroups."),
    gauge("group_members", Core(|it| it.state.groups.members as u64),
        "Members of the groups that this core coordinates."),
    counter("group_rebalances", Core(|it| it.state.groups.rebalances),
        "Group rebalances."),
    gauge("group_requests_parked", Core(|it| it.state.groups.parked as u64),
        "JoinGroup and SyncGroup requests that wait for other members of their group."),
    gauge("group_partitions_loading", Core(|it| it.state.groups.loading as u64),
        "Partitions of `__consumer_offsets` that are being loaded. Their groups wait meanwhile."),
    gauge("group_offsets", Core(|it| it.state.groups.offsets as u64),
        "Committed offsets that the coordinators hold."),
    gauge("group_offsets_omitted", Core(|it| it.state.groups.omitted as u64),
        "Committed offsets and start offsets that are not exported, because a core has too many."),
    counter("group_offsets_expired", Core(|it| it.state.groups.offsets_expired),
        "Committed offsets that expired after their retention time."),
    gauge("group_committed_offset", Offset(|it, _| Some(Signed(it.position.offset))),
        "A group's committed offset for a partition, or a share group's start offset. At most 10,000 of \
         each are exported per core."),
    gauge("group_lag", Offset(|it, lag| Some(Integer(lag?.records.saturating_sub(it.settled)))),
        "Consumer lag: the partition's end offset minus the group's committed offset, and minus the records \
         that a share group has settled beyond it. It includes deleted records. Absent while the end offset is \
         unknown."),
    gauge("group_lag_seconds", Offset(|_, lag| Some(Float(lag?.age_ms? as f64 / 1000.0))),
        "Age of the first record that the group has not consumed, by the record's timestamp; 0 if there is \
         none. Absent while it is unknown."),
];

#[rustfmt::skip]
const TIER: &[Metric] = &[
    gauge("tier_remote_segments", TierSum(|it| it.remote_segments),
        "Segments in the object store, of the tiered partitions that this broker leads."),
    gauge("tier_remote_bytes", TierSum(|it| it.remote_bytes),
        "Bytes of records in those segments."),
    gauge("tier_copy_backlog_segments", TierSum(|it| it.copy_backlog_segments),
        "Sealed segments that wait to be copied, also behind an open transaction. Local retention cannot delete them."),
    gauge("tier_copy_backlog_bytes", TierSum(|it| it.copy_backlog_bytes),
        "Size of the segments that wait to be copied."),
    gauge("tier_uncopied_age_seconds", TierGauge(|it| it.uncopied_seconds),
        "How long the oldest record of the partitions led here has been without a copy. After an election it \
         counts from the newest timestamp of that record's segment."),
    gauge("tier_delete_backlog_segments", TierSum(|it| it.delete_backlog_segments),
        "Expired remote segments that wait to be deleted."),
    gauge("tier_failing_partitions", TierSum(|it| it.is_failing.into()),
        "Partitions led here with an operation that failed in the last ten minutes and has not succeeded since."),
    gauge("tier_partition_failing", TierPartition(|it| it.is_failing.into()),
        "1 for such a partition; `millstream topic describe` shows the error. Up to 500 partitions per core \
         have series: first those that fail, then those with the largest backlog."),
    gauge("tier_partition_copy_backlog_bytes", TierPartition(|it| it.copy_backlog_bytes),
        "Size of a partition's segments that wait to be copied."),
    gauge("tier_partition_last_error_time_seconds", TierPartition(|it| it.last_error_ms.div_euclid(1000)),
        "When an operation of the partition last failed, in seconds since the Unix epoch."),
    counter("tier_errors", TierErrors,
        "Failed operations: `copy`, `delete`, `read`, `follow` (starting a replica from the tier, or checking \
         a copy before local retention), `backup` and `sweep`."),
    counter("tier_copied_segments", Tier(|it| it.copied_segments.get()),
        "Segments whose copy is confirmed."),
    counter("tier_copied_bytes", Tier(|it| it.copied_bytes.get()),
        "Bytes of records in the segments whose copy is confirmed."),
    counter("tier_deleted_segments", Tier(|it| it.deleted_segments.get()),
        "Remote segments deleted."),
    counter("tier_swept_objects", Tier(|it| it.swept_objects.get()),
        "Orphaned objects deleted."),
    counter("tier_downloaded_bytes", Tier(|it| it.downloaded_bytes.get()),
        "Bytes of records downloaded, including prefetched ones and those from the disk cache."),
    counter("tier_fetched_bytes", Tier(|it| it.fetched_bytes.get()),
        "Bytes of remote records returned to readers."),
    gauge("tier_cache_bytes", Tier(|it| it.cache_bytes.get()),
        "Memory that holds downloaded records and indexes."),
    counter("tier_backups", Tier(|it| it.backups.get()),
        "Backups written, each of the cluster's metadata or of one internal partition."),
];

#[rustfmt::skip]
const SCHEMA_REGISTRY: &[Metric] = &[
    gauge("schema_registry_subjects", Core(|it| it.metrics.schemas.counts.get().subjects as u64),
        "Subjects that this broker has loaded, including soft-deleted ones."),
    gauge("schema_registry_schemas", Core(|it| it.metrics.schemas.counts.get().schemas as u64),
        "Schema ids that this broker has loaded."),
    counter("schema_registry_writes", Core(|it| it.metrics.schemas.writes.get()),
        "Changes of the registry that this broker committed as the leader of `_schemas`."),
    counter("schema_registry_read_failures", Core(|it| it.metrics.schemas.read_failures.get()),
        "Failed attempts to catch up with the leader of `_schemas`."),
    counter("schema_registry_timeouts", Core(|it| it.metrics.schemas.timeouts.get()),
        "Requests to the registry that found it busy, timed out, or were abandoned by their client."),
];

#[rustfmt::skip]
const GATEWAYS: &[Metric] = &[
    counter("gateway_requests", Gateway(|it| Some(it.requests)),
        "HTTP requests to the REST proxy (`rest`) or to the schema registry's port (`registry`)."),
    counter("gateway_refused_requests", Gateway(|it| Some(it.refused)),
        "Responses with status 429 or 503: a quota or a limit of the gateway was reached."),
    counter("gateway_failed_requests", Gateway(|it| Some(it.failed)),
        "Responses with any other status from 500 on."),
    gauge("gateway_workers", Gateway(|it| Some(it.workers)),
        "Requests that occupy a worker. `gateway_workers_max` limits them."),
    gauge("gateway_waiting_requests", Gateway(|it| Some(it.waiting)),
        "Requests that wait for a worker, or for their turn to convert records."),
    gauge("gateway_memory_bytes", Gateway(|it| Some(it.memory_bytes)),
        "The memory of large bodies and of their records. The setting of this name limits it."),
    gauge("gateway_consumers", Gateway(|it| it.consumers),
        "Consumer instances of the REST proxy. `rest_consumers_max` limits them."),
    gauge("gateway_partition_reads", Gateway(|it| it.partition_reads),
        "Open reads of a partition, including event streams. `rest_reads_max` limits them."),
];

#[rustfmt::skip]
const SHARE_GROUPS: &[Metric] = &[
    gauge("share_sessions", Core(|it| it.state.share.sessions),
        "Open share sessions. `group.share.max.share.sessions` limits their sum."),
    gauge("share_fetches_waiting", Core(|it| it.state.share.fetches),
        "Share fetches that wait for records, or for their acknowledgements to be stored."),
    gauge("share_records_in_flight", Core(|it| it.state.share.in_flight),
        "Records that share consumers have acquired and not yet acknowledged."),
    gauge("share_state_partitions_loading", Core(|it| it.state.share_state_loading),
        "Partitions of `__share_group_state` that are being loaded. Their share groups wait meanwhile."),
    counter("share_deliveries", Core(|it| it.metrics.share.borrow().deliveries),
        "Offsets acquired by share consumers, including redeliveries and transaction markers."),
    counter("share_redeliveries", Core(|it| it.metrics.share.borrow().redeliveries),
        "Deliveries that were not a record's first."),
    counter("share_accepted_records", Core(|it| it.metrics.share.borrow().accepted),
        "Records that share consumers accepted."),
    counter("share_discarded_records", Core(|it| it.metrics.share.borrow().discarded),
        "Records that share consumers rejected, or that reached the delivery limit."),
    counter("share_expired_locks", Core(|it| it.metrics.share.borrow().expired_locks),
        "Deliveries that were not acknowledged within the lock duration."),
    counter("share_dead_letters", Core(|it| it.metrics.share.borrow().dead_letters),
        "Discarded records that were written to their group's dead-letter queue."),
    counter("share_dead_letter_failures", Core(|it| it.metrics.share.borrow().dead_letter_failures),
        "Discarded records that could not be written to their group's dead-letter queue. The log has the \
         reason."),
    counter("share_group_discarded_records", ShareGroup(|it| it.discarded),
        "A share group's records that were rejected, or that reached the delivery limit."),
    counter("share_group_dead_letters", ShareGroup(|it| it.dead_letters),
        "A share group's discarded records that were written to its dead-letter queue."),
    counter("share_group_dead_letter_failures", ShareGroup(|it| it.dead_letter_failures),
        "A share group's discarded records that could not be written to its dead-letter queue."),
    counter("share_group_deleted_records", ShareGroup(|it| it.deleted),
        "Offsets that retention or DeleteRecords removed before the share group had settled them. They are \
         counted when a consumer next fetches from their partition."),
];

#[rustfmt::skip]
const TRANSACTIONS: &[Metric] = &[
    gauge("transactional_ids", Core(|it| it.state.transactions.counts.ids as u64),
        "Transactional ids that this core coordinates."),
    gauge("transactions_open", Core(|it| it.state.transactions.counts.open as u64),
        "Transactions in progress."),
    gauge("transactions_ending", Core(|it| it.state.transactions.counts.ending as u64),
        "Committed or aborted transactions whose markers are being written. If it stays above 0, a \
         partition cannot be written to."),
    gauge("transaction_open_seconds_max",
        CoreIfKnown(|it| Some(Float(it.state.transaction_open_ns_max as f64 / 1e9))),
        "The longest time for which an open transaction has kept the last stable offset of a partition led \
         here from advancing, at most since this broker started. Beyond `transaction.max.timeout.ms`, the \
         transaction hangs."),
    counter("transactions_committed", Core(|it| it.state.transactions.counts.tally.committed),
        "Committed transactions."),
    counter("transactions_aborted", Core(|it| it.state.transactions.counts.tally.aborted),
        "Aborted transactions, including those that timed out."),
    counter("transactions_timed_out", Core(|it| it.state.transactions.counts.tally.timed_out),
        "Transactions aborted because they exceeded their timeout."),
    gauge("transaction_partitions_loading", Core(|it| it.state.transactions.loading),
        "Partitions of `__transaction_state` that are being loaded. Their transactions wait meanwhile."),
    counter("transaction_markers_refused", Core(|it| it.metrics.coordinators.markers_rejected.get()),
        "Transaction markers that a partition on this broker rejected or could not replicate in time."),
    counter("transaction_markers_retried", Core(|it| it.metrics.coordinators.markers_retried.get()),
        "Transaction markers that a coordinator on this broker had to send again."),
];

#[rustfmt::skip]
const COORDINATORS: &[Metric] = &[
    counter("coordinator_writes_refused", Core(|it| it.metrics.coordinators.writes_rejected.get()),
        "Group and transaction requests rejected because the ISR was smaller than `min.insync.replicas`."),
    counter("coordinator_timeouts", Core(|it| it.metrics.coordinators.timeouts.get()),
        "Group and transaction requests that timed out waiting for replicas or for a partition to load."),
];

#[rustfmt::skip]
const TELEMETRY: &[Metric] = &[
    gauge("client_instances", Core(|it| it.state.clients.instances as u64),
        "Client instances that push their metrics to this broker (KIP-714)."),
    counter("client_series_left_out", Core(|it| it.state.clients.dropped),
        "Data points pushed by clients that are not exported, because they exceed a limit or have an \
         unsupported type, such as histogram."),
];

#[rustfmt::skip]
const PROCESS: &[Metric] = &[
    gauge("build_info", Build,
        "Always 1. The labels give Millstream's version, and whether the build is optimized."),
    counter("process_cpu_seconds", Process(|it| it.cpu_seconds.map(Float)),
        "User and system CPU time of all threads."),
    gauge("process_resident_memory_bytes", Process(|it| it.resident_bytes.map(Integer)),
        "Resident set size."),
    gauge("process_virtual_memory_bytes", Process(|it| it.virtual_bytes.map(Integer)),
        "Size of the virtual address space."),
    counter("process_disk_read_bytes", Process(|it| it.disk_read_bytes.map(Integer)),
        "Bytes that the kernel has read from storage for this process."),
    counter("process_disk_written_bytes", Process(|it| it.disk_written_bytes.map(Integer)),
        "Bytes that this process has caused to be written to storage."),
    gauge("process_open_fds", Process(|it| it.open_fds.map(Integer)),
        "Open file descriptors."),
    gauge("process_max_fds", Process(|it| it.max_fds.map(Integer)),
        "The limit of open file descriptors."),
    gauge("process_start_time_seconds", Process(|it| it.start_time_seconds.map(Float)),
        "When the process started, in seconds since the Unix epoch."),
];

#[rustfmt::skip]
const ACCESS: &[Metric] = &[
    gauge("hidden_series", Hidden,
        "Series that this response omits, because they name a topic, group, user or client that the caller \
         may not describe."),
];
