//! Unfences a registered broker and elects leaders for leaderless partitions. Its replicas in unregistered
//! directories stay offline.

use protocol::error_code::ErrorCode;
use protocol::messages::{BrokerRegistrationChangeRecord, PartitionChangeRecord};

use super::{ApiError, Controller, empty_change, reject};
use crate::machine::Decision;
use crate::metadata::{MetadataRecord, NO_LEADER, Partition};

/// A broker's report that it has caught up with the metadata and is ready.
#[derive(Clone, Copy, Debug)]
pub struct UnfenceBroker {
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// Bump the leader epoch of the partitions that the broker already leads. Set after a stop that may have
    /// lost visible records, so that clients detect the truncation.
    pub new_leader_epochs: bool,
}

impl Controller {
    pub fn unfence_broker(&self, command: &UnfenceBroker) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let UnfenceBroker { broker_id, broker_epoch, new_leader_epochs } = *command;
        if let Err(rejected) = self.check_broker_epoch(broker_id, broker_epoch) {
            return reject(rejected);
        }
        if self.image.brokers[&broker_id].is_in_controlled_shutdown {
            let message = "A broker in controlled shutdown has to register again.";
            return reject(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        let mut records = Vec::new();
        let broker = &self.image.brokers[&broker_id];
        if broker.is_fenced {
            const UNFENCE: i8 = -1;
            records.push(MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
                broker_id,
                broker_epoch,
                fenced: UNFENCE,
                ..BrokerRegistrationChangeRecord::default()
            }));
        }
        for topic in self.image.topics.iter() {
            let change = |partition: &Partition| {
                let is_lost = partition.isr.contains(&broker_id) && !broker.has_replica(partition);
                if is_lost || partition.leader == NO_LEADER {
                    let is_ready = |id| id == broker_id && broker.has_replica(partition);
                    let may_lead = |id| is_ready(id) || self.may_lead(partition, id);
                    return self.elect(topic, partition, is_lost.then_some(broker_id), may_lead);
                }
                let needs_new_epoch = partition.leader == broker_id && new_leader_epochs;
                needs_new_epoch
                    .then(|| PartitionChangeRecord { leader: broker_id, ..empty_change(topic, partition) })
            };
            records.extend(topic.partitions().iter().filter_map(change).map(MetadataRecord::PartitionChange));
        }
        Decision { records, reply: Ok(()) }
    }
}
