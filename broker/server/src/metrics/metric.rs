//! What a row of the [registry](super::registry) consists of.

use cluster::replication::FollowerLag;
use cluster::share_partition::Tally;
use protocol::messages::ScrubResponse;
use protocol::messages::describe_activity_response::UseAmount;
use protocol::messages::describe_tiering_response::TieredPartition;

use super::controller::ControllerState;
use super::groups::{CommittedOffset, Lag};
use super::histogram::{Buckets, Histogram};
use super::node::NodeMetrics;
use super::process::ProcessMetrics;
use super::quotas::Throttled;
use super::scrape::GatewayMetrics;
use super::state::{CoreState, ListenerCounts, LogDirMetrics};
use super::tier::{TierGauges, TierMetrics};
use super::topics::TopicUsage;
use super::users::UserBytes;
use super::{ApiMetrics, Metrics, Snapshot};

/// The prefix of the broker's own metric names. Clients may not push metrics that start with it.
pub(crate) const PREFIX: &str = "millstream_";

/// A metric family.
pub(crate) struct Metric {
    /// The name without [`PREFIX`], and for a counter without `_total`.
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) source: Source,
    /// Shown on `/metrics` and in `docs/reference/metrics.md`.
    pub(crate) help: &'static str,
}

impl Metric {
    /// The name of the family. The metrics of the process have standard names, without [`PREFIX`].
    pub(crate) fn family(&self) -> String {
        let prefix = if matches!(self.source, Source::Process(_)) { "" } else { PREFIX };
        format!("{prefix}{}", self.name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }

    /// What the name of a sample adds to the name of its family. A histogram has several suffixes instead.
    pub(crate) fn suffix(self) -> &'static str {
        if self == Self::Counter { "_total" } else { "" }
    }
}

/// Which series a metric has, and how the value of each is read. A series whose value is `None` is unknown,
/// and is not exported.
pub(crate) enum Source {
    /// One number per core. It is read on that core, because [`Metrics`] cannot be shared between threads.
    Core(fn(&Core<'_>) -> u64),
    CoreIfKnown(fn(&Core<'_>) -> Option<Number>),
    CoreHistogram(&'static Buckets, fn(&Snapshot) -> &Histogram),
    Api(fn(&ApiMetrics) -> u64),
    ApiHistogram(&'static Buckets, fn(&ApiMetrics) -> &Histogram),
    /// The number of errors of each API and error code.
    ApiErrors,
    /// One series for each use of memory.
    MemoryUse(fn(&Snapshot) -> &[UseAmount]),
    /// One series for each mode of group commits.
    CommitMode,
    /// The number of groups of each type and state.
    GroupState,
    /// One series for each share group that the core delivers to.
    ShareGroup(fn(&Tally) -> u64),
    Quota(fn(&Throttled) -> Number),
    /// One series per committed offset. There is no `core` label, because a group and its partitions are on
    /// different cores.
    Offset(fn(&CommittedOffset, Option<Lag>) -> Option<Number>),
    /// Summed over the cores, to keep the number of series small.
    Topic(fn(&TopicUsage) -> Option<u64>),
    /// Combined over the cores.
    Node(NodeSource),
    /// Values that all cores know, by the value of one label.
    AnyCore(&'static [&'static str; 1], fn(&CoreState) -> &[(&'static str, u64)]),
    LogDir(fn(&LogDirMetrics) -> Option<u64>),
    /// One number per node, and none on a node without the broker role.
    Scrub(fn(&ScrubResponse) -> Number),
    /// One number per core. Like the next four, it is absent without tiered storage.
    Tier(fn(&TierMetrics) -> u64),
    /// One series per tiered partition that the broker leads. A negative value is unknown.
    TierPartition(fn(&TieredPartition) -> i64),
    /// The sum over a core's tiered partitions.
    TierSum(fn(&TieredPartition) -> i64),
    TierGauge(fn(&TierGauges) -> u64),
    TierErrors,
    /// One number per node, and none on a node without the controller role.
    Controller(fn(&ControllerState) -> Option<Number>),
    ControllerHistogram(&'static Buckets, fn(&ControllerState) -> &Histogram),
    QuorumRole,
    VoterLag,
    /// One series for each slow node or broken link that any core knows of.
    Findings,
    /// One series for each gateway that the node serves.
    Gateway(fn(&GatewayMetrics) -> Option<u64>),
    /// Whether all cores respond and are ready.
    Readiness,
    Build,
    /// The number of series that the caller may not see.
    Hidden,
    Process(fn(&ProcessMetrics) -> Option<Number>),
}

/// The series of a metric in [`NodeMetrics`].
#[derive(Clone, Copy)]
pub(crate) enum NodeSource {
    Single(fn(&NodeMetrics) -> u64),
    Phases,
    Follower(fn(FollowerLag) -> Number),
    Listener(fn(ListenerCounts) -> u64),
    Software,
    User(fn(UserBytes) -> u64),
}

impl Source {
    pub(crate) fn labels(&self) -> &'static [&'static str] {
        match self {
            Self::Core(_) | Self::CoreIfKnown(_) | Self::CoreHistogram(..) => &["core"],
            Self::Api(_) | Self::ApiHistogram(..) => &["core", "request"],
            Self::ApiErrors => &["core", "request", "error"],
            Self::MemoryUse(_) => &["core", "use"],
            Self::CommitMode => &["core", "mode"],
            Self::GroupState => &["core", "type", "state"],
            Self::ShareGroup(_) => &["core", "group"],
            Self::Quota(_) => &["core", "quota", "user", "client_id"],
            Self::Offset(_) => &["group", "topic", "partition"],
            Self::Topic(_) => &["topic"],
            Self::Node(NodeSource::Phases) => &["request", "phase"],
            Self::Node(NodeSource::Follower(_)) => &["follower"],
            Self::Node(NodeSource::Listener(_)) => &["listener"],
            Self::Node(NodeSource::Software) => &["software", "version"],
            Self::Node(NodeSource::User(_)) => &["user"],
            Self::AnyCore(label, _) => label.as_slice(),
            Self::Build => &["version", "optimized"],
            Self::Gateway(_) => &["gateway"],
            Self::LogDir(_) => &["dir"],
            Self::Tier(_) | Self::TierSum(_) | Self::TierGauge(_) => &["core"],
            Self::TierPartition(_) => &["core", "topic", "partition"],
            Self::TierErrors => &["core", "operation"],
            Self::QuorumRole => &["role"],
            Self::VoterLag => &["voter"],
            Self::Findings => &["node_id", "witness", "cause"],
            Self::Node(NodeSource::Single(_))
            | Self::Controller(_)
            | Self::ControllerHistogram(..)
            | Self::Scrub(_)
            | Self::Readiness
            | Self::Hidden
            | Self::Process(_) => &[],
        }
    }
}

/// What [`Source::Core`] reads from.
pub(crate) struct Core<'a> {
    pub(crate) metrics: &'a Metrics,
    pub(crate) state: &'a CoreState,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Number {
    Integer(u64),
    Signed(i64),
    Float(f64),
}
