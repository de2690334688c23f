//! The controller's state machine, which turns commands into metadata records.
//!
//! Each submodule implements one command. Responses, error codes and messages are Apache Kafka's.

mod activity;
mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_user_scram_credentials;
mod assign_replicas_to_dirs;
mod cordon_dirs;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_topics;
mod demote_broker;
mod dir_placement;
mod elect_leaders;
mod election;
mod fence_broker;
mod handovers;
mod log_reports;
mod lost_disks;
mod placement;
mod proposal;
mod register_broker;
mod register_controller;
mod renew_delegation_token;
mod schema_validation;
mod skip_issued;
mod start_leader_epoch;
mod take_dirs_offline;
mod topic_name;
mod unfence_broker;
mod unregister_broker;
mod unregister_controller;
mod update_features;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, ControllerRegistrationRequest, CreateAclsResponse,
    CreatePartitionsResponse, CreateTopicsResponse, DelegationTokenRecord, DeleteAclsRequest,
    DeleteAclsResponse, DeleteTopicsResponse, ElectLeadersRequest, ElectLeadersResponse,
    PartitionChangeRecord, PartitionRecord, UpdateFeaturesResponse,
};

use crate::machine::Decision;
use crate::metadata::topics::NO_LEADER_CHANGE;
use crate::metadata::{ApplyError, Image, MetadataRecord, Overrides, Partition, Topic};
use crate::quota::Mutations;
pub use allocate_producer_ids::{AllocateProducerIds, PRODUCER_IDS_PER_BLOCK};
pub use alter_configs::{AlterConfigs, Change, Outcomes, ResourceChanges, operation};
pub use alter_partition_reassignments::list_partition_reassignments;
pub use cordon_dirs::CordonDirs;
pub use create_acls::CreateAcls;
pub use create_delegation_token::CreateDelegationToken;
pub use create_partitions::CreatePartitions;
pub use create_topics::CreateTopics;
pub use delete_topics::DeleteTopics;
pub use demote_broker::Sanctioned;
use dir_placement::DirPlacement;
pub use fence_broker::BrokerEpoch;
pub use handovers::SteppedElection;
pub use log_reports::{Integrity, LogReports};
pub use register_broker::RegisterBroker;
pub use renew_delegation_token::RenewDelegationToken;
pub use start_leader_epoch::StartLeaderEpoch;
pub use take_dirs_offline::TakeDirsOffline;
pub use topic_name::{invalid_topic_name, is_internal_topic};
pub use unfence_broker::UnfenceBroker;
pub use update_features::UpdateFeatures;

/// The state machine that owns a cluster's metadata.
#[derive(Clone, Debug)]
pub struct Controller {
    settings: Settings,
    image: Image,
    activity: activity::Activity,
    /// Existing topic names that contain `.` or `_`, keyed by the name with dots replaced by underscores.
    /// Used to detect collisions.
    colliding_names: BTreeMap<Box<str>, Vec<Arc<str>>>,
    /// By broker id, the offset of its registration record.
    registration_offsets: BTreeMap<i32, i64>,
    kraft_version: i16,
    voters: Vec<i32>,
}

/// The static configuration of the controller's node that decisions depend on.
#[derive(Clone, Debug)]
pub struct Settings {
    pub node_id: i32,
    /// num.partitions
    pub num_partitions: i32,
    /// default.replication.factor. `None` if a single node's configuration lacks it: it then rises as the
    /// node grows into a cluster.
    pub default_replication_factor: Option<i16>,
    /// delete.topic.enable
    pub delete_topic_enable: bool,
    /// All static settings, from which topics inherit their defaults.
    pub statics: Overrides,
}

/// A request to the controller.
#[derive(Clone, Debug)]
pub enum Command {
    CreateTopics(CreateTopics),
    DeleteTopics(DeleteTopics),
    CreatePartitions(CreatePartitions),
    /// Registers the broker of a single node, which keeps its leaderships.
    RegisterBroker(RegisterBroker),
    UnfenceBroker(UnfenceBroker),
    StartLeaderEpoch(StartLeaderEpoch),
    TakeDirsOffline(TakeDirsOffline),
    AllocateProducerIds(AllocateProducerIds),
    AlterConfigs(AlterConfigs),
    /// A broker reports the log directory of each of its replicas.
    AssignReplicasToDirs(AssignReplicasToDirsRequest),
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    ElectLeaders(ElectLeadersRequest),
    UpdateFeatures(UpdateFeatures),
    /// Holds the broker id.
    UnregisterBroker(i32),
    UnregisterController(i32),
    AlterClientQuotas(AlterClientQuotasRequest),
    AlterUserScramCredentials(AlterUserScramCredentialsRequest),
    CreateAcls(CreateAcls),
    DeleteAcls(DeleteAclsRequest),
    CreateDelegationToken(CreateDelegationToken),
    RenewDelegationToken(RenewDelegationToken),
    /// Removes the tokens that expired before this time, in milliseconds.
    RemoveExpiredTokens(i64),
    /// Registers a broker of a cluster, after removing its previous incarnation from all ISRs.
    RegisterMember(RegisterBroker),
    FenceBroker(BrokerEpoch),
    StartControlledShutdown(BrokerEpoch),
    CordonDirs(CordonDirs),
    AlterPartition(AlterPartitionRequest),
    RegisterController(ControllerRegistrationRequest),
    ElectPreferredLeaders,
    ElectUncleanLeaders,
}

/// The reply to the command of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    CreateTopics(CreateTopicsResponse),
    DeleteTopics(DeleteTopicsResponse),
    CreatePartitions(CreatePartitionsResponse),
    /// The broker's epoch.
    RegisterBroker(Result<i64, ApiError>),
    UnfenceBroker(Result<(), ApiError>),
    StartLeaderEpoch(Result<(), ApiError>),
    TakeDirsOffline(Result<(), ApiError>),
    /// A block of producer ids reserved for this broker.
    AllocateProducerIds(Result<Range<i64>, ApiError>),
    /// One result per resource, in request order.
    AlterConfigs(Outcomes),
    AssignReplicasToDirs(AssignReplicasToDirsResponse),
    AlterPartitionReassignments(AlterPartitionReassignmentsResponse),
    ElectLeaders(ElectLeadersResponse),
    UpdateFeatures(UpdateFeaturesResponse),
    UnregisterBroker(Result<(), ApiError>),
    UnregisterController(Result<(), ApiError>),
    AlterClientQuotas(AlterClientQuotasResponse),
    AlterUserScramCredentials(AlterUserScramCredentialsResponse),
    CreateAcls(CreateAclsResponse),
    DeleteAcls(DeleteAclsResponse),
    CreateDelegationToken(Result<DelegationTokenRecord, ApiError>),
    /// The token's new expiry time.
    RenewDelegationToken(Result<i64, ApiError>),
    RemoveExpiredTokens,
    /// The broker's epoch.
    RegisterMember(Result<i64, ApiError>),
    FenceBroker(Result<(), ApiError>),
    StartControlledShutdown(Result<(), ApiError>),
    CordonDirs(Result<(), ApiError>),
    AlterPartition(AlterPartitionResponse),
    RegisterController(Result<(), ApiError>),
    /// Whether more elections remain.
    ElectPreferredLeaders(bool),
    /// Whether more elections remain.
    ElectUncleanLeaders(bool),
}

/// An error code with an optional message for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    pub message: Option<String>,
}

/// Kafka: the maximum number of records that one request may produce.
pub const RECORDS_MAX: usize = 10_000;
/// Kafka: the maximum length of a string in a record.
const STRING_BYTES_MAX: usize = i16::MAX as usize;
const MESSAGE_BYTES_MAX: usize = 4096;
const TOO_MANY_RECORDS: &str = "Unable to perform excessively large batch operation.";

impl Controller {
    /// Creates a controller with empty metadata.
    pub fn new(cluster_id: impl Into<String>, settings: Settings) -> Self {
        Self {
            settings,
            image: Image::new(cluster_id),
            activity: activity::Activity::default(),
            colliding_names: BTreeMap::new(),
            registration_offsets: BTreeMap::new(),
            kraft_version: 0,
            voters: Vec::new(),
        }
    }

    /// Reports the state of the quorum, which is not stored in metadata records. Registrations and feature
    /// updates are checked against it.
    pub fn set_quorum(&mut self, kraft_version: i16, voters: impl IntoIterator<Item = i32>) {
        self.kraft_version = kraft_version;
        self.voters.clear();
        self.voters.extend(voters);
    }

    /// Whether a broker leads any partition. Takes no scan of the partitions.
    pub fn has_leaderships(&self, broker_id: i32) -> bool {
        self.image.topics.led_by(broker_id) > 0
    }

    /// The offset that a registered broker must have applied to be caught up. It is above the broker's epoch
    /// if partition changes preceded the registration.
    pub fn registration_offset(&self, broker_id: i32) -> Option<i64> {
        let epoch = self.image.brokers.get(&broker_id)?.epoch;
        Some(self.registration_offsets.get(&broker_id).map_or(epoch, |offset| epoch.max(*offset)))
    }

    /// Whether there is no other broker or voter than this node.
    fn is_single_node(&self) -> bool {
        self.image.brokers.keys().chain(&self.voters).all(|id| *id == self.settings.node_id)
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    pub(crate) fn activity(&self) -> activity::Activity {
        self.activity
    }

    pub fn into_image(self) -> Image {
        self.image
    }

    /// Applies a record from the log. Unlike `apply`, it returns an error, for callers that can handle a
    /// corrupt log.
    pub fn replay(&mut self, record: &MetadataRecord, offset: i64) -> Result<(), ApplyError> {
        if let MetadataRecord::RemoveTopic(removed) = record
            && let Some(topic) = self.image.topics.by_id(removed.topic_id)
        {
            let name = topic.name.clone();
            self.remove_colliding_name(&name);
        }
        self.image.apply(record, offset)?;
        self.activity.observe(record, offset);
        match record {
            MetadataRecord::RegisterBroker(it) => _ = self.registration_offsets.insert(it.broker_id, offset),
            MetadataRecord::UnregisterBroker(it) => _ = self.registration_offsets.remove(&it.broker_id),
            _ => (),
        }
        if let MetadataRecord::Topic(added) = record
            && let Some(topic) = self.image.topics.by_id(added.topic_id)
            && let Some(unified) = topic_name::collision_key(&topic.name)
        {
            self.colliding_names.entry(unified.into()).or_default().push(topic.name.clone());
        }
        Ok(())
    }

    fn remove_colliding_name(&mut self, name: &Arc<str>) {
        let Some(unified) = topic_name::collision_key(name) else { return };
        if let Some(names) = self.colliding_names.get_mut(&*unified) {
            names.retain(|other| other != name);
            if names.is_empty() {
                self.colliding_names.remove(&*unified);
            }
        }
    }

    /// Builds the record of a new partition. Its first active replica becomes the leader.
    fn new_partition(
        &self,
        index: i32,
        topic_id: Uuid,
        replicas: &[i32],
        dir_placement: &mut DirPlacement<'_>,
    ) -> Option<MetadataRecord> {
        let is_active = |id: &i32| self.image.brokers.get(id).is_some_and(crate::metadata::Broker::is_active);
        let isr: Vec<i32> = replicas.iter().copied().filter(is_active).collect();
        Some(MetadataRecord::Partition(PartitionRecord {
            partition_id: index,
            topic_id,
            replicas: replicas.to_vec(),
            leader: *isr.first()?,
            isr,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: replicas.iter().map(|&id| dir_placement.next(id)).collect(),
            ..PartitionRecord::default()
        }))
    }
}

impl Controller {
    /// Decides a command without changing the image. The result is deterministic, because random numbers and
    /// new ids are part of the command. Created and deleted partitions are charged to the `mutations` quota.
    pub fn decide(&self, command: Command, mutations: &mut Mutations) -> Decision<MetadataRecord, Reply> {
        let mut decision = match command {
            Command::CreateTopics(it) => self.create_topics(&it, mutations).map(Reply::CreateTopics),
            Command::DeleteTopics(it) => self.delete_topics(&it, mutations).map(Reply::DeleteTopics),
            Command::CreatePartitions(it) => {
                self.create_partitions(&it, mutations).map(Reply::CreatePartitions)
            }
            Command::RegisterBroker(it) => self.register_broker(&it).map(Reply::RegisterBroker),
            Command::UnfenceBroker(it) => self.unfence_broker(&it).map(Reply::UnfenceBroker),
            Command::StartLeaderEpoch(it) => self.start_leader_epoch(&it).map(Reply::StartLeaderEpoch),
            Command::TakeDirsOffline(it) => self.take_dirs_offline(&it).map(Reply::TakeDirsOffline),
            Command::AllocateProducerIds(it) => {
                self.allocate_producer_ids(&it).map(Reply::AllocateProducerIds)
            }
            Command::AlterConfigs(it) => self.alter_configs(&it).map(Reply::AlterConfigs),
            Command::AlterPartitionReassignments(it) => {
                self.alter_partition_reassignments(&it).map(Reply::AlterPartitionReassignments)
            }
            Command::ElectLeaders(it) => self.elect_leaders(&it).map(Reply::ElectLeaders),
            Command::UpdateFeatures(it) => self.update_features(&it).map(Reply::UpdateFeatures),
            Command::UnregisterBroker(id) => self.unregister_broker(id).map(Reply::UnregisterBroker),
            Command::UnregisterController(id) => {
                self.unregister_controller(id).map(Reply::UnregisterController)
            }
            Command::AlterClientQuotas(it) => self.alter_client_quotas(&it).map(Reply::AlterClientQuotas),
            Command::AlterUserScramCredentials(it) => {
                self.alter_user_scram_credentials(&it).map(Reply::AlterUserScramCredentials)
            }
            Command::CreateAcls(it) => self.create_acls(&it).map(Reply::CreateAcls),
            Command::DeleteAcls(it) => self.delete_acls(it).map(Reply::DeleteAcls),
            Command::CreateDelegationToken(it) => {
                self.create_delegation_token(&it).map(Reply::CreateDelegationToken)
            }
            Command::RenewDelegationToken(it) => {
                self.renew_delegation_token(&it).map(Reply::RenewDelegationToken)
            }
            Command::RemoveExpiredTokens(now_ms) => {
                self.remove_expired_tokens(now_ms).map(|()| Reply::RemoveExpiredTokens)
            }
            Command::AssignReplicasToDirs(it) => {
                self.assign_replicas_to_dirs(&it).map(Reply::AssignReplicasToDirs)
            }
            Command::RegisterMember(it) => self.register_member(&it).map(Reply::RegisterMember),
            Command::FenceBroker(it) => self.fence_broker(&it).map(Reply::FenceBroker),
            Command::StartControlledShutdown(it) => {
                self.start_controlled_shutdown(&it).map(Reply::StartControlledShutdown)
            }
            Command::CordonDirs(it) => self.cordon_dirs(&it).map(Reply::CordonDirs),
            Command::AlterPartition(it) => self.alter_partition(&it).map(Reply::AlterPartition),
            Command::RegisterController(it) => self.register_controller(&it).map(Reply::RegisterController),
            Command::ElectPreferredLeaders => {
                self.elect_preferred_leaders().map(Reply::ElectPreferredLeaders)
            }
            Command::ElectUncleanLeaders => self.elect_unclean_leaders().map(Reply::ElectUncleanLeaders),
        };
        let metadata_version = self.image.metadata_version();
        decision.records.iter_mut().for_each(|record| record.lower_to(metadata_version));
        decision
    }

    /// Applies a record from `decide` once it is durable.
    ///
    /// # Panics
    /// If the record contradicts the image, which a record from `decide` never does. Use
    /// [`Controller::replay`] for records written by another process.
    pub fn apply(&mut self, record: &MetadataRecord, offset: i64) {
        self.replay(record, offset).expect("the record was decided on this image");
    }
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        // The message may quote client input of any length, but strings in a response are limited.
        if let Some((end, _)) =
            message.char_indices().find(|(at, one)| at + one.len_utf8() > MESSAGE_BYTES_MAX)
        {
            message.truncate(end);
        }
        Self { code, message: Some(message) }
    }

    fn from_code(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

/// A `PartitionChangeRecord` with no changes, as a base for struct updates.
fn empty_change(topic: &Topic, partition: &Partition) -> PartitionChangeRecord {
    PartitionChangeRecord {
        partition_id: partition.index,
        topic_id: topic.id,
        leader: NO_LEADER_CHANGE,
        ..PartitionChangeRecord::default()
    }
}

/// A decision with an error reply and no records.
fn reject<T>(rejected: ApiError) -> Decision<MetadataRecord, Result<T, ApiError>> {
    Decision::reply_only(Err(rejected))
}
