//! Creates and deletes topics, and queries their metadata and partition offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster::access::Operation;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::create_topics_response::CreatableTopicResult;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse,
};

use super::{Target, address_of};
use crate::Client;
use crate::error::ClientError;

/// How long to wait for the metadata of a newly created topic to reach the broker.
const METADATA_PROPAGATION_TIMEOUT: Duration = Duration::from_millis(500);
const AUTO_CREATE_TIMEOUT: Duration = Duration::from_secs(5);

/// What to do if a topic does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    Fail,
    /// The broker creates the topic, if automatic creation is enabled.
    Create,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
}

impl Isolation {
    pub fn level(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// Offsets by partition. Each partition succeeds or fails independently.
pub type Offsets = BTreeMap<i32, Result<i64, ClientError>>;

#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    /// Zero if the broker is too old to support topic IDs.
    pub id: Uuid,
    pub is_internal: bool,
    /// Sorted by index.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub offline: Vec<i32>,
}

/// The operations that the ACLs allow a client on a topic.
#[derive(Clone, Copy, Debug)]
pub struct TopicOperations(i32);

type TopicResult = Result<(Topic, TopicOperations), ClientError>;

impl TopicOperations {
    pub fn allow(self, operation: Operation) -> bool {
        self.0 & (1 << operation.code()) != 0
    }
}

impl Topic {
    pub fn partition(&self, index: i32) -> Option<&Partition> {
        let at = self.partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        Some(&self.partitions[at])
    }

    /// Returns the partition's leader, or a retriable error if it has none.
    pub fn leader(&self, index: i32) -> Result<i32, ClientError> {
        let rejected =
            |code| ClientError::Rejected { what: format!("{} [{index}]", self.name), code, message: None };
        let partition =
            self.partition(index).ok_or_else(|| rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        partition.leader.ok_or_else(|| rejected(ErrorCode::LEADER_NOT_AVAILABLE))
    }

    /// Returns the highest API version that can address this topic. Versions from `ids_from` on require a
    /// topic ID.
    pub(crate) fn version_max(&self, ids_from: i16) -> i16 {
        if self.id.is_zero() { ids_from - 1 } else { i16::MAX }
    }
}

impl Client {
    /// Returns all topics, sorted by name.
    pub fn topics(&mut self) -> Result<Vec<Topic>, ClientError> {
        let response = self.metadata(None, IfMissing::Fail)?;
        // A topic that is being deleted is listed with an error and no partitions.
        let valid = response.topics.into_iter().filter(|topic| topic.error_code == 0);
        let mut topics: Vec<Topic> = valid.filter_map(Topic::of).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Returns one topic, waiting briefly if the broker does not know it yet.
    pub fn topic(&mut self, name: &str, if_missing: IfMissing) -> Result<Topic, ClientError> {
        let started = Instant::now();
        let timeout = match if_missing {
            IfMissing::Fail => METADATA_PROPAGATION_TIMEOUT,
            IfMissing::Create => AUTO_CREATE_TIMEOUT.min(self.timeout()),
        };
        self.retry(|client| match client.look_up(name, if_missing) {
            Err(error)
                if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                    && started.elapsed() >= timeout =>
            {
                Err(ClientError::NoSuchTopic(name.to_owned()))
            }
            other => other,
        })
    }

    fn look_up(&mut self, name: &str, if_missing: IfMissing) -> Result<Topic, ClientError> {
        let response = self.metadata(Some(name), if_missing)?;
        let found = response.topics.into_iter().find(|topic| topic.name.as_deref() == Some(name));
        let unknown = || ClientError::NoSuchTopic(name.to_owned());
        let found = found.ok_or_else(unknown)?;
        ClientError::check(found.error_code, None, || format!("topic {name}"))?;
        Topic::of(found).ok_or_else(unknown)
    }

    /// Whether this client may read a topic's settings. Unlike an attempt, this logs no denial.
    pub fn may_describe_configs(&mut self, topic: &str) -> Result<bool, ClientError> {
        let topics = self.topics_named([topic])?;
        Ok(topics.iter().flatten().any(|(_, operations)| operations.allow(Operation::DescribeConfigs)))
    }

    /// Describes topics with one request, and what this client may do with each. Creates none.
    pub fn topics_named<'n>(
        &mut self,
        names: impl IntoIterator<Item = &'n str>,
    ) -> Result<Vec<TopicResult>, ClientError> {
        let named = |name: &str| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
        let response = self.send_metadata(&MetadataRequest {
            topics: Some(names.into_iter().map(named).collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        })?;
        let result = |topic: MetadataResponseTopic| {
            let name = topic.name.clone().unwrap_or_default();
            if ErrorCode(topic.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                return Err(ClientError::NoSuchTopic(name));
            }
            ClientError::check(topic.error_code, None, || format!("topic {name}"))?;
            let operations = TopicOperations(topic.topic_authorized_operations);
            Topic::of(topic).map(|topic| (topic, operations)).ok_or(ClientError::NoSuchTopic(name))
        };
        Ok(response.topics.into_iter().map(result).collect())
    }

    /// Omits topics that do not exist or that this client may not describe, as Kafka's clients do.
    pub(crate) fn partition_counts(
        &mut self,
        topics: BTreeSet<String>,
    ) -> Result<BTreeMap<String, i32>, ClientError> {
        let topics =
            topics.into_iter().map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response: MetadataResponse = self.request(Target::Any, &request, i16::MAX)?;
        let existing = response.topics.into_iter().filter(|topic| !topic.partitions.is_empty());
        Ok(existing.filter_map(|topic| Some((topic.name?, topic.partitions.len() as i32))).collect())
    }

    pub fn create_topic(
        &mut self,
        topic: CreatableTopic,
        validate_only: bool,
    ) -> Result<CreatableTopicResult, ClientError> {
        let what = format!("cannot create topic {}", topic.name);
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: self.timeout_ms(), validate_only };
        let mut response: CreateTopicsResponse = self.request(Target::Any, &request, i16::MAX)?;
        let Some(result) = response.topics.pop() else {
            let (address, why) = (Target::Any.to_string(), "the broker returned no result".to_owned());
            return Err(ClientError::Malformed { address, api: "CreateTopics", why });
        };
        ClientError::check(result.error_code, result.error_message.as_deref(), || what)?;
        Ok(result)
    }

    pub fn delete_topic(&mut self, name: &str) -> Result<(), ClientError> {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: Some(name.to_owned()), ..Default::default() }],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let response: DeleteTopicsResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || format!("cannot delete topic {name}");
        let mut results = response.responses.iter();
        results.try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref(), what))
    }

    /// Refreshes the list of brokers.
    pub fn refresh_brokers(&mut self) -> Result<(), ClientError> {
        self.request_metadata(Some(Vec::new()), IfMissing::Fail).map(|_| ())
    }

    /// Returns the IDs of the brokers in the latest Metadata response.
    pub fn broker_ids(&self) -> Vec<i32> {
        self.brokers.keys().copied().collect()
    }

    fn metadata(
        &mut self,
        topic: Option<&str>,
        if_missing: IfMissing,
    ) -> Result<MetadataResponse, ClientError> {
        let named = |name: &str| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
        self.request_metadata(topic.map(|name| vec![named(name)]), if_missing)
    }

    fn request_metadata(
        &mut self,
        topics: Option<Vec<MetadataRequestTopic>>,
        if_missing: IfMissing,
    ) -> Result<MetadataResponse, ClientError> {
        let request = MetadataRequest {
            topics,
            allow_auto_topic_creation: if_missing == IfMissing::Create,
            ..Default::default()
        };
        self.send_metadata(&request)
    }

    fn send_metadata(&mut self, request: &MetadataRequest) -> Result<MetadataResponse, ClientError> {
        let response: MetadataResponse = self.request(Target::Any, request, i16::MAX)?;
        ClientError::check(response.error_code, None, || "cluster metadata".to_owned())?;
        let brokers = response.brokers.iter();
        self.brokers =
            brokers.map(|broker| (broker.node_id, address_of(&broker.host, broker.port))).collect();
        self.roster.set_listed(self.brokers.values().cloned().collect());
        self.roster.set_leaders(&response, &self.brokers);
        Ok(response)
    }

    /// Returns, for each partition, the offset of the first record at or after its timestamp, or the start or
    /// end of the log. The offset is -1 if no record is that recent.
    pub fn offsets(&mut self, topic: &Topic, timestamps: &[(i32, i64)], isolation: Isolation) -> Offsets {
        let mut found = Offsets::new();
        let mut by_leader: BTreeMap<i32, Vec<(&str, i32, i64)>> = BTreeMap::new();
        for &(index, timestamp) in timestamps {
            match topic.leader(index) {
                Ok(leader) => by_leader.entry(leader).or_default().push((&topic.name, index, timestamp)),
                Err(error) => _ = found.insert(index, Err(error)),
            }
        }
        for (leader, queries) in by_leader {
            // An error is reported once per leader, because the other partitions depend on the same broker.
            let results =
                self.offsets_from(leader, &queries, isolation).unwrap_or_else(|error| vec![Err(error)]);
            let mut results = results.into_iter();
            for (name, index, _) in queries {
                found.insert(index, results.next().unwrap_or_else(|| Err(no_offset(name, index))));
            }
        }
        found
    }

    /// Like [`Self::offsets`], with one request to one leader. Each query is a topic, a partition and a
    /// timestamp, and those of a topic are adjacent. The results are in their order.
    pub fn offsets_from(
        &mut self,
        leader: i32,
        queries: &[(&str, i32, i64)],
        isolation: Isolation,
    ) -> Result<Vec<Result<i64, ClientError>>, ClientError> {
        let partition = |&(_, partition_index, timestamp): &(&str, i32, i64)| ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp,
        };
        let topics = queries.chunk_by(|a, b| a.0 == b.0).map(|of_topic| ListOffsetsTopic {
            name: of_topic[0].0.to_owned(),
            partitions: of_topic.iter().map(partition).collect(),
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation.level(),
            topics: topics.collect(),
            timeout_ms: self.timeout_ms(),
        };
        let response: ListOffsetsResponse = self.request(Target::Node(leader), &request, i16::MAX)?;
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            found.extend(topic.partitions.iter().map(|it| ((topic.name.as_str(), it.partition_index), it)));
        }
        let result = |&(name, index, _): &(&str, i32, i64)| {
            let it = found.get(&(name, index)).ok_or_else(|| no_offset(name, index))?;
            ClientError::check(it.error_code, None, || format!("offsets of {name} [{index}]"))
                .map(|()| it.offset)
        };
        Ok(queries.iter().map(result).collect())
    }
}

fn no_offset(topic: &str, index: i32) -> ClientError {
    ClientError::Rejected {
        what: format!("{topic} [{index}]"),
        code: ErrorCode::NETWORK_EXCEPTION,
        message: None,
    }
}

impl Topic {
    fn of(response: MetadataResponseTopic) -> Option<Self> {
        let mut partitions: Vec<Partition> = response.partitions.into_iter().map(Partition::of).collect();
        partitions.sort_by_key(|partition| partition.index);
        Some(Self {
            name: response.name?,
            id: response.topic_id,
            is_internal: response.is_internal,
            partitions,
        })
    }
}

impl Partition {
    fn of(response: MetadataResponsePartition) -> Self {
        Self {
            index: response.partition_index,
            leader: (response.leader_id >= 0).then_some(response.leader_id),
            leader_epoch: response.leader_epoch,
            replicas: response.replica_nodes,
            isr: response.isr_nodes,
            offline: response.offline_replicas,
        }
    }
}
