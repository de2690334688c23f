//! DescribeProducers (61), version 0.
//!
//! Lists a partition's idempotent and transactional producers, with the first offset of any open transaction
//! (KIP-664). Followers serve it too.

use std::collections::HashSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::invalid_topic_name;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use storage::disk::LocalFuture;
use storage::producers::Producer;

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::partition::error_code;
use crate::placement::PartitionId;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeProducersRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    if let Some(error_response) =
        check_partition_count(body.topics.iter().map(|topic| topic.partition_indexes.len()))
    {
        return error_response;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    let mut response = DescribeProducersResponse::default();
    let (mut work_items, mut positions) = (Vec::new(), Vec::new());
    for (topic_index, topic) in body.topics.into_iter().enumerate() {
        let denied = || {
            let error = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            let may_read = permissions.allow(Operation::Read, Resource::topic(&topic.name));
            (!may_read).then(|| (error, denial_message(error)))
        };
        let invalid = invalid_topic_name(&topic.name)
            .map(|reason| (ErrorCode::INVALID_TOPIC_EXCEPTION, Some(reason)))
            .or_else(denied);
        // Skip duplicates, so that a small request cannot cause a huge response.
        let mut seen = HashSet::new();
        let unique = topic.partition_indexes.into_iter().filter(|index| seen.insert(*index));
        let partitions = unique.enumerate().map(|(at, index)| {
            match (&invalid, shard.context.partition_id(&topic.name, index)) {
                (Some((error, reason)), _) => error_response(index, *error, reason.clone()),
                (None, Ok(id)) => {
                    work_items.push((id, ()));
                    positions.push((topic_index, at));
                    error_response(index, ErrorCode::NONE, None)
                }
                (None, Err(error)) => error_response(
                    index,
                    error,
                    Some("This server does not host this topic-partition.".to_owned()),
                ),
            }
        });
        let partitions = partitions.collect();
        response.topics.push(TopicResponse { name: topic.name, partitions });
    }
    let shard = shard.clone();
    Reply::Later(Box::pin(async move {
        let mut left = PRODUCERS_MAX;
        for (work_items, positions) in
            work_items.chunks(CHUNK_PARTITIONS).zip(positions.chunks(CHUNK_PARTITIONS))
        {
            let has_failed = |it: &PartitionResponse| it.error_code != 0;
            let found =
                shard.context.mailbox.scatter_repeatable(work_items.to_vec(), describe, has_failed).await;
            for (&(topic, at), found) in positions.iter().zip(found) {
                let slot = &mut response.topics[topic].partitions[at];
                *slot = PartitionResponse { partition_index: slot.partition_index, ..found };
                left = left.saturating_sub(slot.active_producers.len());
            }
            if left == 0 {
                return Reply::Close(super::CloseReason::Undecodable(
                    protocol::primitives::DecodeError::TooHeavy,
                ));
            }
        }
        header.reply(&response)
    }))
}

/// Partitions described between checks of the response size.
const CHUNK_PARTITIONS: usize = 100;
/// Most producers in one response, at 34 bytes each.
const PRODUCERS_MAX: usize = 5_000_000;

fn error_response(partition_index: i32, error: ErrorCode, message: Option<String>) -> PartitionResponse {
    PartitionResponse {
        partition_index,
        error_code: error.0,
        error_message: message,
        active_producers: Vec::new(),
    }
}

fn describe(shard: &Rc<Shard>, id: PartitionId, (): ()) -> LocalFuture<'static, PartitionResponse> {
    let partition = shard.partitions.get(id);
    Box::pin(async move {
        let opened = match partition {
            Ok(partition) => partition.opened().await.map_err(|error| error_code(&error)),
            Err(error) => Err(error),
        };
        match opened {
            Ok(log) => {
                let active_producers = log.producers().iter().map(producer_state).collect();
                PartitionResponse { active_producers, ..PartitionResponse::default() }
            }
            Err(error) => error_response(id.index, error, None),
        }
    })
}

fn producer_state((producer_id, it): (i64, &Producer)) -> ProducerState {
    ProducerState {
        producer_id,
        producer_epoch: i32::from(it.epoch),
        last_sequence: it.last_batch().map_or(-1, |batch| batch.last_sequence),
        last_timestamp: it.last_timestamp,
        coordinator_epoch: it.coordinator_epoch,
        current_txn_start_offset: it.transaction_start.unwrap_or(-1),
    }
}
