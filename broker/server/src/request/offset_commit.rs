//! Validates offsets to be committed against the metadata image and the caller's permissions.

use cluster::access::{Operation, Resource};
use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};

use crate::auth::authorization::Permissions;

/// Returns a topic's name and id, given the one that the client sent.
fn resolved(
    image: &Image,
    permissions: Permissions<'_>,
    topic: &OffsetCommitRequestTopic,
    by_id: bool,
) -> Result<(String, Uuid), ErrorCode> {
    let (resolved, error) = match by_id {
        true => (image.topics.by_id(topic.topic_id), ErrorCode::UNKNOWN_TOPIC_ID),
        false => (image.topics.by_name(&topic.name), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    };
    let name = resolved.map_or(topic.name.as_str(), |resolved| &resolved.name);
    // Kafka: that a topic id is unknown is not a secret.
    if (resolved.is_some() || !by_id) && !permissions.allow(Operation::Read, Resource::topic(name)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    resolved.map(|resolved| (resolved.name.to_string(), resolved.id)).ok_or(error)
}

/// Returns the part of a topic that the group coordinator should commit. Errors for unknown or unauthorized
/// parts are added to `responses`.
pub(crate) fn validate_topic(
    image: &Image,
    permissions: Permissions<'_>,
    mut topic: OffsetCommitRequestTopic,
    by_id: bool,
    responses: &mut Vec<OffsetCommitResponseTopic>,
) -> Option<OffsetCommitRequestTopic> {
    match resolved(image, permissions, &topic, by_id) {
        Ok((name, id)) => (topic.name, topic.topic_id) = (name, id),
        Err(error) => {
            responses.push(error_response(topic, error));
            return None;
        }
    }
    let metadata = image.topics.by_id(topic.topic_id)?;
    let partitions = std::mem::take(&mut topic.partitions);
    let (present, missing): (Vec<_>, Vec<_>) =
        partitions.into_iter().partition(|partition| metadata.partition(partition.partition_index).is_some());
    if !missing.is_empty() {
        let unknown = OffsetCommitRequestTopic { partitions: missing, ..topic.clone() };
        responses.push(error_response(unknown, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    }
    topic.partitions = present;
    (!topic.partitions.is_empty()).then_some(topic)
}

pub(crate) fn error_response(topic: OffsetCommitRequestTopic, error: ErrorCode) -> OffsetCommitResponseTopic {
    let partition = |index| OffsetCommitResponsePartition { partition_index: index, error_code: error.0 };
    OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(|it| partition(it.partition_index)).collect(),
    }
}

/// Adds `topics` to a response, merging the partitions of a topic that is already in it.
pub(crate) fn merge(into: &mut Vec<OffsetCommitResponseTopic>, topics: Vec<OffsetCommitResponseTopic>) {
    let rejected_count = into.len();
    for topic in topics {
        match into[..rejected_count].iter_mut().find(|existing| existing.name == topic.name) {
            Some(existing) => existing.partitions.extend(topic.partitions),
            None => into.push(topic),
        }
    }
}
