//! Counts this core's replicas by role and health, for the metrics.

use cluster::metadata::{Image, NO_LEADER, Partition as PartitionState, Topic};

use super::Replication;
use crate::metrics::state::ReplicaCounts;
use crate::placement::PartitionId;

impl Replication {
    pub(crate) async fn count_replicas(&self) -> ReplicaCounts {
        let mut counts = ReplicaCounts::default();
        let node_id = self.context.config.node_id;
        let mut count = |topic: &Topic, it: &PartitionState| {
            let id = PartitionId { topic: topic.id, index: it.index };
            let partition = self.partitions.existing(id);
            if let Some(partition) = &partition {
                partition.measure_lags(&mut counts.lags);
            }
            let has_failed = self.partitions.log_dir_of(id, it).is_none()
                || partition.is_some_and(|partition| partition.has_failed());
            counts.offline += usize::from(has_failed);
            counts.out_of_sync +=
                usize::from(!it.isr.contains(&node_id) && !it.adding_replicas().contains(&node_id));
            if it.leader == node_id {
                self.count_leader(&mut counts, &self.context.image.borrow(), topic, it);
            } else {
                counts.followers += usize::from(it.leader != NO_LEADER);
            }
        };
        self.context.scan_own_replicas(&mut count).await;
        counts
    }

    fn count_leader(&self, counts: &mut ReplicaCounts, image: &Image, topic: &Topic, it: &PartitionState) {
        counts.leaders += 1;
        counts.non_preferred_leaders += usize::from(it.replicas.first() != Some(&it.leader));
        counts.reassigning += usize::from(it.is_being_reassigned());
        if it.isr.len() >= it.replicas.len() {
            return;
        }
        // Kafka: a reassignment does not raise the replication factor until it completes.
        let is_under_replicated = it.isr.len() + it.adding_replicas().len() < it.replicas.len();
        let isr_min = self.partitions.settings_of(image, topic.id, &topic.name).config.min_insync_replicas;
        let isr_min = usize::try_from(isr_min).unwrap_or(1).min(it.replicas.len());
        counts.under_replicated += usize::from(is_under_replicated);
        counts.under_min_isr += usize::from(it.isr.len() < isr_min);
        counts.at_min_isr += usize::from(is_under_replicated && it.isr.len() == isr_min);
    }
}
