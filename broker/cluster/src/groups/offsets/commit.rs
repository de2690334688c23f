//! OffsetCommit.

use protocol::error_code::ErrorCode;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use protocol::messages::{OffsetCommitKey, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue};

use crate::groups::context::DecisionContext;
use crate::groups::limits;
use crate::groups::record::KeyedRecord;
use crate::groups::settings::GroupSettings;

/// Rejects every partition of the request with the same error.
pub(in crate::groups) fn error_response(
    request: &OffsetCommitRequest,
    error: ErrorCode,
) -> OffsetCommitResponse {
    respond(request, |_, _| error)
}

/// Writes the offsets of a commit that the group has accepted. Individual partitions can still fail.
pub(in crate::groups) fn write_offsets(
    request: &OffsetCommitRequest,
    ctx: &mut DecisionContext<'_>,
) -> OffsetCommitResponse {
    let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let longest = request.topics.iter().map(|topic| topic.name.len() + longest_metadata(topic)).max();
    if !limits::fits_in_one_batch(partitions, request.group_id.len() + longest.unwrap_or(0)) {
        return error_response(request, ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
    }
    let commit_timestamp = ctx.wall.0;
    // Requests up to version 4 can set a retention time.
    let expire_timestamp = match request.retention_time_ms {
        -1 => -1,
        retention_ms => commit_timestamp.saturating_add(retention_ms),
    };
    respond(request, |topic, partition| {
        let metadata = partition.committed_metadata.as_deref();
        if !is_metadata_within_limit(metadata, ctx.settings) {
            return ErrorCode::OFFSET_METADATA_TOO_LARGE;
        }
        let key = OffsetCommitKey {
            group: request.group_id.clone(),
            topic: topic.name.clone(),
            partition: partition.partition_index,
        };
        let value = OffsetCommitValue {
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: metadata.unwrap_or_default().to_owned(),
            commit_timestamp,
            expire_timestamp,
            topic_id: topic.topic_id,
        };
        ctx.record(KeyedRecord::put(key, value));
        ErrorCode::NONE
    })
}

// Kafka: the limit is named in bytes but counts UTF-16 units.
pub(in crate::groups) fn is_metadata_within_limit(metadata: Option<&str>, settings: &GroupSettings) -> bool {
    let max = usize::try_from(settings.offset_metadata_max).unwrap_or(0);
    metadata.is_none_or(|metadata| metadata.len() <= max || metadata.encode_utf16().count() <= max)
}

/// The length of the longest metadata string, in bytes.
pub(in crate::groups) fn longest_metadata(topic: &OffsetCommitRequestTopic) -> usize {
    let metadata = topic.partitions.iter().filter_map(|partition| partition.committed_metadata.as_deref());
    metadata.map(str::len).max().unwrap_or(0)
}

fn respond(
    request: &OffsetCommitRequest,
    mut error: impl FnMut(&OffsetCommitRequestTopic, &OffsetCommitRequestPartition) -> ErrorCode,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: (topic.partitions.iter())
            .map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error(topic, partition).0,
            })
            .collect(),
    });
    OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
