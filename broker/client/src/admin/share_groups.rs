//! Requests about share groups: their members, and the start offsets that take the place of committed ones.

use std::collections::BTreeMap;

use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use protocol::messages::*;

use super::Target;
use super::groups::{
    CommittedOffsets, Group, GroupOffsets, GroupResults, LEAVE_EPOCH, Member, SHARE, is_absent,
    is_coordinator_error,
};
use super::partitions::PartitionResults;
use crate::Client;
use crate::error::ClientError;

impl Client {
    pub(super) fn share_groups(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<Group>, ClientError> {
        let request = ShareGroupDescribeRequest { group_ids: names.to_vec(), ..Default::default() };
        let response: ShareGroupDescribeResponse =
            self.request(Target::Node(coordinator), &request, i16::MAX)?;
        let member = |member: share_group_describe_response::Member| {
            let topics = member.assignment.topic_partitions.into_iter();
            Member {
                id: member.member_id,
                instance: None,
                client_id: member.client_id,
                host: member.client_host,
                partitions: Some(topics.map(|it| (it.topic_name, it.partitions)).collect()),
                tasks: None,
            }
        };
        let mut groups = GroupResults::new();
        for group in response.groups.into_iter().filter(|it| !is_absent(it.error_code)) {
            let what = || format!("group {}", group.group_id);
            let checked = ClientError::check(group.error_code, group.error_message.as_deref(), what);
            let described = Group {
                kind: SHARE,
                state: group.group_state,
                assignor: group.assignor_name,
                coordinator,
                members: group.members.into_iter().map(member).collect(),
            };
            groups.insert(group.group_id, checked.map(|()| described));
        }
        Ok(groups)
    }

    /// Fetches the offsets of share groups of one coordinator, with one request.
    pub(super) fn share_offsets_of(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<GroupOffsets>, ClientError> {
        let group =
            |name: &String| DescribeShareGroupOffsetsRequestGroup { group_id: name.clone(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: names.iter().map(group).collect() };
        let response: DescribeShareGroupOffsetsResponse =
            self.request(Target::Node(coordinator), &request, i16::MAX)?;
        Ok(response.groups.iter().map(|group| (group.group_id.clone(), share_offsets(group))).collect())
    }

    pub fn share_offsets(&mut self, group: &str) -> Result<GroupOffsets, ClientError> {
        let coordinator = self.coordinator(group)?;
        let offsets = self.share_offsets_of(coordinator, &[group.to_owned()])?.remove(group);
        offsets.transpose().map(Option::unwrap_or_default)
    }

    /// Sets start offsets, and forgets what was delivered after them. Creates the group if it is missing.
    pub(super) fn alter_share_offsets(
        &mut self,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<PartitionResults, ClientError> {
        let coordinator = Target::Node(self.coordinator(group)?);
        let partition = |(index, offset): (&i32, &i64)| AlterShareGroupOffsetsRequestPartition {
            partition_index: *index,
            start_offset: *offset,
        };
        let topics = offsets.iter().map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name: name.clone(),
            partitions: partitions.iter().map(partition).collect(),
        });
        let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics: topics.collect() };
        let response: AlterShareGroupOffsetsResponse = self.request(coordinator, &request, i16::MAX)?;
        let what = || format!("cannot reset the offsets of group {group}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        let mut results = PartitionResults::new();
        for topic in &response.responses {
            for it in &topic.partitions {
                let (name, index) = (&topic.topic_name, it.partition_index);
                let what = || format!("offset of group {group} for {name} [{index}]");
                match ClientError::check(it.error_code, it.error_message.as_deref(), what) {
                    Err(error) if is_coordinator_error(&error) => return Err(error),
                    result => results.insert((name.clone(), index), result),
                };
            }
        }
        Ok(results)
    }

    /// Deletes the state of all partitions of the topics in `offsets`. The group must be empty.
    pub(super) fn delete_share_offsets(
        &mut self,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<PartitionResults, ClientError> {
        let coordinator = Target::Node(self.coordinator(group)?);
        let topics =
            offsets.keys().map(|name| DeleteShareGroupOffsetsRequestTopic { topic_name: name.clone() });
        let request = DeleteShareGroupOffsetsRequest { group_id: group.to_owned(), topics: topics.collect() };
        let response: DeleteShareGroupOffsetsResponse = self.request(coordinator, &request, i16::MAX)?;
        let what = || format!("cannot delete offsets of group {group}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        let mut results = PartitionResults::new();
        for it in &response.responses {
            for index in offsets.get(&it.topic_name).into_iter().flat_map(BTreeMap::keys) {
                let what = || format!("cannot delete the offset of {} [{index}]", it.topic_name);
                let result = ClientError::check(it.error_code, it.error_message.as_deref(), what);
                results.insert((it.topic_name.clone(), *index), result);
            }
        }
        Ok(results)
    }

    /// Leaves the group on the member's behalf, and returns the error code.
    pub(super) fn leave_share_group(
        &mut self,
        coordinator: Target,
        group: &str,
        member: &Member,
    ) -> Result<i16, ClientError> {
        let request = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: member.id.clone(),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        };
        self.request(coordinator, &request, i16::MAX).map(|it: ShareGroupHeartbeatResponse| it.error_code)
    }
}

fn share_offsets(group: &DescribeShareGroupOffsetsResponseGroup) -> Result<GroupOffsets, ClientError> {
    let what = || format!("offsets of group {}", group.group_id);
    ClientError::check(group.error_code, group.error_message.as_deref(), what)?;
    let mut offsets = GroupOffsets::default();
    for topic in &group.topics {
        let starts = offsets.positions.entry(topic.topic_name.clone()).or_default();
        let lags = offsets.lags.entry(topic.topic_name.clone()).or_default();
        for it in &topic.partitions {
            ClientError::check(it.error_code, it.error_message.as_deref(), what)?;
            starts.insert(it.partition_index, it.start_offset);
            lags.extend((it.lag >= 0).then_some((it.partition_index, it.lag)));
        }
    }
    Ok(offsets)
}
