//! ConsumerGroupHeartbeat (68), versions 0-1.
//!
//! The only membership request of the consumer protocol (KIP-848): a member uses it to join, report the
//! partitions it owns, receive its assignment and leave. v1: regex subscriptions and client-generated member
//! ids.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ConsumerGroupHeartbeatRequest>,
) -> Reply {
    let permissions = shard.auth.permissions(caller, request.header.key);
    if !permissions.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return request.header.reply(&error_response(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    let mut topics = request.body.subscribed_topic_names.iter().flatten();
    if !topics.all(|topic| permissions.allow(Operation::Describe, Resource::topic(topic))) {
        return request.header.reply(&error_response(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    }
    let (requester, group) = (Requester::new(caller, &request), request.body.group_id.clone());
    let pending = requester.send_paced(&shard.coordinators, &group, request.body);
    Reply::Later(Box::pin(async move { request.header.reply(&pending.await.unwrap_or_else(error_response)) }))
}

fn error_response(error: ErrorCode) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code: error.0, ..ConsumerGroupHeartbeatResponse::default() }
}
