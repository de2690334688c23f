//! OffsetForLeaderEpoch (23), versions 2-4.
//!
//! Returns the end offset of a leader epoch, with which a consumer detects log truncation (KIP-320). An
//! unknown epoch returns epoch -1 and offset -1, without an error.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use storage::disk::LocalFuture;

use crate::connections::Caller;
use crate::partition::{Partition, error_code};
use crate::placement::PartitionId;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<OffsetForLeaderEpochRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if let Some(error_response) =
        check_partition_count(body.topics.iter().map(|topic| topic.partitions.len()))
    {
        return error_response;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    // Kafka: followers have ClusterAction; other callers need Describe on each topic.
    let sees_all = permissions.is_visible(Operation::ClusterAction, Resource::CLUSTER);
    let mut response = OffsetForLeaderEpochResponse::default();
    let (mut work_items, mut positions) = (Vec::new(), Vec::new());
    for (topic_index, topic) in body.topics.into_iter().enumerate() {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        let may_describe = sees_all || permissions.allow(Operation::Describe, Resource::topic(&topic.topic));
        for (at, partition) in topic.partitions.into_iter().enumerate() {
            let mut result = error_response(partition.partition, ErrorCode::NONE);
            match shard.context.partition_id(&topic.topic, partition.partition) {
                _ if !may_describe => result.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                Ok(id) => {
                    work_items.push((id, partition));
                    positions.push((topic_index, at));
                }
                Err(error) => result.error_code = error.0,
            }
            partitions.push(result);
        }
        response.topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    let lookups = shard.context.mailbox.scatter_repeatable(work_items, look_up, |it| it.error_code != 0);
    Reply::Later(Box::pin(async move {
        for ((topic, at), found) in positions.into_iter().zip(lookups.await) {
            response.topics[topic].partitions[at] = found;
        }
        header.reply(&response)
    }))
}

fn error_response(partition: i32, error: ErrorCode) -> EpochEndOffset {
    EpochEndOffset { error_code: error.0, partition, leader_epoch: -1, end_offset: -1 }
}

fn look_up(
    shard: &Rc<Shard>,
    id: PartitionId,
    request: OffsetForLeaderPartition,
) -> LocalFuture<'static, EpochEndOffset> {
    let partition = shard.partitions.get(id);
    Box::pin(async move {
        let found = match partition {
            Ok(partition) => find(&partition, &request).await,
            Err(error) => Err(error),
        };
        found.unwrap_or_else(|error| error_response(request.partition, error))
    })
}

async fn find(
    partition: &Rc<Partition>,
    request: &OffsetForLeaderPartition,
) -> Result<EpochEndOffset, ErrorCode> {
    let log = partition.opened().await.map_err(|error| error_code(&error))?;
    partition.check_leader_epoch(request.current_leader_epoch)?;
    partition.check_leader()?;
    let (leader_epoch, end_offset) = log.end_offset_for_epoch(request.leader_epoch).unwrap_or((-1, -1));
    Ok(EpochEndOffset { error_code: 0, partition: request.partition, leader_epoch, end_offset })
}
