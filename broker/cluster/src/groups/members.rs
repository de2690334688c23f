//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup: finds the group and dispatches to it.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::leave_group_response::MemberResponse;
use protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, LeaveGroupRequest, LeaveGroupResponse,
    SyncGroupRequest,
};

use super::classic::{ClassicGroup, join, sync};
use super::context::DecisionContext;
use super::group::{Group, Kind};
use super::name::Name;
use super::{IncomingRequest, Reply};

type Groups = BTreeMap<Name, Group>;

pub(super) fn join(
    groups: &mut Groups,
    incoming: &IncomingRequest<JoinGroupRequest>,
    ctx: &mut DecisionContext<'_>,
) {
    let request = &incoming.request;
    let is_new_member = request.member_id.is_empty();
    let sessions = ctx.settings.min_session_timeout_ms..=ctx.settings.max_session_timeout_ms;
    let known = groups.get(&*request.group_id).map(|group| &group.kind);
    // An empty group adopts the protocol of the next member that joins.
    let changes_type = match known {
        Some(Kind::Consumer(group)) => group.is_empty(),
        Some(Kind::Streams(group)) => group.is_empty(),
        _ => false,
    };
    let is_new_group = changes_type || known.is_none();
    let rejection = if request.group_id.is_empty() {
        Some(ErrorCode::INVALID_GROUP_ID)
    } else if !sessions.contains(&request.session_timeout_ms) {
        Some(ErrorCode::INVALID_SESSION_TIMEOUT)
    } else if is_new_group && !is_new_member {
        Some(ErrorCode::UNKNOWN_MEMBER_ID)
    } else {
        None
    };
    if let Some(error) = rejection {
        return join::reject(incoming, &request.member_id, error, ctx);
    }
    let group = super::get_or_create(groups, &request.group_id);
    if changes_type {
        group.push_tombstones(&mut ctx.records);
        group.kind = Kind::Classic(Box::new(ClassicGroup::new(&(&*request.group_id).into())));
    }
    let before = ctx.records.len();
    match &mut group.kind {
        Kind::Share(_) | Kind::Streams(_) => {
            join::reject(incoming, "", ErrorCode::INCONSISTENT_GROUP_PROTOCOL, ctx);
        }
        Kind::Consumer(group) => {
            let response = group.join(incoming, ctx);
            ctx.respond(incoming.ticket, Reply::JoinGroup(response));
        }
        Kind::Classic(group) => {
            if is_new_group {
                group.mark_created(ctx);
            }
            group.join(incoming, ctx);
            // Kafka: a group is logged on the first attempt to join it, even a rejected one.
            if is_new_group && ctx.records.len() == before {
                ctx.record(group.creation_record());
            }
        }
    }
}

pub(super) fn sync(
    groups: &mut Groups,
    incoming: &IncomingRequest<SyncGroupRequest>,
    ctx: &mut DecisionContext<'_>,
) {
    let request = &incoming.request;
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    match groups.get_mut(&*request.group_id).map(|group| &mut group.kind) {
        // Kafka: from version 5 on, protocol type and name are required.
        _ if incoming.version >= 5 && !names_protocol => {
            sync::reject(incoming, ErrorCode::INCONSISTENT_GROUP_PROTOCOL, ctx);
        }
        _ if request.group_id.is_empty() => sync::reject(incoming, ErrorCode::INVALID_GROUP_ID, ctx),
        None | Some(Kind::Share(_) | Kind::Streams(_)) => {
            sync::reject(incoming, ErrorCode::UNKNOWN_MEMBER_ID, ctx)
        }
        Some(Kind::Classic(group)) => group.sync(incoming, ctx),
        Some(Kind::Consumer(group)) => {
            let response = group.sync(request, ctx);
            ctx.respond(incoming.ticket, Reply::SyncGroup(response));
        }
    }
}

pub(super) fn heartbeat(
    groups: &mut Groups,
    incoming: &IncomingRequest<HeartbeatRequest>,
    ctx: &mut DecisionContext<'_>,
) {
    let request = &incoming.request;
    let result = match groups.get_mut(&*request.group_id).map(|group| &mut group.kind) {
        _ if request.group_id.is_empty() => Err(ErrorCode::INVALID_GROUP_ID),
        None | Some(Kind::Share(_) | Kind::Streams(_)) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
        Some(Kind::Classic(group)) => group.heartbeat(request, ctx),
        Some(Kind::Consumer(group)) => group.heartbeat(request, ctx),
    };
    let error_code = result.err().unwrap_or(ErrorCode::NONE).0;
    ctx.respond(incoming.ticket, Reply::Heartbeat(HeartbeatResponse { error_code, ..Default::default() }));
}

pub(super) fn leave(
    groups: &mut Groups,
    incoming: &IncomingRequest<LeaveGroupRequest>,
    ctx: &mut DecisionContext<'_>,
) {
    let request = &incoming.request;
    // Kafka: before version 3 a single member leaves, and its error is the top-level error.
    let is_single = incoming.version < 3;
    let only = [MemberIdentity { member_id: request.member_id.clone(), ..Default::default() }];
    let leaving = if is_single { &only[..] } else { &request.members };
    let mut response = LeaveGroupResponse::default();
    let left = match groups.get_mut(&*request.group_id).map(|group| &mut group.kind) {
        _ if request.group_id.is_empty() => {
            response.error_code = ErrorCode::INVALID_GROUP_ID.0;
            Vec::new()
        }
        None | Some(Kind::Share(_) | Kind::Streams(_)) => {
            vec![Err(ErrorCode::UNKNOWN_MEMBER_ID); leaving.len()]
        }
        Some(Kind::Classic(group)) => group.leave(leaving, ctx),
        Some(Kind::Consumer(group)) => group.leave(leaving, ctx),
    };
    let errors = left.iter().map(|left| left.err().unwrap_or(ErrorCode::NONE).0);
    if is_single {
        response.error_code = errors.chain([response.error_code]).find(|&error| error != 0).unwrap_or(0);
    } else {
        let member = |(member, error_code): (&MemberIdentity, i16)| MemberResponse {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            error_code,
        };
        response.members = leaving.iter().zip(errors).map(member).collect();
    }
    ctx.respond(incoming.ticket, Reply::LeaveGroup(response));
}
