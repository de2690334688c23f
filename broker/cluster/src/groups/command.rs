//! The commands and replies of the group coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::*;

use super::assignment::Assignment;
use super::streams::status::StreamsHeartbeatReply;
use crate::access::{Principal, UserGroups};
use crate::machine::{ProducerEpoch, Ticket};

/// The client that sent a request, as a group stores it for its members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// client.id. Kafka: empty if the client sent none.
    pub id: String,
    /// The client's address in Kafka's format: `/10.0.0.1`.
    pub host: String,
    /// The principal for authorization. It is not written to the log.
    pub principal: Arc<Principal>,
    /// The principal's groups, to authorize the topics of a regex. They are not written either.
    pub user_groups: UserGroups,
}

/// A request with its context. It gets exactly one reply, possibly from a later command.
#[derive(Clone, Debug, PartialEq)]
pub struct IncomingRequest<Request> {
    pub ticket: Ticket,
    pub version: i16,
    pub client: Client,
    /// A random id, used as the member id of a member that joins without one.
    pub fresh_id: Uuid,
    pub request: Request,
}

/// A request to the groups of one partition. A request for several groups is split into one command per
/// group.
#[derive(Clone, Debug, PartialEq)]
pub enum CoordinatorCommand {
    Group(Command),
    Share(ShareCommand),
    Streams(StreamsCommand),
}

impl CoordinatorCommand {
    /// The group that a client's request addresses, if it addresses exactly one.
    pub(super) fn group(&self) -> Option<&str> {
        match self {
            Self::Group(command) => command.group(),
            Self::Share(command) => command.group(),
            Self::Streams(command) => Some(command.group()),
        }
    }
}

/// The reply to the command of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum CoordinatorReply {
    Group(Reply),
    Share(ShareReply),
    Streams(StreamsReply),
}

macro_rules! from_variants {
    ($outer:ident: $($variant:ident($inner:ident)),*) => {$(
        impl From<$inner> for $outer {
            fn from(inner: $inner) -> Self {
                Self::$variant(inner)
            }
        }
    )*};
}

from_variants!(CoordinatorCommand: Group(Command), Share(ShareCommand), Streams(StreamsCommand));
from_variants!(CoordinatorReply: Group(Reply), Share(ShareReply), Streams(StreamsReply));

/// A command for classic and consumer groups, for offsets, or for groups of any type.
///
/// The caller has already resolved topic names and removed unknown and unauthorized topics.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    JoinGroup(IncomingRequest<JoinGroupRequest>),
    SyncGroup(IncomingRequest<SyncGroupRequest>),
    Heartbeat(IncomingRequest<HeartbeatRequest>),
    LeaveGroup(IncomingRequest<LeaveGroupRequest>),
    ConsumerGroupHeartbeat(IncomingRequest<ConsumerGroupHeartbeatRequest>),
    OffsetCommit(IncomingRequest<OffsetCommitRequest>),
    /// The offsets take effect when the producer's transaction commits.
    TxnOffsetCommit(IncomingRequest<TransactionalCommit>),
    OffsetFetch(IncomingRequest<FetchOffsets>),
    OffsetDelete(IncomingRequest<OffsetDeleteRequest>),
    /// Lists the groups that pass the request's filters. An empty filter matches all.
    ListGroups(IncomingRequest<ListGroupsRequest>),
    DescribeGroup(IncomingRequest<String>),
    DescribeConsumerGroup(IncomingRequest<String>),
    DeleteGroup(IncomingRequest<String>),
    /// Deleted topics, whose committed offsets must be removed.
    TopicsDeleted(Vec<(String, Uuid)>),
    /// [`Machine::deadline`](crate::machine::Machine::deadline) has been reached.
    Tick,
}

impl Command {
    pub(super) fn may_write(&self) -> bool {
        !matches!(
            self,
            Self::Heartbeat(_)
                | Self::OffsetFetch(_)
                | Self::ListGroups(_)
                | Self::DescribeGroup(_)
                | Self::DescribeConsumerGroup(_)
        )
    }

    pub(super) fn needs_replicas(&self) -> bool {
        match self {
            // A heartbeat of an existing member must be processed, or its session would expire.
            Self::ConsumerGroupHeartbeat(incoming) => incoming.request.member_epoch <= 0,
            Self::TopicsDeleted(_) | Self::Tick => false,
            _ => self.may_write(),
        }
    }

    pub(super) fn transaction(&self) -> Option<ProducerEpoch> {
        match self {
            Self::TxnOffsetCommit(incoming) => Some(incoming.request.producer),
            _ => None,
        }
    }

    /// The group that the command addresses, if it addresses exactly one.
    pub(super) fn group(&self) -> Option<&str> {
        let group = match self {
            Self::JoinGroup(incoming) => &incoming.request.group_id,
            Self::SyncGroup(incoming) => &incoming.request.group_id,
            Self::Heartbeat(incoming) => &incoming.request.group_id,
            Self::LeaveGroup(incoming) => &incoming.request.group_id,
            Self::ConsumerGroupHeartbeat(incoming) => &incoming.request.group_id,
            Self::OffsetCommit(incoming) => &incoming.request.group_id,
            Self::TxnOffsetCommit(incoming) => &incoming.request.offsets.group_id,
            Self::OffsetFetch(incoming) => &incoming.request.group.group_id,
            Self::OffsetDelete(incoming) => &incoming.request.group_id,
            Self::DescribeGroup(incoming)
            | Self::DescribeConsumerGroup(incoming)
            | Self::DeleteGroup(incoming) => &incoming.request,
            Self::ListGroups(_) | Self::TopicsDeleted(_) | Self::Tick => return None,
        };
        Some(group)
    }
}

/// Offsets that a producer commits in its transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionalCommit {
    pub producer: ProducerEpoch,
    pub offsets: OffsetCommitRequest,
}

/// A group's part of an OffsetFetch.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchOffsets {
    pub group: OffsetFetchRequestGroup,
    pub require_stable: bool,
}

/// The reply to the command of the same name. Errors are inside the response, as on the wire.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    OffsetCommit(OffsetCommitResponse),
    TxnOffsetCommit(OffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    ListGroups(Vec<ListedGroup>),
    DescribeGroup(DescribedGroup),
    DescribeConsumerGroup(DescribedConsumerGroup),
    DeleteGroup(ErrorCode),
}

pub type TicketReply = crate::machine::TicketReply<Reply>;

/// A command for share groups. The caller has already removed unauthorized topics.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareCommand {
    Heartbeat(IncomingRequest<ShareGroupHeartbeatRequest>),
    Describe(IncomingRequest<String>),
    /// Lists the partitions for which the group has state.
    InitializedPartitions(IncomingRequest<String>),
    AlterOffsets(IncomingRequest<AlterShareGroupOffsetsRequest>),
    DeleteOffsets(IncomingRequest<DeleteShareGroupOffsetsRequest>),
    /// Waits until there are changes to send to the share coordinators. Only one may wait at a time.
    NextStateChanges(Ticket),
    /// Reports the outcome of a [`StateChange`]. Until then its group gets no other.
    StateChanged(Ticket, StateChangeOutcome),
}

impl ShareCommand {
    fn group(&self) -> Option<&str> {
        match self {
            Self::Heartbeat(incoming) => Some(&incoming.request.group_id),
            Self::Describe(incoming) | Self::InitializedPartitions(incoming) => Some(&incoming.request),
            Self::AlterOffsets(incoming) => Some(&incoming.request.group_id),
            Self::DeleteOffsets(incoming) => Some(&incoming.request.group_id),
            Self::NextStateChanges(_) | Self::StateChanged(..) => None,
        }
    }

    pub(super) fn may_write(&self) -> bool {
        !matches!(self, Self::Describe(_) | Self::InitializedPartitions(_) | Self::NextStateChanges(_))
    }

    pub(super) fn needs_replicas(&self) -> bool {
        match self {
            Self::Heartbeat(incoming) => incoming.request.member_epoch <= 0,
            command => matches!(command, Self::AlterOffsets(_) | Self::DeleteOffsets(_)),
        }
    }
}

/// The reply to the command of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareReply {
    Heartbeat(ShareGroupHeartbeatResponse),
    Describe(share_group_describe_response::DescribedGroup),
    InitializedPartitions(Assignment),
    AlterOffsets(AlterShareGroupOffsetsResponse),
    DeleteOffsets(DeleteShareGroupOffsetsResponse),
    NextStateChanges(Vec<StateChange>),
    StateChanged,
}

/// What the share coordinators must do with the state of a share group, by topic id and partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateChange {
    pub group: String,
    pub actions: BTreeMap<(Uuid, i32), StateAction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateAction {
    /// Replaces the state. With start offset -1, the partition's leader applies `share.auto.offset.reset`.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    Delete,
}

/// The actions of a [`StateChange`] that failed. All others are durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateChangeOutcome {
    pub group: String,
    pub errors: BTreeMap<(Uuid, i32), ErrorCode>,
}

/// A command for streams groups.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamsCommand {
    Heartbeat(IncomingRequest<Box<StreamsGroupHeartbeatRequest>>),
    Describe(IncomingRequest<String>),
}

impl StreamsCommand {
    fn group(&self) -> &str {
        match self {
            Self::Heartbeat(incoming) => &incoming.request.group_id,
            Self::Describe(incoming) => &incoming.request,
        }
    }

    pub(super) fn may_write(&self) -> bool {
        matches!(self, Self::Heartbeat(_))
    }

    pub(super) fn needs_replicas(&self) -> bool {
        matches!(self, Self::Heartbeat(incoming) if incoming.request.member_epoch <= 0)
    }
}

/// The reply to the command of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamsReply {
    Heartbeat(StreamsHeartbeatReply),
    Describe(streams_group_describe_response::DescribedGroup),
}
