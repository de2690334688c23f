//! Who is a member of a streams group: admission, static members, leaving and timeouts.

use protocol::error_code::ErrorCode;
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::member::{Member, State};
use super::{StreamsGroup, Transient, records};
use crate::groups::context::DecisionContext;
use crate::groups::limits::fits_in_one_batch;
use crate::groups::member_epoch as epoch;
use crate::groups::member_error::{self, MemberError};
use crate::groups::name::Name;
use crate::groups::timers::Wait;
use crate::machine::Uptime;

impl StreamsGroup {
    /// The member that sent a request other than a join.
    pub(super) fn sender(&self, request: &StreamsGroupHeartbeatRequest) -> Result<&Member, MemberError> {
        let id = &*request.member_id;
        let Some(instance) = request.instance_id.as_deref() else {
            return self.members.get(id).ok_or_else(|| member_error::unknown_member(&self.id, id));
        };
        match self.instance(instance) {
            Some(current) if *current.id == *id => Ok(current),
            Some(current) => Err(member_error::fenced_instance(id, instance, &current.id)),
            None => Err(member_error::unknown_instance(instance)),
        }
    }

    /// The state from which a joining member starts: that of the static member it replaces, its own if it
    /// rejoins, or a new one.
    pub(super) fn admit(
        &self,
        request: &StreamsGroupHeartbeatRequest,
        ctx: &DecisionContext<'_>,
    ) -> Result<Member, MemberError> {
        let id = &*request.member_id;
        if let Some(instance) = request.instance_id.as_deref()
            && let Some(current) = self.instance(instance)
        {
            // The same member id means that the member was fenced, or missed the response to its join.
            let is_rejoin = *current.id == *id;
            let is_replacement = current.epoch == epoch::LEAVE_STATIC && !self.members.contains_key(id);
            return match is_rejoin || is_replacement {
                true => Ok(current.clone()),
                false => Err(member_error::unreleased_instance(id, instance, &current.id)),
            };
        }
        if let Some(member) = self.members.get(id) {
            return Ok(member.clone());
        }
        let size = self.members.len();
        let is_full = i32::try_from(size).is_ok_and(|size| size >= ctx.defaults.streams_max_size);
        if is_full || !fits_in_one_batch(size + 1, self.id.len() + id.len()) {
            let text = format!("Streams group {} has reached its maximum size of {size}.", self.id);
            return Err(MemberError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, text));
        }
        Ok(Member::new(id.into()))
    }

    /// Passes a static member's tasks and target on to a new member id.
    pub(super) fn replace(&mut self, old: Member, id: &str, ctx: &mut DecisionContext<'_>) -> Member {
        let target = self.target_of(&old).cloned().unwrap_or_default();
        self.remove(&old.id, ctx);
        let member = Member { id: id.into(), epoch: epoch::JOIN, previous_epoch: epoch::JOIN, ..old };
        ctx.record(records::member(&self.id, id, Some(&member)));
        ctx.record(records::target(&self.id, id, Some(&target)));
        ctx.record(records::assigned(&self.id, id, Some(&member)));
        member
    }

    pub(super) fn leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<StreamsGroupHeartbeatResponse, MemberError> {
        let member = self.sender(request)?.clone();
        if request.shutdown_application {
            self.transient.shutdown_requested_by.get_or_insert_with(|| member.id.clone());
        }
        if request.member_epoch == epoch::LEAVE_STATIC {
            ctx.record(records::assigned(&self.id, &member.id, Some(&member.left_temporarily())));
            ctx.transient.stop(&self.id, &member.id, Wait::Revoke);
            self.end_shutdown_if_last(&member);
        } else {
            self.fence(&member, ctx);
        }
        Ok(StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        })
    }

    /// A shutdown must not hit static members when they are started again.
    fn end_shutdown_if_last(&mut self, leaving: &Member) {
        if self.transient.shutdown_requested_by.is_some()
            && self.members.values().all(|it| it.id == leaving.id || it.epoch == epoch::LEAVE_STATIC)
        {
            self.transient.shutdown_requested_by = None;
        }
    }

    fn fence(&mut self, member: &Member, ctx: &mut DecisionContext<'_>) {
        self.remove(&member.id, ctx);
        self.end_shutdown_if_last(member);
        let epoch = self.bump_epoch(self.metadata.clone(), ctx);
        if member.metadata.user_endpoint.is_some() {
            self.bump_endpoint_epoch();
        }
        if self.members.len() == 1 {
            // Timestamp 0 spares the next member the assignment interval.
            ctx.record(records::target_epoch(&self.id, Some((epoch, 0))));
            self.transient = Transient::default();
        }
    }

    fn remove(&mut self, member: &str, ctx: &mut DecisionContext<'_>) {
        ctx.record_all(records::member_removal(&self.id, member));
        ctx.transient.forget(&self.id, member);
        self.transient.task_offsets.remove(member);
        self.transient.task_end_offsets.remove(member);
    }

    /// Handles a member's timer that was scheduled for `at`.
    pub(in crate::groups) fn on_timer(
        &mut self,
        id: &Name,
        wait: Wait,
        at: Uptime,
        ctx: &mut DecisionContext<'_>,
    ) {
        if ctx.transient.fire((&self.id, id), wait, (at, ctx.now), ctx.timers).is_some() {
            match self.members.get(id).cloned() {
                Some(member) => self.fence(&member, ctx),
                None => ctx.transient.forget(&self.id, id),
            }
        }
    }

    /// Starts the timers of the restored members, which may still be alive, once the log is loaded.
    pub(in crate::groups) fn loaded(&self, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(self.config(ctx).session_timeout_ms);
        for member in self.members.values() {
            ctx.transient.set((&self.id, &member.id), Wait::Session, due, ctx.timers);
            self.reset_revocation_timer(member, ctx);
        }
    }

    pub(super) fn reset_revocation_timer(&self, member: &Member, ctx: &mut DecisionContext<'_>) {
        if member.state == State::UnrevokedTasks && member.epoch != epoch::LEAVE_STATIC {
            let due = ctx.after(member.metadata.rebalance_timeout_ms);
            ctx.transient.set((&self.id, &member.id), Wait::Revoke, due, ctx.timers);
        } else {
            ctx.transient.stop(&self.id, &member.id, Wait::Revoke);
        }
    }
}
