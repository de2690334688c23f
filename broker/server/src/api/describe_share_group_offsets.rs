//! DescribeShareGroupOffsets (90), versions 0-1.
//!
//! Returns the start offsets that the share coordinators store for share groups (KIP-932). v1: lag
//! (KIP-1226).

use std::rc::Rc;
use std::sync::Arc;

use cluster::access::{Operation, Resource};
use cluster::share_state::{ShareKey, StateSummary};
use futures_util::future::join_all;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
};
use protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use reactor::timeout::with_timeout;

use crate::connections::Caller;
use crate::coordinator::command::InitializedPartitions;
use crate::placement::PartitionId;
use crate::request::group::{
    Requester, SHARE_STATE_TIMEOUT, check_share_group, error_text, share_operation_weight,
};
use crate::request::{Header, Reply, Request, check_group_count, check_partition_count};
use crate::shard::Shard;

const FIRST_VERSION_WITH_LAG: i16 = 1;
const CONCURRENT_READS_MAX: usize = 4096;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeShareGroupOffsetsRequest>,
) -> Reply {
    let requester = Requester::new(caller, &request);
    let (header, requested) = (request.header, request.body.groups);
    if let Some(rejection) = check_group_count(requested.len()) {
        return rejection;
    }
    let named = requested.iter().flat_map(|group| group.topics.iter().flatten());
    if let Some(rejection) = check_partition_count(named.map(|topic| topic.partitions.len().max(1))) {
        return rejection;
    }
    let query = Query { shard: shard.clone(), caller: caller.clone(), header, requester };
    Reply::Later(Box::pin(async move {
        with_timeout(SHARE_STATE_TIMEOUT, query.run(&requested)).await.unwrap_or_else(|| {
            query.reply(
                requested.iter().map(|it| group(it, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE))).collect(),
            )
        })
    }))
}

struct Query {
    shard: Rc<Shard>,
    caller: Caller,
    header: Header,
    requester: Requester,
}

impl Query {
    async fn run(&self, requested: &[RequestedGroup]) -> Reply {
        let (mut groups, mut partitions) = (Vec::with_capacity(requested.len()), 0);
        for it in requested {
            let group = group(it, self.topics(it).await);
            let count: usize = group.topics.iter().map(|topic| topic.partitions.len()).sum();
            partitions += count * share_operation_weight(&group.group_id);
            // A few bytes request all partitions of a group.
            if let Some(rejection) = check_partition_count([partitions].into_iter()) {
                return rejection;
            }
            groups.push(group);
        }
        for part in readable_partitions(&mut groups).chunks_mut(CONCURRENT_READS_MAX) {
            self.read_offsets(part).await;
        }
        self.reply(groups)
    }

    /// The topics of a group's response, still without offsets. Unknown and unauthorized topics have no id.
    async fn topics(
        &self,
        RequestedGroup { group_id, topics }: &RequestedGroup,
    ) -> Result<Vec<Topic>, ErrorCode> {
        let Shard { auth, context, coordinators, .. } = &*self.shard;
        let permissions = || auth.permissions(&self.caller, self.header.key);
        check_share_group(context, permissions(), Operation::Describe, group_id)?;
        if let Some(topics) = topics {
            let named = |RequestedTopic { topic_name, partitions }: &RequestedTopic| {
                if !permissions().allow(Operation::Describe, Resource::topic(topic_name)) {
                    return topic(topic_name, Uuid::ZERO, partitions, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                }
                let id = context.image.borrow().topics.by_name(topic_name).map_or(Uuid::ZERO, |it| it.id);
                topic(topic_name, id, partitions, ErrorCode::NONE)
            };
            return Ok(topics.iter().map(named).collect());
        }
        let command = InitializedPartitions(group_id.clone());
        let initialized = self.requester.clone().send(coordinators, group_id, command).await?;
        let visible = initialized.iter().filter_map(|(id, partitions)| {
            let name = context.topic_name(id)?;
            let is_visible = permissions().is_visible(Operation::Describe, Resource::topic(&name));
            is_visible.then(|| topic(&name, id, partitions, ErrorCode::NONE))
        });
        Ok(visible.collect())
    }

    async fn read_offsets(&self, partitions: &mut [(ShareKey, &mut Partition)]) {
        let coordinators = &self.shard.coordinators;
        let summaries =
            join_all(partitions.iter().map(|(key, _)| coordinators.share_state.read_summary(key))).await;
        let mut started = Vec::new();
        for ((key, partition), summary) in partitions.iter_mut().zip(summaries) {
            match summary {
                Ok(summary) => {
                    (partition.start_offset, partition.leader_epoch) =
                        (summary.start_offset, summary.leader_epoch);
                    let id = PartitionId { topic: key.topic, index: key.partition };
                    started
                        .extend(settled_offsets(&summary).map(|settled| (id, settled, &mut partition.lag)));
                }
                // Kafka: a partition or group that cannot exist has no offset, which is not an error.
                Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::INVALID_REQUEST) => (),
                Err(error) => **partition = without_offset(key.partition, error),
            }
        }
        if self.header.version < FIRST_VERSION_WITH_LAG {
            return;
        }
        let end_offsets = coordinators.lag.leader_end_offsets(started.iter().map(|(id, ..)| *id)).await;
        for (id, settled, lag) in started {
            *lag = end_offsets.get(&id).map_or(-1, |end_offset| (end_offset - settled).max(0));
        }
    }

    fn reply(&self, groups: Vec<Group>) -> Reply {
        self.header.reply(&DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
    }
}

/// The number of offsets that will not be delivered again, if the group has started on the partition.
fn settled_offsets(summary: &StateSummary) -> Option<i64> {
    let after_start = summary.delivery_complete_count.max(0).into();
    (summary.start_offset >= 0).then(|| summary.start_offset.saturating_add(after_start))
}

fn readable_partitions(groups: &mut [Group]) -> Vec<(ShareKey, &mut Partition)> {
    let mut partitions = Vec::new();
    // Another broker's response for an empty group id has no results, and would be retried.
    for Group { group_id, topics, .. } in groups.iter_mut().filter(|it| !it.group_id.is_empty()) {
        let group = Arc::<str>::from(&**group_id);
        for topic in topics.iter_mut().filter(|topic| !topic.topic_id.is_zero()) {
            let key = |partition| ShareKey { group: group.clone(), topic: topic.topic_id, partition };
            partitions.extend(topic.partitions.iter_mut().map(|it| (key(it.partition_index), it)));
        }
    }
    partitions
}

fn group(requested: &RequestedGroup, topics: Result<Vec<Topic>, ErrorCode>) -> Group {
    let group_id = requested.group_id.clone();
    match topics {
        Ok(topics) => Group { group_id, topics, ..Default::default() },
        Err(error) => Group {
            group_id,
            error_code: error.0,
            error_message: Some(error_text(error).to_owned()),
            ..Default::default()
        },
    }
}

fn topic(name: &str, topic_id: Uuid, partitions: &[i32], error: ErrorCode) -> Topic {
    let partitions = partitions.iter().map(|index| without_offset(*index, error)).collect();
    Topic { topic_name: name.to_owned(), topic_id, partitions }
}

fn without_offset(partition_index: i32, error: ErrorCode) -> Partition {
    let error_message = error.is_err().then(|| error_text(error).to_owned());
    Partition { partition_index, start_offset: -1, error_code: error.0, error_message, ..Default::default() }
}
