//! Holds back the acknowledgement of records with acks=1 while their leader may have been replaced, because
//! its [`LeaderLease`] has lapsed.

use std::rc::Rc;

use cluster::health::LeaderLease;
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::with_timeout;

use super::{ReplicationState, Role};
use crate::partition::Partition;

impl Partition {
    /// Call after an append with acks=1.
    #[inline]
    pub(in crate::partition) fn record_acks_1(&self, next_offset: i64, now_ns: u64) {
        if !self.is_sole_replica() {
            let cluster = self.log_dir.borrow().cluster();
            cluster.record_acks_1(self.dir.topic_id);
            if !cluster.leader_lease().covers(now_ns, now_ns) {
                return;
            }
        }
        self.follower.record_acks_1(next_offset);
    }

    /// Whether this leader has acknowledged records that a successor could lack. Without the lease, that ends
    /// although writes continue.
    pub(crate) fn has_unreplicated_acks(&self) -> bool {
        let (Some(replica), Some(log)) = (&*self.replica.borrow(), self.log()) else { return false };
        let Role::Leader(Some(leadership)) = &*replica.role.borrow() else { return false };
        let acknowledged = self.follower.acks_1_end().min(log.end_offset());
        replica.high_watermark.get() < acknowledged && !leadership.has_isr_reached(acknowledged)
    }

    /// Whether no pause can have cost this broker the leadership that it assumed to have at `start_ns`.
    pub(in crate::partition) fn has_lease_since(&self, start_ns: u64) -> bool {
        self.is_sole_replica()
            || self.log_dir.borrow().cluster().leader_lease().covers(start_ns, host().now_ns())
    }

    /// Waits until this broker is known to lead still, or until any successor would have the records below
    /// `next_offset`, which were appended in `leader_epoch`.
    pub(in crate::partition) async fn confirm_append(
        self: Rc<Self>,
        leader_epoch: i32,
        next_offset: i64,
    ) -> Result<(), ErrorCode> {
        let Some(replica) = self.replica.borrow().clone() else { return Ok(()) };
        let mut replicated = replica.waiters.wait(next_offset);
        while !self.is_confirmed(&replica, leader_epoch, next_offset)? {
            // The high watermark usually comes first, but stands still below `min.insync.replicas`.
            if let Some(outcome) = with_timeout(LeaderLease::TICK, &mut replicated).await {
                return outcome;
            }
        }
        Ok(())
    }

    fn is_confirmed(
        &self,
        replica: &ReplicationState,
        leader_epoch: i32,
        next_offset: i64,
    ) -> Result<bool, ErrorCode> {
        // The image is current even if the partition has left this core.
        let image = replica.image.borrow();
        let metadata = image.topics.by_id(self.dir.topic_id).and_then(|it| it.partition(self.dir.partition));
        let metadata = match metadata {
            Some(it) if it.leader_epoch <= leader_epoch && !replica.is_abandoned.get() => it,
            _ => return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        };
        if replica.high_watermark.get() >= next_offset {
            return Ok(true);
        }
        if self.has_lease_since(host().now_ns()) {
            self.follower.record_acks_1(next_offset);
            return Ok(true);
        }
        let Role::Leader(Some(leadership)) = &*replica.role.borrow() else { return Ok(false) };
        let is_active = |id: &i32| image.brokers.get(id).is_some_and(|it| it.is_active());
        let has_eligible_successor = leadership.isr().len() == 1 && metadata.elr().iter().any(is_active);
        let mut members = leadership.isr().iter().chain(leadership.proposed().unwrap_or_default());
        let has_records =
            |id: &i32| *id == metadata.leader || leadership.isr_member_has_reached(*id, next_offset);
        Ok(!has_eligible_successor && members.all(has_records))
    }
}
