//! LeaveGroup (13), versions 0-5.
//!
//! Removes members from a group. v3: several members per request, static ones by instance id (KIP-345). v5:
//! leave reason (KIP-800).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;

const QUESTION: GroupQuestion<LeaveGroupRequest, LeaveGroupResponse> = GroupQuestion {
    command: Command::LeaveGroup,
    answer: |reply| match reply {
        GroupReply::LeaveGroup(answer) => Some(answer),
        _ => None,
    },
    refused,
};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<LeaveGroupRequest>) -> Reply {
    let rights = shard.rights(caller, request.header.key);
    if !rights.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return request.header.reply(&refused(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    if request.body.group_id.is_empty() {
        return request.header.reply(&refused(ErrorCode::INVALID_GROUP_ID));
    }
    let (asker, group) = (Asker::of(caller, &request), request.body.group_id.clone());
    let asking = QUESTION.ask(shard, asker, &group, request.body);
    Reply::Later(Box::pin(async move { request.header.reply(&asking.await) }))
}

fn refused(error: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code: error.0, ..LeaveGroupResponse::default() }
}
