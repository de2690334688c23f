//! Metadata (3), versions 0-13.
//!
//! v1: a null topic list selects all topics, an empty list none. v4: the client can decline auto-creation.
//! v8: authorized operations (KIP-430). v10: topic ids (KIP-516). v12: lookup by topic id. v13: top-level
//! error.
//!
//! A request that triggers auto-creation always gets UNKNOWN_TOPIC_OR_PARTITION, and the client retries. If
//! any topic is requested by id, topics requested by name are ignored, as in Kafka.

use std::collections::HashSet;
use std::rc::Rc;

use bytes::Bytes;
use cluster::access::{Operation, Resource};
use cluster::controller::{invalid_topic_name, is_internal_topic};
use cluster::groups::Groups;
use cluster::metadata::{Image, NO_LEADER, Partition, Topic};
use cluster::transactions::Transactions;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::{Message, MetadataRequest, MetadataResponse};
use protocol::primitives::EncodeError;

use super::{Caller, Header, Reply, Request};
use crate::config::groups::OFFSETS_TOPIC;
use crate::config::transactions::TRANSACTIONS_TOPIC;
use crate::shard::access::Rights;
use crate::shard::coordinators::Coordinated;
use crate::shard::core_nodes::CoreNodes;
use crate::shard::creation::{Creator, default_topic};
use crate::shard::whole_metadata::Asked;
use crate::shard::{PartitionId, Shard};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<MetadataRequest>) -> Reply {
    let (header, asked) = (request.header, request.body);
    if let Some(error) = nonsense(&asked, header.version) {
        return header.reply(&refused(&asked, error));
    }
    let (image, rights) = (shard.image.borrow(), shard.rights(caller, header.key));
    let operations = operations(&header, &asked);
    let topics = match &asked.topics {
        // Version 0 has no null list, so an empty list selects all topics.
        Some(topics) if !topics.is_empty() || header.version > 0 => topics,
        _ if rights.are_all() => {
            return header.reply_shared(whole(shard, caller, &image, &header, operations));
        }
        _ => {
            let seen =
                image.topics.iter().filter(|it| rights.show(Operation::Describe, Resource::topic(&it.name)));
            let topics = seen.map(|topic| known(&image, caller, topic)).collect();
            return header.reply(&answer(shard, caller, &image, topics, operations, header.version));
        }
    };
    let creates = shard.config.auto_create_topics_enable && asked.allow_auto_topic_creation;
    let mut missing = Vec::new();
    let topics =
        one_of_each(topics).into_iter().map(|topic| one(&image, caller, rights, topic, &mut missing));
    let mut answer = answer(shard, caller, &image, topics.collect(), operations, header.version);
    drop(image);
    if creates {
        let create = creatable(rights, missing, &mut answer.topics);
        auto_create(shard, caller, &request.client_id, create);
    }
    header.reply(&answer)
}

/// The encoded response body for all topics, cached per metadata offset.
fn whole(
    shard: &Shard,
    caller: &Caller,
    image: &Image,
    header: &Header,
    operations: Operations,
) -> Result<Bytes, EncodeError> {
    let wanted = Asked {
        version: header.version,
        listener: caller.listener.clone(),
        tells_topic_operations: operations.of_topics,
        tells_cluster_operations: operations.of_cluster,
    };
    shard.whole_metadata.answer(image.offset, wanted, || {
        let topics = image.topics.iter().map(|topic| known(image, caller, topic)).collect();
        answer(shard, caller, image, topics, operations, header.version).to_bytes(header.version)
    })
}

/// Which authorized operations the request wants included.
#[derive(Clone, Copy)]
struct Operations {
    of_topics: bool,
    of_cluster: bool,
}

fn operations(header: &Header, asked: &MetadataRequest) -> Operations {
    Operations {
        of_topics: header.version >= 8 && asked.include_topic_authorized_operations,
        of_cluster: (8..=10).contains(&header.version) && asked.include_cluster_authorized_operations,
    }
}

fn answer(
    shard: &Shard,
    caller: &Caller,
    image: &Image,
    topics: Vec<MetadataResponseTopic>,
    operations: Operations,
    version: i16,
) -> MetadataResponse {
    let brokers = image.brokers.values().filter(|broker| !broker.is_fenced);
    let brokers = brokers.filter_map(|broker| {
        let endpoint = broker.endpoint(&caller.listener)?;
        Some(MetadataResponseBroker {
            node_id: broker.id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
        })
    });
    let mut answer = MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(image.cluster_id.clone()),
        controller_id: shard.told_controller(),
        topics,
        ..MetadataResponse::default()
    };
    if version == 0 {
        leave_out_absent(&mut answer);
    }
    if let Some(cores) = shard.core_nodes(caller) {
        tell_of_cores(&cores, image, shard.config.node_id, &mut answer);
    }
    let rights = shard.rights(caller, ApiKey::Metadata);
    if operations.of_topics {
        for topic in answer.topics.iter_mut().filter(|topic| topic.error_code != DENIED.0) {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations = rights.operations(Resource::topic(name));
            }
        }
    }
    if operations.of_cluster {
        answer.cluster_authorized_operations = rights.cluster_operations();
    }
    answer
}

/// Replaces this broker with one node per core.
fn tell_of_cores(cores: &CoreNodes<'_>, image: &Image, here: i32, answer: &mut MetadataResponse) {
    let rack = answer.brokers.iter().find(|broker| broker.node_id == here).and_then(|it| it.rack.clone());
    answer.brokers.retain(|broker| broker.node_id != here);
    answer.brokers.extend(cores.endpoints(image).map(|(node_id, endpoint)| MetadataResponseBroker {
        node_id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
        rack: rack.clone(),
    }));
    answer.controller_id = cores.id(0);
    for topic in &mut answer.topics {
        for partition in &mut topic.partitions {
            let id = PartitionId { topic: topic.topic_id, index: partition.partition_index };
            let replicas = partition.replica_nodes.iter_mut().chain(&mut partition.isr_nodes);
            cores.replace(
                id,
                replicas.chain(&mut partition.offline_replicas).chain([&mut partition.leader_id]),
            );
        }
    }
}

/// Kafka: version 0 clients fail on a replica that is not in the broker list, so such replicas are omitted.
fn leave_out_absent(answer: &mut MetadataResponse) {
    let is_listed = |id: &i32| answer.brokers.iter().any(|broker| broker.node_id == *id);
    for partition in answer.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == 0 && !partition.replica_nodes.iter().all(is_listed) {
            partition.error_code = ErrorCode::REPLICA_NOT_AVAILABLE.0;
        }
        partition.replica_nodes.retain(is_listed);
        partition.isr_nodes.retain(is_listed);
    }
}

/// Returns the error for an invalid request: one with topic ids before version 12, or with neither an id nor
/// a name.
fn nonsense(asked: &MetadataRequest, version: i16) -> Option<ErrorCode> {
    let topics = asked.topics.as_deref().unwrap_or_default();
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_zero());
    let is_nameless = topics.iter().any(|topic| topic.name.is_none());
    match version {
        ..12 => (by_id || is_nameless).then_some(ErrorCode::INVALID_REQUEST),
        _ => (is_nameless && !by_id).then_some(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

fn refused(asked: &MetadataRequest, error: ErrorCode) -> MetadataResponse {
    let topics = asked.topics.iter().flatten().map(|topic| MetadataResponseTopic {
        error_code: error.0,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    MetadataResponse { topics: topics.collect(), error_code: error.0, ..MetadataResponse::default() }
}

/// Removes duplicates, so that a small request cannot cause a huge response.
fn one_of_each(topics: &[MetadataRequestTopic]) -> Vec<&MetadataRequestTopic> {
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_zero());
    let mut seen = HashSet::with_capacity(topics.len());
    let called = |topic: &MetadataRequestTopic| match by_id {
        true => (topic.topic_id, None),
        false => (Uuid::default(), topic.name.clone()),
    };
    let topics = topics.iter().filter(|topic| !by_id || !topic.topic_id.is_zero());
    topics.filter(|topic| seen.insert(called(topic))).collect()
}

/// Describes one topic, requested by name or id. An unauthorized caller cannot learn whether a topic name
/// exists, but can learn whether an id does.
fn one(
    image: &Image,
    caller: &Caller,
    rights: Rights<'_>,
    asked: &MetadataRequestTopic,
    absent: &mut Vec<String>,
) -> MetadataResponseTopic {
    let may_see = |name: &str| rights.allow(Operation::Describe, Resource::topic(name));
    let unknown = |error: ErrorCode, name: Option<String>| MetadataResponseTopic {
        error_code: error.0,
        name,
        topic_id: asked.topic_id,
        ..MetadataResponseTopic::default()
    };
    // For a topic requested by id, the Java client sends an empty name instead of null.
    let Some(name) = asked.name.as_ref().filter(|_| asked.topic_id.is_zero()) else {
        return match image.topics.by_id(asked.topic_id) {
            Some(topic) if may_see(&topic.name) => known(image, caller, topic),
            Some(_) => unknown(DENIED, None),
            None => unknown(ErrorCode::UNKNOWN_TOPIC_ID, None),
        };
    };
    if !may_see(name) {
        return unknown(DENIED, Some(name.clone()));
    }
    if let Some(topic) = image.topics.by_name(name) {
        return known(image, caller, topic);
    }
    let mut missing = unknown(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(name.clone()));
    absent.push(name.clone());
    if invalid_topic_name(name).is_some() {
        missing.error_code = ErrorCode::INVALID_TOPIC_EXCEPTION.0;
    }
    missing
}

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

/// Returns the missing topics that the caller may auto-create. Those that it may not create get
/// TOPIC_AUTHORIZATION_FAILED in `results`.
fn creatable(
    rights: Rights<'_>,
    mut absent: Vec<String>,
    answered: &mut [MetadataResponseTopic],
) -> Vec<String> {
    if !absent.is_empty() && !rights.show(Operation::Create, Resource::CLUSTER) {
        let is_denied = |name: &mut String| !rights.allow(Operation::Create, Resource::topic(name));
        let denied: HashSet<String> = absent.extract_if(.., is_denied).collect();
        let is_denied = |topic: &&mut MetadataResponseTopic| {
            topic.name.as_ref().is_some_and(|name| denied.contains(name))
        };
        for topic in answered.iter_mut().filter(is_denied) {
            *topic = MetadataResponseTopic {
                error_code: DENIED.0,
                is_internal: topic.name.as_deref().is_some_and(is_internal_topic),
                name: topic.name.take(),
                ..MetadataResponseTopic::default()
            };
        }
    }
    absent.retain(|name| invalid_topic_name(name).is_none());
    absent
}

fn known(image: &Image, caller: &Caller, topic: &Topic) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: ErrorCode::NONE.0,
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions: topic.partitions().iter().map(|partition| described(image, caller, partition)).collect(),
        ..MetadataResponseTopic::default()
    }
}

fn described(image: &Image, caller: &Caller, partition: &Partition) -> MetadataResponsePartition {
    let leader = image.brokers.get(&partition.leader).filter(|broker| !broker.is_fenced);
    let error = match leader {
        None => ErrorCode::LEADER_NOT_AVAILABLE,
        Some(leader) if leader.endpoint(&caller.listener).is_none() => ErrorCode::LISTENER_NOT_FOUND,
        Some(_) => ErrorCode::NONE,
    };
    let is_online = |id| image.is_online(partition, id, &caller.listener);
    MetadataResponsePartition {
        error_code: error.0,
        partition_index: partition.index,
        leader_id: if error.is_none() { partition.leader } else { NO_LEADER },
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas.to_vec(),
        isr_nodes: partition.isr.to_vec(),
        offline_replicas: partition.replicas.iter().copied().filter(|&id| !is_online(id)).collect(),
    }
}

/// Creates missing topics in the background, as Kafka does; the client retries. One command creates at most
/// `CREATED_PARTITIONS_MAX` partitions, and the remaining topics are created on later retries.
fn auto_create(shard: &Rc<Shard>, caller: &Caller, client_id: &[u8], mut names: Vec<String>) {
    let config = &shard.config;
    let partitions = usize::try_from(config.num_partitions).unwrap_or(1).max(1);
    names.truncate((CREATED_PARTITIONS_MAX / partitions).max(1));
    for internal in names.extract_if(.., |name| is_internal_topic(name)) {
        let topic = match &*internal {
            OFFSETS_TOPIC => Groups::topic(config),
            TRANSACTIONS_TOPIC => Transactions::topic(config),
            _ => {
                shard.tell_uncreated(&internal, "the feature that uses this internal topic is not supported yet");
                continue;
            }
        };
        shard.create_for_client(vec![topic.clone()], Creator { caller, client_id, mutator: None });
    }
    if names.is_empty() {
        return;
    }
    let topics = names.into_iter().map(|name| default_topic(config, name)).collect();
    let mutator = shard.mutator(caller, client_id, true);
    shard.create_for_client(topics, Creator { caller, client_id, mutator });
}

/// Most partitions that one request may auto-create.
const CREATED_PARTITIONS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(id: u8, name: Option<&str>) -> MetadataRequestTopic {
        MetadataRequestTopic { topic_id: Uuid([id; 16]), name: name.map(str::to_owned) }
    }

    fn asked(topics: &[MetadataRequestTopic]) -> MetadataRequest {
        MetadataRequest { topics: Some(topics.to_vec()), ..MetadataRequest::default() }
    }

    #[test]
    fn each_topic_is_answered_once() {
        let names = [topic(0, Some("a")), topic(0, Some("b")), topic(0, Some("a"))];
        assert_eq!(one_of_each(&names), [&names[0], &names[1]]);
        let mixed = [topic(1, None), topic(0, Some("a")), topic(2, Some("")), topic(1, Some("b"))];
        assert_eq!(one_of_each(&mixed), [&mixed[0], &mixed[2]], "names are ignored if any topic has an id");
    }

    #[test]
    fn requests_that_name_topics_wrongly_are_refused_whole() {
        let by_id = asked(&[topic(1, None)]);
        let nameless = asked(&[topic(0, Some("a")), topic(0, None)]);
        for version in [10, 11] {
            assert_eq!(nonsense(&by_id, version), Some(ErrorCode::INVALID_REQUEST));
            assert_eq!(nonsense(&nameless, version), Some(ErrorCode::INVALID_REQUEST));
        }
        assert_eq!(nonsense(&by_id, 12), None);
        assert_eq!(nonsense(&nameless, 12), Some(ErrorCode::UNKNOWN_SERVER_ERROR));
        assert_eq!(nonsense(&asked(&[topic(0, Some(""))]), 9), None);
        let answer = refused(&nameless, ErrorCode::INVALID_REQUEST);
        assert_eq!((answer.topics.len(), answer.brokers.len(), answer.error_code), (2, 0, 42));
    }
}
