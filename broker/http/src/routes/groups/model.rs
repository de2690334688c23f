//! The parameters and responses of the routes for groups.

use client::admin::position::ResetEffect;
use client::lag::{Deliveries, PartitionLag};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Completeness;
use crate::page::{Page, Paging};

/// The query of `GET /v1/groups`. `sort` is `id`, `state` or `lag`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ListGroups {
    /// Returns only groups with offsets or assignments in this topic. Their lag then covers only this topic.
    pub(super) topic: Option<String>,
    /// Returns only groups in this state, such as `Stable` or `Empty`.
    pub(super) state: Option<String>,
    /// Returns only groups of this kind, such as `share`.
    pub(super) kind: Option<String>,
    #[serde(flatten)]
    pub(super) paging: Paging,
}

/// A page of groups.
#[derive(Serialize, JsonSchema)]
pub(super) struct Groups {
    #[serde(flatten)]
    pub(super) page: Page<GroupSummary>,
    #[serde(flatten)]
    pub(super) completeness: Completeness,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct GroupSummary {
    pub(super) id: String,
    /// `classic`, `consumer` for the protocol of KIP-848, `share` or `streams`.
    pub(super) kind: String,
    /// Such as `Stable`, `Empty`, `PreparingRebalance` or `Reconciling`.
    pub(super) state: String,
    pub(super) coordinator: i32,
    /// Null if the group could not be described.
    pub(super) member_count: Option<usize>,
    /// The topics with committed offsets or assignments that the caller may describe.
    pub(super) topics: Vec<String>,
    /// The sum over the partitions whose lag is known, in records. Null if it is unknown.
    pub(super) lag: Option<i64>,
    /// Whether some partition's lag is unknown, so that `lag` is a lower bound.
    pub(super) is_lag_partial: bool,
    /// The offsets of the lag that were deleted before the group consumed them.
    pub(super) deleted: i64,
    /// The age of the oldest record that the group has not consumed. Null if it is unknown.
    pub(super) lag_seconds: Option<f64>,
    /// Whether the age is unknown for some partition, so that `lag_seconds` is a lower bound.
    pub(super) is_lag_seconds_partial: bool,
    /// The rates, and the trends that follow from them, are null until the caller's requests span 10 to 45
    /// seconds.
    pub(super) trend: Option<Trend>,
    /// Records committed per second, over the last minute.
    pub(super) consume_rate: Option<f64>,
    /// Records produced per second to the group's partitions, over the last minute.
    pub(super) produce_rate: Option<f64>,
    /// The time until the lag is 0 at these rates. Null unless the trend is `catching_up`.
    pub(super) catch_up_seconds: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Trend {
    /// No record is left to consume.
    CaughtUp,
    CatchingUp,
    /// The group consumes about as fast as records arrive, or only the newest records are left.
    Steady,
    FallingBehind,
    /// The group has lag, and its offsets do not advance.
    Stalled,
    /// Records were deleted before the group consumed them, and it has not moved past them.
    RecordsLost,
}

/// The query of `GET /v1/group`. The paging parameters apply to `partitions`, and `q` to their topics.
/// `sort` is `partition`, `lag` or `lag_seconds`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct DescribeGroup {
    pub(super) id: String,
    #[serde(flatten)]
    pub(super) paging: Paging,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct GroupDetail {
    #[serde(flatten)]
    pub(super) summary: GroupSummary,
    /// The protocol that the members selected, or the server-side assignor.
    pub(super) assignor: String,
    pub(super) members: Vec<GroupMember>,
    /// The sums over the partitions that have counts.
    pub(super) deliveries: Option<Deliveries>,
    pub(super) partitions: Page<PartitionLag>,
    /// The lag at the caller's recent requests, oldest first.
    pub(super) history: Vec<LagSample>,
    #[serde(flatten)]
    pub(super) completeness: Completeness,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct GroupMember {
    pub(super) id: String,
    /// The `group.instance.id` of a static member.
    pub(super) instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) host: String,
    /// Null if the group does not use the consumer protocol, as in Kafka Connect.
    pub(super) assignment: Option<Vec<Assignment>>,
    /// The sum of the known lags of the member's partitions.
    pub(super) lag: Option<i64>,
    /// Null unless this is a streams group, where `assignment` has the inputs of the active tasks.
    pub(super) tasks: Option<MemberTasks>,
}

/// Tasks are named `SUBTOPOLOGY_PARTITION`.
#[derive(Serialize, JsonSchema)]
pub(super) struct MemberTasks {
    pub(super) process_id: String,
    pub(super) active: Vec<String>,
    pub(super) standby: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Assignment {
    pub(super) topic: String,
    pub(super) partitions: Vec<i32>,
}

#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(super) struct LagSample {
    pub(super) timestamp_ms: i64,
    pub(super) lag: i64,
}

/// The query and the response of `DELETE /v1/group`.
#[derive(Deserialize, Serialize, JsonSchema)]
pub(super) struct NamedGroup {
    pub(super) id: String,
}

/// The body of `POST /v1/group/reset`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ResetOffsets {
    pub(super) id: String,
    pub(super) to: ResetTarget,
    /// The offset for `offset`, the time in milliseconds for `time`, or the signed distance for `shift`.
    pub(super) value: Option<i64>,
    /// Defaults to every partition that has a committed offset.
    pub(super) topic: Option<String>,
    /// Partitions of `topic`. Defaults to all, or for `shift` to those with a committed offset.
    pub(super) partitions: Option<Vec<i32>>,
    /// Only computes the new offsets. This works while writes are disabled, and while the group has members.
    #[serde(default)]
    pub(super) preview: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum ResetTarget {
    Earliest,
    Latest,
    Offset,
    /// The first record at or after a time, or the end if there is none. The time is from 1980 to now, or 0.
    Time,
    Shift,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct OffsetReset {
    pub(super) id: String,
    /// False for a preview.
    pub(super) is_executed: bool,
    /// A group with members cannot be reset.
    pub(super) member_count: usize,
    #[serde(flatten)]
    pub(super) effect: ResetEffect,
    pub(super) partitions: Vec<ResetPartition>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ResetPartition {
    pub(super) topic: String,
    pub(super) partition: i32,
    #[serde(skip)]
    pub(super) start: i64,
    /// Null if no offset was committed.
    pub(super) before: Option<i64>,
    pub(super) after: i64,
    pub(super) lag_before: Option<i64>,
    pub(super) lag_after: i64,
    /// Whether the requested offset was outside the log, so that `after` is the log's start or end.
    pub(super) is_clamped: bool,
    /// Why the coordinator rejected this partition's offset.
    pub(super) error: Option<String>,
}
