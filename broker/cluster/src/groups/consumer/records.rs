//! The records of consumer groups.

use protocol::messages::consumer_group_target_assignment_member_value::TopicPartition;
use protocol::messages::*;

use super::member::Member;
use crate::groups::assignment::Assignment;
use crate::groups::record::{CoordinatorRecord, KeyedRecord};

pub(super) fn epoch(group: &str, epoch: i32, metadata_hash: i64) -> CoordinatorRecord {
    let value = ConsumerGroupMetadataValue { epoch, metadata_hash };
    KeyedRecord::put(ConsumerGroupMetadataKey { group_id: group.to_owned() }, value).into()
}

pub(super) fn epoch_tombstone(group: &str) -> CoordinatorRecord {
    let key = ConsumerGroupMetadataKey { group_id: group.to_owned() };
    KeyedRecord::<_, ConsumerGroupMetadataValue>::tombstone(key).into()
}

/// Deletes the partition metadata record that older Kafka versions wrote.
pub(super) fn partition_metadata_tombstone(group: &str) -> CoordinatorRecord {
    let key = ConsumerGroupPartitionMetadataKey { group_id: group.to_owned() };
    KeyedRecord::<_, ConsumerGroupPartitionMetadataValue>::tombstone(key).into()
}

pub(super) fn member(group: &str, member: &Member) -> CoordinatorRecord {
    KeyedRecord::put(member_key(group, &member.id), (*member.metadata).clone()).into()
}

pub(super) fn member_tombstone(group: &str, member: &str) -> CoordinatorRecord {
    KeyedRecord::<_, ConsumerGroupMemberMetadataValue>::tombstone(member_key(group, member)).into()
}

fn member_key(group: &str, member: &str) -> ConsumerGroupMemberMetadataKey {
    ConsumerGroupMemberMetadataKey { group_id: group.to_owned(), member_id: member.to_owned() }
}

pub(super) fn target_epoch(
    group: &str,
    assignment_epoch: i32,
    assignment_timestamp: i64,
) -> CoordinatorRecord {
    let key = ConsumerGroupTargetAssignmentMetadataKey { group_id: group.to_owned() };
    let value = ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp };
    KeyedRecord::put(key, value).into()
}

pub(super) fn target_epoch_tombstone(group: &str) -> CoordinatorRecord {
    let key = ConsumerGroupTargetAssignmentMetadataKey { group_id: group.to_owned() };
    KeyedRecord::<_, ConsumerGroupTargetAssignmentMetadataValue>::tombstone(key).into()
}

pub(super) fn target(group: &str, member: &str, assignment: &Assignment) -> CoordinatorRecord {
    let topics = assignment
        .iter()
        .map(|(topic_id, partitions)| TopicPartition { topic_id, partitions: partitions.to_vec() });
    let value = ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topics.collect() };
    KeyedRecord::put(target_key(group, member), value).into()
}

pub(super) fn target_tombstone(group: &str, member: &str) -> CoordinatorRecord {
    KeyedRecord::<_, ConsumerGroupTargetAssignmentMemberValue>::tombstone(target_key(group, member)).into()
}

fn target_key(group: &str, member: &str) -> ConsumerGroupTargetAssignmentMemberKey {
    ConsumerGroupTargetAssignmentMemberKey { group_id: group.to_owned(), member_id: member.to_owned() }
}

pub(super) fn assigned(group: &str, member: &Member) -> CoordinatorRecord {
    KeyedRecord::put(assigned_key(group, &member.id), member.assignment_value()).into()
}

pub(super) fn assignment_tombstone(group: &str, member: &str) -> CoordinatorRecord {
    KeyedRecord::<_, ConsumerGroupCurrentMemberAssignmentValue>::tombstone(assigned_key(group, member)).into()
}

fn assigned_key(group: &str, member: &str) -> ConsumerGroupCurrentMemberAssignmentKey {
    ConsumerGroupCurrentMemberAssignmentKey { group_id: group.to_owned(), member_id: member.to_owned() }
}

pub(super) fn pattern(
    group: &str,
    pattern: &str,
    topics: Vec<String>,
    version: i64,
    timestamp: i64,
) -> CoordinatorRecord {
    let value = ConsumerGroupRegularExpressionValue { topics, version, timestamp };
    KeyedRecord::put(pattern_key(group, pattern), value).into()
}

pub(super) fn pattern_tombstone(group: &str, pattern: &str) -> CoordinatorRecord {
    KeyedRecord::<_, ConsumerGroupRegularExpressionValue>::tombstone(pattern_key(group, pattern)).into()
}

fn pattern_key(group: &str, pattern: &str) -> ConsumerGroupRegularExpressionKey {
    ConsumerGroupRegularExpressionKey { group_id: group.to_owned(), regular_expression: pattern.to_owned() }
}

/// The tombstones that remove a member, in the order that replay requires.
pub(super) fn member_removal(group: &str, member: &str) -> [CoordinatorRecord; 3] {
    [assignment_tombstone(group, member), target_tombstone(group, member), member_tombstone(group, member)]
}
