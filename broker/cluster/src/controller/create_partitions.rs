//! CreatePartitions: increases the partition count of topics.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::{ApiError, Controller, DirPlacement, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::machine::Decision;
use crate::metadata::{MetadataRecord, Partition, Topic};
use crate::quota::Mutations;

/// The topics to extend. Each succeeds or fails on its own.
#[derive(Clone, Debug)]
pub struct CreatePartitions {
    pub request: CreatePartitionsRequest,
    /// The seed for replica placement.
    pub random: u64,
}

impl Controller {
    pub(crate) fn create_partitions(
        &self,
        command: &CreatePartitions,
        mutations: &mut Mutations,
    ) -> Decision<MetadataRecord, CreatePartitionsResponse> {
        let CreatePartitions { request, random } = command;
        if request.timeout_ms <= 0 {
            let timed_out = ApiError::from_code(ErrorCode::REQUEST_TIMED_OUT);
            let results = request.topics.iter().map(|topic| result(&topic.name, Err(timed_out.clone())));
            let results = results.collect();
            return Decision::reply_only(CreatePartitionsResponse {
                results,
                ..CreatePartitionsResponse::default()
            });
        }
        let duplicates = duplicate_names(request);
        let duplicate = || Err(ApiError::new(ErrorCode::INVALID_REQUEST, "Duplicate topic name."));
        let mut results: Vec<_> = duplicates.iter().map(|name| result(name, duplicate())).collect();
        let mut records = Vec::new();
        let mut dirs = DirPlacement::new(self);
        for (at, topic) in request.topics.iter().enumerate() {
            if duplicates.contains(topic.name.as_str()) {
                continue;
            }
            let records_left = RECORDS_MAX - records.len();
            let grown = self.grow(topic, records_left, random.wrapping_add(at as u64), &mut dirs);
            let within_quota =
                grown.and_then(|new| mutations.take(new.len()).map(|()| new).map_err(ApiError::from_code));
            results.push(result(&topic.name, within_quota.map(|new| records.extend(new))));
        }
        if request.validate_only {
            records.clear();
        }
        let throttle_time_ms = mutations.throttle_time_ms();
        Decision { records, reply: CreatePartitionsResponse { throttle_time_ms, results } }
    }

    fn grow(
        &self,
        requested: &CreatePartitionsTopic,
        records_left: usize,
        random: u64,
        dirs: &mut DirPlacement<'_>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let unknown = || ApiError::from_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let topic = self.image.topics.by_name(&requested.name).ok_or_else(unknown)?;
        let current = topic.partitions().len();
        let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
        let additional = match usize::try_from(requested.count) {
            Ok(count) if count == current => {
                return invalid(format!("Topic already has {current} partition(s)."));
            }
            Ok(count) if count > current => count - current,
            _ => {
                return invalid(format!(
                    "The topic {} currently has {current} partition(s); {} would not be an increase.",
                    requested.name, requested.count
                ));
            }
        };
        // Kafka returns UNKNOWN_SERVER_ERROR without a message here.
        if additional > records_left {
            return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS));
        }
        let replicas = self.replicas_of_new(topic, requested, additional, random)?;
        let index = |at: usize| (current + at) as i32;
        let record = |(at, replicas): (usize, &Vec<i32>)| {
            let partition = self.new_partition(index(at), topic.id, replicas, dirs);
            partition.expect("an active replica was assigned")
        };
        Ok(replicas.iter().enumerate().map(record).collect())
    }

    fn replicas_of_new(
        &self,
        topic: &Topic,
        requested: &CreatePartitionsTopic,
        additional: usize,
        random: u64,
    ) -> Result<Vec<Vec<i32>>, ApiError> {
        let current = topic.partitions().len();
        let factor = topic.partitions().first().map_or(0, Partition::replication_factor);
        let Some(assignments) = &requested.assignments else {
            return self
                .place(additional, factor as i16, random)
                .map_err(|reason| ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, reason));
        };
        if assignments.len() != additional {
            let message = format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            );
            return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
        }
        for (at, assignment) in assignments.iter().enumerate() {
            self.check_replicas((current + at) as i32, &assignment.broker_ids, Some(factor))?;
        }
        Ok(assignments.iter().map(|assignment| assignment.broker_ids.clone()).collect())
    }
}

fn duplicate_names(request: &CreatePartitionsRequest) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    request.topics.iter().map(|topic| topic.name.as_str()).filter(|name| !names.insert(*name)).collect()
}

fn result(name: &str, outcome: Result<(), ApiError>) -> CreatePartitionsTopicResult {
    let rejected = outcome.err().unwrap_or(ApiError::from_code(ErrorCode::NONE));
    CreatePartitionsTopicResult {
        name: name.to_owned(),
        error_code: rejected.code.0,
        error_message: rejected.message,
    }
}
