//! Leader election, run whenever a replica goes offline or comes back.

use protocol::messages::PartitionChangeRecord;

use super::{Controller, empty_change};
use crate::metadata::features::ELIGIBLE_LEADER_REPLICAS;
use crate::metadata::topics::NO_LEADER_CHANGE;
use crate::metadata::{NO_LEADER, Partition, Topic};

impl Controller {
    /// Returns the change that gives the partition a leader, if any replica may lead. The current leader is
    /// kept if possible. `removed` leaves the ISR. Returns `None` if nothing changes.
    pub(super) fn elect(
        &self,
        topic: &Topic,
        partition: &Partition,
        removed: Option<i32>,
        may_lead: impl Fn(i32) -> bool,
    ) -> Option<PartitionChangeRecord> {
        let is_elr_enabled = self.image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
        let mut isr: Vec<i32> = partition.isr.iter().copied().filter(|id| Some(*id) != removed).collect();
        let mut elr = Vec::new();
        if isr.len() < self.min_insync_replicas(topic, partition) {
            // A replica that leaves now stays eligible, because nothing more is acknowledged until the ISR
            // reaches its minimum again.
            let left = partition.isr.iter().filter(|id| is_elr_enabled && !isr.contains(id));
            elr = partition.elr().iter().chain(left).copied().collect();
        }
        // Kafka: if the ISR and ELR are empty, fall back to the last leader, which has the most records.
        let last_leader = Some(partition.last_known_elr()).filter(|last| last.len() == 1).unwrap_or_default();
        let eligible = [&isr[..], &elr, last_leader].into_iter().find(|set| !set.is_empty());
        let is_eligible = |id: i32| eligible.is_some_and(|set| set.contains(&id));
        let mut candidates = std::iter::once(partition.leader).chain(partition.replicas.iter().copied());
        let leader = candidates.find(|&id| Some(id) != removed && is_eligible(id) && may_lead(id));
        if let Some(leader) = leader.filter(|leader| !isr.contains(leader)) {
            isr = vec![leader];
            elr.retain(|id| *id != leader);
        } else if isr.is_empty() && !is_elr_enabled {
            // Kafka: the last replica stays in the ISR; otherwise no leader could ever be elected.
            isr = partition.isr.to_vec();
        }
        // Invariant: the ISR contains the leader.
        assert!(leader.is_none_or(|id| isr.contains(&id)), "leader {leader:?} is not in the ISR {isr:?}");
        // Kafka: the last known ELR holds one replica, the last leader.
        let last_known_elr = match leader {
            Some(_) => Vec::new(),
            None if isr.is_empty() && partition.leader != NO_LEADER => vec![partition.leader],
            None => partition.last_known_elr().to_vec(),
        };
        let leader = leader.unwrap_or(NO_LEADER);
        let changed = |now: Vec<i32>, before: &[i32]| (now != before).then_some(now);
        let change = PartitionChangeRecord {
            leader: if leader == partition.leader { NO_LEADER_CHANGE } else { leader },
            isr: changed(isr, &partition.isr),
            eligible_leader_replicas: changed(elr, partition.elr()),
            last_known_elr: changed(last_known_elr, partition.last_known_elr()),
            ..empty_change(topic, partition)
        };
        (change != empty_change(topic, partition)).then_some(change)
    }

    /// min.insync.replicas, capped at the partition's replica count.
    fn min_insync_replicas(&self, topic: &Topic, partition: &Partition) -> usize {
        let config = self.image.topic_config(&topic.name, self.settings.node_id, &self.settings.statics);
        usize::try_from(config.min_insync_replicas).unwrap_or(1).min(partition.replicas.len())
    }

    /// Whether a broker is active and its replica is in an online directory.
    pub(super) fn may_lead(&self, partition: &Partition, broker: i32) -> bool {
        let broker = self.image.brokers.get(&broker);
        broker.is_some_and(|broker| broker.is_active() && broker.has_replica(partition))
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;
    use crate::controller::{Settings, UnfenceBroker};
    use crate::metadata::features::FEATURES;
    use crate::metadata::{MetadataRecord, Overrides, bootstrap};

    /// Apache Kafka leaves a partition in this state when it is killed and then restarted without the
    /// directory.
    #[test]
    fn last_leader_is_elected_if_no_replica_is_eligible() {
        let settings = Settings {
            node_id: 1,
            num_partitions: 1,
            default_replication_factor: 1,
            delete_topic_enable: true,
            statics: Overrides::default(),
        };
        let mut controller = Controller::new("c", settings);
        let topic_id = Uuid::from_u64_pair(7, 7);
        let broker = RegisterBrokerRecord { broker_id: 1, fenced: true, ..Default::default() };
        let topic = TopicRecord { name: "t".to_owned(), topic_id };
        let partition = PartitionRecord {
            topic_id,
            replicas: vec![1],
            leader: NO_LEADER,
            last_known_elr: Some(vec![1]),
            ..Default::default()
        };
        let records = bootstrap::records(FEATURES).into_iter().chain([
            MetadataRecord::RegisterBroker(broker),
            MetadataRecord::Topic(topic),
            MetadataRecord::Partition(partition),
        ]);
        for (offset, record) in (0..).zip(records) {
            controller.replay(&record, offset).unwrap();
        }
        let broker_epoch = controller.image().brokers[&1].epoch;
        let ready = UnfenceBroker { broker_id: 1, broker_epoch, new_leader_epochs: false };
        let records = controller.unfence_broker(&ready).records;
        let Some(MetadataRecord::PartitionChange(change)) = records.last() else { panic!("{records:?}") };
        assert_eq!((change.leader, &change.isr, &change.last_known_elr), (1, &Some(vec![1]), &Some(vec![])));
    }
}
