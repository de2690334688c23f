//! Heartbeat (12), versions 0-4.
//!
//! Keeps a classic group member's session alive, and reports whether the group is rebalancing. v3: static
//! members (KIP-345).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;

const QUESTION: GroupQuestion<HeartbeatRequest, HeartbeatResponse> = GroupQuestion {
    command: Command::Heartbeat,
    answer: |reply| match reply {
        GroupReply::Heartbeat(answer) => Some(answer),
        _ => None,
    },
    refused,
};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<HeartbeatRequest>) -> Reply {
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

fn refused(error: ErrorCode) -> HeartbeatResponse {
    HeartbeatResponse { error_code: error.0, ..HeartbeatResponse::default() }
}
