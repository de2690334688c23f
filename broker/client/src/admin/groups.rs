//! Requests to group coordinators: list, describe and delete groups, and fetch and commit offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use protocol::messages::*;
use protocol::primitives::Reader;

use super::Target;
use super::partitions::PartitionResults;
use crate::Client;
use crate::error::ClientError;

/// One entry of a ListGroups response.
#[derive(Clone, Debug)]
pub struct GroupListing {
    pub name: String,
    /// The group type, such as `classic` or `consumer`. Empty if the broker is too old to report it.
    pub kind: String,
    pub protocol_type: String,
    pub state: String,
    pub coordinator: i32,
}

/// A group with its members.
#[derive(Clone, Debug)]
pub struct Group {
    pub kind: &'static str,
    pub state: String,
    /// The protocol that the members selected, or the server-side assignor.
    pub assignor: String,
    pub coordinator: i32,
    pub members: Vec<Member>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub id: String,
    pub instance: Option<String>,
    pub client_id: String,
    pub host: String,
    /// `None` if the assignment is not in the consumer protocol's format.
    pub partitions: Option<PartitionsByTopic>,
    /// Present in a streams group, where `partitions` are the inputs of the active tasks.
    pub tasks: Option<Tasks>,
}

/// Tasks are named as in Kafka Streams: `SUBTOPOLOGY_PARTITION`.
#[derive(Clone, Debug)]
pub struct Tasks {
    /// The instance of the application that runs them.
    pub process: String,
    pub active: Vec<String>,
    /// Includes warmup tasks.
    pub standby: Vec<String>,
}

/// Partitions by topic.
pub type PartitionsByTopic = BTreeMap<String, Vec<i32>>;

/// A group's committed offsets, by topic and partition.
pub type CommittedOffsets = BTreeMap<String, BTreeMap<i32, i64>>;

/// How far a group of any type has come.
#[derive(Clone, Debug, Default)]
pub struct GroupOffsets {
    /// The committed offsets, or a share group's start offsets, which are -1 until its first fetch.
    pub positions: CommittedOffsets,
    pub(super) lags: BTreeMap<String, BTreeMap<i32, i64>>,
}

/// The results of one request for several groups, by name. Each group succeeds or fails independently.
pub type GroupResults<T> = BTreeMap<String, Result<T, ClientError>>;

/// Values of [`Group::kind`] and [`GroupListing::kind`].
pub const SHARE: &str = "share";
pub const STREAMS: &str = "streams";

/// The member epoch of a heartbeat that leaves the group.
pub(crate) const LEAVE_EPOCH: i32 = -1;
const GROUP_KEY_TYPE: i8 = 0;

/// The highest API versions that address a single group and identify topics by name.
pub(crate) const FIND_ONE_MAX: i16 = 3;
pub const FETCH_ONE_MAX: i16 = 7;
const FETCH_BY_NAME_MAX: i16 = 9;
pub const COMMIT_BY_NAME_MAX: i16 = 9;

/// The generation for a commit by a non-member, which succeeds only if the group is empty.
const NO_GENERATION: i32 = -1;

impl GroupOffsets {
    /// Returns the number of records that a share group has not settled, if it is known.
    pub fn share_lag(&self, topic: &str, index: i32) -> Option<i64> {
        self.lags.get(topic)?.get(&index).copied()
    }
}

impl From<CommittedOffsets> for GroupOffsets {
    fn from(positions: CommittedOffsets) -> Self {
        Self { positions, lags: BTreeMap::new() }
    }
}

impl Client {
    /// Returns the node ID of the group's coordinator.
    pub fn coordinator(&mut self, group: &str) -> Result<i32, ClientError> {
        self.find_coordinator(group, GROUP_KEY_TYPE)
    }

    /// Returns the node ID of the coordinator for a group or transactional ID, depending on `key_type`.
    pub(super) fn find_coordinator(&mut self, name: &str, key_type: i8) -> Result<i32, ClientError> {
        let request = FindCoordinatorRequest { key: name.to_owned(), key_type, ..Default::default() };
        let found: FindCoordinatorResponse = self.request(Target::Any, &request, FIND_ONE_MAX)?;
        let what = || format!("cannot find the coordinator of {name}");
        ClientError::check(found.error_code, found.error_message.as_deref(), what)?;
        let address = super::address_of(&found.host, found.port);
        self.brokers.insert(found.node_id, address.clone());
        self.roster.set_coordinator(address, request);
        Ok(found.node_id)
    }

    /// Lists the groups of all brokers, sorted by name.
    pub fn groups(&mut self) -> Result<Vec<GroupListing>, ClientError> {
        // Refresh the list of brokers.
        self.topics()?;
        let nodes: Vec<i32> = self.brokers.keys().copied().collect();
        let mut groups = Vec::new();
        for node in nodes {
            groups.extend(self.groups_of(node)?);
        }
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(groups)
    }

    /// Lists the groups that one broker coordinates.
    pub fn groups_of(&mut self, node: i32) -> Result<Vec<GroupListing>, ClientError> {
        let response: ListGroupsResponse =
            self.request(Target::Node(node), &ListGroupsRequest::default(), i16::MAX)?;
        ClientError::check(response.error_code, None, || format!("cannot list the groups of node {node}"))?;
        let listing = |group: list_groups_response::ListedGroup| GroupListing {
            name: group.group_id,
            kind: group.group_type.to_lowercase(),
            protocol_type: group.protocol_type,
            state: group.group_state,
            coordinator: node,
        };
        Ok(response.groups.into_iter().map(listing).collect())
    }

    /// Describes a group of any type. Returns `None` if it does not exist.
    pub fn group(&mut self, name: &str) -> Result<Option<Group>, ClientError> {
        let coordinator = self.coordinator(name)?;
        self.describe_groups(coordinator, &[name.to_owned()])?.into_values().next().transpose()
    }

    /// Describes groups of one coordinator, with a request per group type. Omits those that do not exist.
    pub fn describe_groups(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<Group>, ClientError> {
        let (mut groups, mut others) = (GroupResults::new(), names.to_vec());
        for describe in
            [Self::consumer_groups, Self::classic_groups, Self::share_groups, Self::streams_groups]
        {
            match describe(self, coordinator, &others) {
                Err(ClientError::Unsupported { .. }) => {}
                described => groups.extend(described?),
            }
            others.retain(|name| !groups.contains_key(name));
            if others.is_empty() {
                break;
            }
        }
        Ok(groups)
    }

    fn consumer_groups(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<Group>, ClientError> {
        let request = ConsumerGroupDescribeRequest { group_ids: names.to_vec(), ..Default::default() };
        let response: ConsumerGroupDescribeResponse =
            self.request(Target::Node(coordinator), &request, i16::MAX)?;
        let member = |member: consumer_group_describe_response::Member| Member {
            id: member.member_id,
            instance: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
            partitions: Some(
                member
                    .assignment
                    .topic_partitions
                    .into_iter()
                    .map(|it| (it.topic_name, it.partitions))
                    .collect(),
            ),
            tasks: None,
        };
        let mut groups = GroupResults::new();
        for group in response.groups {
            if is_absent(group.error_code) {
                continue;
            }
            let what = || format!("group {}", group.group_id);
            let checked = ClientError::check(group.error_code, group.error_message.as_deref(), what);
            let described = Group {
                kind: "consumer",
                state: group.group_state,
                assignor: group.assignor_name,
                coordinator,
                members: group.members.into_iter().map(member).collect(),
            };
            groups.insert(group.group_id, checked.map(|()| described));
        }
        Ok(groups)
    }

    fn classic_groups(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<Group>, ClientError> {
        let request = DescribeGroupsRequest { groups: names.to_vec(), ..Default::default() };
        let response: DescribeGroupsResponse = self.request(Target::Node(coordinator), &request, i16::MAX)?;
        let mut groups = GroupResults::new();
        for group in response.groups {
            // Before version 6, a group that does not exist is described as Dead.
            if ErrorCode(group.error_code) == ErrorCode::GROUP_ID_NOT_FOUND || group.group_state == "Dead" {
                continue;
            }
            let what = || format!("group {}", group.group_id);
            let checked = ClientError::check(group.error_code, group.error_message.as_deref(), what);
            let is_consumer_protocol = group.protocol_type == "consumer";
            let member = |member: describe_groups_response::DescribedGroupMember| Member {
                id: member.member_id,
                instance: member.group_instance_id,
                client_id: member.client_id,
                host: member.client_host,
                partitions: if is_consumer_protocol {
                    decode_assignment(&member.member_assignment)
                } else {
                    None
                },
                tasks: None,
            };
            let described = Group {
                kind: "classic",
                state: group.group_state,
                assignor: group.protocol_data,
                coordinator,
                members: group.members.into_iter().map(member).collect(),
            };
            groups.insert(group.group_id, checked.map(|()| described));
        }
        Ok(groups)
    }

    /// Fetches all committed offsets of groups of one coordinator with one request. Needs Kafka 3.0.
    pub(super) fn committed_of(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<CommittedOffsets>, ClientError> {
        let group = |name: &String| offset_fetch_request::OffsetFetchRequestGroup {
            group_id: name.clone(),
            topics: None,
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: names.iter().map(group).collect(), ..Default::default() };
        let response: OffsetFetchResponse =
            self.request(Target::Node(coordinator), &request, FETCH_BY_NAME_MAX)?;
        let offsets = |group: &offset_fetch_response::OffsetFetchResponseGroup| {
            let what = || format!("offsets of group {}", group.group_id);
            ClientError::check(group.error_code, None, what)?;
            let mut committed = CommittedOffsets::new();
            for topic in &group.topics {
                let of_topic: &mut BTreeMap<i32, i64> = committed.entry(topic.name.clone()).or_default();
                for partition in &topic.partitions {
                    ClientError::check(partition.error_code, None, what)?;
                    of_topic.insert(partition.partition_index, partition.committed_offset);
                }
            }
            Ok(committed)
        };
        Ok(response.groups.iter().map(|group| (group.group_id.clone(), offsets(group))).collect())
    }

    /// Fetches all committed offsets of a group.
    pub fn committed(&mut self, group: &str) -> Result<CommittedOffsets, ClientError> {
        let coordinator = self.coordinator(group)?;
        let request = OffsetFetchRequest { group_id: group.to_owned(), topics: None, ..Default::default() };
        let response: OffsetFetchResponse =
            self.request(Target::Node(coordinator), &request, FETCH_ONE_MAX)?;
        let what = || format!("offsets of group {group}");
        ClientError::check(response.error_code, None, what)?;
        let mut committed = CommittedOffsets::new();
        for topic in response.topics {
            let of_topic: &mut BTreeMap<i32, i64> = committed.entry(topic.name).or_default();
            for partition in topic.partitions {
                ClientError::check(partition.error_code, None, what)?;
                of_topic.insert(partition.partition_index, partition.committed_offset);
            }
        }
        Ok(committed)
    }

    /// Commits offsets as a non-member. The group must be empty.
    pub fn commit(
        &mut self,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<PartitionResults, ClientError> {
        let coordinator = self.coordinator(group)?;
        let partition = |(index, offset): (&i32, &i64)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *offset,
            committed_metadata: Some(String::new()),
            ..Default::default()
        };
        let topics = offsets.iter().map(|(name, partitions)| OffsetCommitRequestTopic {
            name: name.clone(),
            partitions: partitions.iter().map(partition).collect(),
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            generation_id_or_member_epoch: NO_GENERATION,
            topics: topics.collect(),
            ..Default::default()
        };
        let response: OffsetCommitResponse =
            self.request(Target::Node(coordinator), &request, COMMIT_BY_NAME_MAX)?;
        let mut results = PartitionResults::new();
        for topic in &response.topics {
            for it in &topic.partitions {
                let index = it.partition_index;
                let what = || format!("offset of group {group} for {} [{index}]", topic.name);
                let result = ClientError::check(it.error_code, None, what);
                // Errors of the coordinator apply to the whole request, which the caller retries.
                if result.as_ref().is_err_and(is_coordinator_error) {
                    return result.map(|()| results);
                }
                results.insert((topic.name.clone(), index), result);
            }
        }
        Ok(results)
    }

    /// Deletes committed offsets. The group must not be subscribed to their topics.
    pub(crate) fn delete_offsets(
        &mut self,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<PartitionResults, ClientError> {
        let coordinator = self.coordinator(group)?;
        let partition = |index: &i32| OffsetDeleteRequestPartition { partition_index: *index };
        let topics = offsets.iter().map(|(name, partitions)| OffsetDeleteRequestTopic {
            name: name.clone(),
            partitions: partitions.keys().map(partition).collect(),
        });
        let request = OffsetDeleteRequest { group_id: group.to_owned(), topics: topics.collect() };
        let response: OffsetDeleteResponse = self.request(Target::Node(coordinator), &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || format!("cannot delete offsets of group {group}"))?;
        let mut results = PartitionResults::new();
        for topic in &response.topics {
            for it in &topic.partitions {
                let index = it.partition_index;
                let what = || format!("cannot delete the offset of {} [{index}]", topic.name);
                results.insert((topic.name.clone(), index), ClientError::check(it.error_code, None, what));
            }
        }
        Ok(results)
    }

    /// Removes a member without waiting for its session to expire. The group then rebalances.
    pub fn remove_member(&mut self, group: &str, kind: &str, member: &Member) -> Result<(), ClientError> {
        let coordinator = Target::Node(self.coordinator(group)?);
        let code = match kind {
            SHARE => self.leave_share_group(coordinator, group, member)?,
            STREAMS => self.leave_streams_group(coordinator, group, member)?,
            _ => self.leave_group(coordinator, group, member)?,
        };
        ClientError::check(code, None, || format!("cannot remove member {} from group {group}", member.id))
    }

    /// Leaves the group on the member's behalf, and returns the error code.
    fn leave_group(&mut self, coordinator: Target, group: &str, member: &Member) -> Result<i16, ClientError> {
        let identity = MemberIdentity {
            member_id: member.id.clone(),
            group_instance_id: member.instance.clone(),
            reason: Some("removed by an operator".to_owned()),
        };
        let request =
            LeaveGroupRequest { group_id: group.to_owned(), members: vec![identity], ..Default::default() };
        let response: LeaveGroupResponse = self.request(coordinator, &request, i16::MAX)?;
        let of_member = response.members.first().filter(|_| response.error_code == 0);
        Ok(of_member.map_or(response.error_code, |it| it.error_code))
    }

    /// Deletes an empty group and its offsets.
    pub fn delete_group(&mut self, group: &str) -> Result<(), ClientError> {
        let coordinator = self.coordinator(group)?;
        let request = DeleteGroupsRequest { groups_names: vec![group.to_owned()] };
        let response: DeleteGroupsResponse = self.request(Target::Node(coordinator), &request, i16::MAX)?;
        let what = || format!("cannot delete group {group}");
        response.results.iter().try_for_each(|result| ClientError::check(result.error_code, None, what))
    }
}

/// Whether there is no group of the described type, or that type is disabled.
pub(super) fn is_absent(code: i16) -> bool {
    matches!(ErrorCode(code), ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION)
}

pub(super) fn is_coordinator_error(error: &ClientError) -> bool {
    error.is_retriable() && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Decodes a member's assignment. Returns `None` if it is not in the consumer protocol's format.
fn decode_assignment(assignment: &Bytes) -> Option<PartitionsByTopic> {
    if assignment.is_empty() {
        return Some(PartitionsByTopic::new());
    }
    let mut r = Reader::new(assignment);
    let version = r.i16().ok()?;
    let newest = *ConsumerProtocolAssignment::VERSIONS.end();
    let assignment = ConsumerProtocolAssignment::decode(&mut r, version.clamp(0, newest)).ok()?;
    Some(assignment.assigned_partitions.into_iter().map(|topic| (topic.topic, topic.partitions)).collect())
}
