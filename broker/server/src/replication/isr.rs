//! Proposes ISR changes for the partitions that this broker leads.

use std::rc::Rc;

use cluster::health::thresholds::REPLICA_TICK;
use cluster::metadata::MetadataRecord;
use cluster::replication::IsrProposal;
use reactor::{budget, host};
use storage::disk::Class;

use super::Replication;
use crate::partition::Partition;
use crate::placement::PartitionId;
use crate::workload::ENTRIES_PER_CHECK;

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

    /// Proposes to remove replicas that hold writes up, for as long as any partition awaits a replica.
    pub(super) async fn judge_replicas(self: Rc<Self>) {
        while !self.context.is_closing() {
            host().sleep(REPLICA_TICK).await;
            let Some((now_us, awaited)) = self.timing.tick() else { return };
            for ids in awaited.chunks(ENTRIES_PER_CHECK) {
                budget::yield_if_spent().await;
                for partition in ids.iter().filter_map(|id| self.partitions.existing(*id)) {
                    let Some(proposal) = partition.judge_replicas(&self.timing, now_us) else { continue };
                    if proposal.isr.iter().any(|(id, _)| *id == self.context.config.node_id) {
                        self.send_isr_proposal(partition, proposal);
                    } else {
                        self.step_down(partition, proposal);
                    }
                }
            }
        }
    }

    /// Call before the record's partition is updated.
    pub(super) fn update_timing_for_record(&self, record: &MetadataRecord) {
        // A leader whose disk is full or has failed leaves by a change of its directory.
        if let MetadataRecord::PartitionChange(it) = record
            && it.leader == self.context.config.node_id
            && let (Some(isr), None, None) = (&it.isr, &it.replicas, &it.directories)
            && let Some(partition) =
                self.partitions.existing(PartitionId { topic: it.topic_id, index: it.partition_id })
            && self.is_started.get()
        {
            partition.suspect_former_leader(&self.timing, isr);
        }
    }

    /// Proposes to remove followers from the ISR that have lagged for too long. Idle partitions are
    /// skipped, because a core may have tens of thousands.
    pub(crate) async fn shrink_isrs(&self) {
        self.timing.refresh();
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
