//! ConsumerGroupDescribe (69), versions 0-1.
//!
//! Describes groups that use the consumer protocol (KIP-848). v1: each member's protocol type (KIP-1099).

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_describe_response::DescribedGroup;
use protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::coordinator::command::DescribeConsumerGroup;
use crate::request::group::{Requester, UNAUTHORIZED_TOPICS};
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ConsumerGroupDescribeRequest>,
) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.group_ids.len()) {
        return rejection;
    }
    let include_operations = body.include_authorized_operations;
    let permissions = shard.auth.permissions(caller, header.key);
    let pending = body.group_ids.into_iter().map(|group| {
        let pending = match permissions.allow(Operation::Describe, Resource::group(&group)) {
            true => requester.clone().send(&shard.coordinators, &group, DescribeConsumerGroup(group.clone())),
            false => Box::pin(ready(Err(ErrorCode::GROUP_AUTHORIZATION_FAILED))),
        };
        (group, pending)
    });
    let pending: Vec<_> = pending.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut groups = Vec::with_capacity(pending.len());
        for (group_id, described) in pending {
            let described = described.await.and_then(check_group_id);
            let permissions = shard.auth.permissions(&caller, header.key);
            let mut group = described.map_or_else(
                |error| DescribedGroup { group_id, error_code: error.0, ..DescribedGroup::default() },
                |group| redact_unauthorized(permissions, group),
            );
            if include_operations && group.error_code == ErrorCode::NONE.0 {
                group.authorized_operations =
                    permissions.authorized_operations(Resource::group(&group.group_id));
            }
            groups.push(group);
        }
        header.reply(&ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() })
    }))
}

/// Kafka: the members are hidden unless the caller may describe all of the group's topics.
fn redact_unauthorized(permissions: Permissions<'_>, group: DescribedGroup) -> DescribedGroup {
    let assignments = group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
    let assigned = assignments.flat_map(|it| &it.topic_partitions).map(|topic| &topic.topic_name);
    let topics: BTreeSet<&String> =
        group.members.iter().flat_map(|member| &member.subscribed_topic_names).chain(assigned).collect();
    if topics.into_iter().all(|topic| permissions.allow(Operation::Describe, Resource::topic(topic))) {
        return group;
    }
    DescribedGroup {
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        error_message: Some(UNAUTHORIZED_TOPICS.to_owned()),
        members: Vec::new(),
        ..group
    }
}

/// Kafka: the empty group id is invalid here, although offsets can be committed under it.
fn check_group_id(group: DescribedGroup) -> Result<DescribedGroup, ErrorCode> {
    if group.group_id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { Ok(group) }
}
