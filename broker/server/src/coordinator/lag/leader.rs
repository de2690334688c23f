//! Queries other brokers for the end offsets and batches of the partitions that they lead.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use client::list_offsets::{CONSUMER_REPLICA_ID, DEBUGGING_REPLICA_ID, EARLIEST, LATEST};
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};

use crate::broker_connections::{BrokerConnections, Lane};
use crate::context::CoreContext;
use crate::placement::PartitionId;

/// Returns the high watermarks that the leader reports.
pub(super) async fn end_offsets(
    context: Rc<CoreContext>,
    brokers: Rc<BrokerConnections>,
    leader: i32,
    ids: Vec<PartitionId>,
) -> Vec<(PartitionId, i64)> {
    list_offsets(&context, &brokers, leader, &ids, LATEST).await
}

/// Fetches the batch at `offset`, or at the log start offset if that is higher. Also returns that offset.
pub(super) async fn batch(
    context: Rc<CoreContext>,
    brokers: Rc<BrokerConnections>,
    id: PartitionId,
    offset: i64,
) -> Option<(i64, Bytes)> {
    let leader = context.remote_leader(id)?;
    match fetch(&brokers, leader, id, offset).await? {
        Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
            let (_, start) = list_offsets(&context, &brokers, leader, &[id], EARLIEST).await.pop()?;
            let from = offset.max(start);
            Some((from, fetch(&brokers, leader, id, from).await?.ok()?))
        }
        fetched => Some((offset, fetched.ok()?)),
    }
}

async fn list_offsets(
    context: &CoreContext,
    brokers: &BrokerConnections,
    leader: i32,
    ids: &[PartitionId],
    timestamp: i64,
) -> Vec<(PartitionId, i64)> {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for id in ids {
        let partition =
            ListOffsetsPartition { partition_index: id.index, current_leader_epoch: -1, timestamp };
        by_topic.entry(id.topic).or_default().push(partition);
    }
    let topic =
        |(id, partitions)| Some(ListOffsetsTopic { name: context.topic_name(id)?.to_string(), partitions });
    let topics = by_topic.into_iter().filter_map(topic).collect();
    let request = ListOffsetsRequest { replica_id: CONSUMER_REPLICA_ID, topics, ..Default::default() };
    let response = brokers.send_to_broker::<_, ListOffsetsResponse>(leader, Lane::Lag, &request).await;
    let mut offsets = Vec::new();
    for topic in response.iter().flat_map(|response| &response.topics) {
        for it in topic.partitions.iter().filter(|it| it.error_code == 0 && it.offset >= 0) {
            offsets.extend(context.partition_id(&topic.name, it.partition_index).map(|id| (id, it.offset)));
        }
    }
    offsets
}

/// Returns `None` if there is no response.
async fn fetch(
    brokers: &BrokerConnections,
    leader: i32,
    id: PartitionId,
    fetch_offset: i64,
) -> Option<Result<Bytes, ErrorCode>> {
    // Kafka: the first batch is returned however small the limits are.
    let partition =
        FetchPartition { partition: id.index, fetch_offset, partition_max_bytes: 1, ..Default::default() };
    let request = FetchRequest {
        replica_state: ReplicaState { replica_id: DEBUGGING_REPLICA_ID, ..Default::default() },
        max_bytes: 1,
        topics: vec![FetchTopic { topic_id: id.topic, partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    };
    let mut response: FetchResponse = brokers.send_to_broker(leader, Lane::Lag, &request).await.ok()?;
    let partition = response.responses.pop()?.partitions.pop()?;
    Some(match ErrorCode(partition.error_code) {
        ErrorCode::NONE => Ok(partition.records.unwrap_or_default()),
        error => Err(error),
    })
}
