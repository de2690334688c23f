//! DescribeQuorum (55), versions 0-2.
//!
//! Describes the metadata quorum's leader, voters and their offsets (KIP-595). On a standalone broker this
//! node is the only voter. v1: each voter's last fetch time (KIP-836). v2: directory ids and voter endpoints
//! (KIP-853).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse, describe_quorum_request};
use reactor::host;

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::metadata::{METADATA_NAME, QuorumStatus};
use crate::request::{Reply, Request};
use crate::shard::Shard;

const DIRECTORIES_FROM: i16 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeQuorumRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if !shard.auth.permissions(caller, header.key).allow(Operation::Describe, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&DescribeQuorumResponse {
            error_code: error.0,
            error_message: denial_message(error),
            ..DescribeQuorumResponse::default()
        });
    }
    if !is_metadata_log(&body.topics) {
        return header.reply(&unknown_partition_response(body.topics));
    }
    let shard = shard.clone();
    Reply::Later(Box::pin(async move {
        match shard.controller.quorum_status().await {
            Ok(quorum) => {
                let response = build_response(&shard, &quorum);
                header.reply(&if header.version < DIRECTORIES_FROM {
                    without_directories(response)
                } else {
                    response
                })
            }
            Err(error) => header.reply(&DescribeQuorumResponse {
                error_code: ErrorCode::KAFKA_STORAGE_ERROR.0,
                error_message: Some(error.to_string()),
                ..DescribeQuorumResponse::default()
            }),
        }
    }))
}

fn without_directories(mut response: DescribeQuorumResponse) -> DescribeQuorumResponse {
    response.nodes.clear();
    for voter in
        response.topics.iter_mut().flat_map(|it| &mut it.partitions).flat_map(|it| &mut it.current_voters)
    {
        voter.replica_directory_id = Uuid::ZERO;
    }
    response
}

/// Kafka: the request must name exactly the metadata partition, once.
fn is_metadata_log(topics: &[describe_quorum_request::TopicData]) -> bool {
    matches!(topics, [topic] if topic.topic_name == METADATA_NAME
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0))
}

fn build_response(shard: &Shard, quorum: &QuorumStatus) -> DescribeQuorumResponse {
    let (node_id, now_ms) = (shard.context.config.node_id, host().wall_ms());
    let voter = ReplicaState {
        replica_id: node_id,
        replica_directory_id: quorum.voters.first().map_or(Uuid::ZERO, |voter| voter.key.directory_id),
        log_end_offset: quorum.end_offset,
        last_fetch_timestamp: now_ms,
        last_caught_up_timestamp: now_ms,
    };
    let partition = PartitionData {
        leader_id: node_id,
        leader_epoch: quorum.leadership.epoch,
        high_watermark: quorum.high_watermark,
        current_voters: vec![voter],
        ..PartitionData::default()
    };
    let image = shard.context.image.borrow();
    let endpoints = image.brokers.get(&node_id).into_iter().flat_map(|broker| &broker.endpoints);
    let listener = |it: &cluster::metadata::Endpoint| Listener {
        name: it.listener.clone(),
        host: it.host.clone(),
        port: it.port,
    };
    DescribeQuorumResponse {
        topics: vec![TopicData { topic_name: METADATA_NAME.to_owned(), partitions: vec![partition] }],
        nodes: vec![Node { node_id, listeners: endpoints.map(listener).collect() }],
        ..DescribeQuorumResponse::default()
    }
}

fn unknown_partition_response(topics: Vec<describe_quorum_request::TopicData>) -> DescribeQuorumResponse {
    let partition = |it: describe_quorum_request::PartitionData| PartitionData {
        partition_index: it.partition_index,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
        error_message: Some("This server does not host this topic-partition.".to_owned()),
        ..PartitionData::default()
    };
    let topic = |it: describe_quorum_request::TopicData| TopicData {
        topic_name: it.topic_name,
        partitions: it.partitions.into_iter().map(partition).collect(),
    };
    DescribeQuorumResponse {
        topics: topics.into_iter().map(topic).collect(),
        ..DescribeQuorumResponse::default()
    }
}
