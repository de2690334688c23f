//! Bumps the leader epoch after a leader has lost records that clients may have read, so that they detect the
//! truncation.

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::PartitionChangeRecord;

use super::{ApiError, Controller, empty_change, reject};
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
    pub(crate) fn start_leader_epoch(
        &self,
        command: &StartLeaderEpoch,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let StartLeaderEpoch { broker_id, broker_epoch, topic_id, partition } = *command;
        if let Err(rejected) = self.check_broker_epoch(broker_id, broker_epoch) {
            return reject(rejected);
        }
        let Some(topic) = self.image.topics.by_id(topic_id) else {
            return reject(ApiError::from_code(ErrorCode::UNKNOWN_TOPIC_ID));
        };
        let Some(partition) = topic.partition(partition) else {
            return reject(ApiError::from_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        };
        if partition.leader != broker_id {
            return reject(ApiError::from_code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        let change = PartitionChangeRecord { leader: broker_id, ..empty_change(topic, partition) };
        Decision { records: vec![MetadataRecord::PartitionChange(change)], reply: Ok(()) }
    }
}
