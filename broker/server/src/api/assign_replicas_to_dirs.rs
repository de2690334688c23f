//! AssignReplicasToDirs (73), version 0.
//!
//! A broker reports the log directory of its replicas (KIP-858).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AssignReplicasToDirsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let decision = shard.controller.send_local(body);
    Reply::Later(Box::pin(async move {
        header.reply(&decision.await.unwrap_or_else(|error| error_response(error.code())))
    }))
}

fn error_response(error: ErrorCode) -> AssignReplicasToDirsResponse {
    AssignReplicasToDirsResponse { error_code: error.0, ..Default::default() }
}
