//! Proposes ISR changes for the partitions that this broker leads.

use std::rc::Rc;

use cluster::replication::IsrProposal;
use reactor::host;
use storage::disk::Class;

use super::Replication;
use crate::partition::Partition;

impl Replication {
    /// Sends an ISR change to the controller and passes the outcome to the partition.
    pub(super) fn send_isr_proposal(&self, partition: Rc<Partition>, proposal: IsrProposal) {
        let id = partition.id();
        tracing::debug!(partition = %partition.dir(), isr = ?proposal.isr, "proposing an ISR change");
        let deciding = self.controller.alter_partition(id, proposal.clone());
        let guard = partition.stay();
        let concluding = async move {
            partition.complete_isr_change(&proposal, deciding.await);
            drop(guard);
        };
        host().spawn(Class::Append, Box::pin(concluding));
    }

    /// Proposes to remove followers from the ISR that have lagged for too long. Idle partitions are
    /// skipped, because a core may have tens of thousands.
    pub(crate) async fn shrink_isrs(&self) {
        let mut awaiting_repair = 0;
        let mut check = |partition: &Rc<Partition>| {
            awaiting_repair += usize::from(partition.history.is_awaiting_repair());
            if partition.subscribers.needs_replication_check() {
                self.check_replication(partition);
            }
        };
        self.partitions.scan(&mut check).await;
        self.check_follower_health(awaiting_repair).await;
    }

    fn check_replication(&self, partition: &Rc<Partition>) {
        // A follower that held back the high watermark because it was about to join the ISR may be gone by
        // now.
        partition.advance_high_watermark();
        if let Some(proposal) = partition.maybe_shrink_isr() {
            self.send_isr_proposal(partition.clone(), proposal);
        }
        self.mark_unreported(partition.id());
        partition.subscribers.record_replication_check(partition.is_replication_idle());
    }
}
