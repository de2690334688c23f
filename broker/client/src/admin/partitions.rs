//! Adds partitions, deletes records, elects leaders, and queries the state of single partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::describe_producers_request::TopicRequest;
use protocol::messages::describe_producers_response::ProducerState;
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::*;

use super::cluster::TopicPartition;
use super::{IfMissing, Isolation, Offsets, Retries, Target, Topic};
use crate::Client;
use crate::error::ClientError;

/// The results of one request for several partitions. Each partition succeeds or fails independently.
pub type PartitionResults = BTreeMap<TopicPartition, Result<(), ClientError>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// Elects the first replica, if it is in the ISR.
    Preferred = 0,
    /// Elects any live replica, if the partition has no leader.
    Unclean = 1,
}

/// How long to wait for a new leader to start serving its partition.
const LEADER_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// Returns the timeout in the form that requests carry.
    pub fn timeout_ms(&self) -> i32 {
        self.timeout().as_millis().try_into().unwrap_or(i32::MAX)
    }

    /// Like [`Client::offsets`] with one timestamp for all partitions, but waits briefly for partitions that
    /// were just created or whose leader is changing.
    pub fn offsets_at(&mut self, topic: &Topic, indexes: &[i32], timestamp: i64) -> Offsets {
        let requested: Vec<(i32, i64)> = indexes.iter().map(|index| (*index, timestamp)).collect();
        let mut retries = Retries::new(LEADER_CHANGE_TIMEOUT.min(self.timeout()));
        let mut found = self.offsets(topic, &requested, Isolation::ReadUncommitted);
        while found.values().any(|it| it.as_ref().is_err_and(is_leader_changing)) && retries.wait() {
            let Ok(topic) = self.topic(&topic.name, IfMissing::Fail) else { break };
            found = self.offsets(&topic, &requested, Isolation::ReadUncommitted);
        }
        found
    }

    /// Raises a topic's partition count to `count`. `replicas` lists the brokers of each new partition.
    pub fn create_partitions(
        &mut self,
        topic: &str,
        count: i32,
        replicas: Option<&[Vec<i32>]>,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let assignment = |ids: &Vec<i32>| CreatePartitionsAssignment { broker_ids: ids.clone() };
        let assignments = replicas.map(|replicas| replicas.iter().map(assignment).collect());
        let topics = vec![CreatePartitionsTopic { name: topic.to_owned(), count, assignments }];
        let request = CreatePartitionsRequest { topics, timeout_ms: self.timeout_ms(), validate_only };
        let response: CreatePartitionsResponse = self.request(Target::Any, &request, i16::MAX)?;
        let what = || format!("cannot add partitions to topic {topic}");
        let mut results = response.results.iter();
        results.try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref(), what))
    }

    /// Deletes the records before an offset in partitions that `leader` leads. Returns the new start offsets.
    pub fn delete_records(
        &mut self,
        leader: i32,
        topic: &str,
        before: &[(i32, i64)],
    ) -> Result<Offsets, ClientError> {
        let partition =
            |&(partition_index, offset): &(i32, i64)| DeleteRecordsPartition { partition_index, offset };
        let partitions = before.iter().map(partition).collect();
        let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
        // The leader must respond before the connection times out, even if its followers do not.
        let request = DeleteRecordsRequest { topics, timeout_ms: self.timeout_ms() / 2 };
        let response: DeleteRecordsResponse = self.request(Target::Node(leader), &request, i16::MAX)?;
        let results = response.topics.into_iter().flat_map(|topic| topic.partitions).map(|it| {
            let index = it.partition_index;
            let what = || format!("cannot delete records of {topic} [{index}]");
            (index, ClientError::check(it.error_code, None, what).map(|()| it.low_watermark))
        });
        Ok(results.collect())
    }

    pub fn elect_leaders(
        &mut self,
        election: Election,
        topic_partitions: &[TopicPartition],
    ) -> Result<PartitionResults, ClientError> {
        let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, index) in topic_partitions {
            topics.entry(topic.clone()).or_default().push(*index);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| TopicPartitions { topic, partitions });
        let request = ElectLeadersRequest {
            election_type: election as i8,
            topic_partitions: Some(topics.collect()),
            timeout_ms: self.timeout_ms(),
        };
        let response: ElectLeadersResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || "cannot elect leaders".to_owned())?;
        let mut results = PartitionResults::new();
        for topic in response.replica_election_results {
            for it in topic.partition_result {
                let what = || format!("cannot elect a leader for {}:{}", topic.topic, it.partition_id);
                let result = ClientError::check(it.error_code, it.error_message.as_deref(), what);
                results.insert((topic.topic.clone(), it.partition_id), result);
            }
        }
        Ok(results)
    }

    /// Returns the idempotent and transactional producers of partitions that `leader` leads.
    pub fn producers(
        &mut self,
        leader: i32,
        topic: &str,
        partition_indexes: Vec<i32>,
    ) -> Result<Vec<(i32, ProducerState)>, ClientError> {
        let topics = vec![TopicRequest { name: topic.to_owned(), partition_indexes }];
        let response: DescribeProducersResponse =
            self.request(Target::Node(leader), &DescribeProducersRequest { topics }, i16::MAX)?;
        let mut producers = Vec::new();
        for partition in response.topics.into_iter().flat_map(|topic| topic.partitions) {
            let index = partition.partition_index;
            let what = || format!("producers of {topic} [{index}]");
            ClientError::check(partition.error_code, partition.error_message.as_deref(), what)?;
            producers.extend(partition.active_producers.into_iter().map(|producer| (index, producer)));
        }
        Ok(producers)
    }
}

impl Topic {
    pub fn indexes(&self) -> Vec<i32> {
        self.partitions.iter().map(|partition| partition.index).collect()
    }

    /// Returns the smallest replica count, because a partition has more replicas while it is reassigned.
    pub fn replication_factor(&self) -> usize {
        self.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(0)
    }

    /// Groups partitions by their leader. Also returns an error for each partition that has none.
    pub fn by_leader(&self, indexes: &[i32]) -> (BTreeMap<i32, Vec<i32>>, Vec<ClientError>) {
        let (mut led, mut errors) = (BTreeMap::<i32, Vec<i32>>::new(), Vec::new());
        for index in indexes {
            match self.leader(*index) {
                Ok(leader) => led.entry(leader).or_default().push(*index),
                Err(error) => errors.push(error),
            }
        }
        (led, errors)
    }
}

fn is_leader_changing(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::OFFSET_NOT_AVAILABLE
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        )
    )
}
