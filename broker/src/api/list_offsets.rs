//! ListOffsets (2), versions 1-11.
//!
//! Looks up an offset by timestamp. A timestamp of 0 or more finds the first record at or after that time.
//! Special values: -1 latest, -2 earliest, -3 max timestamp (v7, KIP-734), -4 earliest local (v8, KIP-405),
//! -5 latest tiered (v9), -6 earliest pending upload (v11). There is no tiered storage, so -5 and -6 return
//! -1. v2: isolation level; `read_committed` sees only offsets below the last stable offset. v4: leader
//! epochs.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::ListOffsetsPartition;
use protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use storage::disk::LocalFuture;
use storage::log::Log;

use crate::connections::Caller;
use crate::partition::read::Reader;
use crate::partition::{Partition, error_code};
use crate::placement::PartitionId;
use crate::request::{Reply, Request};
use crate::shard::Shard;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica id that consumers send.
const CONSUMER: i32 = -1;
/// The replica id of debugging tools, which may query any replica and not only the leader.
const DEBUGGER: i32 = -2;

const LEADER_EPOCHS_FROM: i16 = 4;
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;

/// The lookup that is sent to a partition's owning core.
#[derive(Clone)]
struct OffsetLookup {
    partition: ListOffsetsPartition,
    reader: Reader,
    needs_leader: bool,
}

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ListOffsetsRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let version = header.version;
    if body.replica_id == CONSUMER && !matches!(body.isolation_level, 0 | 1) {
        return header.reply(&invalid_isolation_response(&body));
    }
    let reader = match body.replica_id {
        CONSUMER => Reader::Consumer { committed: body.isolation_level == 1 },
        _ => Reader::Follower,
    };
    let needs_leader = body.replica_id != DEBUGGER;
    let permissions = shard.auth.permissions(caller, header.key);
    let mut response = ListOffsetsResponse::default();
    let (mut work_items, mut positions) = (Vec::new(), Vec::new());
    for (topic_index, (name, topic)) in deduplicate(body).into_iter().enumerate() {
        let mut partitions = Vec::with_capacity(topic.len());
        let may_describe = permissions.allow(Operation::Describe, Resource::topic(&name));
        for (at, (index, partition)) in topic.into_iter().enumerate() {
            let found = match partition {
                _ if !may_describe => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
                None => Err(ErrorCode::INVALID_REQUEST),
                Some(partition) if !is_supported_timestamp(partition.timestamp, version) => {
                    Err(ErrorCode::UNSUPPORTED_VERSION)
                }
                Some(partition) => shard
                    .context
                    .partition_id(&name, index)
                    .map(|id| (id, OffsetLookup { partition, reader, needs_leader })),
            };
            let error = found.map(|work| {
                work_items.push(work);
                positions.push((topic_index, at));
            });
            partitions.push(error_response(index, error.err().unwrap_or(ErrorCode::NONE)));
        }
        response.topics.push(ListOffsetsTopicResponse { name, partitions });
    }
    let lookups = shard.context.mailbox.scatter_repeatable(work_items, look_up, |it| it.error_code != 0);
    let has_epochs = version >= LEADER_EPOCHS_FROM;
    Reply::Later(Box::pin(async move {
        for ((topic, at), found) in positions.into_iter().zip(lookups.await) {
            let leader_epoch = if has_epochs { found.leader_epoch } else { -1 };
            let is_too_new =
                found.error_code == ErrorCode::OFFSET_NOT_AVAILABLE.0 && version < OFFSET_NOT_AVAILABLE_FROM;
            let error_code = if is_too_new { ErrorCode::LEADER_NOT_AVAILABLE.0 } else { found.error_code };
            response.topics[topic].partitions[at] =
                ListOffsetsPartitionResponse { error_code, leader_epoch, ..found };
        }
        header.reply(&response)
    }))
}

/// Kafka: an invalid isolation level fails each requested partition.
fn invalid_isolation_response(request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| error_response(partition.partition_index, ErrorCode::UNKNOWN_SERVER_ERROR))
            .collect(),
    });
    ListOffsetsResponse { topics: topics.collect(), ..ListOffsetsResponse::default() }
}

/// The requested partitions by topic; `None` for a partition that is listed twice.
type UniquePartitions = BTreeMap<String, BTreeMap<i32, Option<ListOffsetsPartition>>>;

fn deduplicate(request: ListOffsetsRequest) -> UniquePartitions {
    let mut topics = UniquePartitions::new();
    for topic in request.topics {
        let seen = topics.entry(topic.name).or_default();
        for partition in topic.partitions {
            let index = partition.partition_index;
            seen.entry(index).and_modify(|twice| *twice = None).or_insert(Some(partition));
        }
    }
    topics
}

fn is_supported_timestamp(timestamp: i64, version: i16) -> bool {
    match timestamp {
        EARLIEST_PENDING_UPLOAD => version >= 11,
        LATEST_TIERED => version >= 9,
        EARLIEST_LOCAL => version >= 8,
        MAX_TIMESTAMP => version >= 7,
        other => other >= EARLIEST,
    }
}

fn error_response(partition_index: i32, error: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { partition_index, error_code: error.0, ..Default::default() }
}

fn look_up(
    shard: &Rc<Shard>,
    id: PartitionId,
    lookup: OffsetLookup,
) -> LocalFuture<'static, ListOffsetsPartitionResponse> {
    let partition = shard.partitions.get(id);
    Box::pin(async move {
        let found = match partition {
            Ok(partition) => find(&partition, &lookup).await,
            Err(error) => Err(error),
        };
        found.unwrap_or_else(|error| error_response(lookup.partition.partition_index, error))
    })
}

async fn find(
    partition: &Rc<Partition>,
    lookup: &OffsetLookup,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let log = partition.opened().await.map_err(|error| error_code(&error))?;
    let request = &lookup.partition;
    partition.check_leader_epoch(request.current_leader_epoch)?;
    if lookup.needs_leader {
        partition.check_leader()?;
    }
    let end = partition.readable_end(&log, lookup.reader);
    // A new leader's high watermark may be below the one that the previous leader exposed.
    let may_be_stale = lookup.reader != Reader::Follower && !partition.is_high_watermark_current(&log);
    if request.timestamp == LATEST && may_be_stale {
        return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
    }
    let latest_epoch = log.latest_epoch().unwrap_or(partition.leader_epoch.get());
    let (timestamp, offset, leader_epoch) = match request.timestamp {
        LATEST => (-1, end, latest_epoch),
        EARLIEST | EARLIEST_LOCAL => earliest(&log, latest_epoch),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => (-1, -1, -1),
        timestamp => {
            let found = match timestamp {
                MAX_TIMESTAMP => log.max_timestamp().await,
                _ => log.offset_for_timestamp(timestamp).await,
            };
            if partition.is_log_replaced(&log) {
                return Box::pin(find(partition, lookup)).await;
            }
            let found = match found {
                Ok(found) => found,
                Err(error) => return Err(partition.handle_read_error(&log, &error).await),
            };
            match found {
                // Kafka: if no record has a timestamp, the first record counts as having the greatest.
                None if request.timestamp == MAX_TIMESTAMP && log.start_offset() < end => {
                    earliest(&log, latest_epoch)
                }
                Some(found) if found.offset < end => (found.timestamp, found.offset, found.leader_epoch),
                _ if may_be_stale => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
                _ => (-1, -1, -1),
            }
        }
    };
    let partition_index = request.partition_index;
    Ok(ListOffsetsPartitionResponse { partition_index, error_code: 0, timestamp, offset, leader_epoch })
}

fn earliest(log: &Log, latest_epoch: i32) -> (i64, i64, i32) {
    let start = log.start_offset();
    (-1, start, log.epoch_at(start).unwrap_or(latest_epoch))
}
