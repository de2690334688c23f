//! BrokerHeartbeat (63), versions 0-2.
//!
//! Renews a broker's session, and requests unfencing or a shutdown (KIP-631). v1: offline log directories
//! (KIP-858). v2: cordoned log directories (KIP-1066).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<BrokerHeartbeatRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let connection = caller.controller.as_ref().expect("only a controller listener serves this API").id;
    let response = shard.controller.broker_heartbeat(body, connection);
    Reply::Later(Box::pin(async move { header.reply(&response.await) }))
}

fn error_response(error: ErrorCode) -> BrokerHeartbeatResponse {
    BrokerHeartbeatResponse { error_code: error.0, ..Default::default() }
}
