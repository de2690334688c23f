//! StreamsGroupDescribe (89), versions 0-1.
//!
//! Describes streams groups (KIP-1071). v1: the assignor's name, and the topology description, which is never
//! stored because Kafka leaves that to a Java plugin.

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::group_settings::StreamsGroupConfig;
use protocol::error_code::ErrorCode;
use protocol::messages::streams_group_describe_response::DescribedGroup;
use protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::coordinator::command::DescribeStreamsGroup;
use crate::request::group::Requester;
use crate::request::{Reply, Request, check_group_count};
use crate::shard::Shard;

/// A value of TopologyDescriptionStatus.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<StreamsGroupDescribeRequest>,
) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, mut body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.group_ids.len()) {
        return rejection;
    }
    // Otherwise a small request could repeat a large topology without limit.
    let mut seen = BTreeSet::new();
    body.group_ids.retain(|group| seen.insert(group.clone()));
    let permissions = shard.auth.permissions(caller, header.key);
    let pending = body.group_ids.iter().map(|group| match admit(shard, permissions, group) {
        Ok(()) => requester.clone().send(&shard.coordinators, group, DescribeStreamsGroup(group.clone())),
        Err(error) => Box::pin(ready(Err(error))),
    });
    let pending: Vec<_> = pending.collect();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let mut groups = Vec::with_capacity(pending.len());
        for (group_id, described) in body.group_ids.iter().zip(pending) {
            groups.push(match described.await {
                Ok(group) => complete(group, &body, shard.auth.permissions(&caller, header.key)),
                Err(error) => error_entry(group_id, error),
            });
        }
        header.reply(&StreamsGroupDescribeResponse { groups, ..StreamsGroupDescribeResponse::default() })
    }))
}

fn admit(shard: &Shard, permissions: Permissions<'_>, group: &str) -> Result<(), ErrorCode> {
    if !StreamsGroupConfig::is_enabled(&shard.context.config.group_defaults, &shard.context.image.borrow()) {
        Err(ErrorCode::UNSUPPORTED_VERSION)
    } else if !permissions.allow(Operation::Describe, Resource::group(group)) {
        Err(ErrorCode::GROUP_AUTHORIZATION_FAILED)
    } else if group.is_empty() {
        Err(ErrorCode::INVALID_GROUP_ID)
    } else {
        Ok(())
    }
}

/// Adds the optional fields. Kafka: the group is hidden unless the caller may describe all of its topics.
fn complete(
    mut group: DescribedGroup,
    request: &StreamsGroupDescribeRequest,
    permissions: Permissions<'_>,
) -> DescribedGroup {
    if group.error_code != ErrorCode::NONE.0 {
        return group;
    }
    if !topics(&group).all(|topic| permissions.allow(Operation::Describe, Resource::topic(topic))) {
        return DescribedGroup {
            error_message: Some("The client may not describe all topics of the group's topology.".to_owned()),
            ..error_entry(&group.group_id, ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        };
    }
    if request.include_authorized_operations {
        group.authorized_operations = permissions.authorized_operations(Resource::group(&group.group_id));
    }
    if request.include_topology_description {
        group.topology_description_status = DESCRIPTION_NOT_STORED;
    }
    group
}

fn topics(group: &DescribedGroup) -> impl Iterator<Item = &String> {
    group.topology.iter().flat_map(|topology| &topology.subtopologies).flatten().flat_map(|it| {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    })
}

fn error_entry(group_id: &str, error: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: group_id.to_owned(), error_code: error.0, ..DescribedGroup::default() }
}
