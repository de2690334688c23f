//! OffsetFetch (9), versions 1-10.
//!
//! Returns groups' committed offsets. v2: a null topic list selects all topics; top-level error. v5: leader
//! epochs. v7: `require_stable`, which excludes offsets pending in a transaction. v8: several groups
//! (KIP-709). v9: member epochs of the consumer protocol (KIP-848). v10: topics by id.

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::FetchOffsets;
use cluster::metadata::Image;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use storage::disk::LocalFuture;

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::request::group::Requester;
use crate::request::{Reply, Request, check_group_count, check_partition_count};
use crate::shard::Shard;
use crate::workload::Workload;

const TOP_LEVEL_ERROR_FROM: i16 = 2;
const SEVERAL_GROUPS_FROM: i16 = 8;
const TOPIC_IDS_FROM: i16 = 10;
const NOTHING_COMMITTED: i64 = -1;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<OffsetFetchRequest>) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.groups.len()) {
        return rejection;
    }
    let version = header.version;
    let require_stable = body.require_stable;
    let groups = if version < SEVERAL_GROUPS_FROM { vec![only_group(body)] } else { body.groups };
    let topics = groups.iter().flat_map(|group| group.topics.iter().flatten());
    if let Some(rejection) = check_partition_count(topics.map(|topic| topic.partition_indexes.len())) {
        return rejection;
    }
    let start = {
        let (shard, caller) = (shard.clone(), caller.clone());
        move || -> Vec<_> {
            groups
                .into_iter()
                .map(|it| fetch(&shard, &caller, requester.clone(), it, require_stable))
                .collect()
        }
    };
    // A cluster member reads offsets below the high watermark, so it would miss a commit that precedes this
    // request on the same connection. In that case start in the waiting part, which runs only after earlier
    // requests have their responses.
    let is_behind_write = caller.offset_writes.get() > 0 && shard.context.is_cluster_member();
    let started = if is_behind_write { Err(start) } else { Ok(start()) };
    let shard = shard.clone();
    Reply::Later(Box::pin(async move {
        let fetching = started.unwrap_or_else(|start| start());
        let mut groups = Vec::with_capacity(fetching.len());
        for fetched in fetching {
            groups.push(fetched.await);
        }
        if version >= TOPIC_IDS_FROM {
            groups.iter_mut().for_each(|group| fill_topic_ids(&shard.context.image.borrow(), group));
        }
        let workload =
            Workload::of(groups.iter().flat_map(|it| &it.topics).map(|it| it.partitions.len()).sum());
        let finish = move || match version {
            SEVERAL_GROUPS_FROM.. => OffsetFetchResponse { groups, ..OffsetFetchResponse::default() },
            _ => single_group_response(groups.remove(0)),
        };
        header.reply_sized(workload, finish).await
    }))
}

fn only_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topic = |topic: protocol::messages::offset_fetch_request::OffsetFetchRequestTopic| {
            OffsetFetchRequestTopics {
                name: topic.name,
                partition_indexes: topic.partition_indexes,
                ..OffsetFetchRequestTopics::default()
            }
        };
        topics.into_iter().map(topic).collect()
    });
    OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() }
}

/// Fetches one group's offsets. Unknown topic ids and unauthorized topics fail here, without reaching the
/// coordinator.
fn fetch(
    shard: &Rc<Shard>,
    caller: &Caller,
    requester: Requester,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> LocalFuture<'static, OffsetFetchResponseGroup> {
    let (version, id) = (requester.version, group.group_id.clone());
    let permissions = shard.auth.permissions(caller, ApiKey::OffsetFetch);
    let may_describe_group = permissions.allow(Operation::Describe, Resource::group(&id));
    let failed = (version < TOP_LEVEL_ERROR_FROM).then(|| group.topics.clone().unwrap_or_default());
    let mut withheld = Vec::new();
    // If all topics are requested, they are authorized after the coordinator has returned them.
    let named = group.topics.take().filter(|_| may_describe_group);
    let selects_all = named.is_none();
    group.topics = named
        .map(|topics| visible(&shard.context.image.borrow(), permissions, version, topics, &mut withheld));
    let pending = match may_describe_group {
        true => requester.send(&shard.coordinators, &id, FetchOffsets { group, require_stable }),
        false => Box::pin(ready(Err(ErrorCode::GROUP_AUTHORIZATION_FAILED))),
    };
    let (shard, caller) = (shard.clone(), caller.clone());
    Box::pin(async move {
        let mut fetched = match pending.await {
            Ok(fetched) => fetched,
            Err(error) => OffsetFetchResponseGroup {
                group_id: id,
                error_code: error.0,
                ..OffsetFetchResponseGroup::default()
            },
        };
        match failed {
            // Version 1 has only per-partition errors.
            Some(topics) if fetched.error_code != 0 => {
                let error = ErrorCode(fetched.error_code);
                fetched.topics = topics.into_iter().map(|topic| topic_error(topic, error)).collect();
            }
            _ if fetched.error_code == 0 => fetched.topics.extend(withheld),
            _ => {}
        }
        if selects_all {
            let permissions = shard.auth.permissions(&caller, ApiKey::OffsetFetch);
            fetched
                .topics
                .retain(|it| permissions.is_visible(Operation::Describe, Resource::topic(&it.name)));
        }
        fetched
    })
}

/// Returns the topics to send to the coordinator. The others are added to `withheld` with their errors.
fn visible(
    image: &Image,
    permissions: Permissions<'_>,
    version: i16,
    topics: Vec<OffsetFetchRequestTopics>,
    withheld: &mut Vec<OffsetFetchResponseTopics>,
) -> Vec<OffsetFetchRequestTopics> {
    let mut visible = Vec::with_capacity(topics.len());
    for mut topic in topics {
        if version >= TOPIC_IDS_FROM {
            let Some(found) = image.topics.by_id(topic.topic_id) else {
                withheld.push(topic_error(topic, ErrorCode::UNKNOWN_TOPIC_ID));
                continue;
            };
            topic.name = found.name.to_string();
        }
        match permissions.allow(Operation::Describe, Resource::topic(&topic.name)) {
            true => visible.push(topic),
            false => withheld.push(topic_error(topic, ErrorCode::TOPIC_AUTHORIZATION_FAILED)),
        }
    }
    visible
}

fn topic_error(topic: OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let partition = |index: &i32| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: NOTHING_COMMITTED,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code: error.0,
    };
    OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(partition).collect(),
    }
}

/// Fills in topic ids. Deleted topics have none and are omitted.
fn fill_topic_ids(image: &Image, group: &mut OffsetFetchResponseGroup) {
    group.topics.retain_mut(|topic| {
        if topic.topic_id.is_zero() {
            topic.topic_id = image.topics.by_name(&topic.name).map(|topic| topic.id).unwrap_or_default();
        }
        !topic.topic_id.is_zero()
    });
}

/// Converts to the single-group response of versions up to 7.
fn single_group_response(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let partition = |it: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        metadata: it.metadata,
        error_code: it.error_code,
    };
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}
