//! Partition reassignments and preferred leader elections.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::Target;
use super::cluster::TopicPartition;
use crate::Client;
use crate::error::ClientError;

#[derive(Clone, Debug)]
pub struct Reassignment {
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

/// The election type that elects a partition's first replica, if it is in the ISR.
const PREFERRED: i8 = 0;

impl Client {
    pub fn reassignments(&mut self) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
        let request = ListPartitionReassignmentsRequest { timeout_ms: self.timeout_ms(), topics: None };
        let response: ListPartitionReassignmentsResponse = self.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, response.error_message.as_deref(), || {
            "cannot list partition reassignments".to_owned()
        })?;
        let mut found = BTreeMap::new();
        for topic in response.topics {
            found.extend(topic.partitions.into_iter().map(|it| {
                let (adding, removing) = (it.adding_replicas, it.removing_replicas);
                ((topic.name.clone(), it.partition_index), Reassignment { adding, removing })
            }));
        }
        Ok(found)
    }

    /// Reassigns partitions to the given replicas, or cancels the reassignment where the replicas are `None`.
    /// Returns the partitions that failed.
    pub fn reassign(
        &mut self,
        targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    ) -> Result<Vec<(TopicPartition, ClientError)>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for ((topic, partition_index), replicas) in targets {
            let partition =
                ReassignablePartition { partition_index: *partition_index, replicas: replicas.clone() };
            topics.entry(topic).or_default().push(partition);
        }
        let topic = |(name, partitions): (&str, _)| ReassignableTopic { name: name.to_owned(), partitions };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: true,
            topics: topics.into_iter().map(topic).collect(),
        };
        let response: AlterPartitionReassignmentsResponse =
            self.retry(|client| client.request(Target::Any, &request, i16::MAX))?;
        ClientError::check(response.error_code, response.error_message.as_deref(), || {
            "cannot move partitions".to_owned()
        })?;
        let mut failed = Vec::new();
        for topic in response.responses {
            for it in topic.partitions {
                let what = || format!("cannot move {} [{}]", topic.name, it.partition_index);
                if let Err(error) = ClientError::check(it.error_code, it.error_message.as_deref(), what) {
                    failed.push(((topic.name.clone(), it.partition_index), error));
                }
            }
        }
        Ok(failed)
    }

    /// Runs a preferred leader election for each partition. Returns the errors of those that failed.
    pub fn elect_preferred(
        &mut self,
        partitions_to_elect: &[TopicPartition],
    ) -> Result<Vec<ClientError>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, index) in partitions_to_elect {
            topics.entry(topic).or_default().push(*index);
        }
        let topic = |(topic, partitions): (&str, _)| TopicPartitions { topic: topic.to_owned(), partitions };
        let request = ElectLeadersRequest {
            election_type: PREFERRED,
            topic_partitions: Some(topics.into_iter().map(topic).collect()),
            timeout_ms: self.timeout_ms(),
        };
        let response: ElectLeadersResponse =
            self.retry(|client| client.request(Target::Any, &request, i16::MAX))?;
        let what = || "cannot elect leaders".to_owned();
        ClientError::check(response.error_code, None, what)?;
        let mut failed = Vec::new();
        for topic in response.replica_election_results {
            let not_needed = ErrorCode::ELECTION_NOT_NEEDED.0;
            for it in topic.partition_result.iter().filter(|it| it.error_code != not_needed) {
                let what = || format!("cannot elect a leader of {} [{}]", topic.topic, it.partition_id);
                failed.extend(ClientError::check(it.error_code, it.error_message.as_deref(), what).err());
            }
        }
        Ok(failed)
    }
}
