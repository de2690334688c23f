//! Operator actions on the controller (elections, reassignments) and queries of partition state.

use cluster::metadata::topics::LeaderRecovery;
use cluster::metadata::{MetadataRecord, NO_LEADER, Partition, Topic};
use protocol::messages::PartitionChangeRecord;
use reactor::host;
use storage::data_dir::partition_dir_name;

use super::Controller;
use crate::users::USERS;

impl Controller {
    /// Elects a random ISR member for each partition, in a new epoch. This may be the current leader.
    pub(crate) fn elect_random_leaders(&mut self) {
        self.change_each(|this, partition| {
            let candidates: Vec<i32> = this.candidates(partition).collect();
            let leader = *candidates.get(host().random() as usize % candidates.len().max(1))?;
            Some(PartitionChangeRecord { leader, ..PartitionChangeRecord::default() })
        });
    }

    /// Removes a broker's replicas from the partitions that have two other in-sync replicas.
    pub(crate) fn remove_replicas(&mut self, broker: i32) {
        self.change_each(|this, partition| {
            let others: Vec<i32> = this.candidates(partition).filter(|id| *id != broker).collect();
            (others.len() == 2).then(|| PartitionChangeRecord {
                leader: others[0],
                directories: others.iter().map(|id| partition.directory_of(*id)).collect(),
                isr: Some(others.clone()),
                replicas: Some(others),
                ..PartitionChangeRecord::default()
            })
        });
        self.removals.insert(broker, self.end_offset - 1);
    }

    /// Gives every broker back the replicas that were removed from it. Kafka: a broker that has missed both
    /// changes cannot know that its compacted replicas lack tombstones, so an operator waits until it has
    /// applied the first.
    pub(crate) fn restore_replicas(&mut self) {
        let has_applied_removal = |this: &Self, id: i32| {
            let applied = this.sessions.get(&id).map_or(-1, |session| session.metadata_offset);
            this.image().brokers[&id].is_active() && this.removals.get(&id).is_none_or(|at| applied >= *at)
        };
        self.change_some(|this, topic, partition| {
            let broker = this.image().brokers.values().find(|it| !partition.replicas.contains(&it.id))?;
            (&*topic.name != USERS || has_applied_removal(this, broker.id)).then(|| PartitionChangeRecord {
                replicas: Some([&partition.replicas[..], &[broker.id]].concat()),
                directories: Some([&partition.directories[..], &broker.log_dirs[..1]].concat()),
                ..PartitionChangeRecord::default()
            })
        });
    }

    /// Elects a replica outside the ISR for each leaderless partition of these topics.
    pub(crate) fn elect_uncleanly(&mut self, topics: &[&str]) {
        for name in topics {
            let end_offset = self.end_offset;
            self.change_some(|this, topic, partition| {
                let leader = partition.replicas.iter().copied().find(|id| this.may_lead(partition, *id))?;
                (&*topic.name == *name && partition.leader == NO_LEADER).then(|| PartitionChangeRecord {
                    leader,
                    isr: Some(vec![leader]),
                    leader_recovery_state: LeaderRecovery::Recovering.code(),
                    ..PartitionChangeRecord::default()
                })
            });
            if self.end_offset > end_offset {
                let of_topic = self.partitions().filter(|(topic, _)| &*topic.name == *name);
                let epoch = of_topic.map(|(_, partition)| partition.leader_epoch).max().unwrap_or(0);
                self.unclean_epochs.insert((*name).to_owned(), epoch);
            }
        }
    }

    /// The leader epoch since which the topic has lost nothing to an unclean election.
    pub(crate) fn unclean_epoch(&self, topic: &str) -> i32 {
        self.unclean_epochs.get(topic).copied().unwrap_or(0)
    }

    /// Whether the broker's data can be lost safely: it is in no ISR, and its last fetches cannot put it into
    /// one.
    pub(crate) fn is_dispensable(&self, broker: i32) -> bool {
        !self.image().brokers[&broker].is_active()
            && self.partitions().all(|(_, partition)| !partition.isr.contains(&broker))
    }

    /// The directory names of all partitions.
    pub(crate) fn partition_names(&self) -> Vec<String> {
        self.partitions().map(|(topic, partition)| partition_dir_name(&topic.name, partition.index)).collect()
    }

    /// The leader of the topic's first partition.
    pub(crate) fn leader_of(&self, topic: &str) -> i32 {
        self.image().topics.by_name(topic).map_or(NO_LEADER, |topic| topic.partitions()[0].leader)
    }

    pub(crate) fn replicas_of(&self, name: &str) -> Vec<i32> {
        let found = self.partitions().find(|(topic, it)| partition_dir_name(&topic.name, it.index) == name);
        found.map(|(_, partition)| partition.replicas.to_vec()).unwrap_or_default()
    }

    /// Describes a partition that is not replicated to every broker, if there is one.
    pub(crate) fn missing_replica(&self) -> Option<String> {
        let (topic, it) = self.partitions().find(|(_, it)| it.replicas.len() < self.image().brokers.len())?;
        Some(format!("{}-{} has only the replicas {:?}", topic.name, it.index, &*it.replicas))
    }

    /// Describes a partition that has no leader or has a replica that is not electable, if there is one.
    pub(crate) fn replica_out_of_sync(&self) -> Option<String> {
        self.partitions().find_map(|(topic, it)| {
            let ready: Vec<i32> = self.candidates(it).collect();
            let is_fully_replicated = it.leader != NO_LEADER && ready.len() == it.replicas.len();
            (!is_fully_replicated || it.recovery != LeaderRecovery::Recovered).then(|| {
                let (name, leader, recovery) =
                    (partition_dir_name(&topic.name, it.index), it.leader, it.recovery);
                format!(
                    "not every replica of {name} joined the ISR: {ready:?}, leader {leader}, {recovery:?}"
                )
            })
        })
    }

    fn partitions(&self) -> impl Iterator<Item = (&Topic, &Partition)> {
        self.image().topics.iter().flat_map(|topic| topic.partitions().iter().map(move |it| (topic, it)))
    }

    /// The electable replicas, the preferred leader first.
    pub(super) fn candidates(&self, partition: &Partition) -> impl Iterator<Item = i32> {
        partition
            .replicas
            .iter()
            .copied()
            .filter(|id| partition.isr.contains(id) && self.may_lead(partition, *id))
    }

    fn may_lead(&self, partition: &Partition, id: i32) -> bool {
        let broker = &self.image().brokers[&id];
        broker.is_active() && broker.has_replica(partition)
    }

    pub(crate) fn change_each(
        &mut self,
        change: impl Fn(&Self, &Partition) -> Option<PartitionChangeRecord>,
    ) {
        self.change_some(|this, _, partition| change(this, partition));
    }

    pub(crate) fn change_some(
        &mut self,
        change: impl Fn(&Self, &Topic, &Partition) -> Option<PartitionChangeRecord>,
    ) {
        let records = self.partitions().filter_map(|(topic, partition)| {
            let change = change(self, topic, partition)?;
            let change =
                PartitionChangeRecord { topic_id: topic.id, partition_id: partition.index, ..change };
            Some(MetadataRecord::PartitionChange(change))
        });
        self.append(records.collect());
    }
}
