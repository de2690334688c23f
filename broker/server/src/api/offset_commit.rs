//! OffsetCommit (8), versions 2-10.
//!
//! Commits a group's offsets. The response is sent once they are durable. v6: leader epochs (KIP-320). v7:
//! static members (KIP-345). v9: member epochs of the consumer protocol (KIP-848). v10: topics by id.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::offset_commit::{error_response, merge, validate_topic};
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

const TOPIC_IDS_FROM: i16 = 10;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<OffsetCommitRequest>) -> Reply {
    let partitions = request.body.topics.iter().map(|topic| topic.partitions.len());
    if let Some(rejection) = check_partition_count(partitions) {
        return rejection;
    }
    let requester = Requester::new(caller, &request);
    let (header, mut body) = (request.header, request.body);
    let by_id = header.version >= TOPIC_IDS_FROM;
    let permissions = shard.auth.permissions(caller, header.key);
    let mut response = OffsetCommitResponse::default();
    if !permissions.allow(Operation::Read, Resource::group(&body.group_id)) {
        let denied = |topic| error_response(topic, ErrorCode::GROUP_AUTHORIZATION_FAILED);
        response.topics.extend(body.topics.into_iter().map(denied));
        return header.reply(&response);
    }
    {
        let image = shard.context.image.borrow();
        let topics = std::mem::take(&mut body.topics);
        let known = topics
            .into_iter()
            .filter_map(|topic| validate_topic(&image, permissions, topic, by_id, &mut response.topics));
        body.topics = known.collect();
    }
    if body.topics.is_empty() {
        return header.reply(&response);
    }
    let (group, failed) = (body.group_id.clone(), body.topics.clone());
    let pending = requester.send(&shard.coordinators, &group, body);
    Reply::Later(Box::pin(async move {
        let topics = match pending.await {
            Ok(committed) => committed.topics,
            Err(error) => failed.into_iter().map(|topic| error_response(topic, error)).collect(),
        };
        merge(&mut response.topics, topics);
        header.reply(&response)
    }))
}
