//! OffsetDelete, and the tombstone for an offset.

use protocol::error_code::ErrorCode;
use protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use protocol::messages::{OffsetCommitKey, OffsetDeleteRequest, OffsetDeleteResponse};

use crate::groups::context::DecisionContext;
use crate::groups::group::Group;
use crate::groups::limits;
use crate::groups::record::{GroupRecord, KeyedRecord};

pub(in crate::groups) fn error_response(error: ErrorCode) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code: error.0, ..Default::default() }
}

/// Deletes the requested offsets, except those of topics that a member subscribes to.
pub(in crate::groups) fn delete_offsets(
    group: &Group,
    request: &OffsetDeleteRequest,
    ctx: &mut DecisionContext<'_>,
) -> OffsetDeleteResponse {
    let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    if !limits::fits_in_one_batch(partitions, request.group_id.len() + group.offsets.longest_name()) {
        return error_response(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    let topics = request.topics.iter().map(|topic| {
        let is_subscribed = group.is_subscribed_to(&topic.name);
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let error = if is_subscribed {
                ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
            } else {
                let offsets = &group.offsets;
                if offsets.get(&topic.name, index).is_some() || offsets.is_pending(&topic.name, index) {
                    ctx.record(offset_tombstone(&request.group_id, &topic.name, index));
                    ctx.tally.offsets_deleted += 1;
                }
                ErrorCode::NONE
            };
            OffsetDeleteResponsePartition { partition_index: index, error_code: error.0 }
        });
        OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
    });
    OffsetDeleteResponse { topics: topics.collect(), ..Default::default() }
}

pub(in crate::groups) fn offset_tombstone(group: &str, topic: &str, partition: i32) -> GroupRecord {
    KeyedRecord::tombstone(OffsetCommitKey { group: group.to_owned(), topic: topic.to_owned(), partition })
        .into()
}
