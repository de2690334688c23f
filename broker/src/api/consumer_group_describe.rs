//! ConsumerGroupDescribe (69), versions 0-1.
//!
//! Describes groups that use the consumer protocol (KIP-848). v1: each member's protocol type (KIP-1099).

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_describe_response::DescribedGroup;
use protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;
use crate::shard::access::Rights;

const QUESTION: GroupQuestion<String, Result<DescribedGroup, ErrorCode>> = GroupQuestion {
    command: Command::DescribeConsumerGroup,
    answer: |reply| match reply {
        GroupReply::DescribeConsumerGroup(answer) => Some(Ok(answer)),
        _ => None,
    },
    refused: Err,
};

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ConsumerGroupDescribeRequest>,
) -> Reply {
    let asker = Asker::of(caller, &request);
    let (header, asked) = (request.header, request.body);
    if let Some(refused) = super::too_many_groups(asked.group_ids.len()) {
        return refused;
    }
    let include_operations = asked.include_authorized_operations;
    let rights = shard.rights(caller, header.key);
    let asking = asked.group_ids.into_iter().map(|group| {
        let asking = match rights.allow(Operation::Describe, Resource::group(&group)) {
            true => QUESTION.ask(shard, asker.clone(), &group, group.clone()),
            false => QUESTION.refuse(ErrorCode::GROUP_AUTHORIZATION_FAILED),
        };
        (group, asking)
    });
    let asking: Vec<_> = asking.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut groups = Vec::with_capacity(asking.len());
        for (group_id, described) in asking {
            let described = described.await.and_then(named);
            let rights = shard.rights(&caller, header.key);
            let mut group = described.map_or_else(
                |error| DescribedGroup { group_id, error_code: error.0, ..DescribedGroup::default() },
                |group| without_secrets(rights, group),
            );
            if include_operations && group.error_code == ErrorCode::NONE.0 {
                group.authorized_operations = rights.operations(Resource::group(&group.group_id));
            }
            groups.push(group);
        }
        header.reply(&ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() })
    }))
}

/// Kafka: the members are hidden unless the caller may describe all of the group's topics.
fn without_secrets(rights: Rights<'_>, group: DescribedGroup) -> DescribedGroup {
    let assignments = group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
    let assigned = assignments.flat_map(|it| &it.topic_partitions).map(|topic| &topic.topic_name);
    let topics: BTreeSet<&String> =
        group.members.iter().flat_map(|member| &member.subscribed_topic_names).chain(assigned).collect();
    if topics.into_iter().all(|topic| rights.allow(Operation::Describe, Resource::topic(topic))) {
        return group;
    }
    DescribedGroup {
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        error_message: Some(
            "The group has described topic(s) that the client is not authorized to describe.".to_owned(),
        ),
        members: Vec::new(),
        ..group
    }
}

/// Kafka: the empty group id is invalid here, although offsets can be committed under it.
fn named(group: DescribedGroup) -> Result<DescribedGroup, ErrorCode> {
    if group.group_id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { Ok(group) }
}
