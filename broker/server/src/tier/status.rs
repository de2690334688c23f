//! The backlog and the failures of a core's tiered partitions. The other parts of `Tier` report them here,
//! which is also where failures are logged and counted.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;

use reactor::host;
use reactor::log_limit::{LogBudget, LogLimit};
use reactor::timeout::now_ms;
use tiering::segment::RemotePartition;

use crate::placement::PartitionId;

#[derive(Default)]
pub(crate) struct TierStatus {
    backlogs: RefCell<BTreeMap<PartitionId, Backlog>>,
    /// The last failure of each operation, for a partition or for the whole broker.
    failures: RefCell<BTreeMap<(Option<PartitionId>, Operation), Failure>>,
    error_counts: RefCell<BTreeMap<Operation, u64>>,
    /// An outage of the store fails all partitions at once.
    log_budget: LogBudget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    Copy,
    Delete,
    Read,
    /// Starting a follower's log from the tier, or checking a copy before local segments are deleted.
    Follow,
    Backup,
    Sweep,
}

/// Each count is `None` until the leader's task has visited the partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub(super) copy_segments: Option<u64>,
    pub(super) copy_bytes: Option<u64>,
    pub(super) delete_segments: Option<u64>,
    /// By the monotonic clock.
    uncopied_since_ms: Option<i64>,
}

pub(super) struct LastError {
    pub(super) message: String,
    pub(super) wall_ms: i64,
    pub(super) is_failing: bool,
}

#[derive(Default)]
struct Failure {
    /// The partition's name, if it is a partition's failure.
    partition: Option<String>,
    message: String,
    wall_ms: i64,
    /// The operation counts as failing until then. A success sets it to 0.
    expiry_ns: u64,
    log_limit: LogLimit,
    is_logged: bool,
}

impl TierStatus {
    pub(crate) fn set_copy_backlog(&self, id: PartitionId, segments: u64, bytes: u64) {
        let mut backlogs = self.backlogs.borrow_mut();
        let backlog = backlogs.entry(id).or_default();
        (backlog.copy_segments, backlog.copy_bytes) = (Some(segments), Some(bytes));
    }

    /// Subtracts a segment that has been copied.
    pub(crate) fn reduce_copy_backlog(&self, id: PartitionId, bytes: u64) {
        if let Backlog { copy_segments: Some(segments), copy_bytes: Some(total), .. } = self.backlog(id) {
            self.set_copy_backlog(id, segments.saturating_sub(1), total.saturating_sub(bytes));
        }
    }

    pub(super) fn set_uncopied_since(&self, id: PartitionId, since_ms: Option<i64>) {
        self.backlogs.borrow_mut().entry(id).or_default().uncopied_since_ms = since_ms;
    }

    /// How long the oldest record of the partitions that are still led has been without a copy.
    pub(super) fn uncopied_seconds(&self, is_led: impl Fn(PartitionId) -> bool) -> u64 {
        let backlogs = self.backlogs.borrow();
        let since_ms =
            backlogs.iter().filter_map(|(id, it)| it.uncopied_since_ms.filter(|_| is_led(*id))).min();
        since_ms.map_or(0, |ms| now_ms().abs_diff(ms) / 1000)
    }

    pub(crate) fn set_delete_backlog(&self, id: PartitionId, segments: u64) {
        self.backlogs.borrow_mut().entry(id).or_default().delete_segments = Some(segments);
    }

    pub(crate) fn failed(&self, partition: &RemotePartition, operation: Operation, error: &dyn Display) {
        self.record_failure(Some(partition), operation, error);
    }

    pub(crate) fn succeeded(&self, id: PartitionId, operation: Operation) {
        self.record_success(Some(id), operation);
    }

    /// Like [`Self::failed`], for work that belongs to no partition.
    pub(crate) fn broker_failed(&self, operation: Operation, error: &dyn Display) {
        self.record_failure(None, operation, error);
    }

    pub(crate) fn broker_succeeded(&self, operation: Operation) {
        self.record_success(None, operation);
    }

    pub(super) fn backlog(&self, id: PartitionId) -> Backlog {
        self.backlogs.borrow().get(&id).copied().unwrap_or_default()
    }

    /// The newest failure that persists, or else the newest.
    pub(super) fn last_error(&self, id: PartitionId) -> Option<LastError> {
        let (failures, now_ns) = (self.failures.borrow(), host().now_ns());
        let own = Operation::ALL.into_iter().filter_map(|it| Some((it, failures.get(&(Some(id), it))?)));
        let (operation, failure) = own.max_by_key(|(_, it)| (now_ns < it.expiry_ns, it.wall_ms))?;
        Some(LastError {
            message: format!("{}: {}", operation.name(), failure.message),
            wall_ms: failure.wall_ms,
            is_failing: now_ns < failure.expiry_ns,
        })
    }

    /// The failures since startup, by the name of the operation.
    pub(super) fn error_counts(&self) -> Vec<(&'static str, u64)> {
        let counts = self.error_counts.borrow();
        Operation::ALL.iter().map(|it| (it.name(), counts.get(it).copied().unwrap_or(0))).collect()
    }

    /// Forgets the partitions that this core does not lead, except for failures that persist.
    pub(super) fn prune(&self, is_led: impl Fn(PartitionId) -> bool) {
        let now_ns = host().now_ns();
        self.backlogs.borrow_mut().retain(|id, _| is_led(*id));
        self.failures.borrow_mut().retain(|(id, _), it| now_ns < it.expiry_ns || id.is_none_or(&is_led));
    }

    fn record_failure(&self, partition: Option<&RemotePartition>, operation: Operation, error: &dyn Display) {
        *self.error_counts.borrow_mut().entry(operation).or_default() += 1;
        let (mut failures, now_ns) = (self.failures.borrow_mut(), host().now_ns());
        let id = partition.map(|it| PartitionId { topic: it.topic_id, index: it.index });
        let failure = failures.entry((id, operation)).or_insert_with(|| Failure {
            partition: partition.map(|it| format!("{}-{}", it.topic, it.index)),
            ..Failure::default()
        });
        failure.message = one_line(&error.to_string());
        (failure.wall_ms, failure.expiry_ns) = (host().wall_ms(), now_ns + FAILING_NS);
        if let Some(repeats) = failure.log_limit.admit(now_ns)
            && let Some(others) = self.log_budget.admit(now_ns)
        {
            failure.is_logged = true;
            tracing::warn!(
                partition = failure.partition.as_deref(),
                operation = operation.name(),
                error = failure.message.as_str(),
                suppressed = repeats + others,
                "a tiered storage operation failed"
            );
        }
    }

    fn record_success(&self, id: Option<PartitionId>, operation: Operation) {
        let mut failures = self.failures.borrow_mut();
        let Some(failure) = failures.get_mut(&(id, operation)) else { return };
        failure.expiry_ns = 0;
        if std::mem::take(&mut failure.is_logged) {
            let (partition, operation) = (failure.partition.as_deref(), operation.name());
            tracing::info!(partition, operation, "a tiered storage operation succeeds again");
        }
    }
}

impl Operation {
    const ALL: [Self; 6] = [Self::Copy, Self::Delete, Self::Read, Self::Follow, Self::Backup, Self::Sweep];

    const fn name(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Delete => "delete",
            Self::Read => "read",
            Self::Follow => "follow",
            Self::Backup => "backup",
            Self::Sweep => "sweep",
        }
    }
}

/// An error may quote the store's response, which can be a whole page.
fn one_line(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

const MESSAGE_CHARS_MAX: usize = 600;
/// A failure that does not recur for this long is over, as when its consumer has given up.
const FAILING_NS: u64 = 600_000_000_000;
