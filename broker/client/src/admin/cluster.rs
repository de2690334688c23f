//! Queries the cluster's brokers, the controller quorum and the log end offsets of replicas.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::describe_cluster_response::DescribeClusterBroker;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::describe_quorum_request::{self, TopicData};
use protocol::messages::describe_quorum_response::{self, PartitionData, ReplicaState};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    DescribeQuorumRequest, DescribeQuorumResponse, ListOffsetsRequest, ListOffsetsResponse,
};

use super::{LATEST, ResourceKind, Target, address_of};
use crate::Client;
use crate::error::ClientError;
use crate::list_offsets::DEBUGGING_REPLICA_ID;

/// A topic name and a partition index.
pub type TopicPartition = (String, i32);

#[derive(Clone, Debug)]
pub struct Node {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    /// Whether the controller has fenced the broker because it is down, unreachable or not ready yet.
    pub is_fenced: bool,
}

/// The state of the metadata quorum.
#[derive(Debug)]
pub struct Quorum {
    pub leader: i32,
    pub epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
}

#[derive(Debug)]
pub struct QuorumReplica {
    pub id: i32,
    /// Zero in a quorum whose voters are fixed by configuration.
    pub directory_id: Uuid,
    /// `None` if the leader does not know it.
    pub log_end_offset: Option<i64>,
    /// The listeners of a voter, as `NAME://HOST:PORT`.
    pub endpoints: Vec<String>,
    /// The number of records that this replica is behind the leader.
    pub lag: i64,
    /// The time since this replica last fetched from the leader. `None` if it never did or the time is
    /// unknown.
    pub since_last_fetch_ms: Option<i64>,
    /// Likewise, since it was caught up. Millstream counts only a voter that it can reach as caught up.
    pub since_caught_up_ms: Option<i64>,
}

/// The end of a replica's log.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    /// The log's latest leader epoch. Apache Kafka, and a log that has none, report the partition's.
    pub epoch: i32,
    pub offset: i64,
}

const METADATA_TOPIC: &str = "__cluster_metadata";
const NO_ACTIVE_CONTROLLER: &str =
    "no active controller responds; check that a majority of the controllers is running";
const BROKER_ENDPOINT_TYPE: i8 = 1;
const CONTROLLER_ENDPOINT_TYPE: i8 = 2;
/// The last DescribeCluster version that cannot include fenced brokers.
const WITHOUT_FENCED: i16 = 1;

impl Client {
    /// Returns the cluster ID and the brokers sorted by ID, including fenced brokers if the cluster reports
    /// them.
    pub fn nodes(&mut self) -> Result<(String, Vec<Node>), ClientError> {
        let request = DescribeClusterRequest {
            endpoint_type: BROKER_ENDPOINT_TYPE,
            include_fenced_brokers: true,
            ..DescribeClusterRequest::default()
        };
        let response: DescribeClusterResponse = match self.request(Target::Any, &request, i16::MAX) {
            // An older broker, whose DescribeCluster version has no `include_fenced_brokers` field.
            Err(ClientError::Malformed { .. }) => {
                let request = DescribeClusterRequest { include_fenced_brokers: false, ..request };
                self.request(Target::Any, &request, WITHOUT_FENCED)?
            }
            response => response?,
        };
        ClientError::check(response.error_code, response.error_message.as_deref(), || {
            "cannot list the brokers".to_owned()
        })?;
        Ok((response.cluster_id, to_nodes(response.brokers)))
    }

    /// Returns the ID of the active controller, and the registered controllers sorted by ID. The client must
    /// be connected to a controller listener.
    pub fn controllers(&mut self) -> Result<(i32, Vec<Node>), ClientError> {
        let request =
            DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINT_TYPE, ..Default::default() };
        let response: DescribeClusterResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || "cannot list the controllers".to_owned();
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        Ok((response.controller_id, to_nodes(response.brokers)))
    }

    pub fn quorum(&mut self) -> Result<Quorum, ClientError> {
        self.describe_quorum().map(|(log, nodes)| Quorum::of(&log, &nodes))
    }

    /// Returns the progress of the metadata log's replicas, as the leader reports it.
    pub fn quorum_progress(&mut self) -> Result<PartitionData, ClientError> {
        self.describe_quorum().map(|(log, _)| log)
    }

    fn describe_quorum(
        &mut self,
    ) -> Result<(PartitionData, Vec<describe_quorum_response::Node>), ClientError> {
        let response: DescribeQuorumResponse =
            self.request(Target::Any, &describe_quorum_request(), i16::MAX)?;
        let what = || "cannot describe the controllers".to_owned();
        let check = |code: i16, message: Option<&str>| match ErrorCode(code) {
            ErrorCode::REQUEST_TIMED_OUT | ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                ClientError::check(code, Some(NO_ACTIVE_CONTROLLER), what)
            }
            _ => ClientError::check(code, message, what),
        };
        check(response.error_code, response.error_message.as_deref())?;
        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.unwrap_or_default();
        if partition.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0 {
            self.follow_active_controller();
        }
        check(partition.error_code, partition.error_message.as_deref())?;
        Ok((partition, response.nodes))
    }

    /// Unlike a broker, a standby controller forwards nothing. If this client is connected to one, its next
    /// request goes to the active controller.
    fn follow_active_controller(&mut self) {
        let Ok((active, nodes)) = self.controllers() else { return };
        let Some(node) = nodes.into_iter().find(|it| it.id == active) else { return };
        self.connections.clear();
        self.bootstrap.retain(|it| *it != node.address);
        self.bootstrap.insert(0, node.address);
    }

    /// Returns the log end offset of each partition that `node` hosts, as leader or follower.
    pub fn log_end_offsets(
        &mut self,
        node: i32,
        topic_partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        Ok(self.log_ends(node, topic_partitions)?.into_iter().map(|(key, end)| (key, end.offset)).collect())
    }

    /// Like [`Self::log_end_offsets`], with the leader epochs.
    pub fn log_ends(
        &mut self,
        node: i32,
        topic_partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, LogEnd>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (topic, index) in topic_partitions {
            topics.entry(topic).or_default().push(ListOffsetsPartition {
                partition_index: *index,
                current_leader_epoch: -1,
                timestamp: LATEST,
            });
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions });
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA_ID,
            topics: topics.collect(),
            ..ListOffsetsRequest::default()
        };
        let response: ListOffsetsResponse = self.request(Target::Node(node), &request, i16::MAX)?;
        let mut ends = BTreeMap::new();
        for topic in response.topics {
            for it in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                let end = LogEnd { epoch: it.leader_epoch, offset: it.offset };
                ends.insert((topic.name.clone(), it.partition_index), end);
            }
        }
        Ok(ends)
    }

    /// Returns each topic's `min.insync.replicas`.
    pub fn min_insync_replicas(
        &mut self,
        topics: impl Iterator<Item = String>,
    ) -> Result<BTreeMap<String, usize>, ClientError> {
        let values = self.topic_setting("min.insync.replicas", topics)?;
        Ok(values.into_iter().filter_map(|(topic, value)| Some((topic, value.parse().ok()?))).collect())
    }

    /// The value of one setting, by topic.
    pub fn topic_setting(
        &mut self,
        setting: &str,
        topics: impl Iterator<Item = String>,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let requested = topics.map(|resource_name| DescribeConfigsResource {
            resource_type: ResourceKind::Topic.code(),
            resource_name,
            configuration_keys: Some(vec![setting.to_owned()]),
        });
        let request = DescribeConfigsRequest { resources: requested.collect(), ..Default::default() };
        let response: DescribeConfigsResponse = self.request(Target::Any, &request, i16::MAX)?;
        let mut values = BTreeMap::new();
        for topic in response.results {
            let value = topic.configs.into_iter().find(|config| config.name == setting);
            values.extend(value.and_then(|config| config.value).map(|value| (topic.resource_name, value)));
        }
        Ok(values)
    }
}

pub fn describe_quorum_request() -> DescribeQuorumRequest {
    let partition = describe_quorum_request::PartitionData { partition_index: 0 };
    let topic = TopicData { topic_name: METADATA_TOPIC.to_owned(), partitions: vec![partition] };
    DescribeQuorumRequest { topics: vec![topic] }
}

fn to_nodes(described: Vec<DescribeClusterBroker>) -> Vec<Node> {
    let node = |it: DescribeClusterBroker| Node {
        id: it.broker_id,
        address: address_of(&it.host, it.port),
        rack: it.rack,
        is_fenced: it.is_fenced,
    };
    let mut nodes: Vec<Node> = described.into_iter().map(node).collect();
    nodes.sort_by_key(|node| node.id);
    nodes
}

impl Quorum {
    fn of(log: &PartitionData, nodes: &[describe_quorum_response::Node]) -> Self {
        let leader = log.current_voters.iter().find(|voter| voter.replica_id == log.leader_id);
        let (end, now_ms) = leader.map_or((0, -1), |it| (it.log_end_offset, it.last_fetch_timestamp));
        let endpoints = |id: i32| -> Vec<String> {
            let listeners = nodes.iter().filter(|node| node.node_id == id).flat_map(|node| &node.listeners);
            listeners.map(|it| format!("{}://{}", it.name, address_of(&it.host, it.port.into()))).collect()
        };
        let age_ms = |at_ms: i64| (at_ms >= 0 && now_ms >= 0).then(|| (now_ms - at_ms).max(0));
        let replica = |it: &ReplicaState| QuorumReplica {
            id: it.replica_id,
            directory_id: it.replica_directory_id,
            log_end_offset: (it.log_end_offset >= 0).then_some(it.log_end_offset),
            endpoints: endpoints(it.replica_id),
            lag: (end - it.log_end_offset.max(0)).max(0),
            since_last_fetch_ms: age_ms(it.last_fetch_timestamp),
            since_caught_up_ms: age_ms(it.last_caught_up_timestamp),
        };
        Self {
            leader: log.leader_id,
            epoch: log.leader_epoch,
            high_watermark: log.high_watermark,
            voters: log.current_voters.iter().map(replica).collect(),
            observers: log.observers.iter().map(replica).collect(),
        }
    }
}
