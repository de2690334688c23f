//! What the quorum's driver logs: changes of the leadership, and failures that last.

use std::cell::{Cell, RefCell};

use cluster::quorum::{Leadership, Role};
use reactor::host;
use reactor::log_limit::{CauseLimit, FailureStreak};

use crate::metadata::ControllerError;

#[derive(Default)]
pub(super) struct QuorumReport {
    /// The last leadership that was logged. A follower that loses and finds its leader does not repeat it.
    logged: Cell<Option<Leadership>>,
    no_leader: FailureStreak,
    write_failures: FailureStreak,
    write_failure: RefCell<Option<ControllerError>>,
    warnings: CauseLimit,
}

const NO_LEADER: &str =
    "the metadata quorum has no leader; check that a majority of the controllers is running and reachable";

impl QuorumReport {
    pub(super) fn leadership_changed(&self, leadership: Leadership) {
        let Leadership { role, epoch, leader_id } = leadership;
        let is_settled = matches!(role, Role::Leader | Role::Follower | Role::Resigned);
        if !is_settled || self.logged.replace(Some(leadership)) == Some(leadership) {
            return tracing::debug!(?role, epoch, "changed role in the metadata quorum");
        }
        match role {
            Role::Leader => tracing::info!(epoch, "elected leader of the metadata quorum"),
            Role::Follower => {
                tracing::info!(leader = leader_id, epoch, "following the leader of the metadata quorum");
            }
            _ => tracing::info!(epoch, "resigned as leader of the metadata quorum"),
        }
    }

    /// Returns why no metadata is committed on this node at present, and logs that if it lasts.
    pub(super) fn check(&self, leadership: Leadership) -> Option<String> {
        if leadership.leader_id.is_some() {
            if let Some(lasted) = self.no_leader.succeeded(host().now_ns()) {
                tracing::info!(?lasted, "the metadata quorum has a leader again");
            }
            return self.write_failure().map(|error| format!("the metadata log cannot be written: {error}"));
        }
        if let Some(failing_for) = self.no_leader.failed(host().now_ns()) {
            tracing::warn!(?failing_for, epoch = leadership.epoch, "{NO_LEADER}");
        }
        Some(NO_LEADER.to_owned())
    }

    /// The error of the last write, if it failed.
    pub(super) fn write_failure(&self) -> Option<ControllerError> {
        self.write_failure.borrow().clone()
    }

    pub(super) fn write_failed(&self, error: ControllerError) {
        if let Some(failing_for) = self.write_failures.failed(host().now_ns()) {
            tracing::warn!(%error, ?failing_for, "failed to write the metadata log; check the space on its disk");
        }
        self.write_failure.replace(Some(error));
    }

    pub(super) fn write_succeeded(&self) {
        self.write_failure.take();
        if let Some(lasted) = self.write_failures.succeeded(host().now_ns()) {
            tracing::info!(?lasted, "the metadata log can be written again");
        }
    }

    pub(super) fn warn(&self, message: &str) {
        if let Some(suppressed) = self.warnings.admit(message.to_owned(), host().now_ns()) {
            tracing::warn!(suppressed, "{message}");
        }
    }
}
