//! Removal of members from a consumer group, on request or after a timeout.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::member::{Member, OwnedPartitions, epoch};
use super::{ConsumerGroup, MemberError, records};
use crate::groups::context::DecisionContext;
use crate::groups::group::{Group, Kind};
use crate::groups::member_error::unknown_member;
use crate::groups::name::Name;
use crate::groups::timers::Wait;
use crate::machine::Uptime;

pub(super) fn leave(
    groups: &BTreeMap<Name, Group>,
    request: &ConsumerGroupHeartbeatRequest,
    ctx: &mut DecisionContext<'_>,
) -> Result<ConsumerGroupHeartbeatResponse, MemberError> {
    let id = &*request.group_id;
    let not_found = |text: String| Err(MemberError::new(ErrorCode::GROUP_ID_NOT_FOUND, text));
    let group = match groups.get(id).map(|group| &group.kind) {
        Some(Kind::Consumer(group)) => group,
        Some(_) => return not_found(format!("Group {id} is not a consumer group.")),
        None => return not_found(format!("Group {id} not found.")),
    };
    let member = match request.instance_id.as_deref() {
        None => group.known_member(&request.member_id)?,
        Some(instance) => group.current_member(&request.member_id, instance)?,
    };
    if request.member_epoch == epoch::LEAVE_STATIC && request.instance_id.is_some() {
        ctx.record(records::assigned(&group.id, &left_temporarily(member)));
    } else {
        group.fence(&[member], ctx);
    }
    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(request.member_id.clone()),
        member_epoch: request.member_epoch,
        ..Default::default()
    })
}

/// The state of a static member that left temporarily. Its assignment is kept for its instance id.
fn left_temporarily(member: &Member) -> Member {
    Member {
        epoch: epoch::LEAVE_STATIC,
        assigned: Rc::new(member.assigned.with_epochs_reset()),
        revoking: Rc::new(OwnedPartitions::default()),
        ..member.clone()
    }
}

impl ConsumerGroup {
    pub(super) fn known_member(&self, id: &str) -> Result<&Member, MemberError> {
        self.members.get(id).ok_or_else(|| unknown_member(&self.id, id))
    }

    /// Removes members. If only classic members remain, the group is downgraded.
    pub(super) fn fence(&self, removed: &[&Member], ctx: &mut DecisionContext<'_>) {
        if removed.is_empty() {
            return;
        }
        if self.can_downgrade_without(removed, ctx.settings) {
            self.downgrade(removed, None, true, ctx);
            return;
        }
        for member in removed {
            ctx.records.extend(records::member_removal(&self.id, &member.id));
        }
        let patterns = self.patterns_used_only_by(removed);
        ctx.records.extend(patterns.iter().map(|pattern| records::pattern_tombstone(&self.id, pattern)));
        let topics = self.topics_without_members(removed, &patterns);
        let hash = ctx.transient.metadata_hash(topics.into_iter(), ctx.image);
        ctx.record(records::epoch(&self.id, self.epoch + 1, hash));
        if removed.len() == self.members.len() {
            // Kafka: an empty group gets an empty target. Timestamp 0 spares the next member the assignment
            // interval.
            ctx.record(records::target_epoch(&self.id, self.epoch + 1, 0));
        }
        for member in removed {
            ctx.transient.forget(&self.id, &member.id);
        }
    }

    fn patterns_used_only_by<'a>(&self, removed: &[&'a Member]) -> Vec<&'a str> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for pattern in removed.iter().filter_map(|member| member.pattern()) {
            *counts.entry(pattern).or_default() += 1;
        }
        counts.retain(|pattern, count| self.patterns.get(*pattern) == Some(count));
        counts.into_keys().collect()
    }

    /// Handles a member's timer that was scheduled for `at`.
    pub(in crate::groups) fn on_timer(
        &self,
        member: &Name,
        wait: Wait,
        at: Uptime,
        ctx: &mut DecisionContext<'_>,
    ) {
        let Some(epoch) = ctx.transient.fire((&self.id, member), wait, (at, ctx.now), ctx.timers) else {
            return;
        };
        match self.members.get(member) {
            // The member's epoch has advanced since the revocation started.
            Some(member) if wait == Wait::Revoke && member.epoch != epoch => (),
            Some(member) => self.fence(&[member], ctx),
            None => ctx.transient.forget(&self.id, member),
        }
    }

    /// Starts the timers of the restored members, which may still be alive, once the log is loaded.
    pub(in crate::groups) fn loaded(&self, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(ctx.settings.consumer_times(&self.id, ctx.image).session_timeout_ms);
        for member in self.members.values() {
            ctx.transient.set((&self.id, &member.id), Wait::Session, due, ctx.timers);
            if member.state == super::member::State::UnrevokedPartitions {
                self.start_revocation_timer(member, ctx);
            }
        }
    }
}
