//! Finds or creates the streams group that a command addresses.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::streams_group_describe_response::DescribedGroup;
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::status::StreamsHeartbeatReply;
use super::{StreamsGroup, request};
use crate::groups::context::DecisionContext;
use crate::groups::group::{Group, Kind};
use crate::groups::member_error::MemberError;
use crate::groups::name::Name;
use crate::groups::{IncomingRequest, StreamsCommand, StreamsReply, member_epoch as epoch};

pub(in crate::groups) fn decide(
    groups: &mut BTreeMap<Name, Group>,
    command: StreamsCommand,
    ctx: &mut DecisionContext<'_>,
) {
    match command {
        StreamsCommand::Heartbeat(incoming) => {
            let reply = heartbeat(groups, &incoming, ctx).unwrap_or_else(|MemberError { error, text }| {
                let (error_code, error_message) = (error.0, Some(text));
                StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() }.into()
            });
            ctx.respond(incoming.ticket, StreamsReply::Heartbeat(reply));
        }
        StreamsCommand::Describe(IncomingRequest { ticket, request: group_id, .. }) => {
            let described = match find(groups, &group_id) {
                Ok(group) => group.described(&ctx.image.topics),
                Err(MemberError { error, text }) => {
                    let (error_code, error_message) = (error.0, Some(text));
                    DescribedGroup { group_id, error_code, error_message, ..Default::default() }
                }
            };
            ctx.respond(ticket, StreamsReply::Describe(described));
        }
    }
}

fn heartbeat(
    groups: &mut BTreeMap<Name, Group>,
    incoming: &IncomingRequest<Box<StreamsGroupHeartbeatRequest>>,
    ctx: &mut DecisionContext<'_>,
) -> Result<StreamsHeartbeatReply, MemberError> {
    let request = &incoming.request;
    request::check(request, &incoming.client)?;
    let is_free = groups.get(&*request.group_id).is_none_or(|it| it.classic().is_some() && it.is_empty());
    match request.member_epoch {
        epoch::JOIN if is_free => create(groups, incoming, ctx),
        epoch::LEAVE | epoch::LEAVE_STATIC => {
            Ok(find(groups, &request.group_id)?.leave(request, ctx)?.into())
        }
        _ => {
            let group = find(groups, &request.group_id)?;
            let heartbeat = group.validate_heartbeat(incoming, ctx)?;
            Ok(group.heartbeat(&heartbeat, ctx))
        }
    }
}

/// Creates a group for its first member. It inherits the offsets of an empty classic group.
fn create(
    groups: &mut BTreeMap<Name, Group>,
    incoming: &IncomingRequest<Box<StreamsGroupHeartbeatRequest>>,
    ctx: &mut DecisionContext<'_>,
) -> Result<StreamsHeartbeatReply, MemberError> {
    let id = Name::from(&*incoming.request.group_id);
    let mut group = StreamsGroup::new(&id);
    let heartbeat = group.validate_heartbeat(incoming, ctx)?;
    if let Some(classic) = groups.get(&id) {
        classic.push_tombstones(&mut ctx.records);
    }
    let reply = group.heartbeat(&heartbeat, ctx);
    // The records would create the group too, but without its transient state.
    groups.entry(id).or_insert_with_key(Group::new).kind = Kind::Streams(Box::new(group));
    Ok(reply)
}

fn find<'a>(groups: &'a mut BTreeMap<Name, Group>, id: &str) -> Result<&'a mut StreamsGroup, MemberError> {
    let text = match groups.get_mut(id).map(|group| &mut group.kind) {
        Some(Kind::Streams(group)) => return Ok(group),
        Some(_) => format!("Group {id} is not a streams group."),
        None => format!("Group {id} not found."),
    };
    Err(MemberError::new(ErrorCode::GROUP_ID_NOT_FOUND, text))
}
