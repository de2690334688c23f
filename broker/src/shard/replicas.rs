//! Makes this core's replicas leaders or followers according to the metadata.

use std::rc::Rc;

use cluster::groups::Groups;
use cluster::metadata::{MetadataRecord, NO_LEADER};
use cluster::transactions::Transactions;

use super::{PartitionId, Shard};
use crate::config::groups::OFFSETS_TOPIC;
use crate::config::transactions::TRANSACTIONS_TOPIC;
use crate::partition::Partition;

/// Counts of this broker's replicas by role and health.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaCounts {
    pub(super) led: usize,
    pub(super) followed: usize,
    pub(super) under_replicated: usize,
    pub(super) under_min_isr: usize,
}

impl Shard {
    /// Starts replication once the logs are available: every replica of this core becomes a leader or a
    /// follower.
    pub(crate) fn begin_replicas(self: &Rc<Self>) {
        self.has_replicas.set(true);
        for id in self.own_replicas() {
            self.follow_partition(id);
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
    pub(super) fn follow_record(self: &Rc<Self>, record: &MetadataRecord) {
        let id = match record {
            MetadataRecord::PartitionChange(it) => PartitionId { topic: it.topic_id, index: it.partition_id },
            MetadataRecord::Partition(it) if self.config.membership.is_some() => {
                PartitionId { topic: it.topic_id, index: it.partition_id }
            }
            // Kafka: a broker is fenced after it has left the ISR, and until then the high watermark waits
            // for it.
            MetadataRecord::BrokerRegistrationChange(_) if self.has_replicas.get() => {
                return self.shrink_isrs();
            }
            _ => return,
        };
        if self.owner(id) != self.core {
            return;
        }
        if self.config.membership.is_some() {
            if self.has_replicas.get() {
                self.follow_partition(id);
            }
            return;
        }
        // On a single node, only update the leader epoch of a partition that is already in use.
        let partition = self.partitions.borrow().get(&id).cloned();
        if let Some((partition, registered)) = partition.zip(self.registered(id)) {
            partition.leader_epoch.set(registered.leader_epoch);
        }
    }

    fn follow_partition(self: &Rc<Self>, id: PartitionId) {
        let node_id = self.config.node_id;
        let Some(registered) = self.registered(id).filter(|it| it.replicas.contains(&node_id)) else {
            return;
        };
        self.place_new_replica(id, &registered);
        self.review_assignment(id);
        let is_led = registered.leader == node_id;
        if is_led {
            self.warn_if_share_state(id);
        }
        let known = self.partitions.borrow().get(&id).cloned();
        let partition = match known {
            Some(partition) => {
                if partition.leader_epoch.get() != registered.leader_epoch {
                    self.verifying.note_new_leader(id);
                    self.follow_coordinator(id, false);
                }
                partition.follow(&registered, node_id, &self.image, self.config.replication.lag_max_ms);
                partition
            }
            // A partition that this broker leads is created on first use.
            None if is_led && !self.is_coordinated(id) => return,
            None => {
                // This fails if the partition's log directory has failed or is gone.
                let Ok(partition) = self.partition(id) else { return };
                partition
            }
        };
        self.end_repair(id, &partition, &registered);
        let leader = (!is_led && registered.leader != NO_LEADER).then_some(registered.leader);
        self.follow_leader(id, &partition, leader);
        self.follow_coordinator(id, is_led);
    }

    /// Detaches the replica of this core, opened or not, that a record reassigns away from this broker. Call
    /// before the record is applied, while the image still has the replica's directory.
    pub(super) fn take_out_reassigned(self: &Rc<Self>, record: &MetadataRecord) -> Option<Rc<Partition>> {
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
        let (dir, partition) = (self.log_dir(id)?, self.take_out_one(id));
        tracing::info!(partition = %dir, "partition was moved to other brokers; deleting the local replica");
        self.follow_coordinator(id, false);
        self.homes.iter().for_each(|home| home.discard(&dir));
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
                    counts.followed += usize::from(it.leader != NO_LEADER && it.replicas.contains(&node_id));
                    continue;
                }
                counts.led += 1;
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
    pub(crate) fn told_controller(&self) -> i32 {
        let node_id = self.config.node_id;
        if self.config.membership.is_none() {
            return node_id;
        }
        let image = self.image.borrow();
        let is_there = |id: &i32| image.brokers.get(id).is_some_and(|broker| !broker.is_fenced);
        Some(node_id)
            .filter(is_there)
            .or_else(|| image.brokers.keys().copied().find(is_there))
            .unwrap_or(NO_LEADER)
    }

    /// Returns the preferred read replica for a consumer in `rack`: another broker of the ISR in that rack.
    /// `None` if this broker is in the rack itself or is not the leader.
    pub(crate) fn nearer(&self, id: PartitionId, rack: &str) -> Option<i32> {
        let image = self.image.borrow();
        let partition = image.topics.by_id(id.topic)?.partition(id.index)?;
        let is_near = |id: &i32| {
            image
                .brokers
                .get(id)
                .is_some_and(|broker| !broker.is_fenced && broker.rack.as_deref() == Some(rack))
        };
        if partition.leader != self.config.node_id || is_near(&partition.leader) {
            return None;
        }
        partition.isr.iter().copied().find(is_near)
    }

    fn is_coordinated(&self, id: PartitionId) -> bool {
        let image = self.image.borrow();
        let topic = image.topics.by_id(id.topic);
        topic.is_some_and(|topic| [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name))
    }

    /// Loads or unloads the group or transaction coordinator of a partition, which runs on the partition's
    /// leader.
    pub(super) fn follow_coordinator(self: &Rc<Self>, id: PartitionId, is_led: bool) {
        if !self.is_coordinated(id) {
            return;
        }
        let is_groups = {
            let image = self.image.borrow();
            image.topics.by_id(id.topic).is_some_and(|topic| &*topic.name == OFFSETS_TOPIC)
        };
        match (is_led, is_groups) {
            (false, true) => self.groups.forget(|of| of == id),
            (false, false) => self.transactions.forget(|of| of == id),
            // Order: load before the first request, because the coordinator's state must expire on time.
            (true, true) => drop(self.coordinator::<Groups>(id)),
            (true, false) => drop(self.coordinator::<Transactions>(id)),
        }
    }
}
