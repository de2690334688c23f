//! DescribeTopicPartitions (75), version 0.
//!
//! Like Metadata, but paginated with a cursor (KIP-966). Topics are sorted by name. A response holds at most
//! the requested number of partitions, and at most `max.request.partition.size.limit`.

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::{invalid_topic_name, is_internal_topic};
use cluster::metadata::{Image, NO_LEADER, Partition, Topic};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::placement::PartitionId;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeTopicPartitionsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let limit =
        body.response_partition_limit.min(shard.context.config.max_request_partition_size_limit).max(1);
    let from =
        body.cursor.as_ref().map_or(("", 0), |cursor| (cursor.topic_name.as_str(), cursor.partition_index));
    let image = shard.context.image.borrow();
    // Kafka: if the request lists topics, the cursor's topic must be one of them.
    let is_cursor_listed = body.topics.is_empty() || body.topics.iter().any(|topic| topic.name == from.0);
    if body.cursor.is_some() && (from.1 < 0 || !is_cursor_listed) {
        return header.reply(&error_response(&body, ErrorCode::INVALID_REQUEST));
    }
    let permissions = shard.auth.permissions(caller, header.key);
    if body.topics.is_empty() {
        let may_describe = |name: &String| permissions.is_visible(Operation::Describe, Resource::topic(name));
        let names = image.topics.from(from.0).map(|topic| topic.name.to_string()).filter(may_describe);
        let page = page(&image, caller, names, from, limit as usize);
        return header.reply(&with_core_nodes(shard, caller, with_operations(permissions, page)));
    }
    let names: BTreeSet<_> = body.topics.iter().map(|topic| topic.name.clone()).collect();
    let names = names.into_iter().filter(|name| name.as_str() >= from.0);
    let may_describe = |name: &String| permissions.allow(Operation::Describe, Resource::topic(name));
    let (names, denied): (Vec<_>, Vec<_>) = names.partition(may_describe);
    let page = page(&image, caller, names.into_iter(), from, limit as usize);
    let mut response = with_operations(permissions, page);
    response.topics.extend(denied.into_iter().map(|name| DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        name: Some(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }));
    header.reply(&with_core_nodes(shard, caller, response))
}

/// Fills in the caller's authorized operations for each topic.
fn with_operations(
    permissions: Permissions<'_>,
    mut response: DescribeTopicPartitionsResponse,
) -> DescribeTopicPartitionsResponse {
    for topic in &mut response.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        topic.topic_authorized_operations = permissions.authorized_operations(Resource::topic(name));
    }
    response
}

/// Replaces this broker with the owning core's node id, if cores are advertised as nodes to this caller.
fn with_core_nodes(
    shard: &Shard,
    caller: &Caller,
    mut response: DescribeTopicPartitionsResponse,
) -> DescribeTopicPartitionsResponse {
    let Some(cores) = shard.context.core_nodes(&caller.listener) else { return response };
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            let id = PartitionId { topic: topic.topic_id, index: partition.partition_index };
            let former = partition.eligible_leader_replicas.iter_mut().chain(&mut partition.last_known_elr);
            let replicas = partition.replica_nodes.iter_mut().chain(&mut partition.isr_nodes);
            let replicas = replicas.chain(&mut partition.offline_replicas).chain(former.flatten());
            cores.replace(id, replicas.chain([&mut partition.leader_id]));
        }
    }
    response
}

fn error_response(
    request: &DescribeTopicPartitionsRequest,
    error: ErrorCode,
) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.iter().map(|topic| DescribeTopicPartitionsResponseTopic {
        error_code: error.0,
        name: Some(topic.name.clone()),
        ..DescribeTopicPartitionsResponseTopic::default()
    });
    DescribeTopicPartitionsResponse { topics: topics.collect(), next_cursor: None, ..Default::default() }
}

fn page(
    image: &Image,
    caller: &Caller,
    names: impl Iterator<Item = String>,
    from: (&str, i32),
    limit: usize,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse { next_cursor: None, ..Default::default() };
    let mut left = limit;
    for name in names {
        let first = if name == from.0 { from.1 as usize } else { 0 };
        if left == 0 {
            response.next_cursor = Some(Cursor { topic_name: name, partition_index: first as i32 });
            break;
        }
        let Some(topic) = image.topics.by_name(&name) else {
            response.topics.push(unknown_topic(name));
            continue;
        };
        let partitions = topic.partitions().iter().skip(first).take(left);
        let partitions: Vec<_> =
            partitions.map(|partition| describe_partition(image, caller, partition)).collect();
        left -= partitions.len();
        let next = first + partitions.len();
        response.topics.push(known_topic(topic, partitions));
        if next < topic.partitions().len() {
            response.next_cursor = Some(Cursor { topic_name: name, partition_index: next as i32 });
            break;
        }
    }
    response
}

fn unknown_topic(name: String) -> DescribeTopicPartitionsResponseTopic {
    let error = match invalid_topic_name(&name) {
        Some(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    DescribeTopicPartitionsResponseTopic {
        error_code: error.0,
        is_internal: is_internal_topic(&name),
        name: Some(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn known_topic(
    topic: &Topic,
    partitions: Vec<DescribeTopicPartitionsResponsePartition>,
) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::NONE.0,
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions,
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn describe_partition(
    image: &Image,
    caller: &Caller,
    partition: &Partition,
) -> DescribeTopicPartitionsResponsePartition {
    let is_online = |id| image.is_online(partition, id, &caller.listener);
    DescribeTopicPartitionsResponsePartition {
        // Kafka: a partition without a leader is not an error in this API.
        error_code: ErrorCode::NONE.0,
        partition_index: partition.index,
        leader_id: if is_online(partition.leader) { partition.leader } else { NO_LEADER },
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas.to_vec(),
        isr_nodes: partition.isr.to_vec(),
        eligible_leader_replicas: Some(partition.elr().to_vec()),
        last_known_elr: Some(partition.last_known_elr().to_vec()),
        offline_replicas: partition.replicas.iter().copied().filter(|&id| !is_online(id)).collect(),
    }
}
