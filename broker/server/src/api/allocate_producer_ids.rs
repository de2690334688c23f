//! AllocateProducerIds (67), version 0.
//!
//! A broker gets a block of producer ids (KIP-730).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::AllocateProducerIds;
use protocol::error_code::ErrorCode;
use protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AllocateProducerIdsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let command = AllocateProducerIds { broker_id: body.broker_id, broker_epoch: body.broker_epoch };
    let decision = shard.controller.send_local(command);
    Reply::Later(Box::pin(async move {
        header.reply(&match decision.await {
            Ok(Ok(block)) => AllocateProducerIdsResponse {
                producer_id_start: block.start,
                producer_id_len: i32::try_from(block.end - block.start).expect("a block is small"),
                ..Default::default()
            },
            Ok(Err(rejection)) => error_response(rejection.code),
            Err(error) => error_response(error.code()),
        })
    }))
}

fn error_response(error: ErrorCode) -> AllocateProducerIdsResponse {
    AllocateProducerIdsResponse { error_code: error.0, ..Default::default() }
}
