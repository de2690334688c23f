//! Coordinator commands that name their reply type, and their translation to and from the enums of the group
//! and transaction state machines.

use cluster::groups::{
    self, Client, CoordinatorCommand, CoordinatorReply, FetchOffsets, GroupCoordinator, IncomingRequest,
    TransactionalCommit,
};
use cluster::machine::{Machine, ProducerEpoch, Ticket};
use cluster::transactions::{
    AddPartitions, Command as TxnCommand, DescribedTransaction, EndTxn, InitProducerId, ListFilter,
    ListedTransaction, Markers, Reply as TxnReply, Transactions,
};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatRequest, SyncGroupRequest, SyncGroupResponse, consumer_group_describe_response,
    describe_groups_response, share_group_describe_response, streams_group_describe_response,
};

use super::Coordinated;
use super::runtime::CommandBuilder;

/// A command for a coordinator.
pub(crate) trait Command: Sized + Send + 'static {
    type Machine: Coordinated;
    type Reply;

    fn into_untyped(self, ticket: Ticket) -> <Self::Machine as Machine>::Command;

    /// # Panics
    /// If `reply` belongs to another command.
    fn typed_reply(reply: <Self::Machine as Machine>::Reply) -> Self::Reply;

    fn into_builder(self) -> CommandBuilder<Self::Machine> {
        Box::new(move |ticket| self.into_untyped(ticket))
    }
}

/// A command's reply, or why the coordinator did not decide it.
pub(crate) type CommandResult<C> = Result<<C as Command>::Reply, ErrorCode>;

/// A client's request to the group coordinator.
#[derive(Clone)]
pub(crate) struct GroupCommand<Request> {
    pub(crate) version: i16,
    pub(crate) client: Client,
    /// A random id, in case the request creates a member.
    pub(crate) fresh_id: Uuid,
    pub(crate) request: Request,
}

/// Deletes the group with this id.
pub(crate) struct DeleteGroup(pub(crate) String);
/// Describes the classic group with this id.
pub(crate) struct DescribeGroup(pub(crate) String);
/// Describes the consumer group with this id.
pub(crate) struct DescribeConsumerGroup(pub(crate) String);
/// Describes the share group with this id.
pub(crate) struct DescribeShareGroup(pub(crate) String);
/// Describes the streams group with this id.
pub(crate) struct DescribeStreamsGroup(pub(crate) String);
/// Boxed, because this request is much larger than the others.
pub(crate) struct StreamsHeartbeat(pub(crate) Box<StreamsGroupHeartbeatRequest>);
/// Lists the partitions for which the share group with this id has state.
pub(crate) struct InitializedPartitions(pub(crate) String);

/// The heading names a family of commands with its two enums. Each row names the variant of both enums, the
/// request's type and its reply type. If the variant holds only a field of the request, the row names that
/// too.
macro_rules! group_commands {
    (
        $family:ident($commands:ident, $replies:ident):
        $($variant:ident($request:ident $(.$field:tt)?) -> $reply:ty;)*
    ) => {$(
        impl Command for GroupCommand<$request> {
            type Machine = GroupCoordinator;
            type Reply = $reply;

            fn into_untyped(self, ticket: Ticket) -> CoordinatorCommand {
                let Self { version, client, fresh_id, request } = self;
                $(let request = request.$field;)?
                let incoming = IncomingRequest { ticket, version, client, fresh_id, request };
                groups::$commands::$variant(incoming).into()
            }

            fn typed_reply(reply: CoordinatorReply) -> $reply {
                match reply {
                    CoordinatorReply::$family(groups::$replies::$variant(reply)) => reply,
                    other => unreachable!("unexpected reply to {}: {other:?}", stringify!($variant)),
                }
            }
        }
    )*};
}

group_commands! {
    Group(Command, Reply):
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse;
    DeleteGroup(DeleteGroup.0) -> ErrorCode;
    DescribeConsumerGroup(DescribeConsumerGroup.0) -> consumer_group_describe_response::DescribedGroup;
    DescribeGroup(DescribeGroup.0) -> describe_groups_response::DescribedGroup;
    Heartbeat(HeartbeatRequest) -> HeartbeatResponse;
    JoinGroup(JoinGroupRequest) -> JoinGroupResponse;
    LeaveGroup(LeaveGroupRequest) -> LeaveGroupResponse;
    ListGroups(ListGroupsRequest) -> Vec<ListedGroup>;
    OffsetCommit(OffsetCommitRequest) -> OffsetCommitResponse;
    OffsetDelete(OffsetDeleteRequest) -> OffsetDeleteResponse;
    OffsetFetch(FetchOffsets) -> OffsetFetchResponseGroup;
    SyncGroup(SyncGroupRequest) -> SyncGroupResponse;
    TxnOffsetCommit(TransactionalCommit) -> OffsetCommitResponse;
}

group_commands! {
    Share(ShareCommand, ShareReply):
    AlterOffsets(AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse;
    DeleteOffsets(DeleteShareGroupOffsetsRequest) -> DeleteShareGroupOffsetsResponse;
    Describe(DescribeShareGroup.0) -> share_group_describe_response::DescribedGroup;
    Heartbeat(ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse;
    InitializedPartitions(InitializedPartitions.0) -> groups::assignment::Assignment;
}

group_commands! {
    Streams(StreamsCommand, StreamsReply):
    Describe(DescribeStreamsGroup.0) -> streams_group_describe_response::DescribedGroup;
    Heartbeat(StreamsHeartbeat.0) -> groups::StreamsHeartbeatReply;
}

/// Verifies that partitions are part of a transaction, without adding them.
pub(super) struct VerifyPartitions(pub(super) AddPartitions);
/// Describes the transactional id.
pub(crate) struct DescribeTransaction(pub(crate) String);
/// Waits for decided transactions whose markers are to be written.
pub(super) struct NextMarkers;

/// The reply to a command that may have to assign a new producer id.
pub(crate) enum ProducerReply {
    Decided(Result<ProducerEpoch, ErrorCode>),
    /// The command must be repeated with a fresh producer id.
    NeedsProducerId,
}

/// Each row names the command's type and its reply type, builds the state machine's command from the command
/// and its ticket, and matches the state machine's replies.
macro_rules! transaction_commands {
    ($($command:ident -> $reply:ty {
        |$this:pat_param, $ticket:ident| $untyped:expr, $($pattern:pat => $typed:expr,)+
    })*) => {$(
        impl Command for $command {
            type Machine = Transactions;
            type Reply = $reply;

            fn into_untyped(self, $ticket: Ticket) -> TxnCommand {
                let $this = self;
                $untyped
            }

            fn typed_reply(reply: TxnReply) -> $reply {
                match reply {
                    $($pattern => $typed,)+
                    other => unreachable!("unexpected reply to {}: {other:?}", stringify!($command)),
                }
            }
        }
    )*};
}

transaction_commands! {
    InitProducerId -> ProducerReply {
        |request, ticket| TxnCommand::InitProducerId(ticket, request),
        TxnReply::InitProducerId(outcome) => ProducerReply::Decided(outcome),
        TxnReply::NeedsProducerId => ProducerReply::NeedsProducerId,
    }
    EndTxn -> ProducerReply {
        |request, ticket| TxnCommand::EndTxn(ticket, request),
        TxnReply::EndTxn(outcome) => ProducerReply::Decided(outcome),
        TxnReply::NeedsProducerId => ProducerReply::NeedsProducerId,
    }
    AddPartitions -> ErrorCode {
        |request, ticket| TxnCommand::AddPartitions(ticket, request),
        TxnReply::AddPartitions(error) => error,
    }
    VerifyPartitions -> Vec<ErrorCode> {
        |Self(request), ticket| TxnCommand::VerifyPartitions(ticket, request),
        TxnReply::VerifyPartitions(errors) => errors,
    }
    DescribeTransaction -> Option<DescribedTransaction> {
        |Self(id), ticket| TxnCommand::Describe(ticket, id),
        TxnReply::Describe(described) => described,
    }
    ListFilter -> Vec<ListedTransaction> {
        |filter, ticket| TxnCommand::List(ticket, filter),
        TxnReply::List(listed) => listed,
    }
    NextMarkers -> Vec<Markers> {
        |Self, ticket| TxnCommand::NextMarkers(ticket),
        TxnReply::NextMarkers(due) => due,
    }
}
