//! ElectLeaders: preferred and unclean leader elections.

use protocol::error_code::ErrorCode;
use protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, PartitionChangeRecord};

use super::{ApiError, Controller, empty_change};
use crate::machine::Decision;
use crate::metadata::topics::LeaderRecovery;
use crate::metadata::{MetadataRecord, NO_LEADER, Partition, Topic};

/// The election type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Election {
    /// Elects the first replica, if it is in the ISR.
    Preferred,
    /// Elects any live replica, if the partition has no leader.
    Unclean,
}

impl Controller {
    pub fn elect_leaders(
        &self,
        request: &ElectLeadersRequest,
    ) -> Decision<MetadataRecord, ElectLeadersResponse> {
        let election = match request.election_type {
            0 => Election::Preferred,
            1 => Election::Unclean,
            other => return Decision::reply_only(unknown_type(request, other)),
        };
        let mut records = Vec::new();
        let mut run_election = |name: &str, index: i32| {
            let outcome = self.run_election(name, index, election);
            let rejected = outcome.map(|change| records.push(MetadataRecord::PartitionChange(change))).err();
            result(index, rejected)
        };
        let results = match &request.topic_partitions {
            Some(topics) => topics
                .iter()
                .map(|topic| ReplicaElectionResult {
                    topic: topic.topic.clone(),
                    partition_result: topic
                        .partitions
                        .iter()
                        .map(|&index| run_election(&topic.topic, index))
                        .collect(),
                })
                .collect(),
            None => self
                .image
                .topics
                .iter()
                .map(|topic| {
                    let results =
                        topic.partitions().iter().map(|partition| run_election(&topic.name, partition.index));
                    // Kafka: a request for all partitions omits those that need no election.
                    let is_reported =
                        |it: &PartitionResult| it.error_code != ErrorCode::ELECTION_NOT_NEEDED.0;
                    ReplicaElectionResult {
                        topic: topic.name.to_string(),
                        partition_result: results.filter(is_reported).collect(),
                    }
                })
                .collect(),
        };
        let reply =
            ElectLeadersResponse { replica_election_results: results, ..ElectLeadersResponse::default() };
        Decision { records, reply }
    }

    fn run_election(
        &self,
        name: &str,
        index: i32,
        election: Election,
    ) -> Result<PartitionChangeRecord, ApiError> {
        let unknown = |message: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
        let topic = self.image.topics.by_name(name);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let partition = topic.partition(index);
        let partition = partition.ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
        let (has_leader, change, none) = match election {
            Election::Preferred => (
                partition.replicas.first() == Some(&partition.leader),
                self.elect_preferred(topic, partition),
                ApiError::new(
                    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
                    "The preferred leader was not available.",
                ),
            ),
            Election::Unclean => (
                partition.leader != NO_LEADER,
                self.elect_unclean(topic, partition),
                ApiError::new(
                    ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
                    "Eligible topic partition leaders are not available.",
                ),
            ),
        };
        if has_leader {
            let message = "Leader election not needed for topic partition.";
            return Err(ApiError::new(ErrorCode::ELECTION_NOT_NEEDED, message));
        }
        change.ok_or(none)
    }

    fn elect_preferred(&self, topic: &Topic, partition: &Partition) -> Option<PartitionChangeRecord> {
        let &preferred = partition.replicas.first()?;
        if partition.isr.contains(&preferred) && self.may_lead(partition, preferred) {
            return Some(PartitionChangeRecord { leader: preferred, ..empty_change(topic, partition) });
        }
        // Kafka: a preferred election accepts another eligible replica if the partition has no leader.
        let is_missing = partition.leader == NO_LEADER;
        is_missing.then(|| self.elect(topic, partition, None, |id| self.may_lead(partition, id))).flatten()
    }

    fn elect_unclean(&self, topic: &Topic, partition: &Partition) -> Option<PartitionChangeRecord> {
        let clean = self.elect(topic, partition, None, |id| self.may_lead(partition, id));
        clean.or_else(|| {
            let &leader = partition.replicas.iter().find(|&&id| self.may_lead(partition, id))?;
            Some(PartitionChangeRecord {
                leader,
                isr: Some(vec![leader]),
                leader_recovery_state: LeaderRecovery::Recovering.code(),
                eligible_leader_replicas: (!partition.elr().is_empty()).then(Vec::new),
                last_known_elr: (!partition.last_known_elr().is_empty()).then(Vec::new),
                ..empty_change(topic, partition)
            })
        })
    }
}

fn result(partition_id: i32, rejected: Option<ApiError>) -> PartitionResult {
    let (code, message) =
        rejected.map_or((ErrorCode::NONE, None), |rejected| (rejected.code, rejected.message));
    PartitionResult { partition_id, error_code: code.0, error_message: message }
}

fn unknown_type(request: &ElectLeadersRequest, election_type: i8) -> ElectLeadersResponse {
    let rejected =
        ApiError::new(ErrorCode::INVALID_REQUEST, format!("Unknown election type {election_type}"));
    let results = request.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic
            .partitions
            .iter()
            .map(|&index| result(index, Some(rejected.clone())))
            .collect(),
    });
    ElectLeadersResponse {
        error_code: rejected.code.0,
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    }
}
