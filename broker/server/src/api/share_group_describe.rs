//! ShareGroupDescribe (77), version 1.
//!
//! Describes share groups with their members and assignments (KIP-932).

use std::collections::{BTreeSet, HashSet};
use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::share_group_describe_response::DescribedGroup;
use protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::coordinator::command::DescribeShareGroup;
use crate::request::group::{Requester, UNAUTHORIZED_TOPICS, check_share_group, error_text};
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<ShareGroupDescribeRequest>,
) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.group_ids.len()) {
        return rejection;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    // Repeating a large group would multiply the response.
    let mut seen = HashSet::new();
    let unique = body.group_ids.into_iter().filter(|group| seen.insert(group.clone()));
    let pending = unique.map(|group| {
        let pending = match check_share_group(&shard.context, permissions, Operation::Describe, &group) {
            Ok(()) if !group.is_empty() => {
                requester.clone().send(&shard.coordinators, &group, DescribeShareGroup(group.clone()))
            }
            Ok(()) => Box::pin(ready(Err(ErrorCode::INVALID_GROUP_ID))),
            Err(error) => Box::pin(ready(Err(error))),
        };
        (group, pending)
    });
    let pending: Vec<_> = pending.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut groups = Vec::with_capacity(pending.len());
        for (group_id, described) in pending {
            let described = described.await;
            let permissions = shard.auth.permissions(&caller, header.key);
            let mut group = match described {
                Ok(group) => redact_unauthorized(permissions, group),
                Err(error) => DescribedGroup {
                    group_id,
                    error_code: error.0,
                    error_message: Some(error_text(error).to_owned()),
                    ..Default::default()
                },
            };
            if body.include_authorized_operations && group.error_code == ErrorCode::NONE.0 {
                group.authorized_operations =
                    permissions.authorized_operations(Resource::group(&group.group_id));
            }
            groups.push(group);
        }
        header.reply(&ShareGroupDescribeResponse { groups, ..Default::default() })
    }))
}

/// The group is hidden unless the caller may describe all of its topics.
fn redact_unauthorized(permissions: Permissions<'_>, group: DescribedGroup) -> DescribedGroup {
    let assigned =
        group.members.iter().flat_map(|it| &it.assignment.topic_partitions).map(|it| &it.topic_name);
    let topics: BTreeSet<&String> =
        group.members.iter().flat_map(|it| &it.subscribed_topic_names).chain(assigned).collect();
    if topics.into_iter().all(|topic| permissions.allow(Operation::Describe, Resource::topic(topic))) {
        return group;
    }
    DescribedGroup {
        group_id: group.group_id,
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        error_message: Some(UNAUTHORIZED_TOPICS.to_owned()),
        ..Default::default()
    }
}
