//! ElectLeaders (43), versions 0-2.
//!
//! Decided by the controller. v1: unclean elections (KIP-460). v2: flexible encoding.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ElectLeadersRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let partitions = body.topic_partitions.iter().flatten().map(|topic| topic.partitions.len());
    if let Some(rejection) = check_partition_count(partitions) {
        return rejection;
    }
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&error_response(body, header.version, error, denial_message(error)));
    }
    let decision = shard.controller.send_local(body.clone());
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(response) => header.reply(&response),
            Err(error) => {
                header.reply(&error_response(body, header.version, error.code(), Some(error.to_string())))
            }
        }
    }))
}

fn error_response(
    request: ElectLeadersRequest,
    version: i16,
    error: ErrorCode,
    message: Option<String>,
) -> ElectLeadersResponse {
    let partition =
        |partition_id| PartitionResult { partition_id, error_code: error.0, error_message: message.clone() };
    let topics = request.topic_partitions.unwrap_or_default().into_iter().map(|it| ReplicaElectionResult {
        topic: it.topic,
        partition_result: it.partitions.into_iter().map(partition).collect(),
    });
    ElectLeadersResponse {
        // Version 0 has only per-partition errors.
        error_code: if version == 0 { 0 } else { error.0 },
        replica_election_results: topics.collect(),
        ..ElectLeadersResponse::default()
    }
}
