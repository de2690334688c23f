//! LeaveGroup (13), versions 0-5.
//!
//! Removes members from a group. v3: several members per request, static ones by instance id (KIP-345). v5:
//! leave reason (KIP-800).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<LeaveGroupRequest>) -> Reply {
    let permissions = shard.auth.permissions(caller, request.header.key);
    if !permissions.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return request.header.reply(&error_response(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    if request.body.group_id.is_empty() {
        return request.header.reply(&error_response(ErrorCode::INVALID_GROUP_ID));
    }
    let (requester, group) = (Requester::new(caller, &request), request.body.group_id.clone());
    let pending = requester.send(&shard.coordinators, &group, request.body);
    Reply::Later(Box::pin(async move { request.header.reply(&pending.await.unwrap_or_else(error_response)) }))
}

fn error_response(error: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code: error.0, ..LeaveGroupResponse::default() }
}
