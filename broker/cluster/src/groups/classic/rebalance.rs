//! The rebalance of a classic group: members join, the leader assigns, and members receive their assignments.

use protocol::error_code::ErrorCode;
use protocol::messages::JoinGroupResponse;

use super::join::error_response;
use super::{ClassicGroup, InitialDelay, State, sync};
use crate::groups::Reply;
use crate::groups::context::DecisionContext;
use crate::groups::name::Name;
use crate::groups::timers::Timer;
use crate::machine::Uptime;

impl ClassicGroup {
    /// Starts or continues a rebalance after a member joined, left or changed its protocols.
    pub(super) fn rebalance(&mut self, ctx: &mut DecisionContext<'_>) {
        match self.state {
            State::PreparingRebalance => self.complete_join_if_all_joined(ctx),
            _ => self.prepare_rebalance(ctx),
        }
    }

    pub(super) fn prepare_rebalance(&mut self, ctx: &mut DecisionContext<'_>) {
        if self.state == State::CompletingRebalance {
            self.fail_syncs(ErrorCode::REBALANCE_IN_PROGRESS, ctx);
        }
        self.sync_alarm.stop();
        let is_first = self.state == State::Empty;
        self.transition(State::PreparingRebalance, ctx);
        if is_first {
            let waited_ms = ctx.settings.initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(waited_ms).max(0);
            self.initial_delay = Some(InitialDelay { waited_ms, remaining_ms, has_new_member: false });
            self.wait_for_joins(waited_ms, ctx);
        } else if self.have_all_joined() {
            self.complete_join(ctx);
        } else {
            self.wait_for_joins(self.rebalance_timeout_ms(), ctx);
        }
    }

    pub(super) fn complete_join_if_all_joined(&mut self, ctx: &mut DecisionContext<'_>) {
        if self.state == State::PreparingRebalance && self.initial_delay.is_none() && self.have_all_joined() {
            self.complete_join(ctx);
        }
    }

    /// Handles the timer of the join phase.
    pub(in crate::groups) fn on_join_timer(&mut self, at: Uptime, ctx: &mut DecisionContext<'_>) {
        let timer = Timer::Join(self.id.clone());
        if !self.join_alarm.fire(at, ctx.now, ctx.timers, timer) || self.state != State::PreparingRebalance {
            return;
        }
        match self.initial_delay {
            Some(InitialDelay { has_new_member: true, waited_ms, remaining_ms }) if remaining_ms > 0 => {
                let wait_ms = ctx.settings.initial_rebalance_delay_ms.min(remaining_ms);
                let remaining_ms = (remaining_ms - waited_ms).max(0);
                self.initial_delay =
                    Some(InitialDelay { waited_ms: wait_ms, remaining_ms, has_new_member: false });
                self.wait_for_joins(wait_ms, ctx);
            }
            _ => self.complete_join(ctx),
        }
    }

    /// Handles the timer of the sync phase: removes the members that sent no SyncGroup.
    pub(in crate::groups) fn on_sync_timer(&mut self, at: Uptime, ctx: &mut DecisionContext<'_>) {
        let timer = Timer::Sync(self.id.clone());
        let is_expired = self.sync_alarm.fire(at, ctx.now, ctx.timers, timer);
        if !is_expired || !matches!(self.state, State::CompletingRebalance | State::Stable) {
            return;
        }
        let owing = self.members.values().filter(|member| member.owes_sync);
        let owing: Vec<Name> = owing.map(|member| member.id.clone()).collect();
        if !owing.is_empty() {
            for id in &owing {
                self.remove_member(id, ctx);
            }
            self.prepare_rebalance(ctx);
        }
    }

    /// Handles the session timer of a member or pending member.
    pub(in crate::groups) fn on_session_timer(
        &mut self,
        id: &Name,
        at: Uptime,
        ctx: &mut DecisionContext<'_>,
    ) {
        let timer = || Timer::Session { group: self.id.clone(), member: id.clone() };
        if let Some(alarm) = self.pending_members.get_mut(id) {
            if alarm.fire(at, ctx.now, ctx.timers, timer()) {
                self.pending_members.remove(id);
                self.complete_join_if_all_joined(ctx);
            }
        } else if let Some(member) = self.members.get_mut(id)
            && member.session.fire(at, ctx.now, ctx.timers, timer())
            && (member.is_new || member.joining.is_none() && member.syncing.is_none())
        {
            self.remove_member(id, ctx);
            self.rebalance(ctx);
        }
    }

    /// Removes a member and fails its parked requests.
    pub(super) fn remove_member(&mut self, id: &str, ctx: &mut DecisionContext<'_>) {
        self.pending_members.remove(id);
        let Some(mut member) = self.members.remove(id) else { return };
        if let Some(parked) = member.joining.take() {
            let response = error_response("", ErrorCode::UNKNOWN_MEMBER_ID);
            ctx.respond(parked.ticket, Reply::JoinGroup(response));
        }
        sync::fail_parked_sync(&mut member, ErrorCode::UNKNOWN_MEMBER_ID, ctx);
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    pub(super) fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    fn wait_for_joins(&mut self, ms: i32, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(ms);
        self.join_alarm.set(due, ctx.timers, || Timer::Join(self.id.clone()));
    }

    fn have_all_joined(&self) -> bool {
        self.pending_members.is_empty() && self.members.values().all(|member| member.joining.is_some())
    }

    /// Starts the next generation with the members that have joined and all static members, which may be
    /// absent for a while.
    fn complete_join(&mut self, ctx: &mut DecisionContext<'_>) {
        // Invariant: a generation starts only at the end of a rebalance.
        assert_eq!(self.state, State::PreparingRebalance, "group {} is not rebalancing", self.id);
        self.join_alarm.stop();
        self.initial_delay = None;
        let missing = self.members.values().filter(|it| it.joining.is_none() && it.instance.is_none());
        for id in missing.map(|member| member.id.clone()).collect::<Vec<_>>() {
            self.remove_member(&id, ctx);
        }
        if !self.members.is_empty() && !self.elect_among_joined() {
            return self.wait_for_joins(self.rebalance_timeout_ms(), ctx);
        }
        self.generation = self.generation.wrapping_add(1);
        self.protocol = self.select_protocol();
        self.subscribed = self.subscriptions();
        if self.members.is_empty() {
            self.transition(State::Empty, ctx);
            ctx.record(self.metadata_record());
        } else {
            self.transition(State::CompletingRebalance, ctx);
            self.start_generation(ctx);
        }
    }

    fn start_generation(&mut self, ctx: &mut DecisionContext<'_>) {
        // Invariant: the leader gets a JoinGroup response, or no member would compute the assignment.
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        assert!(
            leader.is_some_and(|it| it.joining.is_some()),
            "the leader of group {} has not joined",
            self.id
        );
        let (common, mut for_leader) = (self.join_response(""), self.members_for_leader());
        for member in self.members.values_mut() {
            member.is_new = false;
            member.owes_sync = true;
            if let Some(parked) = member.joining.take() {
                let member_id = member.id.as_ref().to_owned();
                let members =
                    if member_id == common.leader { std::mem::take(&mut for_leader) } else { Vec::new() };
                let response = JoinGroupResponse { member_id, members, ..common.clone() };
                ctx.respond(parked.ticket, Reply::JoinGroup(response));
            }
            Self::renew_session_of(&self.id, member, ctx);
        }
        let due = ctx.after(self.rebalance_timeout_ms());
        self.sync_alarm.set(due, ctx.timers, || Timer::Sync(self.id.clone()));
    }

    /// Keeps the leader if it has joined, and otherwise elects a member that has. Returns false if none has
    /// joined.
    fn elect_among_joined(&mut self) -> bool {
        let has_joined = |id: &Name| self.members.get(id).is_some_and(|member| member.joining.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let joined = self.members.values().find(|member| member.joining.is_some());
        let elected = joined.map(|member| member.id.clone());
        let is_elected = elected.is_some();
        self.leader = elected.or(self.leader.take());
        is_elected
    }

    /// Selects the common protocol that most members prefer. The first member's order breaks ties. `None`
    /// without members.
    pub(super) fn select_protocol(&self) -> Option<Box<str>> {
        let first = self.members.values().next()?;
        let by_all = |name: &str| self.members.values().all(|member| member.protocols.contains(name));
        let candidates: Vec<&str> =
            first.protocols.iter().map(|(name, _)| &**name).filter(|name| by_all(name)).collect();
        let mut votes = vec![0usize; candidates.len()];
        for member in self.members.values() {
            let vote =
                member.protocols.iter().find_map(|(name, _)| candidates.iter().position(|it| *it == &**name));
            if let Some(vote) = vote {
                votes[vote] += 1;
            }
        }
        let most = votes.iter().max()?;
        let chosen = votes.iter().position(|votes| votes == most)?;
        Some(candidates[chosen].into())
    }
}
