//! OffsetDelete (47), version 0.
//!
//! Deletes a group's committed offsets for topics to which it is no longer subscribed (KIP-496).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<OffsetDeleteRequest>) -> Reply {
    let partitions = request.body.topics.iter().map(|topic| topic.partitions.len());
    if let Some(rejected) = check_partition_count(partitions) {
        return rejected;
    }
    let requester = Requester::new(caller, &request);
    let (header, mut body) = (request.header, request.body);
    let permissions = shard.auth.permissions(caller, header.key);
    if !permissions.allow(Operation::Delete, Resource::group(&body.group_id)) {
        return header.reply(&group_error_response(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    if body.group_id.is_empty() {
        return header.reply(&group_error_response(ErrorCode::INVALID_GROUP_ID));
    }
    let (mut known, mut failed) = (Vec::new(), Vec::new());
    for topic in std::mem::take(&mut body.topics) {
        if !permissions.allow(Operation::Read, Resource::topic(&topic.name)) {
            failed.push(error_response(topic, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
            continue;
        }
        let (existing, missing) = split(shard, topic);
        known.extend(existing);
        failed.extend(missing.map(|topic| error_response(topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)));
    }
    if known.is_empty() {
        return header.reply(&OffsetDeleteResponse { topics: failed, ..OffsetDeleteResponse::default() });
    }
    body.topics = known;
    let group = body.group_id.clone();
    let pending = requester.send(&shard.coordinators, &group, body);
    Reply::Later(Box::pin(async move {
        let mut response = pending.await.unwrap_or_else(group_error_response);
        if response.error_code == ErrorCode::NONE.0 {
            for rejected in failed {
                match response.topics.iter_mut().find(|topic| topic.name == rejected.name) {
                    Some(topic) => topic.partitions.extend(rejected.partitions),
                    None => response.topics.push(rejected),
                }
            }
        }
        header.reply(&response)
    }))
}

/// Splits a topic's partitions into those that exist and those that do not.
fn split(
    shard: &Shard,
    topic: OffsetDeleteRequestTopic,
) -> (Option<OffsetDeleteRequestTopic>, Option<OffsetDeleteRequestTopic>) {
    let name = topic.name;
    let exists = |index: i32| shard.context.partition_id(&name, index).is_ok();
    let (existing, missing): (Vec<_>, Vec<_>) =
        topic.partitions.into_iter().partition(|partition| exists(partition.partition_index));
    let part = |partitions: Vec<_>| {
        (!partitions.is_empty()).then(|| OffsetDeleteRequestTopic { name: name.clone(), partitions })
    };
    (part(existing), part(missing))
}

fn error_response(topic: OffsetDeleteRequestTopic, error: ErrorCode) -> OffsetDeleteResponseTopic {
    let partition = |index| OffsetDeleteResponsePartition { partition_index: index, error_code: error.0 };
    OffsetDeleteResponseTopic {
        name: topic.name,
        partitions: topic.partitions.iter().map(|it| partition(it.partition_index)).collect(),
    }
}

fn group_error_response(error: ErrorCode) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code: error.0, ..OffsetDeleteResponse::default() }
}
