//! The values that a core computes from its state when it is scraped, instead of counting them as it works.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::health::Finding;
use cluster::replication::FollowerLag;
use cluster::share_partition::Tally;
use cluster::transactions;
use protocol::messages::ScrubResponse;
use protocol::messages::describe_activity_response::CoreMemory;
use reactor::Load;
use reactor::stalls::Stall;
use storage::commit_log::CommitMode;
use storage::disk::Space;

use super::clients::ClientMetrics;
use super::controller::ControllerState;
use super::groups::GroupMetrics;
use super::histogram::{Histogram, LATENCY};
use super::quotas::QuotaMetrics;
use super::software::ClientSoftware;
use super::tier::TierGauges;
use super::topics::{TopicIdentity, TopicUsage};
use super::users::UserTraffic;

/// One core's state at the time of a scrape. The [registry](super::registry) explains each value.
#[derive(Debug, Default)]
pub(crate) struct CoreState {
    pub(crate) load: Load,
    pub(crate) busy_ns: u64,
    pub(crate) stalls: StallMetrics,
    pub(crate) connections: usize,
    /// Empty except on core 0.
    pub(crate) listeners: BTreeMap<String, ListenerCounts>,
    pub(crate) software: ClientSoftware,
    pub(crate) users: UserTraffic,
    pub(crate) fetches_waiting: usize,
    pub(crate) offline_partitions: usize,
    pub(crate) open_logs: usize,
    /// The topics that have a replica on this core, or have had traffic on it.
    pub(crate) topics: Vec<(TopicIdentity, TopicUsage)>,
    /// `None` while the size of a log is unknown.
    pub(crate) log_bytes: Option<u64>,
    pub(crate) log_dirs: Vec<LogDirMetrics>,
    pub(crate) is_ready: bool,
    pub(crate) roles: Vec<(&'static str, u64)>,
    pub(crate) transaction_open_ns_max: u64,
    pub(crate) replicas: ReplicaCounts,
    pub(crate) findings: Vec<Finding>,
    pub(crate) commit_logs: CommitLogMetrics,
    pub(crate) memory: CoreMemory,
    pub(crate) memory_contention: Vec<(&'static str, u64)>,
    /// `None` except on core 0.
    pub(crate) memory_limit_bytes: Option<u64>,
    pub(crate) cleaner: CleanerMetrics,
    /// `None` except on core 0 of a broker.
    pub(crate) scrub: Option<ScrubResponse>,
    pub(crate) transactions: TransactionMetrics,
    pub(crate) groups: GroupMetrics,
    pub(crate) share: ShareGauges,
    /// `__share_group_state` partitions that are still loading.
    pub(crate) share_state_loading: u64,
    pub(crate) clients: ClientMetrics,
    pub(crate) quotas: QuotaMetrics,
    /// `None` without tiered storage.
    pub(crate) tier: Option<TierGauges>,
    /// `None` except on core 0 of a controller node.
    pub(crate) controller: Option<ControllerState>,
}

/// The connections that a listener has admitted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ListenerCounts {
    pub(crate) opened: u64,
    pub(crate) closed: u64,
}

/// The times in which a core did not respond.
#[derive(Clone, Debug, Default)]
pub(crate) struct StallMetrics {
    pub(crate) held_ns: Histogram,
    pub(crate) descheduled_ns: Histogram,
}

impl StallMetrics {
    pub(crate) fn record(&mut self, stall: Stall) {
        let histogram = if stall.is_descheduled() { &mut self.descheduled_ns } else { &mut self.held_ns };
        histogram.record(&LATENCY, stall.duration_ns);
    }
}

/// Counts of this broker's replicas by role and health.
#[derive(Debug, Default)]
pub(crate) struct ReplicaCounts {
    pub(crate) leaders: usize,
    pub(crate) non_preferred_leaders: usize,
    pub(crate) followers: usize,
    pub(crate) under_replicated: usize,
    pub(crate) under_min_isr: usize,
    pub(crate) at_min_isr: usize,
    pub(crate) reassigning: usize,
    pub(crate) out_of_sync: usize,
    pub(crate) offline: usize,
    pub(crate) lags: ReplicaLags,
}

/// The largest lags among some partitions.
#[derive(Debug, Default)]
pub(crate) struct ReplicaLags {
    /// Of the partitions that this broker leads, by follower.
    pub(super) followers: BTreeMap<i32, FollowerLag>,
    /// Of the partitions that it follows.
    pub(super) own_records: u64,
}

impl ReplicaLags {
    pub(crate) fn include_follower(&mut self, id: i32, lag: FollowerLag) {
        let max = self.followers.entry(id).or_default();
        (max.records, max.time_ms) = (max.records.max(lag.records), max.time_ms.max(lag.time_ms));
    }

    pub(crate) fn include_own(&mut self, records: u64) {
        self.own_records = self.own_records.max(records);
    }

    pub(super) fn include(&mut self, other: &Self) {
        other.followers.iter().for_each(|(id, lag)| self.include_follower(*id, *lag));
        self.include_own(other.own_records);
    }
}

/// The state of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct LogDirMetrics {
    pub(crate) path: String,
    /// `None` if the directory is offline, or its filesystem reports no size.
    pub(crate) space: Option<Space>,
    pub(crate) reserve_bytes: u64,
    pub(crate) is_offline: bool,
    pub(crate) is_full: bool,
    pub(crate) hangs: bool,
}

/// Sums over a core's commit logs, of which there is one per log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitLogMetrics {
    pub(crate) writes: u64,
    pub(crate) flushes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) unwritten_bytes: u64,
    /// In the order of [`COMMIT_MODES`].
    pub(crate) by_mode: [u64; COMMIT_MODES.len()],
}

/// With the names that `commit_policy` has for them.
pub(crate) const COMMIT_MODES: [(CommitMode, &str); 3] =
    [(CommitMode::Serial, "serial"), (CommitMode::Overlapped, "overlapped"), (CommitMode::Spaced, "spaced")];

/// The state of a core's deliveries to share groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareGauges {
    pub(crate) sessions: u64,
    pub(crate) fetches: u64,
    pub(crate) in_flight: u64,
    pub(crate) groups: Vec<(Arc<str>, Tally)>,
}

/// The state of a core's log cleaner.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CleanerMetrics {
    pub(crate) failed_logs: usize,
    pub(crate) dirty_ratio_max: f64,
}

/// Sums over a core's transaction coordinators.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TransactionMetrics {
    pub(crate) counts: transactions::Counts,
    /// `__transaction_state` partitions that are still loading.
    pub(crate) loading: u64,
}
