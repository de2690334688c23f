//! The values that a core computes from its state when it is scraped, instead of counting them as it works.

use cluster::transactions;
use reactor::Load;

use super::clients::ClientMetrics;
use super::groups::GroupMetrics;
use super::quotas::QuotaMetrics;

/// One core's state at the time of a scrape. The [registry](super::registry) explains each value.
#[derive(Debug, Default)]
pub(crate) struct CoreState {
    pub(crate) load: Load,
    pub(crate) connections: usize,
    pub(crate) fetches_waiting: usize,
    pub(crate) offline_partitions: usize,
    pub(crate) open_logs: usize,
    pub(crate) log_bytes: u64,
    pub(crate) is_disk_full: bool,
    pub(crate) replicas: ReplicaCounts,
    pub(crate) commit_logs: CommitLogMetrics,
    pub(crate) cleaner: CleanerMetrics,
    pub(crate) transactions: TransactionMetrics,
    pub(crate) groups: GroupMetrics,
    pub(crate) clients: ClientMetrics,
    pub(crate) quotas: QuotaMetrics,
}

/// Counts of this broker's replicas by role and health.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplicaCounts {
    pub(crate) leaders: usize,
    pub(crate) followers: usize,
    pub(crate) under_replicated: usize,
    pub(crate) under_min_isr: usize,
}

/// Sums over a core's commit logs, of which there is one per log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommitLogMetrics {
    pub(crate) writes: u64,
    pub(crate) flushes: u64,
    pub(crate) written_bytes: u64,
    pub(crate) unwritten_bytes: u64,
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
