//! JoinGroup (11), versions 0-9.
//!
//! Joins a classic group. The response is sent when the join phase of the rebalance completes. v1: rebalance
//! timeout. v4: a new member is assigned an id and must rejoin with it (KIP-394). v5: static members
//! (KIP-345). v7: protocol type (KIP-559). v8: join reason (KIP-800). v9: the leader can be instructed to
//! skip the assignment (KIP-814).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use super::{Asker, Caller, GroupQuestion, Header, Reply, Request};
use crate::shard::Shard;

const QUESTION: GroupQuestion<JoinGroupRequest, JoinGroupResponse> = GroupQuestion {
    command: Command::JoinGroup,
    answer: |reply| match reply {
        GroupReply::JoinGroup(answer) => Some(answer),
        _ => None,
    },
    refused,
};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<JoinGroupRequest>) -> Reply {
    let rights = shard.rights(caller, request.header.key);
    if !rights.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return refuse(&request.header, ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    if request.body.group_id.is_empty() {
        return refuse(&request.header, ErrorCode::INVALID_GROUP_ID);
    }
    let (asker, group) = (Asker::of(caller, &request), request.body.group_id.clone());
    let asking = QUESTION.ask(shard, asker, &group, request.body);
    Reply::Later(Box::pin(async move {
        let mut answer = asking.await;
        if answer.error_code != ErrorCode::NONE.0 {
            answer.protocol_name = no_protocol(request.header.version);
        }
        request.header.reply(&answer)
    }))
}

fn refuse(header: &Header, error: ErrorCode) -> Reply {
    let protocol_name = no_protocol(header.version);
    header.reply(&JoinGroupResponse { protocol_name, ..refused(error) })
}

/// The protocol name of an error response: null from version 7, empty before.
fn no_protocol(version: i16) -> Option<String> {
    (version < 7).then(String::new)
}

fn refused(error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse { error_code: error.0, generation_id: -1, ..JoinGroupResponse::default() }
}
