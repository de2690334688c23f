//! JoinGroup (11), versions 0-9.
//!
//! Joins a classic group. The response is sent when the join phase of the rebalance completes. v1: rebalance
//! timeout. v4: a new member is assigned an id and must rejoin with it (KIP-394). v5: static members
//! (KIP-345). v7: protocol type (KIP-559). v8: join reason (KIP-800). v9: the leader can be instructed to
//! skip the assignment (KIP-814).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{Header, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<JoinGroupRequest>) -> Reply {
    let permissions = shard.auth.permissions(caller, request.header.key);
    if !permissions.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return reject(&request.header, ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    if request.body.group_id.is_empty() {
        return reject(&request.header, ErrorCode::INVALID_GROUP_ID);
    }
    let (requester, group) = (Requester::new(caller, &request), request.body.group_id.clone());
    let pending = requester.send_paced(&shard.coordinators, &group, request.body);
    Reply::Later(Box::pin(async move {
        let mut response = pending.await.unwrap_or_else(error_response);
        if response.error_code != ErrorCode::NONE.0 {
            response.protocol_name = no_protocol(request.header.version);
        }
        request.header.reply(&response)
    }))
}

fn reject(header: &Header, error: ErrorCode) -> Reply {
    let protocol_name = no_protocol(header.version);
    header.reply(&JoinGroupResponse { protocol_name, ..error_response(error) })
}

/// The protocol name of an error response: null from version 7, empty before.
fn no_protocol(version: i16) -> Option<String> {
    (version < 7).then(String::new)
}

fn error_response(error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse { error_code: error.0, generation_id: -1, ..JoinGroupResponse::default() }
}
