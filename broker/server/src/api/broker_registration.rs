//! BrokerRegistration (62), versions 0-4.
//!
//! A starting broker registers and gets its epoch (KIP-631). v2: its log directories (KIP-858). v3: the epoch
//! of its last clean shutdown (KIP-966). v4: features with minimum level 0 (KIP-1022).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<BrokerRegistrationRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::ClusterAction, Resource::CLUSTER) {
        return header.reply(&error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let response = shard.controller.register_broker(body);
    Reply::Later(Box::pin(async move { header.reply(&response.await) }))
}

fn error_response(error: ErrorCode) -> BrokerRegistrationResponse {
    BrokerRegistrationResponse { error_code: error.0, ..Default::default() }
}
