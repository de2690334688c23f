//! DescribeGroups (15), versions 0-6.
//!
//! Describes classic groups. v3: authorized operations (KIP-430). v4: static members (KIP-345). v6: an
//! unknown group is an error (KIP-1043).

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use reactor::budget;

use crate::connections::Caller;
use crate::coordinator::command::DescribeGroup;
use crate::request::group::Requester;
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;
use crate::workload::Workload;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeGroupsRequest>) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.groups.len()) {
        return rejection;
    }
    let include_operations = body.include_authorized_operations;
    let permissions = shard.auth.permissions(caller, header.key);
    let pending = body.groups.into_iter().map(|group| {
        let pending = match permissions.allow(Operation::Describe, Resource::group(&group)) {
            true => requester.clone().send(&shard.coordinators, &group, DescribeGroup(group.clone())),
            false => Box::pin(ready(Err(ErrorCode::GROUP_AUTHORIZATION_FAILED))),
        };
        (group, pending)
    });
    let pending: Vec<_> = pending.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut groups = Vec::with_capacity(pending.len());
        for (group_id, described) in pending {
            let mut group = described.await.unwrap_or_else(|error| DescribedGroup {
                group_id,
                error_code: error.0,
                ..DescribedGroup::default()
            });
            if include_operations && group.error_code == ErrorCode::NONE.0 {
                let permissions = shard.auth.permissions(&caller, header.key);
                group.authorized_operations =
                    permissions.authorized_operations(Resource::group(&group.group_id));
            }
            groups.push(group);
            budget::yield_if_spent().await;
        }
        let workload = Workload::of(groups.iter().map(|it| 1 + it.members.len()).sum());
        header.reply_sized(workload, move || DescribeGroupsResponse { groups, ..Default::default() }).await
    }))
}
