//! AlterPartitionReassignments on a single node: accepts only the current assignment, since there is no other
//! broker to move to. `kafka-reassign-partitions.sh` also sends this request when it only moves logs between
//! directories.

use protocol::error_code::ErrorCode;
use protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use super::{ApiError, Controller};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

impl Controller {
    pub fn alter_partition_reassignments(
        &self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Decision<MetadataRecord, AlterPartitionReassignmentsResponse> {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let rejected = self.check_reassignment(&topic.name, requested).err();
                ReassignablePartitionResponse {
                    partition_index: requested.partition_index,
                    error_code: rejected.as_ref().map_or(ErrorCode::NONE, |rejected| rejected.code).0,
                    error_message: rejected.and_then(|rejected| rejected.message),
                }
            });
            ReassignableTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
        });
        Decision::reply_only(AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            responses: topics.collect(),
            ..Default::default()
        })
    }

    fn check_reassignment(&self, name: &str, requested: &ReassignablePartition) -> Result<(), ApiError> {
        let unknown = |message: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
        let index = requested.partition_index;
        let topic = self.image.topics.by_name(name);
        let topic = topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let partition = topic.partition(index);
        let partition =
            partition.ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
        let Some(replicas) = &requested.replicas else {
            let message = "No partition reassignment is in progress.";
            return Err(ApiError::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, message));
        };
        self.check_replicas(index, replicas, None)?;
        if partition.replicas[..] == replicas[..] {
            return Ok(());
        }
        let message =
            "Partitions cannot be reassigned to other brokers, because this broker is the only one.";
        Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message))
    }
}
