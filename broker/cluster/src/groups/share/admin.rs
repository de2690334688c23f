//! AlterShareGroupOffsets, DeleteShareGroupOffsets and DeleteGroups. Each needs an empty group, and gets its
//! reply once the share coordinators have changed the group's state.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as AlterTopic;
use protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as DeleteTopic;
use protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use protocol::messages::{AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponse};

use super::lookup::{Groups, existing, find};
use super::state_partitions::{Actions, StatePartitions, UNKNOWN_START_OFFSET, deletions};
use super::{ShareGroup, records};
use crate::groups::context::DecisionContext;
use crate::groups::member_error::MemberError;
use crate::groups::string_limits::fits;
use crate::groups::{CoordinatorReply, Reply, ShareReply, StateAction};
use crate::machine::Ticket;
use crate::metadata::Topic;

#[derive(Debug)]
pub(in crate::groups) enum AdminRequest {
    AlterOffsets(Vec<AlterTopic>),
    DeleteOffsets(Vec<DeleteTopic>),
    DeleteGroup,
}

/// The reply to a started request, without the errors of the share coordinators.
#[derive(Debug)]
pub(super) enum PendingReply {
    AlterOffsets(Vec<AlteredTopic>),
    DeleteOffsets(Vec<DeletedTopic>),
    DeleteGroup,
}

/// By topic id and partition.
pub(super) type Errors = BTreeMap<(Uuid, i32), ErrorCode>;

const UNKNOWN_PARTITION: &str = "This server does not host this topic-partition.";
pub(super) const STATE_CHANGE_FAILED: &str = "A share coordinator did not change the group's state.";

impl AdminRequest {
    /// Returns the group, or `None` if the request creates it.
    pub(super) fn validate<'a>(
        &self,
        groups: &'a Groups,
        id: &str,
    ) -> Result<Option<&'a ShareGroup>, MemberError> {
        if id.is_empty() || !fits(id) {
            return Err(MemberError::new(ErrorCode::INVALID_GROUP_ID, "The group id is invalid."));
        }
        let group = match self {
            Self::AlterOffsets(_) => find(groups, id)?,
            Self::DeleteOffsets(_) | Self::DeleteGroup => Some(existing(groups, id)?),
        };
        if group.is_some_and(|group| !group.is_empty()) {
            return Err(MemberError::new(ErrorCode::NON_EMPTY_GROUP, "The group is not empty."));
        }
        Ok(group)
    }

    pub(super) fn rejection(&self, MemberError { error, text }: MemberError) -> CoordinatorReply {
        let (error_code, error_message) = (error.0, Some(text));
        match self {
            Self::AlterOffsets(_) => {
                let response =
                    AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() };
                ShareReply::AlterOffsets(response).into()
            }
            Self::DeleteOffsets(_) => {
                let response =
                    DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() };
                ShareReply::DeleteOffsets(response).into()
            }
            Self::DeleteGroup => Reply::DeleteGroup(error).into(),
        }
    }

    /// Logs what the request is about to change, and returns the actions for the share coordinators.
    pub(super) fn start(self, group: &ShareGroup, ctx: &mut DecisionContext<'_>) -> (Actions, PendingReply) {
        let topics = &ctx.image.topics;
        let mut plan = Plan { state: group.state.clone(), actions: Actions::new() };
        let reply = match self {
            Self::AlterOffsets(requested) => {
                // The new state epoch fences the leaders that have loaded the old state.
                let epoch = group.epoch + 1;
                ctx.record(records::epoch(&group.id, epoch, group.metadata_hash));
                let altered = requested
                    .into_iter()
                    .map(|it| plan.alter_offsets(topics.by_name(&it.topic_name), it, epoch));
                PendingReply::AlterOffsets(altered.collect())
            }
            Self::DeleteOffsets(requested) => {
                let deleted =
                    requested.into_iter().map(|it| plan.delete_offsets(topics.by_name(&it.topic_name), it));
                PendingReply::DeleteOffsets(deleted.collect())
            }
            Self::DeleteGroup => {
                group.state.topics().filter_map(|id| topics.by_id(id)).for_each(|topic| plan.delete(topic));
                PendingReply::DeleteGroup
            }
        };
        ctx.record_all(group.state_record(&plan.state));
        (plan.actions, reply)
    }
}

/// The state partitions to log for a request, and the actions that follow.
struct Plan {
    state: StatePartitions,
    actions: Actions,
}

impl Plan {
    fn alter_offsets(
        &mut self,
        topic: Option<&Topic>,
        request: AlterTopic,
        state_epoch: i32,
    ) -> AlteredTopic {
        let partitions = request.partitions.iter().map(|it| {
            let partition_index = it.partition_index;
            let Some(topic) = topic.filter(|topic| topic.partition(partition_index).is_some()) else {
                return AlteredPartition {
                    partition_index,
                    error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                    error_message: Some(UNKNOWN_PARTITION.to_owned()),
                };
            };
            // Otherwise the topic's other partitions would be mistaken for added ones, and start at 0.
            if self.state.is_new(topic.id) && !self.actions.contains_key(&(topic.id, 0)) {
                for other in topic.partitions() {
                    self.initialize(topic, other.index, state_epoch, UNKNOWN_START_OFFSET);
                }
            }
            self.initialize(topic, partition_index, state_epoch, it.start_offset);
            AlteredPartition { partition_index, ..Default::default() }
        });
        let topic_id = topic.map_or(Uuid::ZERO, |topic| topic.id);
        AlteredTopic { topic_name: request.topic_name, topic_id, partitions: partitions.collect() }
    }

    fn initialize(&mut self, topic: &Topic, partition: i32, state_epoch: i32, start_offset: i64) {
        self.state.start_initializing(topic, partition);
        self.actions.insert((topic.id, partition), StateAction::Initialize { state_epoch, start_offset });
    }

    fn delete_offsets(
        &mut self,
        topic: Option<&Topic>,
        DeleteTopic { topic_name }: DeleteTopic,
    ) -> DeletedTopic {
        let text = match topic {
            Some(topic) if self.state.contains(topic.id) => {
                self.delete(topic);
                return DeletedTopic { topic_name, topic_id: topic.id, ..Default::default() };
            }
            Some(_) => "There is no offset information to delete.",
            None => UNKNOWN_PARTITION,
        };
        let error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
        DeletedTopic { topic_name, topic_id: Uuid::ZERO, error_code, error_message: Some(text.to_owned()) }
    }

    fn delete(&mut self, topic: &Topic) {
        // A request may repeat a large topic any number of times.
        if !self.actions.contains_key(&(topic.id, 0)) {
            self.state.start_deleting(topic);
            self.actions.extend(deletions(topic));
        }
    }
}

impl PendingReply {
    pub(super) fn complete(
        self,
        ticket: Ticket,
        group: &ShareGroup,
        errors: &Errors,
        ctx: &mut DecisionContext<'_>,
    ) {
        let failure = |error: &ErrorCode| (error.0, Some(STATE_CHANGE_FAILED.to_owned()));
        match self {
            Self::AlterOffsets(mut responses) => {
                for topic in &mut responses {
                    for it in topic.partitions.iter_mut().filter(|it| it.error_code == ErrorCode::NONE.0) {
                        if let Some(error) =
                            initialization_error(group, errors, topic.topic_id, it.partition_index)
                        {
                            (it.error_code, it.error_message) = failure(error);
                        }
                    }
                }
                let response = AlterShareGroupOffsetsResponse { responses, ..Default::default() };
                ctx.respond(ticket, ShareReply::AlterOffsets(response));
            }
            Self::DeleteOffsets(mut responses) => {
                for it in &mut responses {
                    if let Some(error) = topic_error(errors, it.topic_id) {
                        (it.error_code, it.error_message) = failure(error);
                    }
                }
                let response = DeleteShareGroupOffsetsResponse { responses, ..Default::default() };
                ctx.respond(ticket, ShareReply::DeleteOffsets(response));
            }
            Self::DeleteGroup => {
                let error = errors.values().next().copied().unwrap_or(ErrorCode::NONE);
                if error.is_none() {
                    group.push_tombstones(&mut ctx.records);
                }
                ctx.respond(ticket, Reply::DeleteGroup(error));
            }
        }
    }
}

/// The partitions of a new topic fail together, or a retry would start the rest at offset 0.
pub(super) fn initialization_error<'a>(
    group: &ShareGroup,
    errors: &'a Errors,
    topic: Uuid,
    partition: i32,
) -> Option<&'a ErrorCode> {
    if group.state.is_new(topic) { topic_error(errors, topic) } else { errors.get(&(topic, partition)) }
}

/// The error of the topic's first partition that has one.
pub(super) fn topic_error(errors: &Errors, topic: Uuid) -> Option<&ErrorCode> {
    errors.range((topic, i32::MIN)..=(topic, i32::MAX)).next().map(|(_, error)| error)
}
