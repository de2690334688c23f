//! Preferred and unclean leader elections, on request (ElectLeaders) and on the active controller's timers.

use protocol::error_code::ErrorCode;
use protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::election::Elector;
use super::proposal::{Election, PendingChanges, Proposal};
use super::{ApiError, Controller};
use crate::machine::Decision;
use crate::metadata::{MetadataRecord, NO_LEADER, Partition};

/// Kafka: the most elections in one periodic decision, so that other commands are not delayed.
const PERIODIC_ELECTIONS_MAX: usize = 1000;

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
        let (defaults, mut pending) = (self.elector(), PendingChanges::default());
        let mut run = |name: &str, indexes: &[i32]| {
            let outcome = |&index: &i32| {
                result(index, self.run_election(defaults, name, index, election, &mut pending).err())
            };
            ReplicaElectionResult {
                topic: name.to_owned(),
                partition_result: indexes.iter().map(outcome).collect(),
            }
        };
        let results = match &request.topic_partitions {
            Some(topics) => topics.iter().map(|topic| run(&topic.topic, &topic.partitions)).collect(),
            // Kafka: a request for all partitions omits those that need no election.
            None => self
                .image
                .topics
                .iter()
                .map(|topic| {
                    let needed = topic.partitions().iter().filter(|it| is_needed(it, election));
                    run(&topic.name, &needed.map(|it| it.index).collect::<Vec<_>>())
                })
                .collect(),
        };
        let reply =
            ElectLeadersResponse { replica_election_results: results, ..ElectLeadersResponse::default() };
        Decision { records: pending.records, reply }
    }

    /// Moves leaderships back to the preferred replicas that are in sync. The reply is true if more remain.
    pub fn elect_preferred_leaders(&self) -> Decision<MetadataRecord, bool> {
        bounded(self.change_partitions(|it| {
            let is_due = it.replicas.first().is_some_and(|id| *id != it.leader && it.isr.contains(id));
            is_due.then(|| Proposal::new(it, Election::Preferred))
        }))
    }

    /// Elects leaders for leaderless partitions, uncleanly only where that is configured. This also completes
    /// an unfencing that a controller failover interrupted. The reply is true if more remain.
    pub fn elect_unclean_leaders(&self) -> Decision<MetadataRecord, bool> {
        if !self.has_leaderships(NO_LEADER) {
            return Decision::reply_only(false);
        }
        bounded(self.change_partitions(|it| {
            (it.leader == NO_LEADER).then(|| Proposal::new(it, Election::AsConfigured))
        }))
    }

    fn run_election(
        &self,
        defaults: Elector<'_>,
        name: &str,
        index: i32,
        election: Election,
        pending: &mut PendingChanges,
    ) -> Result<(), ApiError> {
        let unknown = |message: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
        let topic = self.image.topics.by_name(name);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let partition = pending.partition(topic, index);
        let partition = partition.ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
        if !is_needed(partition, election) {
            let message = "Leader election not needed for topic partition.";
            return Err(ApiError::new(ErrorCode::ELECTION_NOT_NEEDED, message));
        }
        let change = defaults.for_topic(topic).decide(topic, Proposal::new(partition, election));
        let elected = change.filter(|it| it.leader >= 0 && it.leader != partition.leader);
        pending.push(topic, elected.ok_or_else(|| no_candidate(election))?);
        Ok(())
    }
}

fn is_needed(partition: &Partition, election: Election) -> bool {
    match election {
        Election::Preferred => partition.replicas.first() != Some(&partition.leader),
        _ => partition.leader == NO_LEADER,
    }
}

fn no_candidate(election: Election) -> ApiError {
    let (code, message) = match election {
        Election::Preferred => {
            (ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE, "The preferred leader was not available.")
        }
        _ => {
            (ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, "Eligible topic partition leaders are not available.")
        }
    };
    ApiError::new(code, message)
}

fn bounded(mut changes: impl Iterator<Item = MetadataRecord>) -> Decision<MetadataRecord, bool> {
    let records = changes.by_ref().take(PERIODIC_ELECTIONS_MAX).collect();
    Decision { records, reply: changes.next().is_some() }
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
