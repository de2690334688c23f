//! Controller commands that name their reply type, and their translation to and from the enums of the
//! metadata state machine.

use std::ops::Range;

use cluster::controller::{
    AllocateProducerIds, AlterConfigs, ApiError, Command as UntypedCommand, CordonDirs, CreateAcls,
    CreateDelegationToken, CreatePartitions, CreateTopics, DeleteTopics, Outcomes, RegisterBroker,
    RenewDelegationToken, Reply, StartLeaderEpoch, TakeDirsOffline, UnfenceBroker, UpdateFeatures,
};
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, ControllerRegistrationRequest, CreateAclsResponse,
    CreatePartitionsResponse, CreateTopicsResponse, DelegationTokenRecord, DeleteAclsRequest,
    DeleteAclsResponse, DeleteTopicsResponse, ElectLeadersRequest, ElectLeadersResponse,
    UpdateFeaturesResponse,
};

use super::ControllerError;

/// A command for the controller.
pub(crate) trait Command {
    type Reply;

    fn into_untyped(self) -> UntypedCommand;

    /// # Panics
    /// If `reply` belongs to another command.
    fn typed_reply(reply: Reply) -> Self::Reply;
}

/// A command's reply, or why it was not decided.
pub(crate) type CommandResult<C> = Result<<C as Command>::Reply, ControllerError>;

pub(crate) struct UnregisterBroker {
    pub(crate) broker_id: i32,
}

pub(crate) struct UnregisterController {
    pub(crate) controller_id: i32,
}

pub(crate) struct RemoveExpiredTokens {
    pub(crate) now_ms: i64,
}

/// Each row names the variant of both enums, the command's type and its reply type. If the variant holds only
/// a field of the command, the row names that too.
macro_rules! commands {
    ($($variant:ident($command:ident $(.$field:ident)?) -> $reply:ty;)*) => {$(
        impl Command for $command {
            type Reply = $reply;

            fn into_untyped(self) -> UntypedCommand {
                UntypedCommand::$variant(self $(.$field)?)
            }

            fn typed_reply(reply: Reply) -> $reply {
                match reply {
                    Reply::$variant(reply) => reply,
                    other => unreachable!("unexpected reply to {}: {other:?}", stringify!($variant)),
                }
            }
        }
    )*};
}

commands! {
    AllocateProducerIds(AllocateProducerIds) -> Result<Range<i64>, ApiError>;
    AlterClientQuotas(AlterClientQuotasRequest) -> AlterClientQuotasResponse;
    AlterConfigs(AlterConfigs) -> Outcomes;
    AlterPartition(AlterPartitionRequest) -> AlterPartitionResponse;
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse;
    AlterUserScramCredentials(AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse;
    AssignReplicasToDirs(AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse;
    CordonDirs(CordonDirs) -> Result<(), ApiError>;
    CreateAcls(CreateAcls) -> CreateAclsResponse;
    CreateDelegationToken(CreateDelegationToken) -> Result<DelegationTokenRecord, ApiError>;
    CreatePartitions(CreatePartitions) -> CreatePartitionsResponse;
    CreateTopics(CreateTopics) -> CreateTopicsResponse;
    DeleteAcls(DeleteAclsRequest) -> DeleteAclsResponse;
    DeleteTopics(DeleteTopics) -> DeleteTopicsResponse;
    ElectLeaders(ElectLeadersRequest) -> ElectLeadersResponse;
    RegisterBroker(RegisterBroker) -> Result<i64, ApiError>;
    RegisterController(ControllerRegistrationRequest) -> Result<(), ApiError>;
    RenewDelegationToken(RenewDelegationToken) -> Result<i64, ApiError>;
    StartLeaderEpoch(StartLeaderEpoch) -> Result<(), ApiError>;
    TakeDirsOffline(TakeDirsOffline) -> Result<(), ApiError>;
    UnfenceBroker(UnfenceBroker) -> Result<(), ApiError>;
    UnregisterBroker(UnregisterBroker.broker_id) -> Result<(), ApiError>;
    UnregisterController(UnregisterController.controller_id) -> Result<(), ApiError>;
    UpdateFeatures(UpdateFeatures) -> UpdateFeaturesResponse;
}

impl Command for RemoveExpiredTokens {
    type Reply = ();

    fn into_untyped(self) -> UntypedCommand {
        UntypedCommand::RemoveExpiredTokens(self.now_ms)
    }

    fn typed_reply(_: Reply) {}
}
