//! Tracks and logs the partitions to which transaction markers cannot be written.

use std::cell::RefCell;
use std::collections::BTreeMap;

use reactor::host;

use cluster::transactions::DecidedTransaction;
use protocol::error_code::ErrorCode;

use crate::broker_connections::BrokerError;
use crate::partition::transactions::Marker;
use crate::placement::PartitionId;
use client::peer::PeerError;
use reactor::log_limit::{FailureStreak, LogLimit};

/// Why a transaction marker does not count as written.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum MarkerFailure {
    #[error("{}", .0.name())]
    Rejected(ErrorCode),
    #[error("{0}")]
    NoResponse(BrokerError),
}

/// One core's record of failing transaction markers.
#[derive(Default)]
pub(crate) struct MarkerHealth {
    /// Partitions whose last marker from this core's coordinators failed.
    failing: RefCell<BTreeMap<PartitionId, FailingPartition>>,
    /// Rate limited because a broker that is down fails for many partitions at once.
    failure_log: LogLimit,
    dropped_log: LogLimit,
    rejection_log: LogLimit,
}

#[derive(Default)]
struct FailingPartition {
    streak: FailureStreak,
    is_slow: bool,
    was_logged: bool,
}

impl MarkerHealth {
    /// Whether a marker for this partition is likely to occupy a connection until the deadline.
    pub(super) fn is_slow(&self, id: PartitionId) -> bool {
        self.failing.borrow().get(&id).is_some_and(|it| it.is_slow)
    }

    pub(super) fn failed(&self, id: PartitionId, topic: &str, transactional_id: &str, error: &MarkerFailure) {
        let (mut failing, now_ns) = (self.failing.borrow_mut(), host().now_ns());
        let failing = failing.entry(id).or_default();
        failing.is_slow |= matches!(
            error,
            MarkerFailure::Rejected(ErrorCode::REQUEST_TIMED_OUT)
                | MarkerFailure::NoResponse(BrokerError::Peer(PeerError::TimedOut { .. }))
        );
        if let Some(lasted) = failing.streak.failed(now_ns)
            && let Some(suppressed) = self.failure_log.admit(now_ns)
        {
            failing.was_logged = true;
            tracing::warn!(
                topic, partition = id.index, transactional_id, %error, seconds = lasted.as_secs(), suppressed,
                "failed to write a transaction marker; it is retried, and read_committed consumers wait until then"
            );
        }
    }

    pub(super) fn succeeded(&self, id: PartitionId, topic: &str) {
        if self.failing.borrow_mut().remove(&id).is_some_and(|it| it.was_logged) {
            tracing::info!(topic, partition = id.index, "transaction markers are no longer failing");
        }
    }

    pub(super) fn dropped(&self, id: PartitionId, topic: &str, ended: &DecidedTransaction) {
        self.failing.borrow_mut().remove(&id);
        if let Some(suppressed) = self.dropped_log.admit(host().now_ns()) {
            tracing::warn!(
                topic,
                partition = id.index,
                transactional_id = ended.id,
                suppressed,
                "dropped a transaction marker because the partition knows a newer epoch of the producer; check \
                 with `millstream transaction list --hanging`"
            );
        }
    }

    /// Logs that a partition of this core rejected a marker, from any coordinator.
    pub(super) fn rejected(&self, topic: &str, partition: i32, marker: &Marker, error: ErrorCode) {
        if let Some(suppressed) = self.rejection_log.admit(host().now_ns()) {
            tracing::warn!(
                topic,
                partition,
                producer_id = marker.producer.producer_id,
                producer_epoch = marker.producer.epoch,
                coordinator_epoch = marker.coordinator_epoch,
                error = error.name(),
                suppressed,
                "rejected a transaction marker"
            );
        }
    }
}
