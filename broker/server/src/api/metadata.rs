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
use std::sync::Arc;

use cluster::access::{Operation, Resource};
use cluster::controller::{invalid_topic_name, is_internal_topic};
use cluster::groups::GroupCoordinator;
use cluster::metadata::{Image, NO_LEADER, Partition, Topic};
use cluster::share_state::ShareStates;
use cluster::transactions::Transactions;
use config::groups::OFFSETS_TOPIC;
use config::transactions::TRANSACTIONS_TOPIC;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::leader_hint::CurrentLeader;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::{MetadataRequest, MetadataResponse};

use crate::auth::authorization::Permissions;
use crate::auto_creation::{Creator, default_topic};
use crate::connections::Caller;
use crate::context::core_nodes::CoreNodes;
use crate::context::metadata_cache::MetadataCacheKey;
use crate::context::successors::Successors;
use crate::coordinator::Coordinated;
use crate::placement::PartitionId;
use crate::request::{Header, Reply, Request, large};
use crate::shard::Shard;
use crate::workload::{ENTRIES_PER_CHECK, Workload};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<MetadataRequest>) -> Reply {
    if let Some(error) = validation_error(&request.body, request.header.version) {
        return request.header.reply(&error_response(&request.body, error));
    }
    if let Some(reply) = cached_reply(shard, caller, &request) {
        return reply;
    }
    let workload = workload(&shard.context.image.borrow(), named_topics(&request));
    large::build_reply(
        shard,
        caller,
        workload,
        Box::pin(respond(shard.clone(), caller.clone(), request, workload)),
    )
}

/// `None` selects all topics. Version 0 has no null list, so there an empty list does.
fn named_topics(request: &Request<MetadataRequest>) -> Option<&[MetadataRequestTopic]> {
    request.body.topics.as_deref().filter(|topics| !topics.is_empty() || request.header.version > 0)
}

fn cached_reply(shard: &Shard, caller: &Caller, request: &Request<MetadataRequest>) -> Option<Reply> {
    let key = cache_key(shard, caller, request)?;
    let cached = shard.context.metadata_cache.get(shard.context.image.borrow().offset, &key)?;
    Some(request.header.reply_encoded(Ok(cached)))
}

/// Only a response for all topics that no ACL filters is cached.
fn cache_key(shard: &Shard, caller: &Caller, request: &Request<MetadataRequest>) -> Option<MetadataCacheKey> {
    let operations = operations(&request.header, &request.body);
    let is_cached =
        named_topics(request).is_none() && shard.auth.permissions(caller, ApiKey::Metadata).is_unrestricted();
    is_cached.then(|| MetadataCacheKey {
        version: request.header.version,
        listener: caller.listener.clone(),
        includes_topic_operations: operations.of_topics,
        includes_cluster_operations: operations.of_cluster,
        placement_version: shard.context.placement.version(),
        successors_version: shard.context.successors.get().version,
    })
}

fn workload(image: &Image, named: Option<&[MetadataRequestTopic]>) -> Workload {
    let Some(named) = named else { return Workload::of(image.topics.len() + image.topics.partition_count()) };
    if Workload::of(named.len()) == Workload::Large {
        return Workload::Large;
    }
    let find = |it: &MetadataRequestTopic| match it.topic_id.is_zero() {
        true => image.topics.by_name(it.name.as_ref()?),
        false => image.topics.by_id(it.topic_id),
    };
    Workload::of(named.len() + named.iter().filter_map(find).map(|it| it.partitions().len()).sum::<usize>())
}

async fn respond(
    shard: Rc<Shard>,
    caller: Caller,
    request: Request<MetadataRequest>,
    workload: Workload,
) -> Reply {
    // An identical request may have been served while this one waited.
    if let Some(reply) = cached_reply(&shard, &caller, &request) {
        return reply;
    }
    let (image, header) = (Arc::clone(&shard.context.image.borrow()), &request.header);
    let (offset, key, version) = (image.offset, cache_key(&shard, &caller, &request), header.version);
    let permissions = shard.auth.permissions(&caller, header.key);
    let (cores, operations) = (shard.context.core_nodes(&caller.listener), operations(header, &request.body));
    let (successors, node_id) = (shard.context.successors.get().clone(), shard.context.config.node_id);
    let view = View {
        image: &image,
        successors,
        node_id,
        caller: &caller,
        permissions,
        cores,
        operations,
        version,
        workload,
    };
    let (mut response, mut missing) = (view.without_topics(&shard), Vec::new());
    response.topics = match named_topics(&request) {
        Some(named) => view.named_topics(named, &mut missing).await,
        None => view.all_topics().await,
    };
    if view.successors.is_isolated && named_topics(&request).is_some() {
        omit_isolated_broker(&mut response, node_id);
    }
    // The cores may have switched to another image meanwhile.
    Arc::into_inner(image).into_iter().for_each(|last| workload.discard(last));
    if shard.context.config.auto_create_topics_enable && request.body.allow_auto_topic_creation {
        let create = creatable(permissions, missing, &mut response.topics);
        auto_create(&shard, &caller, &request.client_id, create);
    }
    let Some(key) = key else { return header.reply_sized(workload, move || response).await };
    let encoded = large::run(workload, move || large::encode(&response, version)).await;
    header.reply_encoded(encoded.inspect(|it| shard.context.metadata_cache.insert(offset, key, it.clone())))
}

/// Clients keep asking the broker to which they are connected, unless it is no longer listed. It stays listed
/// for those that it still serves.
fn omit_isolated_broker(response: &mut MetadataResponse, node_id: i32) {
    let has_leader = |id| response.topics.iter().flat_map(|it| &it.partitions).any(|it| it.leader_id == id);
    if response.brokers.len() > 1 && has_leader(NO_LEADER) && !has_leader(node_id) {
        response.brokers.retain(|broker| broker.node_id != node_id);
    }
}

/// Which authorized operations the request wants included.
#[derive(Clone, Copy)]
struct IncludedOperations {
    of_topics: bool,
    of_cluster: bool,
}

fn operations(header: &Header, request: &MetadataRequest) -> IncludedOperations {
    IncludedOperations {
        of_topics: header.version >= 8 && request.include_topic_authorized_operations,
        of_cluster: (8..=10).contains(&header.version) && request.include_cluster_authorized_operations,
    }
}

/// One image, as one request sees it.
struct View<'a> {
    image: &'a Image,
    successors: Successors,
    node_id: i32,
    caller: &'a Caller,
    permissions: Permissions<'a>,
    cores: Option<CoreNodes<'a>>,
    operations: IncludedOperations,
    version: i16,
    workload: Workload,
}

impl View<'_> {
    fn without_topics(&self, shard: &Shard) -> MetadataResponse {
        let brokers = self.image.brokers.values().filter(|broker| !broker.is_fenced);
        let brokers = brokers.filter_map(|broker| {
            let endpoint = broker.endpoint(&self.caller.listener)?;
            Some(MetadataResponseBroker {
                node_id: broker.id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone(),
            })
        });
        let mut response = MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(self.image.cluster_id.clone()),
            controller_id: shard.context.advertised_controller_id(),
            ..MetadataResponse::default()
        };
        if let Some(cores) = &self.cores {
            advertise_cores(cores, self.image, shard.context.config.node_id, &mut response);
        }
        if self.operations.of_cluster {
            response.cluster_authorized_operations = self.permissions.cluster_operations();
        }
        response
    }

    async fn all_topics(&self) -> Vec<MetadataResponseTopic> {
        let mut described = Vec::with_capacity(self.image.topics.len());
        let sees_all = self.permissions.is_unrestricted();
        for topic in self.image.topics.iter() {
            if sees_all || self.permissions.is_visible(Operation::Describe, Resource::topic(&topic.name)) {
                described.push(self.with_operations(self.topic(topic).await));
            }
            self.workload.yield_if_spent().await;
        }
        described
    }

    async fn named_topics(
        &self,
        named: &[MetadataRequestTopic],
        missing: &mut Vec<String>,
    ) -> Vec<MetadataResponseTopic> {
        let mut described = Vec::new();
        for requested in deduplicate(named) {
            let topic = match look_up_topic(self.image, self.permissions, requested, missing) {
                Ok(topic) => self.topic(topic).await,
                Err(failed) => failed,
            };
            described.push(self.with_operations(topic));
            self.workload.yield_if_spent().await;
        }
        described
    }

    fn with_operations(&self, mut topic: MetadataResponseTopic) -> MetadataResponseTopic {
        if self.operations.of_topics
            && topic.error_code != DENIED.0
            && let Some(name) = &topic.name
        {
            topic.topic_authorized_operations = self.permissions.authorized_operations(Resource::topic(name));
        }
        topic
    }

    async fn topic(&self, topic: &Topic) -> MetadataResponseTopic {
        let mut partitions = Vec::with_capacity(topic.partitions().len());
        for chunk in topic.partitions().chunks(ENTRIES_PER_CHECK) {
            partitions.extend(chunk.iter().map(|partition| self.partition(topic.id, partition)));
            self.workload.yield_if_spent().await;
        }
        MetadataResponseTopic {
            name: Some(topic.name.to_string()),
            topic_id: topic.id,
            is_internal: is_internal_topic(&topic.name),
            partitions,
            ..MetadataResponseTopic::default()
        }
    }

    fn partition(&self, topic: Uuid, partition: &Partition) -> MetadataResponsePartition {
        let successor = self.successors.of(topic, partition, self.node_id);
        let mut described = describe_partition(self.image, self.caller, partition, successor);
        if self.version == 0 {
            self.omit_unlisted_replicas(&mut described);
        }
        if let Some(cores) = &self.cores {
            let replicas = described.replica_nodes.iter_mut().chain(&mut described.isr_nodes);
            let nodes = replicas.chain(&mut described.offline_replicas).chain([&mut described.leader_id]);
            cores.replace(PartitionId { topic, index: partition.index }, nodes);
        }
        described
    }

    /// Kafka: version 0 clients fail on a replica that is not in the broker list.
    fn omit_unlisted_replicas(&self, partition: &mut MetadataResponsePartition) {
        let is_listed = |id: &i32| {
            let broker = self.image.brokers.get(id);
            broker.is_some_and(|it| !it.is_fenced && it.endpoint(&self.caller.listener).is_some())
        };
        if partition.error_code == 0 && !partition.replica_nodes.iter().all(is_listed) {
            partition.error_code = ErrorCode::REPLICA_NOT_AVAILABLE.0;
        }
        partition.replica_nodes.retain(is_listed);
        partition.isr_nodes.retain(is_listed);
    }
}

/// Replaces this broker with one node per core.
fn advertise_cores(cores: &CoreNodes<'_>, image: &Image, broker_id: i32, response: &mut MetadataResponse) {
    let rack =
        response.brokers.iter().find(|broker| broker.node_id == broker_id).and_then(|it| it.rack.clone());
    response.brokers.retain(|broker| broker.node_id != broker_id);
    response.brokers.extend(cores.endpoints(image).map(|(node_id, endpoint)| MetadataResponseBroker {
        node_id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
        rack: rack.clone(),
    }));
    response.controller_id = cores.id(0);
}

/// Returns the error for an invalid request: one with topic ids before version 12, or with neither an id nor
/// a name.
fn validation_error(request: &MetadataRequest, version: i16) -> Option<ErrorCode> {
    let topics = request.topics.as_deref().unwrap_or_default();
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_zero());
    let is_nameless = topics.iter().any(|topic| topic.name.is_none());
    match version {
        ..12 => (by_id || is_nameless).then_some(ErrorCode::INVALID_REQUEST),
        _ => (is_nameless && !by_id).then_some(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

fn error_response(request: &MetadataRequest, error: ErrorCode) -> MetadataResponse {
    let topics = request.topics.iter().flatten().map(|topic| MetadataResponseTopic {
        error_code: error.0,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    MetadataResponse { topics: topics.collect(), error_code: error.0, ..MetadataResponse::default() }
}

/// Removes duplicates, so that a small request cannot cause a huge response.
fn deduplicate(topics: &[MetadataRequestTopic]) -> Vec<&MetadataRequestTopic> {
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_zero());
    let mut seen = HashSet::with_capacity(topics.len());
    let topics = topics.iter().filter(|topic| !by_id || !topic.topic_id.is_zero());
    topics.filter(|topic| seen.insert((topic.topic_id, topic.name.as_deref().filter(|_| !by_id)))).collect()
}

/// Finds one topic, requested by name or id. An unauthorized caller cannot learn whether a topic name
/// exists, but can learn whether an id does.
fn look_up_topic<'i>(
    image: &'i Image,
    permissions: Permissions<'_>,
    request: &MetadataRequestTopic,
    absent: &mut Vec<String>,
) -> Result<&'i Topic, MetadataResponseTopic> {
    let may_describe = |name: &str| permissions.allow(Operation::Describe, Resource::topic(name));
    let unknown = |error: ErrorCode, name: Option<String>| MetadataResponseTopic {
        error_code: error.0,
        name,
        topic_id: request.topic_id,
        ..MetadataResponseTopic::default()
    };
    // For a topic requested by id, the Java client sends an empty name instead of null.
    let Some(name) = request.name.as_ref().filter(|_| request.topic_id.is_zero()) else {
        return match image.topics.by_id(request.topic_id) {
            Some(topic) if may_describe(&topic.name) => Ok(topic),
            Some(_) => Err(unknown(DENIED, None)),
            None => Err(unknown(ErrorCode::UNKNOWN_TOPIC_ID, None)),
        };
    };
    if !may_describe(name) {
        return Err(unknown(DENIED, Some(name.clone())));
    }
    if let Some(topic) = image.topics.by_name(name) {
        return Ok(topic);
    }
    let mut missing = unknown(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(name.clone()));
    absent.push(name.clone());
    if invalid_topic_name(name).is_some() {
        missing.error_code = ErrorCode::INVALID_TOPIC_EXCEPTION.0;
    }
    Err(missing)
}

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

/// Returns the missing topics that the caller may auto-create. Those that it may not create get
/// TOPIC_AUTHORIZATION_FAILED in `results`.
fn creatable(
    permissions: Permissions<'_>,
    mut absent: Vec<String>,
    results: &mut [MetadataResponseTopic],
) -> Vec<String> {
    if !absent.is_empty() && !permissions.is_visible(Operation::Create, Resource::CLUSTER) {
        let is_denied = |name: &mut String| !permissions.allow(Operation::Create, Resource::topic(name));
        let denied: HashSet<String> = absent.extract_if(.., is_denied).collect();
        let is_denied = |topic: &&mut MetadataResponseTopic| {
            topic.name.as_ref().is_some_and(|name| denied.contains(name))
        };
        for topic in results.iter_mut().filter(is_denied) {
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

fn describe_partition(
    image: &Image,
    caller: &Caller,
    partition: &Partition,
    successor: Option<CurrentLeader>,
) -> MetadataResponsePartition {
    let (leader_id, leader_epoch) =
        successor.map_or((partition.leader, partition.leader_epoch), |it| (it.leader_id, it.leader_epoch));
    let leader = image.brokers.get(&leader_id).filter(|broker| !broker.is_fenced);
    let error = match leader {
        None => ErrorCode::LEADER_NOT_AVAILABLE,
        Some(leader) if leader.endpoint(&caller.listener).is_none() => ErrorCode::LISTENER_NOT_FOUND,
        Some(_) => ErrorCode::NONE,
    };
    let is_online = |id| image.is_online(partition, id, &caller.listener);
    MetadataResponsePartition {
        error_code: error.0,
        partition_index: partition.index,
        leader_id: if error.is_none() { leader_id } else { NO_LEADER },
        leader_epoch,
        replica_nodes: partition.replicas.to_vec(),
        isr_nodes: partition.isr.to_vec(),
        offline_replicas: partition.replicas.iter().copied().filter(|&id| !is_online(id)).collect(),
    }
}

/// Creates missing topics in the background, as Kafka does; the client retries. One command creates at most
/// `CREATED_PARTITIONS_MAX` partitions, and the remaining topics are created on later retries.
fn auto_create(shard: &Rc<Shard>, caller: &Caller, client_id: &[u8], mut names: Vec<String>) {
    let config = &shard.context.config;
    let partitions = usize::try_from(config.num_partitions).unwrap_or(1).max(1);
    names.truncate((CREATED_PARTITIONS_MAX / partitions).max(1));
    for internal in names.extract_if(.., |name| is_internal_topic(name)) {
        let topic = match &*internal {
            OFFSETS_TOPIC => GroupCoordinator::topic(config),
            TRANSACTIONS_TOPIC => Transactions::topic(config),
            _ => ShareStates::topic(config),
        };
        shard.auto_creation.create_topics(
            vec![topic.clone()],
            Creator { client: caller.forwarded_client(), client_id, mutation_quota: None },
        );
    }
    if names.is_empty() {
        return;
    }
    let topics = names.into_iter().map(|name| default_topic(&shard.context, name)).collect();
    let mutation_quota = shard.quotas.mutation_quota(&caller.quota_client(client_id), true);
    shard
        .auto_creation
        .create_topics(topics, Creator { client: caller.forwarded_client(), client_id, mutation_quota });
}

/// Most partitions that one request may auto-create.
const CREATED_PARTITIONS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(id: u8, name: Option<&str>) -> MetadataRequestTopic {
        MetadataRequestTopic { topic_id: Uuid([id; 16]), name: name.map(str::to_owned) }
    }

    fn request_for(topics: &[MetadataRequestTopic]) -> MetadataRequest {
        MetadataRequest { topics: Some(topics.to_vec()), ..MetadataRequest::default() }
    }

    #[test]
    fn duplicate_topics_are_removed() {
        let names = [topic(0, Some("a")), topic(0, Some("b")), topic(0, Some("a"))];
        assert_eq!(deduplicate(&names), [&names[0], &names[1]]);
        let mixed = [topic(1, None), topic(0, Some("a")), topic(2, Some("")), topic(1, Some("b"))];
        assert_eq!(deduplicate(&mixed), [&mixed[0], &mixed[2]], "names are ignored if any topic has an id");
    }

    #[test]
    fn invalid_topic_references_fail_the_request() {
        let by_id = request_for(&[topic(1, None)]);
        let nameless = request_for(&[topic(0, Some("a")), topic(0, None)]);
        for version in [10, 11] {
            assert_eq!(validation_error(&by_id, version), Some(ErrorCode::INVALID_REQUEST));
            assert_eq!(validation_error(&nameless, version), Some(ErrorCode::INVALID_REQUEST));
        }
        assert_eq!(validation_error(&by_id, 12), None);
        assert_eq!(validation_error(&nameless, 12), Some(ErrorCode::UNKNOWN_SERVER_ERROR));
        assert_eq!(validation_error(&request_for(&[topic(0, Some(""))]), 9), None);
        let response = error_response(&nameless, ErrorCode::INVALID_REQUEST);
        assert_eq!((response.topics.len(), response.brokers.len(), response.error_code), (2, 0, 42));
    }
}
