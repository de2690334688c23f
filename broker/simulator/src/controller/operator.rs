//! What operators have a controller do: elect other leaders, and move replicas.

use cluster::metadata::{MetadataRecord, NO_LEADER, Partition};
use protocol::messages::PartitionChangeRecord;
use reactor::host;

use super::Controller;

impl Controller {
    /// Any replica in sync may lead at any moment, also the one that does: in a new epoch.
    pub(crate) fn elect_anybody(&mut self) {
        self.change_each(|this, partition| {
            let candidates: Vec<i32> = this.candidates(partition).collect();
            let leader = *candidates.get(host().random() as usize % candidates.len().max(1))?;
            Some(PartitionChangeRecord { leader, ..PartitionChangeRecord::default() })
        });
    }

    /// A broker loses its replicas, where two others are in sync.
    pub(crate) fn take_replicas(&mut self, broker: i32) {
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
    }

    /// Every broker has a replica of everything again.
    pub(crate) fn give_replicas(&mut self) {
        self.change_each(|this, partition| {
            let broker = this.image().brokers.values().find(|it| !partition.replicas.contains(&it.id))?;
            Some(PartitionChangeRecord {
                replicas: Some([&partition.replicas[..], &[broker.id]].concat()),
                directories: Some([&partition.directories[..], &broker.log_dirs[..1]].concat()),
                ..PartitionChangeRecord::default()
            })
        });
    }

    /// Everything is led, and could be by any of its replicas.
    pub(crate) fn is_whole(&self) -> bool {
        let mut partitions = self.image().topics.iter().flat_map(|topic| topic.partitions());
        partitions.all(|it| it.leader != NO_LEADER && self.candidates(it).count() == it.replicas.len())
    }

    /// Those who may lead, the preferred one first.
    pub(super) fn candidates(&self, partition: &Partition) -> impl Iterator<Item = i32> {
        partition.replicas.iter().copied().filter(|id| {
            let broker = &self.image().brokers[id];
            partition.isr.contains(id) && broker.is_active() && broker.has_replica(partition)
        })
    }

    pub(crate) fn change_each(
        &mut self,
        change: impl Fn(&Self, &Partition) -> Option<PartitionChangeRecord>,
    ) {
        let mut records = Vec::new();
        for topic in self.image().topics.iter() {
            for partition in topic.partitions() {
                let placed =
                    |it| PartitionChangeRecord { topic_id: topic.id, partition_id: partition.index, ..it };
                records.extend(change(self, partition).map(placed).map(MetadataRecord::PartitionChange));
            }
        }
        self.append(records);
    }
}
