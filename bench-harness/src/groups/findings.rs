//! The result file of the `groups` command, and the metrics that its tables show.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::broker::Usage;
use crate::client::group::Protocol;
use crate::clock::CpuTime;
use crate::conditions::fixed;
use crate::machine::CpuUtilization;
use crate::number;
use crate::quantity::{Quantity, metric};
use crate::result::{ClusterFacts, Percentiles, TargetFacts};

/// The parameters and results of one `groups` run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GroupsResult {
    /// The broker under load.
    pub(crate) target: TargetFacts,
    pub(crate) load: Kind,
    pub(crate) protocol: Protocol,
    pub(crate) groups: u32,
    /// Members per group.
    pub(crate) members: u32,
    pub(crate) partitions: u32,
    pub(crate) connections: usize,
    /// Set for `rebalance` only.
    pub(crate) leavers: Option<Leavers>,
    /// Why the run ended early; `None` if it completed.
    pub(crate) why_incomplete: Option<String>,
    /// The time until all groups had formed.
    pub(crate) forming_s: f64,
    /// The length of the measurement window.
    pub(crate) seconds: f64,
    pub(crate) heartbeats: Option<RequestStats>,
    pub(crate) commits: Option<RequestStats>,
    /// Responses in the measurement window that caused a retry, by error name.
    pub(crate) again: BTreeMap<String, u64>,
    pub(crate) rounds: Vec<Round>,
    pub(crate) generator: CpuTime,
    pub(crate) all_cpus: Option<CpuUtilization>,
    pub(crate) broker: Option<Usage>,
    /// Its replicas are those of `__consumer_offsets`, the only topic that is written to.
    pub(crate) cluster: Option<ClusterFacts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    #[default]
    Steady,
    Commits,
    Rebalance,
}

/// The members that leave at once and later rejoin.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Leavers {
    pub(crate) count: u32,
    /// Whether the members disconnect without leaving the group.
    pub(crate) crash: bool,
    pub(crate) session_timeout_s: f64,
}

/// The throughput and latency of a repeated request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RequestStats {
    pub(crate) count: u64,
    pub(crate) per_s: f64,
    pub(crate) latency: Percentiles,
    /// How far the load generator lagged behind its schedule.
    pub(crate) lag: Option<Percentiles>,
}

/// The rebalance times of one round, each from the first member's action until all members had their
/// partitions.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) formed_ms: f64,
    pub(crate) without_ms: f64,
    pub(crate) again_ms: f64,
}

/// Extracts a metric's values: one per round, a single one, or none.
type Extract = fn(&GroupsResult) -> Vec<f64>;

/// All metrics, in table order.
pub(crate) const QUANTITIES: &[Quantity<Extract>] = &[
    metric("all groups formed, with fast heartbeats", "s", "forming_s", |it| {
        one(Some(it.forming_s).filter(|s| it.load != Kind::Rebalance && *s > 0.0))
    }),
    metric("heartbeats", "1/s", "heartbeats_per_s", |it| rate(&it.heartbeats, |it| it.per_s)),
    metric("heartbeats, p50", "ms", "heartbeat_p50_ms", |it| ms(&it.heartbeats, |it| it.p50_us)),
    metric("heartbeats, p99", "ms", "heartbeat_p99_ms", |it| ms(&it.heartbeats, |it| it.p99_us)),
    metric("heartbeats, max", "ms", "heartbeat_max_ms", |it| ms(&it.heartbeats, |it| it.max_us)),
    metric("heartbeats, load generator lag, p99", "ms", "generator_lag_p99_ms", |it| {
        one(it.lag_p99_us().map(|us| us / 1e3))
    }),
    metric("commits", "1/s", "commits_per_s", |it| rate(&it.commits, |it| it.per_s)),
    metric("commits, p50", "ms", "commit_p50_ms", |it| ms(&it.commits, |it| it.p50_us)),
    metric("commits, p99", "ms", "commit_p99_ms", |it| ms(&it.commits, |it| it.p99_us)),
    metric("commits, max", "ms", "commit_max_ms", |it| ms(&it.commits, |it| it.max_us)),
    metric("formed", "ms", "formed_ms", |it| it.times(|round| round.formed_ms)),
    metric("rebalanced after members left", "ms", "formed_without_ms", |it| {
        it.times(|round| round.without_ms)
    }),
    metric("rebalanced after members rejoined", "ms", "formed_again_ms", |it| {
        it.times(|round| round.again_ms)
    }),
    metric("broker CPU", "µs/heartbeat", "cpu_us_per_heartbeat", |it| it.cpu_us_each(Kind::Steady)),
    metric("broker CPU", "µs/commit", "cpu_us_per_commit", |it| it.cpu_us_each(Kind::Commits)),
    metric("broker CPU", "% of one", "broker_cpu_percent", |it| {
        one(it.broker.as_ref().and_then(|broker| it.percent(broker.cost.user_s + broker.cost.system_s)))
    }),
    metric("broker memory before", "MiB", "resident_before_mib", |it| it.mib(|it| Some(it.before()))),
    metric("broker memory after", "MiB", "resident_after_mib", |it| it.mib(Usage::after)),
    metric("broker memory, growth", "MiB", "resident_growth_mib", |it| it.mib(Usage::growth)),
    metric("broker memory, growth", "KiB/member", "resident_growth_kib_per_member", |it| {
        let members = f64::from(it.groups) * f64::from(it.members);
        let broker = it.broker.as_ref().filter(|_| it.load != Kind::Rebalance && members > 0.0);
        one(broker.and_then(Usage::growth).map(|bytes| bytes / KIB / members))
    }),
    metric("generator CPU", "% of one", "generator_cpu_percent", |it| {
        // `rebalance` does not measure the load generator's CPU time.
        one(it.percent(it.generator.total_s()).filter(|share| *share > 0.0))
    }),
    metric("all CPUs busy", "%", "all_cpus_busy_percent", |it| one(it.all_cpus.map(|it| it.busy * 100.0))),
    metric("CPU time stolen", "%", "all_cpus_stolen_percent", |it| {
        one(it.all_cpus.map(|it| it.steal * 100.0))
    }),
];

const KIB: f64 = 1024.0;
const MIB: f64 = 1_048_576.0;

fn one(value: Option<f64>) -> Vec<f64> {
    value.into_iter().collect()
}

fn rate(rate: &Option<RequestStats>, of: fn(&RequestStats) -> f64) -> Vec<f64> {
    one(rate.as_ref().map(of))
}

fn ms(rate: &Option<RequestStats>, of: fn(&Percentiles) -> f64) -> Vec<f64> {
    one(rate.as_ref().filter(|rate| rate.latency.count > 0).map(|rate| of(&rate.latency) / 1e3))
}

impl GroupsResult {
    /// Describes the load in one line.
    pub(crate) fn text(&self) -> String {
        let protocol = self.protocol.name();
        let connections = u32::try_from(self.connections).unwrap_or(u32::MAX);
        let mut text = format!(
            "{} of {}, protocol {protocol}, {}, {}",
            number::with_noun(self.groups, "group"),
            number::with_noun(self.members, "member"),
            number::with_noun(self.partitions, "partition"),
            number::with_noun(connections, "connection")
        );
        if let Some(Leavers { count, crash, session_timeout_s }) = self.leavers {
            let how = if crash { "disconnect" } else { "leave" };
            text += &format!("; {count} of them {how} at once, sessions of {session_timeout_s} s");
        }
        text
    }

    pub(crate) fn conditions(&self) -> String {
        fixed::describe(None, self.cluster, &self.target)
    }

    /// Whether `other` ran the same load, so that the results are comparable.
    pub(crate) fn has_same_load(&self, other: &Self) -> bool {
        let work = |it: &Self| {
            let shape = (it.groups, it.members, it.partitions, it.connections);
            (it.load, it.protocol, shape, it.leavers)
        };
        // Runs of one target share a median, so they need the same cluster too.
        let is_other_target = self.target.title() != other.target.title();
        work(self) == work(other) && (is_other_target || self.cluster == other.cluster)
    }

    pub(crate) fn lag_p99_us(&self) -> Option<f64> {
        self.heartbeats.as_ref()?.lag.as_ref().filter(|lag| lag.count > 0).map(|lag| lag.p99_us)
    }

    fn times(&self, of: fn(&Round) -> f64) -> Vec<f64> {
        self.rounds.iter().map(of).collect()
    }

    fn cpu_us_each(&self, load: Kind) -> Vec<f64> {
        let broker = self.broker.as_ref().filter(|_| self.load == load);
        one(broker.map(|broker| broker.cost.cpu_us_per_record))
    }

    /// Converts CPU time to a percentage of one CPU over the measurement window.
    fn percent(&self, cpu_s: f64) -> Option<f64> {
        (self.seconds > 0.0).then(|| cpu_s / self.seconds * 100.0)
    }

    fn mib(&self, of: fn(&Usage) -> Option<f64>) -> Vec<f64> {
        one(self.broker.as_ref().and_then(of).map(|bytes| bytes / MIB))
    }
}
