//! The records of share groups.

use protocol::messages::share_group_current_member_assignment_value::TopicPartitions;
use protocol::messages::share_group_target_assignment_member_value::TopicPartition;
use protocol::messages::*;

use crate::groups::assignment::Assignment;
use crate::groups::record::{CoordinatorRecord, KeyedRecord};

/// The only state of a share group's member.
const STABLE: i8 = 0;

pub(super) fn epoch(group: &str, epoch: i32, metadata_hash: i64) -> CoordinatorRecord {
    let key = ShareGroupMetadataKey { group_id: group.to_owned() };
    KeyedRecord::put(key, ShareGroupMetadataValue { epoch, metadata_hash }).into()
}

pub(super) fn member(group: &str, member: &str, value: ShareGroupMemberMetadataValue) -> CoordinatorRecord {
    let key = ShareGroupMemberMetadataKey { group_id: group.to_owned(), member_id: member.to_owned() };
    KeyedRecord::put(key, value).into()
}

pub(super) fn target_epoch(
    group: &str,
    assignment_epoch: i32,
    assignment_timestamp: i64,
) -> CoordinatorRecord {
    let key = ShareGroupTargetAssignmentMetadataKey { group_id: group.to_owned() };
    KeyedRecord::put(key, ShareGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp })
        .into()
}

pub(super) fn target(group: &str, member: &str, assignment: &Assignment) -> CoordinatorRecord {
    let key =
        ShareGroupTargetAssignmentMemberKey { group_id: group.to_owned(), member_id: member.to_owned() };
    let topics = assignment.iter().map(|(topic_id, it)| TopicPartition { topic_id, partitions: it.to_vec() });
    KeyedRecord::put(key, ShareGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() }).into()
}

pub(super) fn assigned(
    group: &str,
    member: &str,
    (previous_member_epoch, member_epoch): (i32, i32),
    assignment: &Assignment,
) -> CoordinatorRecord {
    let key =
        ShareGroupCurrentMemberAssignmentKey { group_id: group.to_owned(), member_id: member.to_owned() };
    let topics =
        assignment.iter().map(|(topic_id, it)| TopicPartitions { topic_id, partitions: it.to_vec() });
    let value = ShareGroupCurrentMemberAssignmentValue {
        member_epoch,
        previous_member_epoch,
        state: STABLE,
        assigned_partitions: topics.collect(),
    };
    KeyedRecord::put(key, value).into()
}

pub(super) fn state_partitions(
    group: &str,
    value: ShareGroupStatePartitionMetadataValue,
) -> CoordinatorRecord {
    KeyedRecord::put(ShareGroupStatePartitionMetadataKey { group_id: group.to_owned() }, value).into()
}

/// The tombstones that remove a member, in the order that Kafka's replay requires.
pub(super) fn member_removal(group: &str, member: &str) -> [CoordinatorRecord; 3] {
    let assigned = ShareGroupCurrentMemberAssignmentKey { group_id: group.into(), member_id: member.into() };
    let target = ShareGroupTargetAssignmentMemberKey { group_id: group.into(), member_id: member.into() };
    let member = ShareGroupMemberMetadataKey { group_id: group.into(), member_id: member.into() };
    [
        KeyedRecord::tombstone(assigned).into(),
        KeyedRecord::tombstone(target).into(),
        KeyedRecord::tombstone(member).into(),
    ]
}

/// The tombstones that remove an empty group, in the order that Kafka's replay requires.
pub(super) fn group_removal(group: &str) -> [CoordinatorRecord; 3] {
    [
        KeyedRecord::tombstone(ShareGroupTargetAssignmentMetadataKey { group_id: group.into() }).into(),
        KeyedRecord::tombstone(ShareGroupStatePartitionMetadataKey { group_id: group.into() }).into(),
        KeyedRecord::tombstone(ShareGroupMetadataKey { group_id: group.into() }).into(),
    ]
}
