//! AlterPartitionReassignments (45), versions 0-1.
//!
//! Decided by the controller. v1: the request can forbid changing the replication factor (KIP-860).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterPartitionReassignmentsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        return header.reply(&unauthorized_response(body));
    }
    let decision = shard.controller.send_local(body);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(response) => header.reply(&response),
            Err(error) => header.reply(&AlterPartitionReassignmentsResponse {
                error_code: error.code().0,
                error_message: Some(error.to_string()),
                ..Default::default()
            }),
        }
    }))
}

fn unauthorized_response(request: AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse {
    let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let partition = |partition_index| ReassignablePartitionResponse {
        partition_index,
        error_code: error.0,
        error_message: denial_message(error),
    };
    let topics = request.topics.into_iter().map(|topic| ReassignableTopicResponse {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(|it| partition(it.partition_index)).collect(),
    });
    AlterPartitionReassignmentsResponse {
        error_code: error.0,
        error_message: denial_message(error),
        responses: topics.collect(),
        ..AlterPartitionReassignmentsResponse::default()
    }
}
