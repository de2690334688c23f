//! Makes this core's replicas leaders or followers according to the metadata.

use std::rc::Rc;

use cluster::groups::Groups;
use cluster::metadata::{MetadataRecord, NO_LEADER};
use cluster::transactions::Transactions;

use super::{PartitionId, Shard};
use crate::config::groups::OFFSETS_TOPIC;
use crate::config::transactions::TRANSACTIONS_TOPIC;
use crate::metrics::state::ReplicaCounts;
use crate::partition::Partition;

impl Shard {
    /// Starts replication once the logs are available: every replica of this core becomes a leader or a
    /// follower.
    pub(crate) fn start_replication(self: &Rc<Self>) {
        self.is_replication_started.set(true);
        for id in self.own_replicas() {
            self.update_replica_role(id);
        }
    }

    /// Returns this broker's replicas that this core owns.
    pub(super) fn own_replicas(&self) -> Vec<PartitionId> {
        let image = self.image.borrow();
        let ids = image.topics.iter().flat_map(|topic| {
            let replicas = topic.partitions().iter().filter(|it| it.replicas.contains(&self.config.node_id));
            replicas.map(|it| PartitionId { topic: topic.id, index: it.index })
        });
        ids.filter(|id| self.owner(*id) == self.core).collect()
    }

    pub(crate) fn has_replica(&self, id: PartitionId) -> bool {
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic).and_then(|topic| topic.partition(id.index));
        partition.is_some_and(|it| it.replicas.contains(&self.config.node_id))
    }

    /// Updates the partition that a newly applied metadata record affects.
    pub(super) fn update_replica_for_record(self: &Rc<Self>, record: &MetadataRecord) {
        let id = match record {
            MetadataRecord::PartitionChange(it) => PartitionId { topic: it.topic_id, index: it.partition_id },
            MetadataRecord::Partition(it) if self.config.membership.is_some() => {
                PartitionId { topic: it.topic_id, index: it.partition_id }
            }
            // Kafka: a broker is fenced after it has left the ISR, and until then the high watermark waits
            // for it.
            MetadataRecord::BrokerRegistrationChange(_) if self.is_replication_started.get() => {
                return self.shrink_isrs();
            }
            _ => return,
        };
        if self.owner(id) != self.core {
            return;
        }
        if self.config.membership.is_some() {
            if self.is_replication_started.get() {
                self.update_replica_role(id);
            }
            return;
        }
        // On a single node, only update the leader epoch of a partition that is already in use.
        let partition = self.partitions.borrow().get(&id).cloned();
        if let Some((partition, partition_state)) = partition.zip(self.partition_state(id)) {
            partition.leader_epoch.set(partition_state.leader_epoch);
        }
    }

    fn update_replica_role(self: &Rc<Self>, id: PartitionId) {
        let node_id = self.config.node_id;
        let Some(partition_state) = self.partition_state(id).filter(|it| it.replicas.contains(&node_id))
        else {
            return;
        };
        self.place_new_replica(id, &partition_state);
        self.check_assignment(id);
        let is_leader = partition_state.leader == node_id;
        if is_leader {
            self.warn_if_share_state(id);
        }
        let existing = self.partitions.borrow().get(&id).cloned();
        let partition = match existing {
            Some(partition) => {
                if partition.leader_epoch.get() != partition_state.leader_epoch {
                    self.txn_verifier.record_leader_change(id);
                    self.update_coordinator(id, false);
                }
                partition.apply_metadata(
                    &partition_state,
                    node_id,
                    &self.image,
                    self.config.replication.lag_max_ms,
                );
                partition
            }
            // A partition that this broker leads is created on first use.
            None if is_leader && !self.is_coordinator_partition(id) => return,
            None => {
                // This fails if the partition's log directory has failed or is gone.
                let Ok(partition) = self.partition(id) else { return };
                partition
            }
        };
        self.finish_repair(id, &partition, &partition_state);
        let leader = (!is_leader && partition_state.leader != NO_LEADER).then_some(partition_state.leader);
        self.set_fetch_leader(id, &partition, leader);
        self.update_coordinator(id, is_leader);
    }

    /// Detaches the replica of this core, opened or not, that a record reassigns away from this broker. Call
    /// before the record is applied, while the image still has the replica's directory.
    pub(super) fn detach_reassigned(self: &Rc<Self>, record: &MetadataRecord) -> Option<Rc<Partition>> {
        let (topic, index, replicas) = match record {
            MetadataRecord::PartitionChange(it) => (it.topic_id, it.partition_id, it.replicas.as_ref()?),
            MetadataRecord::Partition(it) => (it.topic_id, it.partition_id, &it.replicas),
            _ => return None,
        };
        let id = PartitionId { topic, index };
        let is_kept = self.config.membership.is_none() || replicas.contains(&self.config.node_id);
        if is_kept || self.owner(id) != self.core || !self.has_replica(id) {
            return None;
        }
        let (dir, partition) = (self.log_identity(id)?, self.detach_partition(id));
        tracing::info!(partition = %dir, "partition was moved to other brokers; deleting the local replica");
        self.update_coordinator(id, false);
        self.log_dirs.iter().for_each(|log_dir| log_dir.discard(&dir));
        partition
    }

    /// Counts this core's replicas.
    pub(super) fn count_replicas(&self) -> ReplicaCounts {
        let mut counts = ReplicaCounts::default();
        let (image, node_id) = (self.image.borrow(), self.config.node_id);
        for topic in image.topics.iter() {
            for it in topic.partitions() {
                let id = PartitionId { topic: topic.id, index: it.index };
                if self.owner(id) != self.core {
                    continue;
                }
                if it.leader != node_id {
                    counts.followers += usize::from(it.leader != NO_LEADER && it.replicas.contains(&node_id));
                    continue;
                }
                counts.leaders += 1;
                if it.isr.len() < it.replicas.len() {
                    counts.under_replicated += 1;
                    let isr_min = self.settings_of(&image, topic.id, &topic.name).config.min_insync_replicas;
                    let isr_min = usize::try_from(isr_min).unwrap_or(1).min(it.replicas.len());
                    counts.under_min_isr += usize::from(it.isr.len() < isr_min);
                }
            }
        }
        counts
    }

    /// The controller id to report to clients. Kafka: with dedicated controllers this is any broker, which
    /// forwards requests to them.
    pub(crate) fn advertised_controller_id(&self) -> i32 {
        let node_id = self.config.node_id;
        if self.config.membership.is_none() {
            return node_id;
        }
        let image = self.image.borrow();
        let is_unfenced = |id: &i32| image.brokers.get(id).is_some_and(|broker| !broker.is_fenced);
        Some(node_id)
            .filter(is_unfenced)
            .or_else(|| image.brokers.keys().copied().find(is_unfenced))
            .unwrap_or(NO_LEADER)
    }

    /// Returns the preferred read replica for a consumer in `rack`: another broker of the ISR in that rack.
    /// `None` if this broker is in the rack itself or is not the leader.
    pub(crate) fn preferred_read_replica(&self, id: PartitionId, rack: &str) -> Option<i32> {
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic)?.partition(id.index)?;
        let is_in_rack = |id: &i32| {
            image
                .brokers
                .get(id)
                .is_some_and(|broker| !broker.is_fenced && broker.rack.as_deref() == Some(rack))
        };
        if partition.leader != self.config.node_id || is_in_rack(&partition.leader) {
            return None;
        }
        partition.isr.iter().copied().find(is_in_rack)
    }

    fn is_coordinator_partition(&self, id: PartitionId) -> bool {
        let image = self.image.borrow();
        let topic = image.topics.by_id(id.topic);
        topic.is_some_and(|topic| [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name))
    }

    /// Loads or unloads the group or transaction coordinator of a partition, which runs on the partition's
    /// leader.
    pub(super) fn update_coordinator(self: &Rc<Self>, id: PartitionId, is_leader: bool) {
        if !self.is_coordinator_partition(id) {
            return;
        }
        let is_groups = {
            let image = self.image.borrow();
            image.topics.by_id(id.topic).is_some_and(|topic| &*topic.name == OFFSETS_TOPIC)
        };
        match (is_leader, is_groups) {
            (false, true) => self.groups.unload(|other| other == id),
            (false, false) => self.transactions.unload(|other| other == id),
            // Order: load before the first request, because the coordinator's state must expire on time.
            (true, true) => drop(self.coordinator::<Groups>(id)),
            (true, false) => drop(self.coordinator::<Transactions>(id)),
        }
    }
}
