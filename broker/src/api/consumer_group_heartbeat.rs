//! ConsumerGroupHeartbeat (68), versions 0-1.
//!
//! The only membership request of the consumer protocol (KIP-848): a member uses it to join, report the
//! partitions it owns, receive its assignment and leave. v1: regex subscriptions and client-generated member
//! ids.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;

const QUESTION: GroupQuestion<ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse> =
    GroupQuestion {
        command: Command::ConsumerGroupHeartbeat,
        answer: |reply| match reply {
            GroupReply::ConsumerGroupHeartbeat(answer) => Some(answer),
            _ => None,
        },
        refused,
    };

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ConsumerGroupHeartbeatRequest>,
) -> Reply {
    let rights = shard.rights(caller, request.header.key);
    if !rights.allow(Operation::Read, Resource::group(&request.body.group_id)) {
        return request.header.reply(&refused(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    let mut topics = request.body.subscribed_topic_names.iter().flatten();
    if !topics.all(|topic| rights.allow(Operation::Describe, Resource::topic(topic))) {
        return request.header.reply(&refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    }
    let (asker, group) = (Asker::of(caller, &request), request.body.group_id.clone());
    let asking = QUESTION.ask(shard, asker, &group, request.body);
    Reply::Later(Box::pin(async move { request.header.reply(&asking.await) }))
}

fn refused(error: ErrorCode) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code: error.0, ..ConsumerGroupHeartbeatResponse::default() }
}
