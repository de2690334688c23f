//! ShareGroupHeartbeat (76), version 1.
//!
//! The only membership request of share groups (KIP-932): a member uses it to join, subscribe, receive its
//! assignment and leave.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use crate::connections::Caller;
use crate::request::group::{Requester, check_share_group, is_valid_share_member_id};
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ShareGroupHeartbeatRequest>,
) -> Reply {
    if let Err(error) = check(shard, caller, &request) {
        return request.header.reply(&error_response(error));
    }
    let (requester, group) = (Requester::new(caller, &request), request.body.group_id.clone());
    let pending = requester.send(&shard.coordinators, &group, request.body);
    Reply::Later(Box::pin(async move { request.header.reply(&pending.await.unwrap_or_else(error_response)) }))
}

fn check(
    shard: &Shard,
    caller: &Caller,
    request: &Request<ShareGroupHeartbeatRequest>,
) -> Result<(), ErrorCode> {
    let (permissions, body) = (shard.auth.permissions(caller, request.header.key), &request.body);
    check_share_group(&shard.context, permissions, Operation::Read, &body.group_id)?;
    if !is_valid_share_member_id(&body.member_id) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let mut topics = body.subscribed_topic_names.iter().flatten();
    match topics.all(|topic| permissions.allow(Operation::Describe, Resource::topic(topic))) {
        true => Ok(()),
        false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    }
}

fn error_response(error: ErrorCode) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse { error_code: error.0, ..Default::default() }
}
