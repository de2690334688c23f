//! Leader elections and ISR changes when a broker is fenced, shuts down or falls behind.

use cluster::metadata::topics::LeaderRecovery;
use cluster::metadata::{MetadataRecord, NO_LEADER, Partition};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_partition_request::PartitionData as Proposed;
use protocol::messages::alter_partition_response::{PartitionData, TopicData};
use protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerRegistrationChangeRecord, PartitionChangeRecord,
};

use super::Controller;

impl Controller {
    /// Fences a broker and moves its leaderships to other brokers.
    pub(super) fn fence(&mut self, id: i32) {
        let broker = &self.machine.image().brokers[&id];
        if broker.is_fenced {
            return;
        }
        let fenced = BrokerRegistrationChangeRecord {
            broker_id: id,
            broker_epoch: broker.epoch,
            fenced: 1,
            ..BrokerRegistrationChangeRecord::default()
        };
        let mut records = self.changes_without_broker(id);
        records.push(MetadataRecord::BrokerRegistrationChange(fenced));
        self.append(records);
    }

    /// Starts a broker's controlled shutdown.
    pub(super) fn start_controlled_shutdown(&mut self, id: i32) {
        let broker = &self.machine.image().brokers[&id];
        if !broker.is_in_controlled_shutdown {
            let leaving = BrokerRegistrationChangeRecord {
                broker_id: id,
                broker_epoch: broker.epoch,
                in_controlled_shutdown: 1,
                ..BrokerRegistrationChangeRecord::default()
            };
            let mut records = vec![MetadataRecord::BrokerRegistrationChange(leaving)];
            records.extend(self.changes_without_broker(id));
            self.append(records);
            let last = self.end_offset - 1;
            self.sessions.entry(id).or_default().shutdown_offset = Some(last);
        }
    }

    /// The partition changes that remove a broker from every ISR and leadership.
    fn changes_without_broker(&self, id: i32) -> Vec<MetadataRecord> {
        let image = self.machine.image();
        let mut records = Vec::new();
        for topic in image.topics.iter() {
            for partition in topic.partitions().iter().filter(|it| it.isr.contains(&id) || it.leader == id) {
                records.extend(self.change(topic.id, partition, id).map(MetadataRecord::PartitionChange));
            }
        }
        records
    }

    fn change(&self, topic_id: Uuid, partition: &Partition, removed: i32) -> Option<PartitionChangeRecord> {
        let mut isr: Vec<i32> = partition.isr.iter().copied().filter(|id| *id != removed).collect();
        let leader = match self.candidates(partition).find(|id| *id != removed) {
            _ if partition.leader != removed => None,
            Some(next) => Some(next),
            None => Some(NO_LEADER),
        };
        if isr.is_empty() {
            // Kafka: the last replica stays in the ISR, or no leader could ever be elected again.
            isr = partition.isr.to_vec();
        }
        let is_same = isr == *partition.isr;
        let mut change = PartitionChangeRecord {
            topic_id,
            partition_id: partition.index,
            isr: (!is_same).then_some(isr),
            ..PartitionChangeRecord::default()
        };
        if let Some(leader) = leader {
            change.leader = leader;
        }
        (!is_same || leader.is_some()).then_some(change)
    }

    pub(super) fn alter_partition(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        if !self.is_current_registration(request.broker_id, request.broker_epoch) {
            let error_code = ErrorCode::STALE_BROKER_EPOCH.0;
            return AlterPartitionResponse { error_code, ..AlterPartitionResponse::default() };
        }
        let mut topics = Vec::new();
        for topic in &request.topics {
            let alter_one = |it: &Proposed| self.alter(request.broker_id, topic.topic_id, it);
            let partitions = topic.partitions.iter().map(alter_one).collect();
            topics.push(TopicData { topic_id: topic.topic_id, partitions });
        }
        AlterPartitionResponse { topics, ..AlterPartitionResponse::default() }
    }

    fn alter(&mut self, from: i32, topic_id: Uuid, proposed: &Proposed) -> PartitionData {
        let partition_index = proposed.partition_index;
        if let Err(error) = self.check(from, topic_id, proposed) {
            return PartitionData { partition_index, error_code: error.0, ..PartitionData::default() };
        }
        let isr = proposed.new_isr_with_epochs.iter().map(|it| it.broker_id).collect();
        self.append(vec![MetadataRecord::PartitionChange(PartitionChangeRecord {
            topic_id,
            partition_id: partition_index,
            isr: Some(isr),
            leader_recovery_state: proposed.leader_recovery_state,
            ..PartitionChangeRecord::default()
        })]);
        let topic = self.machine.image().topics.by_id(topic_id).expect("just changed");
        let partition = topic.partition(partition_index).expect("just changed");
        PartitionData {
            partition_index,
            error_code: 0,
            leader_id: partition.leader,
            leader_epoch: partition.leader_epoch,
            isr: partition.isr.to_vec(),
            leader_recovery_state: partition.recovery.code(),
            partition_epoch: partition.partition_epoch,
        }
    }

    fn check(&self, from: i32, topic_id: Uuid, proposed: &Proposed) -> Result<(), ErrorCode> {
        let image = self.machine.image();
        let partition = image.topics.by_id(topic_id).and_then(|it| it.partition(proposed.partition_index));
        let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        if proposed.leader_epoch != partition.leader_epoch {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        if partition.leader != from {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        if proposed.partition_epoch != partition.partition_epoch {
            return Err(ErrorCode::INVALID_UPDATE_VERSION);
        }
        let is_recovering = proposed.leader_recovery_state == LeaderRecovery::Recovering.code();
        let has_leader = proposed.new_isr_with_epochs.iter().any(|it| it.broker_id == from);
        let are_replicas =
            proposed.new_isr_with_epochs.iter().all(|it| partition.replicas.contains(&it.broker_id));
        let may_recover =
            partition.recovery == LeaderRecovery::Recovering && proposed.new_isr_with_epochs.len() == 1;
        if !has_leader || !are_replicas || (is_recovering && !may_recover) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let is_eligible = |id: i32, epoch: i64| {
            let broker = image.brokers.get(&id);
            broker.is_some_and(|it| it.is_active() && (epoch == -1 || epoch == it.epoch))
        };
        let mut members = proposed.new_isr_with_epochs.iter();
        match members.all(|it| is_eligible(it.broker_id, it.broker_epoch)) {
            true => Ok(()),
            false => Err(ErrorCode::INELIGIBLE_REPLICA),
        }
    }
}
