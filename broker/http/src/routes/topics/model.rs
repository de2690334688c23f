//! The parameters and responses of the routes for topics, their partitions and their settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Completeness;
use crate::page::Paging;

/// `sort` is `name`, `partitions`, `replication_factor`, `under_replicated_partitions`, `size_bytes`,
/// `records_in_rate`, `bytes_in_rate` or `bytes_out_rate`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ListTopics {
    /// Whether to include internal topics, such as `__consumer_offsets`.
    #[serde(default)]
    pub(super) internal: bool,
    #[serde(flatten)]
    pub(super) paging: Paging,
}

#[derive(Clone, Default, Serialize, JsonSchema)]
pub(super) struct TopicSummary {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) is_internal: bool,
    pub(super) partitions: usize,
    pub(super) replication_factor: usize,
    /// Partitions with a replica outside the ISR, other than one that a reassignment is adding.
    pub(super) under_replicated_partitions: usize,
    /// Partitions that reject records with `acks=all`. Null if `min.insync.replicas` could not be read.
    pub(super) under_min_isr_partitions: Option<usize>,
    /// Partitions without a leader.
    pub(super) offline_partitions: usize,
    /// The size of all replicas, except those on `missing_brokers`. Null if no broker reported it.
    pub(super) size_bytes: Option<i64>,
    /// Records produced per second. The rates are null if a broker of the topic is Apache Kafka.
    pub(super) records_in_rate: Option<f64>,
    /// Bytes produced per second.
    pub(super) bytes_in_rate: Option<f64>,
    /// Bytes consumed per second.
    pub(super) bytes_out_rate: Option<f64>,
    /// Brokers with a replica that did not report. The size and the rates omit their share.
    pub(super) missing_brokers: Vec<i32>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct NamedTopic {
    pub(super) topic: String,
}

/// The response of `GET /v1/topics/{topic}`.
#[derive(Serialize, JsonSchema)]
pub(super) struct TopicDetail {
    #[serde(flatten)]
    pub(super) summary: TopicSummary,
    /// The sum of end offset minus start offset, which includes transaction markers and compacted records.
    /// Null if a leader did not respond, or the topic has more than 2,000 partitions.
    pub(super) records: Option<i64>,
    /// Partitions whose tiered storage operations fail. Null unless a leader reports the topic as tiered.
    pub(super) failing_tiered_partitions: Option<usize>,
    /// What the caller's ACLs allow on the topic, such as `read`, `write`, `delete`, `alter`,
    /// `describe_configs` and `alter_configs`.
    pub(super) operations: Vec<&'static str>,
    #[serde(flatten)]
    pub(super) completeness: Completeness,
}

/// The body of `POST /v1/topics`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct CreateTopic {
    pub(super) name: String,
    /// Defaults to the broker's `num.partitions`.
    pub(super) partitions: Option<i32>,
    /// Defaults to the broker's `default.replication.factor`.
    pub(super) replication_factor: Option<i16>,
    /// Topic settings, such as `retention.ms`. A size or a duration may have a unit, such as `7d`.
    #[serde(default)]
    pub(super) configs: BTreeMap<String, String>,
}

/// The response to the creation or deletion of a topic, and to the addition of partitions.
#[derive(Serialize, JsonSchema)]
pub(super) struct ChangedTopic {
    pub(super) name: String,
    /// The partition count after the change.
    pub(super) partitions: i32,
}

/// `sort` is `partition`, `leader`, `core`, `load`, `records_in_rate`, `bytes_in_rate` or `bytes_out_rate`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ListPartitions {
    pub(super) topic: String,
    #[serde(flatten)]
    pub(super) paging: Paging,
}

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct PartitionDetail {
    pub(super) partition: i32,
    /// Null while the partition is offline.
    pub(super) leader: Option<i32>,
    pub(super) leader_epoch: i32,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    pub(super) offline_replicas: Vec<i32>,
    /// The replicas that a reassignment is adding.
    pub(super) adding_replicas: Vec<i32>,
    pub(super) is_under_replicated: bool,
    /// The offsets are null if the leader did not respond.
    pub(super) start_offset: Option<i64>,
    pub(super) end_offset: Option<i64>,
    /// The size of the leader's replica. Null unless the caller may describe the cluster.
    pub(super) size_bytes: Option<i64>,
    /// The leader's core. This and the following fields are null if the leader is Apache Kafka or is down.
    pub(super) core: Option<i32>,
    /// Why the partition is on that core: `hash`, `pinned`, `moved` or `balanced`.
    pub(super) placement: Option<&'static str>,
    /// The share of the leader's core that the partition uses, from 0 to 1.
    pub(super) load: Option<f64>,
    pub(super) records_in_rate: Option<f64>,
    pub(super) bytes_in_rate: Option<f64>,
    pub(super) bytes_out_rate: Option<f64>,
}

/// `sort` is `partition`, `local_bytes`, `remote_bytes`, `copy_backlog_bytes` or `last_error_ms`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ListTiering {
    pub(super) topic: String,
    #[serde(flatten)]
    pub(super) paging: Paging,
}

/// A value is null if the leader does not know it yet, is down, or is Apache Kafka.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct PartitionTiering {
    pub(super) partition: i32,
    pub(super) start_offset: Option<u64>,
    /// Older records are read from the object store.
    pub(super) local_start_offset: Option<u64>,
    /// The last offset in the object store. Also null if nothing has been copied.
    pub(super) last_tiered_offset: Option<u64>,
    /// The size of the leader's replica.
    pub(super) local_bytes: Option<u64>,
    pub(super) remote_segments: Option<u64>,
    pub(super) remote_bytes: Option<u64>,
    /// Sealed segments that are not copied yet.
    pub(super) copy_backlog_segments: Option<u64>,
    pub(super) copy_backlog_bytes: Option<u64>,
    /// Expired remote segments that are not deleted yet.
    pub(super) delete_backlog_segments: Option<u64>,
    pub(super) last_error: Option<String>,
    pub(super) last_error_ms: Option<u64>,
    /// Whether the operation of `last_error` still fails.
    pub(super) is_failing: Option<bool>,
}

/// The body of `POST /v1/topics/{topic}/partitions`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct AddPartitions {
    pub(super) topic: String,
    /// The new total, which must exceed the current one. Keys then map to other partitions.
    pub(super) count: i32,
}

/// `sort` is `name` or `source`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ListSettings {
    pub(super) topic: String,
    #[serde(flatten)]
    pub(super) paging: Paging,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct TopicSetting {
    pub(super) name: String,
    /// Null if the setting has no value or is sensitive.
    pub(super) value: Option<String>,
    /// `topic`, `broker, dynamic`, `cluster, dynamic`, `broker, static` or `default`.
    pub(super) source: &'static str,
    pub(super) is_default: bool,
    pub(super) is_sensitive: bool,
}

/// The body of `PATCH /v1/topics/{topic}/configs`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ChangeSettings {
    pub(super) topic: String,
    /// The new values by name. Null removes the topic's own value. All changes apply, or none. A size or a
    /// duration may have a unit, such as `7d`.
    pub(super) configs: BTreeMap<String, Option<String>>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ChangedSettings {
    /// The names of the settings that were set or removed.
    pub(super) changed: Vec<String>,
}
