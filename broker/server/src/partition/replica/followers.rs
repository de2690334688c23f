//! A leader's record of its followers' progress, and the ISR changes that follow from it.

use cluster::data_dirs::member::is_suspended;
use cluster::replication::{FollowerFetch, IsrProposal, ProposalOutcome};
use protocol::error_code::ErrorCode;
use reactor::timeout::now_ms;
use storage::log::Log;

use super::{ReplicationState, Role};
use crate::metrics::state::ReplicaLags;
use crate::partition::Partition;

impl Partition {
    /// Records a follower's fetch. Returns an ISR expansion to propose if the follower has caught up.
    pub(crate) fn update_follower_progress(
        &self,
        log: &Log,
        fetched: FollowerFetch,
        sent_offset: i64,
    ) -> Result<Option<IsrProposal>, ErrorCode> {
        let Some(replica) = self.replica.borrow().clone() else {
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        };
        // Kafka: the fetch was sent before that broker restarted.
        let epoch = replica.image.borrow().brokers.get(&fetched.replica_id).map_or(-1, |it| it.epoch);
        if (0..epoch).contains(&fetched.broker_epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let proposal = {
            let mut role = replica.role.borrow_mut();
            let Role::Leader(Some(leadership)) = &mut *role else {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            };
            if !leadership.has_fetched(fetched.replica_id) {
                self.record_follower_start(fetched.replica_id);
            }
            let now_ms = now_ms();
            // Kafka: a broker that is not a replica gets UNKNOWN_LEADER_EPOCH.
            if !leadership.fetched(fetched, sent_offset, log.acknowledged_offset(), now_ms) {
                return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
            }
            // A follower whose disk is full joins only if it has nothing left to write.
            let (may_join, has_all) = (replica.may_join(), fetched.offset >= log.end_offset());
            // A follower that missed a DeleteRecords must not join: as leader it would serve the deleted
            // records.
            let has_start = !(0..log.saved_start_offset()).contains(&fetched.log_start_offset);
            let is_welcome = has_start
                && !leadership.isr().contains(&fetched.replica_id)
                && !leadership.has_backlog(fetched.replica_id, self.limits_of(&replica), now_ms)
                && !self.is_held_out(&replica, leadership, fetched.replica_id);
            let may_join = |id, epoch| {
                is_welcome && may_join(id, epoch) && (has_all || !self.is_suspended_on(&replica, id))
            };
            leadership.expand(fetched.replica_id, replica.high_watermark.get(), may_join)
        };
        self.progress().record_follower(fetched.replica_id, fetched.offset, replica.high_watermark.get());
        self.advance_high_watermark();
        Ok(proposal)
    }

    /// Credits a follower as caught up until `fetched_ms`, for the session fetches that skipped this
    /// partition.
    pub(in crate::partition) fn credit_idle_follower(&self, fetched: FollowerFetch, fetched_ms: i64) {
        if let Some(replica) = &*self.replica.borrow()
            && let Role::Leader(Some(leadership)) = &mut *replica.role.borrow_mut()
        {
            leadership.record_idle_fetch(fetched, fetched_ms);
        }
    }

    /// Includes the lags of a leader's followers, or a follower's own.
    pub(crate) fn measure_lags(&self, lags: &mut ReplicaLags) {
        let (Some(replica), Some(log)) = (self.replica.borrow().clone(), self.log()) else { return };
        match &*replica.role.borrow() {
            Role::Leader(Some(leadership)) => {
                for (id, lag) in leadership.lags(log.acknowledged_offset(), now_ms()) {
                    lags.include_follower(id, lag);
                }
            }
            Role::Leader(None) => {}
            Role::Follower { leader_high_watermark } => {
                lags.include_own(
                    leader_high_watermark.saturating_sub(log.end_offset()).max(0).unsigned_abs(),
                );
            }
        }
    }

    /// Whether this replica has no records that a successor could lack, or that still await their acknowledgement.
    pub(crate) fn has_isr_caught_up(&self) -> bool {
        let (Some(replica), Some(log)) = (self.replica.borrow().clone(), self.log()) else { return true };
        let Role::Leader(Some(leadership)) = &*replica.role.borrow() else { return true };
        let end_offset = log.end_offset();
        self.high_watermark(&log) == end_offset
            || log.acknowledged_offset() == end_offset && leadership.has_isr_reached(end_offset)
    }

    /// Whether a follower is in the ISR and no ISR change is pending.
    pub(crate) fn is_settled_in_isr(&self, replica_id: i32) -> bool {
        let Some(replica) = &*self.replica.borrow() else { return false };
        matches!(&*replica.role.borrow(), Role::Leader(Some(it))
            if it.proposed().is_none() && it.isr().contains(&replica_id))
    }

    /// Whether a follower is outside the ISR for good, because its broker is shutting down.
    pub(crate) fn has_left_isr(&self, fetched: &FollowerFetch) -> bool {
        let Some(replica) = &*self.replica.borrow() else { return false };
        let image = replica.image.borrow();
        let broker = image.brokers.get(&fetched.replica_id);
        broker.is_some_and(|it| it.epoch == fetched.broker_epoch && it.is_in_controlled_shutdown)
            && !replica.isr.borrow().contains(&fetched.replica_id)
    }

    /// Whether a broker has reported that the disk with its replica is full.
    pub(super) fn is_suspended_on(&self, replica: &ReplicationState, broker_id: i32) -> bool {
        let image = replica.image.borrow();
        let metadata = || image.topics.by_id(self.dir.topic_id)?.partition(self.dir.partition);
        metadata().is_some_and(|metadata| is_suspended(&image, metadata, broker_id))
    }

    /// Whether an ISR follower can serve a consumer at `offset`.
    pub(crate) fn has_follower_at(&self, replica_id: i32, offset: i64) -> bool {
        let Some(replica) = self.replica.borrow().clone() else { return false };
        let role = replica.role.borrow();
        matches!(&*role, Role::Leader(Some(leadership)) if leadership.isr_member_can_serve(replica_id, offset))
    }

    /// Returns an ISR shrink to propose if followers have lagged for too long.
    pub(crate) fn maybe_shrink_isr(&self) -> Option<IsrProposal> {
        let (replica, log) = (self.replica.borrow().clone()?, self.log()?);
        // Order: first credit the followers that were idle until the log grew.
        self.notify_offsets();
        let mut role = replica.role.borrow_mut();
        let Role::Leader(Some(leadership)) = &mut *role else { return None };
        let proposal = leadership.shrink(log.acknowledged_offset(), self.limits_of(&replica), now_ms())?;
        replica.timing.clear_cause();
        Some(proposal)
    }

    /// Whether time alone changes nothing: no ISR member can start to lag, the high watermark waits for
    /// nobody, and a follower has no log start offset left to save and report.
    pub(crate) fn is_replication_idle(&self) -> bool {
        let (Some(replica), Some(log)) = (self.replica.borrow().clone(), self.log()) else { return true };
        let end = log.acknowledged_offset();
        match &*replica.role.borrow() {
            Role::Leader(Some(leadership)) => {
                let has_all =
                    |id: &i32| !leadership.has_replica(*id) || leadership.isr_member_has_reached(*id, end);
                replica.high_watermark.get() >= end && leadership.isr().iter().all(has_all)
            }
            Role::Leader(None) => true,
            Role::Follower { .. } => {
                !self.history.is_truncating() && log.saved_start_offset() >= log.start_offset()
            }
        }
    }

    /// Whether the partition is still in the state for which the proposal was made.
    pub(crate) fn is_proposing(&self, proposal: &IsrProposal) -> bool {
        let Some(replica) = &*self.replica.borrow() else { return false };
        matches!(&*replica.role.borrow(), Role::Leader(Some(it))
            if (it.leader_epoch, it.partition_epoch) == (proposal.leader_epoch, proposal.partition_epoch))
    }

    /// Applies the controller's response to a proposed ISR change.
    pub(crate) fn complete_isr_change(&self, proposal: &IsrProposal, verdict: ProposalOutcome) {
        let Some(replica) = self.replica.borrow().clone() else { return };
        let (proposed, before) = (replica.proposed_isr(), replica.isr.borrow().clone());
        if let Role::Leader(Some(leadership)) = &mut *replica.role.borrow_mut() {
            leadership.complete_proposal(proposal, verdict);
        }
        self.record_isr(&replica, &before, proposed.as_deref());
        self.advance_high_watermark();
    }
}
