//! ListPartitionReassignments (46), version 0.
//!
//! Lists the reassignments in progress. A cluster member forwards the request to the controller.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::list_partition_reassignments;
use protocol::error_code::ErrorCode;
use protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ListPartitionReassignmentsRequest>,
) -> Reply {
    let header = request.header;
    if shard.auth.permissions(caller, header.key).allow(Operation::Describe, Resource::CLUSTER) {
        return header.reply(&list_partition_reassignments(&caller.image(&shard.context), &request.body));
    }
    let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    header.reply(&ListPartitionReassignmentsResponse {
        error_code: error.0,
        error_message: denial_message(error),
        ..ListPartitionReassignmentsResponse::default()
    })
}
