//! DescribeGroups (15), versions 0-6.
//!
//! Describes classic groups. v3: authorized operations (KIP-430). v4: static members (KIP-345). v6: an
//! unknown group is an error (KIP-1043).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;

const QUESTION: GroupQuestion<String, Result<DescribedGroup, ErrorCode>> = GroupQuestion {
    command: Command::DescribeGroup,
    answer: |reply| match reply {
        GroupReply::DescribeGroup(answer) => Some(Ok(answer)),
        _ => None,
    },
    refused: Err,
};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeGroupsRequest>) -> Reply {
    let asker = Asker::of(caller, &request);
    let (header, asked) = (request.header, request.body);
    if let Some(refused) = super::too_many_groups(asked.groups.len()) {
        return refused;
    }
    let include_operations = asked.include_authorized_operations;
    let rights = shard.rights(caller, header.key);
    let asking = asked.groups.into_iter().map(|group| {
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
            let mut group = described.await.unwrap_or_else(|error| DescribedGroup {
                group_id,
                error_code: error.0,
                ..DescribedGroup::default()
            });
            if include_operations && group.error_code == ErrorCode::NONE.0 {
                let rights = shard.rights(&caller, header.key);
                group.authorized_operations = rights.operations(Resource::group(&group.group_id));
            }
            groups.push(group);
        }
        header.reply(&DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() })
    }))
}
