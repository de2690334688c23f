//! Preferred and unclean leader elections, on request (ElectLeaders) and on the active controller's timers,
//! and those that compare the logs that brokers report.

use protocol::error_code::ErrorCode;
use protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use protocol::messages::report_logs_request::ReportedLog;
use protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, ReportLogsRequest};

use super::election::Elector;
use super::log_reports::{LogReports, choose};
use super::proposal::{Election, PendingChanges, Proposal};
use super::{ApiError, Controller};
use crate::machine::Decision;
use crate::metadata::{Broker, MetadataRecord, NO_LEADER, Partition, Topic};

/// The most planned elections in one decision, so that other commands are not delayed. Kafka has the same limit.
pub(super) const ELECTIONS_PER_STEP: usize = 1000;

impl Controller {
    pub(crate) fn elect_leaders(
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
    pub(crate) fn elect_preferred_leaders(&self) -> Decision<MetadataRecord, bool> {
        bounded(self.change_partitions(|it| {
            let is_due = it.replicas.first().is_some_and(|id| *id != it.leader && it.isr.contains(id));
            is_due.then(|| Proposal::new(it, Election::Preferred))
        }))
    }

    /// Elects leaders for leaderless partitions, uncleanly only where that is configured. This also completes
    /// an unfencing that a controller failover interrupted. The reply is true if more remain.
    pub(crate) fn elect_unclean_leaders(&self) -> Decision<MetadataRecord, bool> {
        if !self.has_leaderships(NO_LEADER) {
            return Decision::reply_only(false);
        }
        bounded(self.change_partitions(|it| {
            (it.leader == NO_LEADER).then(|| Proposal::new(it, Election::AsConfigured))
        }))
    }

    /// Adds a broker's reports, and elects the leaders that they determine.
    pub fn elect_by_logs(
        &self,
        reports: &mut LogReports,
        request: &ReportLogsRequest,
        now_ms: i64,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let sender = (request.broker_id, request.broker_epoch);
        if let Err(stale) = self.check_broker_epoch(sender.0, sender.1) {
            return Decision::reply_only(Err(stale));
        }
        let (defaults, mut pending) = (self.elector(), PendingChanges::default());
        for log in &request.logs {
            let Some(topic) = self.image.topics.by_id(log.topic_id) else { continue };
            let partition = pending.partition(topic, log.partition);
            let is_current =
                |it: &&Partition| it.leader_epoch == log.leader_epoch && it.replicas.contains(&sender.0);
            let Some(partition) = partition.filter(is_current).filter(|it| it.awaits_log_reports()) else {
                continue;
            };
            let (elector, has_waited) = (defaults.for_topic(topic), reports.add(sender, log, now_ms));
            let mut proposal = Proposal::new(partition, Election::AsConfigured);
            let present = self.present_replicas(&elector, topic, &proposal, reports);
            let has_outlasted = |candidate, other| reports.has_outlasted(candidate, other);
            let registered =
                partition.replicas.iter().filter(|it| self.image.brokers.contains_key(it)).count();
            proposal.choice = choose(
                partition,
                &present,
                registered,
                elector.min_isr(&proposal),
                has_waited,
                has_outlasted,
            );
            if let Some(change) = proposal.choice.and_then(|_| elector.decide(topic, proposal)) {
                pending.push(topic, change);
            }
        }
        Decision { records: pending.records, reply: Ok(()) }
    }

    /// The replicas of running brokers that have reported or never will.
    fn present_replicas<'r>(
        &self,
        elector: &Elector<'_>,
        topic: &Topic,
        proposal: &Proposal<'_>,
        reports: &'r LogReports,
    ) -> Vec<(i32, Option<&'r ReportedLog>)> {
        let running =
            proposal.replicas.iter().filter_map(|id| self.image.brokers.get(id)).filter(|it| it.is_active());
        let replica = |broker: &Broker| {
            if !elector.may_lead(proposal, broker.id) || !elector.reports_logs(broker.id) {
                return Some((broker.id, None));
            }
            reports
                .get((topic.id, proposal.partition.index), broker.id, broker.epoch)
                .map(|log| (broker.id, Some(log)))
        };
        running.filter_map(replica).collect()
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
        let last_resort = (election == Election::Unclean).then(|| self.give_up_disks(topic, partition));
        let proposal = last_resort.flatten().unwrap_or_else(|| Proposal::new(partition, election));
        let change = defaults.for_topic(topic).decide(topic, proposal);
        let elected = change.filter(|it| it.leader >= 0 && it.leader != partition.leader);
        pending.push(topic, elected.ok_or_else(|| no_candidate(election))?);
        Ok(())
    }
}

pub(super) fn is_needed(partition: &Partition, election: Election) -> bool {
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
    let records = changes.by_ref().take(ELECTIONS_PER_STEP).collect();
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
