//! Unfences a registered broker and elects leaders for leaderless partitions. Its replicas in unregistered
//! directories stay offline.

use protocol::error_code::ErrorCode;
use protocol::messages::{BrokerRegistrationChangeRecord, PartitionChangeRecord};

use super::proposal::{Election, Proposal};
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
    pub(crate) fn unfence_broker(
        &self,
        command: &UnfenceBroker,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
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
        // Order: after the unfencing, so that no prefix of the records has a fenced leader.
        let is_lost = |it: &Partition| it.isr.contains(&broker_id) && !broker.has_replica(it);
        records.extend(self.change_partitions(|it| {
            if is_lost(it) {
                return Some(Proposal::without(it, broker_id));
            }
            let election = || Proposal::new(it, Election::AsConfigured);
            (it.leader == NO_LEADER).then(|| Proposal { unfenced: Some(broker_id), ..election() })
        }));
        for topic in self.image.topics.iter().filter(|_| new_leader_epochs) {
            let led = topic.partitions().iter().filter(|it| it.leader == broker_id && !is_lost(it));
            let changes =
                led.map(|it| PartitionChangeRecord { leader: broker_id, ..empty_change(topic, it) });
            records.extend(changes.map(MetadataRecord::PartitionChange));
        }
        Decision { records, reply: Ok(()) }
    }
}
