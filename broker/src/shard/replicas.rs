//! Which partitions this core leads and which it follows, as the metadata has it.

use std::rc::Rc;
use std::time::Duration;

use cluster::data_dirs::Assignment;
use cluster::groups::Groups;
use cluster::metadata::topics::directory;
use cluster::metadata::{MetadataRecord, NO_LEADER};
use cluster::transactions::Transactions;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;

use super::{PartitionId, Shard};
use crate::config::groups::OFFSETS_TOPIC;
use crate::config::transactions::TRANSACTIONS_TOPIC;
use crate::promise::Promised;

/// How partitions stand that this broker has.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicaCounts {
    pub(super) led: usize,
    pub(super) followed: usize,
    pub(super) under_replicated: usize,
    pub(super) under_min_isr: usize,
}

/// What is created together is told together.
const TOGETHER: Duration = Duration::from_millis(50);

impl Shard {
    /// The logs are there: this core takes up what it leads and follows.
    pub(crate) fn begin_replicas(self: &Rc<Self>) {
        self.has_replicas.set(true);
        let ids: Vec<PartitionId> = {
            let image = self.image.borrow();
            let ids = image.topics.iter().flat_map(|topic| {
                topic.partitions().iter().map(|it| PartitionId { topic: topic.id, index: it.index })
            });
            ids.filter(|id| self.owner(*id) == self.core).collect()
        };
        for id in ids {
            self.follow_partition(id);
        }
    }

    /// What a record that was just applied means for a partition here. Some: a folder is on its way out.
    pub(super) fn follow_record(self: &Rc<Self>, record: &MetadataRecord) -> Option<Promised<()>> {
        let id = match record {
            MetadataRecord::PartitionChange(it) => PartitionId { topic: it.topic_id, index: it.partition_id },
            MetadataRecord::Partition(it) if self.config.membership.is_some() => {
                PartitionId { topic: it.topic_id, index: it.partition_id }
            }
            // Kafka: a broker is fenced after it has left the replicas in sync, and until then it is waited for.
            MetadataRecord::BrokerRegistrationChange(_) if self.has_replicas.get() => {
                self.shrink_isrs();
                return None;
            }
            _ => return None,
        };
        if self.owner(id) != self.core {
            return None;
        }
        if self.config.membership.is_some() {
            return if self.has_replicas.get() { self.follow_partition(id) } else { None };
        }
        // A partition that was asked for already has the epoch that the image says.
        let partition = self.partitions.borrow().get(&id).cloned()?;
        let image = self.image.borrow();
        let registered = image.topics.by_id(id.topic)?.partition(id.index)?;
        partition.leader_epoch.set(registered.leader_epoch);
        None
    }

    fn follow_partition(self: &Rc<Self>, id: PartitionId) -> Option<Promised<()>> {
        let node_id = self.config.node_id;
        let registered = self.registered(id)?;
        if !registered.replicas.contains(&node_id) {
            return self.drop_replica(id);
        }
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
            // One that is led is made when somebody first asks for it.
            None if is_led
                && !self.is_coordinated(id)
                && registered.directory_of(node_id) != Some(directory::UNASSIGNED) =>
            {
                return None;
            }
            // It is in a directory that failed.
            None => self.partition(id).ok()?,
        };
        if registered.directory_of(node_id) == Some(directory::UNASSIGNED) {
            self.tell_directory(id, partition.home().directory_id.get());
        }
        self.end_repair(id, &partition, &registered);
        let leader = (!is_led && registered.leader != NO_LEADER).then_some(registered.leader);
        self.follow_leader(id, &partition, leader);
        self.follow_coordinator(id, is_led);
        None
    }

    /// Kafka: where a broker has several directories, it chooses, and says so.
    fn tell_directory(self: &Rc<Self>, id: PartitionId, directory: Uuid) {
        let assignment = Assignment { topic_id: id.topic, partition: id.index, directory };
        let is_first = self.unassigned.borrow().is_empty();
        self.unassigned.borrow_mut().push(assignment);
        if is_first {
            let shard = self.clone();
            let telling = async move {
                host().sleep(TOGETHER).await;
                let all = shard.unassigned.take();
                if let Err(error) = shard.assign_to_dirs(all).await {
                    tracing::warn!(%error, "the controller does not hear in which directories copies lie");
                }
            };
            host().spawn(Class::Background, Box::pin(telling));
        }
    }

    /// This broker has it no more.
    fn drop_replica(self: &Rc<Self>, id: PartitionId) -> Option<Promised<()>> {
        let partition = self.partitions.borrow_mut().remove(&id)?;
        tracing::info!(partition = %partition.dir(), "moved to other brokers; it is removed here");
        self.follow_nobody(id);
        self.follow_coordinator(id, false);
        partition.forget();
        Some(self.delete(partition))
    }

    /// Of this core's partitions.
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

    /// Whom clients are told to be the controller. Kafka: where the controllers are nodes of their own, any broker, which then asks them.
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

    /// Another broker with a copy in sync of what is led here, in a consumer's rack. None if this one is.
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

    /// Groups and transactions live where their partition is led.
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
            // Order: read before somebody asks, for what is in them expires.
            (true, true) => drop(self.coordinator::<Groups>(id)),
            (true, false) => drop(self.coordinator::<Transactions>(id)),
        }
    }
}
