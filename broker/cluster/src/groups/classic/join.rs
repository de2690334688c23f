//! JoinGroup for a classic group.

use protocol::error_code::ErrorCode;
use protocol::messages::join_group_response::JoinGroupResponseMember;
use protocol::messages::{JoinGroupRequest, JoinGroupResponse};

use super::member::{Member, Parked, Protocols};
use super::{ClassicGroup, State};
use crate::access::UserGroups;
use crate::groups::context::DecisionContext;
use crate::groups::limits::{GROUP_BYTES_MAX, PENDING_MEMBERS_MAX};
use crate::groups::name::Name;
use crate::groups::{Client, IncomingRequest, Reply};

/// How long a new member waits for the others. It cannot send heartbeats before it gets a response, so its
/// failure would otherwise go unnoticed.
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60_000;

/// From this version on a new member must rejoin with the id that it was issued, so an abandoned attempt
/// creates no member.
const MEMBER_ID_REQUIRED_FROM: i16 = 4;
/// From this version on the response can direct the leader to skip the assignment.
const SKIP_ASSIGNMENT_FROM: i16 = 9;

impl ClassicGroup {
    pub(in crate::groups) fn join(
        &mut self,
        incoming: &IncomingRequest<JoinGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) {
        let request = &incoming.request;
        let is_new = request.member_id.is_empty();
        let rejection = if !self.has_capacity_for(&request.member_id, ctx.settings.max_size)
            || !self.is_within_limits(request)
        {
            self.remove_member(&request.member_id, ctx);
            Some(("", ErrorCode::GROUP_MAX_SIZE_REACHED))
        } else if !self.supports(request) {
            Some((&*request.member_id, ErrorCode::INCONSISTENT_GROUP_PROTOCOL))
        } else {
            None
        };
        match rejection {
            Some((member_id, error)) => reject(incoming, member_id, error, ctx),
            None if is_new => self.join_new_member(incoming, ctx),
            None => self.rejoin(incoming, ctx),
        }
    }

    fn has_capacity_for(&self, member: &str, max: i32) -> bool {
        let has_capacity = |count: usize| i32::try_from(count).is_ok_and(|count| count < max);
        let known = self.members.get(member);
        match self.state {
            State::Empty => true,
            State::PreparingRebalance => {
                has_capacity(self.members.len())
                    || known.is_some_and(|member| member.joining.is_some())
                    || has_capacity(self.members.values().filter(|member| member.joining.is_some()).count())
            }
            State::CompletingRebalance | State::Stable => known.is_some() || has_capacity(self.members.len()),
        }
    }

    /// Whether the members' metadata would still fit in a record, and the pending members stay within their
    /// limit.
    fn is_within_limits(&self, request: &JoinGroupRequest) -> bool {
        let bytes = |member: &Member| member.protocols.bytes();
        let replaced = self.members.get(&*request.member_id).map_or(0, bytes);
        let known = self.members.values().map(bytes).sum::<usize>() - replaced;
        let requested_bytes: usize =
            request.protocols.iter().map(|it| it.name.len() + it.metadata.len()).sum();
        let is_waited_for = !request.member_id.is_empty() || self.pending_members.len() < PENDING_MEMBERS_MAX;
        known.saturating_add(requested_bytes) <= GROUP_BYTES_MAX && is_waited_for
    }

    /// Whether all members would still have a protocol in common.
    fn supports(&self, request: &JoinGroupRequest) -> bool {
        if self.is_empty() {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        let by_all = |name: &str| self.members.values().all(|member| member.protocols.contains(name));
        self.protocol_type() == Some(&request.protocol_type)
            && request.protocols.iter().any(|protocol| by_all(&protocol.name))
    }

    fn join_new_member(
        &mut self,
        incoming: &IncomingRequest<JoinGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) {
        let request = &incoming.request;
        let instance = request.group_instance_id.as_deref();
        let id = fresh_member_id(incoming);
        match instance.map(|instance| self.instances.get(instance).cloned()) {
            Some(Some(current)) => self.replace_static(&current, id, incoming, ctx),
            None if incoming.version >= MEMBER_ID_REQUIRED_FROM => {
                let alarm = self.pending_members.entry(id.clone()).or_default();
                let due = ctx.after(request.session_timeout_ms);
                Self::set_session_alarm(&self.id, &id, alarm, due, ctx.timers);
                reject(incoming, &id, ErrorCode::MEMBER_ID_REQUIRED, ctx);
            }
            _ => self.join_as(id, incoming, ctx),
        }
    }

    fn rejoin(&mut self, incoming: &IncomingRequest<JoinGroupRequest>, ctx: &mut DecisionContext<'_>) {
        let request = &incoming.request;
        if let Some((id, _)) = self.pending_members.get_key_value(&*request.member_id) {
            // Kafka: a static member is never issued a pending member id.
            match request.group_instance_id {
                Some(_) => reject(incoming, &request.member_id, ErrorCode::UNKNOWN_SERVER_ERROR, ctx),
                None => self.join_as(id.clone(), incoming, ctx),
            }
            return;
        }
        if let Err(error) = self.validate_member(&request.member_id, request.group_instance_id.as_deref()) {
            return reject(incoming, &request.member_id, error, ctx);
        }
        let is_leader = self.is_leader(&request.member_id);
        let is_unchanged = self.members[&*request.member_id].protocols == Protocols::new(&request.protocols);
        match self.state {
            // The member missed the response, or is a follower that is only confirming.
            State::CompletingRebalance if is_unchanged => {
                let members = if is_leader { self.members_for_leader() } else { Vec::new() };
                self.respond_with_current_generation(incoming, members, ctx);
            }
            State::Stable if is_unchanged && !is_leader => {
                self.respond_with_current_generation(incoming, Vec::new(), ctx)
            }
            _ => {
                self.update(incoming, ctx);
                self.rebalance(ctx);
            }
        }
    }

    /// Responds with the current generation, without a rebalance.
    fn respond_with_current_generation(
        &self,
        incoming: &IncomingRequest<JoinGroupRequest>,
        members: Vec<JoinGroupResponseMember>,
        ctx: &mut DecisionContext<'_>,
    ) {
        let response = JoinGroupResponse { members, ..self.join_response(&incoming.request.member_id) };
        ctx.respond(incoming.ticket, Reply::JoinGroup(response));
    }

    fn join_as(
        &mut self,
        id: Name,
        incoming: &IncomingRequest<JoinGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) {
        if self.members.is_empty() {
            self.protocol_type = Some(incoming.request.protocol_type.as_str().into());
        }
        if let Some(forming) = &mut self.initial_delay {
            forming.has_new_member = true;
        }
        self.add(new_member(id.clone(), incoming));
        let member = self.members.get_mut(&id).expect("the member was just added");
        let due = ctx.after(NEW_MEMBER_JOIN_TIMEOUT_MS);
        Self::set_session_alarm(&self.id, &id, &mut member.session, due, ctx.timers);
        self.rebalance(ctx);
    }

    fn update(&mut self, incoming: &IncomingRequest<JoinGroupRequest>, ctx: &mut DecisionContext<'_>) {
        let request = &incoming.request;
        let Some(member) = self.members.get_mut(&*request.member_id) else { return };
        member.protocols = Protocols::new(&request.protocols);
        member.rebalance_timeout_ms = rebalance_timeout_ms(incoming);
        member.session_timeout_ms = request.session_timeout_ms;
        let parked = Parked { ticket: incoming.ticket, version: incoming.version };
        // A repeated JoinGroup: the client no longer waits for the first response, but every request must get
        // one.
        if let Some(first) = member.joining.replace(parked) {
            let response = error_response(&request.member_id, ErrorCode::REBALANCE_IN_PROGRESS);
            ctx.respond(first.ticket, Reply::JoinGroup(response));
        }
    }

    /// Replaces a static member that rejoins with a new member id. If the selected protocol is unchanged, it
    /// keeps its assignment.
    fn replace_static(
        &mut self,
        current: &Name,
        id: Name,
        incoming: &IncomingRequest<JoinGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) {
        let leader_before = self.leader.clone();
        let mut former = self.members.remove(current).expect("an instance id maps to a member");
        fence(&mut former, ctx);
        if self.is_leader(current) {
            self.leader = Some(id.clone());
        }
        let mut member = new_member(id.clone(), incoming);
        member.client = former.client;
        member.assignment = former.assignment;
        member.owes_sync = former.owes_sync;
        member.is_new = false;
        self.add(member);
        self.renew_session(&id, ctx);
        match self.state {
            State::Stable if self.select_protocol() == self.protocol => {
                self.subscribed = self.subscriptions();
                ctx.record(self.metadata_record());
                let member = self.members.get_mut(&id).expect("the member was just added");
                member.joining = None;
                let is_leader = self.is_leader(&id);
                let mut response = self.join_response(&id);
                if incoming.version >= SKIP_ASSIGNMENT_FROM {
                    response.skip_assignment = is_leader;
                    response.members = if is_leader { self.members_for_leader() } else { Vec::new() };
                } else {
                    // A leader would compute an assignment that a stable group ignores, so report the
                    // previous leader id.
                    response.leader = leader_before.as_deref().unwrap_or_default().to_owned();
                }
                ctx.respond(incoming.ticket, Reply::JoinGroup(response));
            }
            _ => self.rebalance(ctx),
        }
    }

    pub(super) fn join_response(&self, member: &str) -> JoinGroupResponse {
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.as_deref().map(str::to_owned),
            protocol_name: self.protocol.as_deref().map(str::to_owned),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member_id: member.to_owned(),
            ..Default::default()
        }
    }

    /// The member list for the leader's JoinGroup response.
    pub(super) fn members_for_leader(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let member = |member: &Member| JoinGroupResponseMember {
            member_id: member.id.as_ref().to_owned(),
            group_instance_id: member.instance.as_deref().map(str::to_owned),
            metadata: member.protocols.metadata(protocol),
        };
        self.members.values().map(member).collect()
    }
}

/// A member id in Kafka's format: the instance id or client id, followed by a random UUID.
fn fresh_member_id(incoming: &IncomingRequest<JoinGroupRequest>) -> Name {
    let prefix = incoming.request.group_instance_id.as_deref().unwrap_or(&incoming.client.id);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let id = &incoming.fresh_id.0;
    let parts = [hex(&id[..4]), hex(&id[4..6]), hex(&id[6..8]), hex(&id[8..10]), hex(&id[10..])];
    format!("{prefix}-{}", parts.join("-")).into()
}

fn new_member(id: Name, incoming: &IncomingRequest<JoinGroupRequest>) -> Member {
    let request = &incoming.request;
    Member {
        instance: request.group_instance_id.as_deref().map(Into::into),
        // A user's groups can be large, and a classic member has no use for them.
        client: Client { user_groups: UserGroups::None, ..incoming.client.clone() },
        rebalance_timeout_ms: rebalance_timeout_ms(incoming),
        session_timeout_ms: request.session_timeout_ms,
        joining: Some(Parked { ticket: incoming.ticket, version: incoming.version }),
        is_new: true,
        ..Member::new(id, Protocols::new(&request.protocols))
    }
}

// Kafka: version 0 has only the session timeout.
pub(in crate::groups) fn rebalance_timeout_ms(incoming: &IncomingRequest<JoinGroupRequest>) -> i32 {
    match incoming.version {
        0 => incoming.request.session_timeout_ms,
        _ => incoming.request.rebalance_timeout_ms,
    }
}

fn fence(member: &mut Member, ctx: &mut DecisionContext<'_>) {
    if let Some(parked) = member.joining.take() {
        let response = error_response(&member.id, ErrorCode::FENCED_INSTANCE_ID);
        ctx.respond(parked.ticket, Reply::JoinGroup(response));
    }
    super::sync::fail_parked_sync(member, ErrorCode::FENCED_INSTANCE_ID, ctx);
}

pub(in crate::groups) fn reject(
    incoming: &IncomingRequest<JoinGroupRequest>,
    member_id: &str,
    error: ErrorCode,
    ctx: &mut DecisionContext<'_>,
) {
    ctx.respond(incoming.ticket, Reply::JoinGroup(error_response(member_id, error)));
}

pub(in crate::groups) fn error_response(member_id: &str, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse { member_id: member_id.to_owned(), error_code: error.0, ..Default::default() }
}
