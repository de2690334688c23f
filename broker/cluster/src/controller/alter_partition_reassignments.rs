//! AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! During a reassignment the replicas are the target followed by those being removed. It completes with the
//! change that brings the added replicas into the ISR.

use protocol::error_code::ErrorCode;
use protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::election::Elector;
use super::proposal::{Election, PendingChanges, Proposal, except};
use super::{ApiError, Controller, DirPlacement};
use crate::machine::Decision;
use crate::metadata::{Brokers, Image, MetadataRecord, Partition, Topic};

/// The state of one request.
struct Reassigner<'a> {
    controller: &'a Controller,
    defaults: Elector<'a>,
    dirs: DirPlacement<'a>,
    allows_factor_change: bool,
    pending: PendingChanges,
}

impl Controller {
    pub(crate) fn alter_partition_reassignments(
        &self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Decision<MetadataRecord, AlterPartitionReassignmentsResponse> {
        let mut reassigner = Reassigner {
            controller: self,
            defaults: self.elector(),
            dirs: DirPlacement::new(self),
            allows_factor_change: request.allow_replication_factor_change,
            pending: PendingChanges::default(),
        };
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let rejected = reassigner.reassign(&topic.name, requested).err();
                ReassignablePartitionResponse {
                    partition_index: requested.partition_index,
                    error_code: rejected.as_ref().map_or(ErrorCode::NONE, |rejected| rejected.code).0,
                    error_message: rejected.and_then(|rejected| rejected.message),
                }
            });
            ReassignableTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
        });
        let reply = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            responses: topics.collect(),
            ..Default::default()
        };
        Decision { records: reassigner.pending.records, reply }
    }
}

impl Reassigner<'_> {
    fn reassign(&mut self, name: &str, requested: &ReassignablePartition) -> Result<(), ApiError> {
        let unknown = |message: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
        let index = requested.partition_index;
        let topic = self.controller.image.topics.by_name(name);
        let topic = topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
        let partition = self.pending.partition(topic, index);
        let partition =
            partition.ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
        let elector = self.defaults.for_topic(topic);
        let proposal = match &requested.replicas {
            Some(target) => {
                self.controller.check_replica_list(target, &partition.replicas)?;
                if !self.allows_factor_change {
                    check_same_factor(partition, target)?;
                }
                start(partition, target, &mut self.dirs)
            }
            None => cancel(name, partition, elector.allows_unclean())?,
        };
        if let Some(change) = elector.decide(topic, proposal) {
            self.pending.push(topic, change);
        }
        Ok(())
    }
}

fn check_same_factor(partition: &Partition, target: &[i32]) -> Result<(), ApiError> {
    let (before, after) = (partition.replication_factor(), target.len());
    if before == after {
        return Ok(());
    }
    let message = format!("The replication factor is changed from {before} to {after}");
    Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message))
}

/// Starts a reassignment, or gives the one in progress a new target.
fn start<'a>(partition: &'a Partition, target: &[i32], dirs: &mut DirPlacement<'_>) -> Proposal<'a> {
    let original = except(&partition.replicas, partition.adding_replicas());
    let mut adding = except(target, &original);
    let mut removing = except(&partition.replicas, target);
    // A replica that only the previous target needed is dropped at once, unless it can lead.
    removing.retain(|id| original.contains(id) || partition.isr.contains(id) || partition.elr().contains(id));
    adding.sort_unstable();
    removing.sort_unstable();
    Proposal {
        replicas: Brokers::from(&[target, &removing].concat()[..]),
        placed: except(target, &partition.replicas).into_iter().map(|id| (id, dirs.next(id))).collect(),
        adding,
        removing,
        ..Proposal::new(partition, Election::Clean)
    }
}

/// Drops the replicas that are being added, and keeps those that are being removed.
fn cancel<'a>(topic: &str, partition: &'a Partition, allows_unclean: bool) -> Result<Proposal<'a>, ApiError> {
    if !partition.is_being_reassigned() {
        let message = "No partition reassignment is in progress.";
        return Err(ApiError::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, message));
    }
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    let replicas = except(&partition.replicas, partition.adding_replicas());
    if replicas.is_empty() {
        return invalid("Invalid replica assignment: addingReplicas contains all replicas.".to_owned());
    }
    let isr = except(&partition.isr, partition.adding_replicas());
    let has_eligible = !isr.is_empty() || partition.elr().iter().any(|id| replicas.contains(id));
    if !has_eligible && !allows_unclean {
        return invalid(format!(
            "Unable to revert partition assignment for {topic}:{} because it would require an unclean leader \
             election.",
            partition.index
        ));
    }
    Ok(Proposal {
        isr,
        replicas: Brokers::from(&replicas[..]),
        adding: Vec::new(),
        removing: Vec::new(),
        ..Proposal::new(partition, Election::AsConfigured)
    })
}

/// The requested reassignments that are in progress. Unknown topics and partitions are omitted.
pub fn list_partition_reassignments(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let topics = match &request.topics {
        None => image.topics.iter().filter_map(|topic| ongoing(topic, topic.partitions().iter())).collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|requested| {
                let topic = image.topics.by_name(&requested.name)?;
                ongoing(topic, requested.partition_indexes.iter().filter_map(|&index| topic.partition(index)))
            })
            .collect(),
    };
    ListPartitionReassignmentsResponse { topics, error_message: None, ..Default::default() }
}

fn ongoing<'a>(
    topic: &Topic,
    partitions: impl Iterator<Item = &'a Partition>,
) -> Option<OngoingTopicReassignment> {
    let describe = |partition: &Partition| OngoingPartitionReassignment {
        partition_index: partition.index,
        replicas: partition.replicas.to_vec(),
        adding_replicas: partition.adding_replicas().to_vec(),
        removing_replicas: partition.removing_replicas().to_vec(),
    };
    let partitions: Vec<_> = partitions.filter(|it| it.is_being_reassigned()).map(describe).collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment { name: topic.name.to_string(), partitions })
}
