//! Validates offsets to be committed against the metadata image and the caller's permissions.

use cluster::access::{Operation, Resource};
use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};

use super::access::Rights;

/// Returns a topic's name and id, given the one that the client sent.
fn found(
    image: &Image,
    rights: Rights<'_>,
    topic: &OffsetCommitRequestTopic,
    by_id: bool,
) -> Result<(String, Uuid), ErrorCode> {
    let (found, error) = match by_id {
        true => (image.topics.by_id(topic.topic_id), ErrorCode::UNKNOWN_TOPIC_ID),
        false => (image.topics.by_name(&topic.name), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    };
    let name = found.map_or(topic.name.as_str(), |found| &found.name);
    // Kafka: that a topic id is unknown is not a secret.
    if (found.is_some() || !by_id) && !rights.allow(Operation::Read, Resource::topic(name)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    found.map(|found| (found.name.to_string(), found.id)).ok_or(error)
}

/// Returns the part of a topic that the group coordinator should commit. Errors for unknown or unauthorized
/// parts are added to `responses`.
pub(crate) fn known(
    image: &Image,
    rights: Rights<'_>,
    mut topic: OffsetCommitRequestTopic,
    by_id: bool,
    answers: &mut Vec<OffsetCommitResponseTopic>,
) -> Option<OffsetCommitRequestTopic> {
    match found(image, rights, &topic, by_id) {
        Ok((name, id)) => (topic.name, topic.topic_id) = (name, id),
        Err(error) => {
            answers.push(refused(topic, error));
            return None;
        }
    }
    let found = image.topics.by_id(topic.topic_id)?;
    let partitions = std::mem::take(&mut topic.partitions);
    let (there, missing): (Vec<_>, Vec<_>) =
        partitions.into_iter().partition(|partition| found.partition(partition.partition_index).is_some());
    if !missing.is_empty() {
        let unknown = OffsetCommitRequestTopic { partitions: missing, ..topic.clone() };
        answers.push(refused(unknown, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    }
    topic.partitions = there;
    (!topic.partitions.is_empty()).then_some(topic)
}

pub(crate) fn refused(topic: OffsetCommitRequestTopic, error: ErrorCode) -> OffsetCommitResponseTopic {
    let partition = |index| OffsetCommitResponsePartition { partition_index: index, error_code: error.0 };
    OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(|it| partition(it.partition_index)).collect(),
    }
}

/// Adds `topics` to a response, merging the partitions of a topic that is already in it.
pub(crate) fn merge(into: &mut Vec<OffsetCommitResponseTopic>, topics: Vec<OffsetCommitResponseTopic>) {
    let refused = into.len();
    for topic in topics {
        match into[..refused].iter_mut().find(|known| known.name == topic.name) {
            Some(known) => known.partitions.extend(topic.partitions),
            None => into.push(topic),
        }
    }
}
