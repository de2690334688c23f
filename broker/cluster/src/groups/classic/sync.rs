//! SyncGroup for a classic group.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::member::Member;
use super::{ClassicGroup, State};
use crate::groups::context::DecisionContext;
use crate::groups::limits::GROUP_BYTES_MAX;
use crate::groups::{IncomingRequest, Reply};

impl ClassicGroup {
    pub(in crate::groups) fn sync(
        &mut self,
        incoming: &IncomingRequest<SyncGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) {
        let request = &incoming.request;
        if let Err(error) = self.validate_sync(request) {
            return reject(incoming, error, ctx);
        }
        let response = self.sync_response(&request.member_id);
        let is_leader = self.is_leader(&request.member_id);
        let member = self.members.get_mut(&*request.member_id).expect("only members are admitted");
        member.owes_sync = false;
        if self.state == State::Stable {
            return ctx.respond(incoming.ticket, Reply::SyncGroup(response));
        }
        // A repeated SyncGroup: the client no longer waits for the first response, but every request must get
        // one.
        fail_parked_sync(member, ErrorCode::REBALANCE_IN_PROGRESS, ctx);
        member.syncing = Some(incoming.ticket);
        if is_leader {
            let assigned: usize = request.assignments.iter().map(|it| it.assignment.len()).sum();
            if assigned <= GROUP_BYTES_MAX {
                self.complete_sync(request, ctx);
            } else {
                // Kafka: an assignment that cannot be written triggers another rebalance.
                self.fail_syncs(ErrorCode::UNKNOWN_SERVER_ERROR, ctx);
                self.prepare_rebalance(ctx);
            }
        }
    }

    fn validate_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        let differs = |requested: &Option<String>, ours: &Option<Box<str>>| {
            requested.is_some() && requested.as_deref() != ours.as_deref()
        };
        self.validate_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        match self.state {
            State::Empty => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            State::PreparingRebalance => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Stores the leader's assignment and makes the group stable. Members that it omits get an empty
    /// assignment.
    fn complete_sync(&mut self, request: &SyncGroupRequest, ctx: &mut DecisionContext<'_>) {
        let given: BTreeMap<&str, &Bytes> =
            request.assignments.iter().map(|it| (&*it.member_id, &it.assignment)).collect();
        for member in self.members.values_mut() {
            member.assignment = given.get(&*member.id).map_or(Bytes::new(), |&assignment| assignment.clone());
        }
        // Kafka: the record's timestamp remains the start of the generation.
        self.state = State::Stable;
        ctx.record(self.metadata_record());
        ctx.tally.classic_rebalances += 1;
        let common = self.sync_response("");
        for member in self.members.values_mut() {
            if let Some(ticket) = member.syncing.take() {
                let response = SyncGroupResponse { assignment: member.assignment.clone(), ..common.clone() };
                ctx.respond(ticket, Reply::SyncGroup(response));
                Self::renew_session_of(&self.id, member, ctx);
            }
        }
    }

    fn sync_response(&self, member: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.as_deref().map(str::to_owned),
            protocol_name: self.protocol.as_deref().map(str::to_owned),
            assignment: self.members.get(member).map_or(Bytes::new(), |member| member.assignment.clone()),
            ..Default::default()
        }
    }

    /// Abandons the generation: clears the assignments and fails the parked SyncGroup requests.
    pub(super) fn fail_syncs(&mut self, error: ErrorCode, ctx: &mut DecisionContext<'_>) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            if fail_parked_sync(member, error, ctx) {
                Self::renew_session_of(&self.id, member, ctx);
            }
        }
    }
}

/// Fails the member's parked SyncGroup. Returns whether there was one.
pub(super) fn fail_parked_sync(member: &mut Member, error: ErrorCode, ctx: &mut DecisionContext<'_>) -> bool {
    let Some(ticket) = member.syncing.take() else { return false };
    ctx.respond(ticket, Reply::SyncGroup(error_response(error)));
    true
}

pub(in crate::groups) fn reject(
    incoming: &IncomingRequest<SyncGroupRequest>,
    error: ErrorCode,
    ctx: &mut DecisionContext<'_>,
) {
    ctx.respond(incoming.ticket, Reply::SyncGroup(error_response(error)));
}

fn error_response(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: error.0, ..Default::default() }
}
