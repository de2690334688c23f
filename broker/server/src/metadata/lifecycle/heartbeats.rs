//! Tracks the results of broker heartbeats: which failures to log, and when the broker must request to be
//! fenced.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use reactor::log_limit::{FailureStreak, LogLimit};

use crate::metrics::membership::MembershipMetrics;

#[derive(Default)]
pub(super) struct HeartbeatHealth {
    failures: FailureStreak,
    /// Why the last heartbeat failed.
    failure: RefCell<Option<String>>,
    accepted_ns: Cell<Option<u64>>,
    was_isolated: Cell<bool>,
    applied_offset: Cell<i64>,
    /// Records were applied since the last accepted heartbeat.
    has_advanced: Cell<bool>,
    /// How long the metadata has not advanced while heartbeats were accepted. Time without any controller
    /// does not count, or all brokers would fence themselves when one comes back.
    stalled_for: Cell<Duration>,
    /// How long an operation on the metadata log has been waiting for its disk.
    disk_stall: Cell<Duration>,
    stall_log_limit: LogLimit,
    /// The fencing state in the metadata; `None` until this run is first unfenced.
    is_fenced: Cell<Option<bool>>,
    fence_log_limit: LogLimit,
    has_logged_fence: Cell<bool>,
}

impl HeartbeatHealth {
    /// Records a failed heartbeat. Returns whether the failures have lasted longer than an election.
    pub(super) fn failed(&self, cause: String, metrics: &MembershipMetrics, now_ns: u64) -> bool {
        metrics.heartbeat_failures.add(1);
        match self.failures.failed(now_ns) {
            Some(failing_for) => {
                tracing::warn!(cause, ?failing_for, "heartbeats to the controller fail; retrying")
            }
            None => tracing::debug!(cause, "a heartbeat failed"),
        }
        self.failure.replace(Some(cause));
        self.failures.is_lasting()
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    /// Records a heartbeat that was accepted `pause` after the previous one. `is_delayed` means that there
    /// may be newer metadata.
    pub(super) fn succeeded(&self, applied_offset: i64, is_delayed: bool, pause: Duration, now_ns: u64) {
        self.failure.take();
        self.accepted_ns.set(Some(now_ns));
        if let Some(lasted) = self.failures.succeeded(now_ns) {
            tracing::info!(?lasted, "heartbeats to the controller work again");
        }
        let has_same_offset = self.applied_offset.replace(applied_offset) == applied_offset;
        let is_stalled = !self.has_advanced.take() && has_same_offset && is_delayed;
        self.stalled_for.set(if is_stalled { self.stalled_for.get() + pause } else { Duration::ZERO });
    }

    /// Records a step of an update, whose offset counts as applied only at its end.
    pub(super) fn record_progress(&self) {
        self.has_advanced.set(true);
    }

    pub(super) fn check_contact(&self, session_timeout: Duration, now_ns: u64) -> Option<bool> {
        let has_expired =
            self.accepted_ns.get().is_some_and(|it| Duration::from_nanos(now_ns - it) > session_timeout);
        let is_isolated = has_expired && self.failure.borrow().is_some();
        (self.was_isolated.replace(is_isolated) || is_isolated).then_some(is_isolated)
    }

    pub(super) fn record_disk_stall(&self, duration: Duration) {
        self.disk_stall.set(duration);
    }

    /// For how long the metadata has not advanced although it should have.
    pub(super) fn stalled_for(&self) -> Duration {
        self.stalled_for.get().max(self.disk_stall.get())
    }

    /// Whether to request fencing. A broker with stale metadata serves stale leaders and ACLs, so it must not
    /// count as live.
    pub(super) fn wants_fence(
        &self,
        staleness: Option<&str>,
        session_timeout: Duration,
        now_ns: u64,
    ) -> bool {
        let hangs =
            (self.disk_stall.get() >= session_timeout).then_some("the disk of the metadata log hangs");
        let Some(cause) = hangs.or(staleness.filter(|_| self.stalled_for.get() >= session_timeout)) else {
            return false;
        };
        if self.stall_log_limit.admit(now_ns).is_some() {
            let stalled_for = self.stalled_for();
            tracing::warn!(
                cause,
                ?stalled_for,
                "cannot follow the cluster's metadata; requesting to be fenced"
            );
        }
        true
    }

    /// Whether the applied metadata shows this run as unfenced.
    pub(super) fn appears_unfenced(&self) -> bool {
        self.is_fenced.get() == Some(false)
    }

    /// Records the fencing state that the metadata shows while this broker wants to serve. Returns whether
    /// the broker has just been fenced.
    pub(super) fn record_fenced(&self, is_fenced: bool, metrics: &MembershipMetrics, now_ns: u64) -> bool {
        let before = self.is_fenced.get();
        if before == Some(is_fenced) || (before.is_none() && is_fenced) {
            return false;
        }
        self.is_fenced.set(Some(is_fenced));
        metrics.is_fenced.set(is_fenced);
        if !is_fenced {
            if self.has_logged_fence.take() {
                tracing::info!("this broker is unfenced again");
            }
            return false;
        }
        metrics.fencings.add(1);
        if let Some(suppressed) = self.fence_log_limit.admit(now_ns) {
            self.has_logged_fence.set(true);
            tracing::warn!(
                suppressed,
                "the controller has fenced this broker: it missed heartbeats for broker.session.timeout.ms, did \
                 not answer other nodes, or could not follow the metadata. Other brokers lead its partitions"
            );
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn fencing_is_requested_after_metadata_stalls_for_a_session_timeout() {
        let health = HeartbeatHealth::default();
        let wants_fence = |staleness| health.wants_fence(staleness, 3 * SECOND, 0);
        for offset in 1..10 {
            health.succeeded(offset, true, SECOND, 0);
        }
        assert!(!wants_fence(Some("behind")), "the broker is slow but makes progress");
        (0..2).for_each(|_| health.succeeded(9, true, SECOND, 0));
        (0..60).for_each(|_| _ = health.failed("no controller".to_owned(), &MembershipMetrics::default(), 0));
        assert!(!wants_fence(Some("behind")), "an outage of the controllers does not count");
        health.succeeded(9, true, SECOND, 0);
        assert!(wants_fence(Some("behind")));
        assert!(!wants_fence(None), "the broker has caught up since");
    }
}
