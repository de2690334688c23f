//! Finds the share group of a command and dispatches to it.

use protocol::error_code::ErrorCode;
use protocol::messages::share_group_describe_response::DescribedGroup;
use protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::ShareGroup;
use super::admin::AdminRequest;
use super::heartbeat::check_request;
use super::lookup::{Groups, existing, find, not_found};
use super::state_changes::StateChanges;
use crate::groups::context::DecisionContext;
use crate::groups::member_epoch;
use crate::groups::member_error::MemberError;
use crate::groups::{IncomingRequest, ShareCommand, ShareReply};

pub(in crate::groups) fn decide(
    groups: &Groups,
    changes: &mut StateChanges,
    command: ShareCommand,
    ctx: &mut DecisionContext<'_>,
) {
    match command {
        ShareCommand::Heartbeat(incoming) => {
            let response = heartbeat(groups, changes, &incoming, ctx).unwrap_or_else(|rejection| {
                ShareGroupHeartbeatResponse {
                    error_code: rejection.error.0,
                    error_message: Some(rejection.text),
                    ..Default::default()
                }
            });
            ctx.respond(incoming.ticket, ShareReply::Heartbeat(response));
        }
        ShareCommand::Describe(IncomingRequest { ticket, request: group_id, .. }) => {
            let described = match existing(groups, &group_id) {
                Ok(group) => group.described(&ctx.image.topics),
                Err(MemberError { error, text }) => DescribedGroup {
                    group_id,
                    error_code: error.0,
                    error_message: Some(text),
                    ..Default::default()
                },
            };
            ctx.respond(ticket, ShareReply::Describe(described));
        }
        ShareCommand::InitializedPartitions(incoming) => {
            let partitions = existing(groups, &incoming.request).map(ShareGroup::initialized_partitions);
            ctx.respond(incoming.ticket, ShareReply::InitializedPartitions(partitions.unwrap_or_default()));
        }
        ShareCommand::AlterOffsets(IncomingRequest { ticket, request, .. }) => {
            changes.submit(
                &request.group_id.into(),
                groups,
                ticket,
                AdminRequest::AlterOffsets(request.topics),
                ctx,
            );
        }
        ShareCommand::DeleteOffsets(IncomingRequest { ticket, request, .. }) => {
            changes.submit(
                &request.group_id.into(),
                groups,
                ticket,
                AdminRequest::DeleteOffsets(request.topics),
                ctx,
            );
        }
        ShareCommand::NextStateChanges(ticket) => changes.wait(ticket, ctx),
        ShareCommand::StateChanged(ticket, outcome) => {
            changes.complete(&outcome, groups, ctx);
            ctx.respond(ticket, ShareReply::StateChanged);
        }
    }
}

fn heartbeat(
    groups: &Groups,
    changes: &StateChanges,
    incoming: &IncomingRequest<ShareGroupHeartbeatRequest>,
    ctx: &mut DecisionContext<'_>,
) -> Result<ShareGroupHeartbeatResponse, MemberError> {
    check_request(incoming)?;
    let id = &*incoming.request.group_id;
    match (incoming.request.member_epoch, find(groups, id)?) {
        (member_epoch::LEAVE, _) => existing(groups, id)?.leave(&incoming.request.member_id, ctx),
        // The group must stay empty. Clients retry after this error.
        (member_epoch::JOIN, _) if changes.has_admin_request(id) => {
            let text = format!("The offsets of share group {id} are being changed.");
            Err(MemberError::new(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, text))
        }
        (_, Some(group)) => group.heartbeat(incoming, ctx),
        (member_epoch::JOIN, None) => ShareGroup::new(&id.into()).heartbeat(incoming, ctx),
        (_, None) => Err(not_found(format!("Share group {id} not found."))),
    }
}
