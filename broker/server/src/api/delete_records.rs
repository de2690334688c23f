//! DeleteRecords (21), versions 0-2.
//!
//! Advances the log start offset (KIP-107); offset -1 means the high watermark. Rejected for internal topics
//! and for topics with only `cleanup.policy=compact`. The response is sent once all live replicas have
//! advanced too.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cluster::access::{Operation, Resource};
use cluster::controller::is_internal_topic;
use protocol::error_code::ErrorCode;
use protocol::messages::delete_records_request::DeleteRecordsPartition;
use protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use reactor::host;
use storage::disk::LocalFuture;

use crate::connections::Caller;
use crate::partition::error_code;
use crate::placement::PartitionId;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

/// How often the low watermark is polled. A follower reports its new log start offset in its second fetch
/// after the change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DeleteRecordsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if let Some(error_response) =
        check_partition_count(body.topics.iter().map(|topic| topic.partitions.len()))
    {
        return error_response;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    let deadline_ns = host().now_ns() + u64::try_from(body.timeout_ms).unwrap_or(0) * 1_000_000;
    let mut response = DeleteRecordsResponse::default();
    let (mut work_items, mut positions) = (Vec::new(), Vec::new());
    for (topic_index, (name, topic)) in deduplicate(body).into_iter().enumerate() {
        let mut partitions = Vec::with_capacity(topic.len());
        let may_delete = permissions.allow(Operation::Delete, Resource::topic(&name));
        for (at, partition) in topic.into_values().enumerate() {
            let mut result = error_response(partition.partition_index, ErrorCode::NONE);
            match shard.context.partition_id(&name, partition.partition_index) {
                _ if !may_delete => result.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                Ok(_) if is_internal_topic(&name) => {
                    result.error_code = ErrorCode::INVALID_TOPIC_EXCEPTION.0;
                }
                Ok(id) => {
                    work_items.push((id, partition.offset));
                    positions.push((topic_index, at));
                }
                Err(error) => result.error_code = error.0,
            }
            partitions.push(result);
        }
        response.topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    let ids: Vec<PartitionId> = work_items.iter().map(|(id, _)| *id).collect();
    let deleting = shard.context.mailbox.scatter_repeatable(work_items, delete, Result::is_err);
    let shard = shard.clone();
    Reply::Later(Box::pin(async move {
        let deleted = ids.into_iter().zip(deleting.await).map(|(id, offset)| (id, (offset, deadline_ns)));
        let has_failed = |it: &DeleteRecordsPartitionResult| it.error_code != 0;
        let results =
            shard.context.mailbox.scatter_repeatable(deleted.collect(), wait_for_replicas, has_failed).await;
        for ((topic, at), result) in positions.into_iter().zip(results) {
            response.topics[topic].partitions[at] = result;
        }
        header.reply(&response)
    }))
}

/// Kafka: a topic listed twice appears once in the response, and the last entry for a partition wins.
fn deduplicate(request: DeleteRecordsRequest) -> BTreeMap<String, BTreeMap<i32, DeleteRecordsPartition>> {
    let mut topics: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for topic in request.topics {
        let partitions = topic.partitions.into_iter().map(|partition| (partition.partition_index, partition));
        topics.entry(topic.name).or_default().extend(partitions);
    }
    topics
}

fn error_response(partition_index: i32, error: ErrorCode) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult { partition_index, low_watermark: -1, error_code: error.0 }
}

fn delete(shard: &Rc<Shard>, id: PartitionId, offset: i64) -> LocalFuture<'static, Result<i64, ErrorCode>> {
    let partition = shard.partitions.get(id);
    Box::pin(async move { partition?.delete_records(offset).await })
}

/// Waits until the followers have deleted the records too; otherwise a leader change would bring them back.
fn wait_for_replicas(
    shard: &Rc<Shard>,
    id: PartitionId,
    (offset, deadline_ns): (Result<i64, ErrorCode>, u64),
) -> LocalFuture<'static, DeleteRecordsPartitionResult> {
    let shard = shard.clone();
    let waiting = async move {
        loop {
            let (offset, partition) = (offset?, shard.partitions.get(id)?);
            let log = partition.opened().await.map_err(|error| error_code(&error))?;
            partition.check_leader()?;
            let low_watermark = partition.low_watermark(&log);
            if low_watermark >= offset || host().now_ns() >= deadline_ns || shard.context.is_closing() {
                let error =
                    if low_watermark >= offset { ErrorCode::NONE } else { ErrorCode::REQUEST_TIMED_OUT };
                return Ok(DeleteRecordsPartitionResult { low_watermark, ..error_response(id.index, error) });
            }
            host().sleep(POLL_INTERVAL).await;
        }
    };
    Box::pin(async move { waiting.await.unwrap_or_else(|error| error_response(id.index, error)) })
}
