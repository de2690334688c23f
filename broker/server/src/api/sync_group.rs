//! SyncGroup (14), versions 0-5.
//!
//! The leader of a classic group sends the assignments of all members. Each member receives its own once they
//! are stored. v3: static members (KIP-345). v5: protocol type and name are validated (KIP-559).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// The first version that requires protocol type and name.
const PROTOCOLS_FROM: i16 = 5;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<SyncGroupRequest>) -> Reply {
    let has_protocol = request.body.protocol_type.is_some() && request.body.protocol_name.is_some();
    if request.header.version >= PROTOCOLS_FROM && !has_protocol {
        return request.header.reply(&error_response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL));
    }
    let permissions = shard.auth.permissions(caller, request.header.key);
    if !permissions.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return request.header.reply(&error_response(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    if request.body.group_id.is_empty() {
        return request.header.reply(&error_response(ErrorCode::INVALID_GROUP_ID));
    }
    let (requester, group) = (Requester::new(caller, &request), request.body.group_id.clone());
    let pending = requester.send_paced(&shard.coordinators, &group, request.body);
    Reply::Later(Box::pin(async move { request.header.reply(&pending.await.unwrap_or_else(error_response)) }))
}

fn error_response(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: error.0, ..SyncGroupResponse::default() }
}
