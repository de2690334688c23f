//! The commands and replies of the group coordinator.

use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::*;

use crate::access::Principal;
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
    /// [`Groups::deadline`](super::Groups::deadline) has been reached.
    Tick,
}

impl Command {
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
