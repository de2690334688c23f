//! The records of streams groups. A value of `None` makes a tombstone.

use protocol::messages::streams_group_target_assignment_member_value::TaskIds;
use protocol::messages::*;

use super::member::Member;
use super::tasks::{self, Tasks};
use super::topology::Topology;
use crate::groups::record::{KeyedRecord, StreamsRecord};

pub(super) fn metadata(group: &str, value: Option<StreamsGroupMetadataValue>) -> StreamsRecord {
    KeyedRecord { key: StreamsGroupMetadataKey { group_id: group.to_owned() }, value }.into()
}

pub(super) fn topology(group: &str, topology: Option<&Topology>) -> StreamsRecord {
    let key = StreamsGroupTopologyKey { group_id: group.to_owned() };
    KeyedRecord { key, value: topology.map(Topology::to_value) }.into()
}

pub(super) fn member(group: &str, id: &str, member: Option<&Member>) -> StreamsRecord {
    let key = StreamsGroupMemberMetadataKey { group_id: group.to_owned(), member_id: id.to_owned() };
    KeyedRecord { key, value: member.map(|member| (*member.metadata).clone()) }.into()
}

pub(super) fn assigned(group: &str, id: &str, member: Option<&Member>) -> StreamsRecord {
    let key = StreamsGroupCurrentMemberAssignmentKey { group_id: group.to_owned(), member_id: id.to_owned() };
    KeyedRecord { key, value: member.map(Member::assignment_value) }.into()
}

pub(super) fn target_epoch(group: &str, epoch_and_timestamp: Option<(i32, i64)>) -> StreamsRecord {
    let key = StreamsGroupTargetAssignmentMetadataKey { group_id: group.to_owned() };
    let value = epoch_and_timestamp.map(|(assignment_epoch, assignment_timestamp)| {
        StreamsGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
    });
    KeyedRecord { key, value }.into()
}

pub(super) fn target(group: &str, id: &str, tasks: Option<&Tasks>) -> StreamsRecord {
    let key = StreamsGroupTargetAssignmentMemberKey { group_id: group.to_owned(), member_id: id.to_owned() };
    let value = tasks.map(|tasks| {
        let [active_tasks, standby_tasks, warmup_tasks] =
            tasks::to_lists(tasks, |subtopology_id, partitions| TaskIds { subtopology_id, partitions });
        StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks }
    });
    KeyedRecord { key, value }.into()
}

pub(super) fn target_tasks(value: &StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    let lists: [&[TaskIds]; 3] = [&value.active_tasks, &value.standby_tasks, &value.warmup_tasks];
    tasks::from_lists(lists, |it| (&it.subtopology_id, &it.partitions))
}

/// The tombstones that remove a member, in the order that Kafka's replay requires.
pub(super) fn member_removal(group: &str, id: &str) -> [StreamsRecord; 3] {
    [assigned(group, id, None), target(group, id, None), member(group, id, None)]
}

/// The tombstones that remove a group without members.
pub(super) fn group_removal(group: &str) -> [StreamsRecord; 3] {
    [target_epoch(group, None), metadata(group, None), topology(group, None)]
}
