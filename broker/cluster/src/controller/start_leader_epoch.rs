//! Bumps the leader epoch after a leader has lost records that clients may have read, so that they detect the
//! truncation.

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::PartitionChangeRecord;

use super::{Controller, Refused, change_of, refuse};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

/// A leader's request for a new epoch of its partition.
#[derive(Clone, Copy, Debug)]
pub struct StartLeaderEpoch {
    pub broker_id: i32,
    pub broker_epoch: i64,
    pub topic_id: Uuid,
    pub partition: i32,
}

impl Controller {
    pub fn start_leader_epoch(
        &self,
        command: &StartLeaderEpoch,
    ) -> Decision<MetadataRecord, Result<(), Refused>> {
        let StartLeaderEpoch { broker_id, broker_epoch, topic_id, partition } = *command;
        if let Err(refused) = self.check_broker_epoch(broker_id, broker_epoch) {
            return refuse(refused);
        }
        let Some(topic) = self.image.topics.by_id(topic_id) else {
            return refuse(Refused::plain(ErrorCode::UNKNOWN_TOPIC_ID));
        };
        let Some(partition) = topic.partition(partition) else {
            return refuse(Refused::plain(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        };
        if partition.leader != broker_id {
            return refuse(Refused::plain(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        let change = PartitionChangeRecord { leader: broker_id, ..change_of(topic, partition) };
        Decision { records: vec![MetadataRecord::PartitionChange(change)], reply: Ok(()) }
    }
}
