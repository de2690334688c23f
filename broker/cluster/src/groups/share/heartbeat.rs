//! ShareGroupHeartbeat: a member joins, changes its subscription, keeps its session alive, or leaves.

use std::borrow::Cow;

use protocol::error_code::ErrorCode;
use protocol::messages::share_group_heartbeat_response::{Assignment as Assigned, TopicPartitions};
use protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, ShareGroupMemberMetadataValue,
};

use super::target::Subscription;
use super::{Member, ShareGroup, records};
use crate::group_settings::ShareGroupConfig;
use crate::groups::IncomingRequest;
use crate::groups::assignment::Assignment;
use crate::groups::context::DecisionContext;
use crate::groups::limits::{GROUP_BYTES_MAX, fits_in_one_batch};
use crate::groups::member_epoch;
use crate::groups::member_error::{MemberError, invalid, not_blank, unknown_member};
use crate::groups::name::Name;
use crate::groups::string_limits::all_fit;
use crate::groups::timers::Wait;
use crate::machine::Uptime;

type Heartbeat = IncomingRequest<ShareGroupHeartbeatRequest>;

/// The validation that does not depend on the group's state.
pub(super) fn check_request(Heartbeat { request, client, .. }: &Heartbeat) -> Result<(), MemberError> {
    not_blank(Some(&request.member_id), "MemberId can't be empty.")?;
    not_blank(Some(&request.group_id), "GroupId can't be empty.")?;
    not_blank(request.rack_id.as_deref(), "RackId can't be empty.")?;
    let topics = request.subscribed_topic_names.as_deref().unwrap_or_default();
    let fits = all_fit([&request.group_id, &request.member_id, &client.id, &client.host])
        && all_fit(topics.iter().chain(&request.rack_id))
        && topics.iter().map(String::len).sum::<usize>() <= GROUP_BYTES_MAX;
    match request.member_epoch {
        member_epoch::JOIN if topics.is_empty() => {
            Err(invalid("SubscribedTopicNames must be set in first request."))
        }
        epoch if epoch < member_epoch::LEAVE => Err(invalid("MemberEpoch is invalid.")),
        _ if !fits => Err(invalid("The member's ids or subscription are too long to be stored.")),
        _ => Ok(()),
    }
}

impl ShareGroup {
    pub(super) fn heartbeat(
        &self,
        incoming: &Heartbeat,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<ShareGroupHeartbeatResponse, MemberError> {
        let (request, new_member) = (&incoming.request, Member::default());
        let id = Name::from(&*request.member_id);
        let member = self.admit(request, ctx)?.unwrap_or(&new_member);
        let metadata = updated_metadata(incoming, &member.metadata);
        if metadata != member.metadata {
            ctx.record(records::member(&self.id, &id, metadata.clone()));
        }
        let topics = &metadata.subscribed_topic_names;
        let subscription =
            Subscription { member: &id, topics, is_new: *topics != member.metadata.subscribed_topic_names };
        let config = ShareGroupConfig::of(ctx.defaults, ctx.image, &self.id);
        let group_epoch = self.next_epoch(subscription, ctx);
        let (epoch, target) = self.next_target(group_epoch, subscription, config.assignment_interval_ms, ctx);
        let assigned = self.reconcile(member, subscription, (epoch, &target), ctx);
        let due = ctx.after(config.session_timeout_ms);
        ctx.transient.set((&self.id, &id), Wait::Session, due, ctx.timers);
        // A member that sends its previous epoch has missed the response with its assignment.
        let includes_assignment = request.subscribed_topic_names.is_some()
            || request.member_epoch != member.epoch
            || *assigned != member.assigned;
        let topics =
            assigned.iter().map(|(topic_id, it)| TopicPartitions { topic_id, partitions: it.to_vec() });
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: epoch,
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            assignment: includes_assignment.then(|| Assigned { topic_partitions: topics.collect() }),
            ..Default::default()
        })
    }

    /// Returns the member that sent the request, or `None` for a new one.
    fn admit(
        &self,
        request: &ShareGroupHeartbeatRequest,
        ctx: &DecisionContext<'_>,
    ) -> Result<Option<&Member>, MemberError> {
        let (id, received) = (&*request.member_id, request.member_epoch);
        let Some(member) = self.members.get(id) else {
            // Kafka reports a full group first, which is fatal to a member that only has to rejoin.
            if received != member_epoch::JOIN {
                return Err(unknown_member(&self.id, id));
            }
            return self.check_capacity(id, ctx).map(|()| None);
        };
        if [member_epoch::JOIN, member.epoch, member.previous_epoch].contains(&received) {
            return Ok(Some(member));
        }
        let (compared, detail) = match received > member.epoch {
            true => ("greater", String::new()),
            false => (
                "smaller",
                format!(", and it does not match the previous member epoch ({})", member.previous_epoch),
            ),
        };
        let text = format!(
            "The share group member has a {compared} member epoch ({received}) than the one known by the group \
             coordinator ({}){detail}. The member must abandon all its partitions and rejoin.",
            member.epoch
        );
        Err(MemberError::new(ErrorCode::FENCED_MEMBER_EPOCH, text))
    }

    fn check_capacity(&self, member: &str, ctx: &DecisionContext<'_>) -> Result<(), MemberError> {
        let (size, max) = (self.members.len(), usize::try_from(ctx.defaults.share_max_size).unwrap_or(0));
        // A new target assignment can have a record for every member.
        if size < max && fits_in_one_batch(size + 1, self.id.len() + member.len()) {
            return Ok(());
        }
        let text = format!("The share group has reached its maximum capacity of {} members.", size.min(max));
        Err(MemberError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, text))
    }

    /// Moves the member to its target assignment, and returns what is now assigned to it.
    fn reconcile<'a>(
        &self,
        member: &'a Member,
        subscription: Subscription<'_>,
        (epoch, target): (i32, &Assignment),
        ctx: &mut DecisionContext<'_>,
    ) -> Cow<'a, Assignment> {
        if member.epoch == epoch && !subscription.is_new {
            return Cow::Borrowed(&member.assigned);
        }
        // The target may predate the subscription.
        let subscribed = target
            .iter()
            .filter(|(id, _)| ctx.image.topics.by_id(*id).is_some_and(|it| subscription.contains(&it.name)));
        let assigned: Assignment = subscribed.map(|(id, partitions)| (id, partitions.to_vec())).collect();
        if member.epoch != epoch || assigned != member.assigned {
            let previous_epoch = if member.epoch == epoch { member.previous_epoch } else { member.epoch };
            ctx.record(records::assigned(&self.id, subscription.member, (previous_epoch, epoch), &assigned));
        }
        Cow::Owned(assigned)
    }

    pub(super) fn leave(
        &self,
        member: &str,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<ShareGroupHeartbeatResponse, MemberError> {
        if !self.members.contains_key(member) {
            return Err(unknown_member(&self.id, member));
        }
        self.fence(member, ctx);
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(member.to_owned()),
            member_epoch: member_epoch::LEAVE,
            ..Default::default()
        })
    }

    /// Handles a member's session timer that was scheduled for `at`.
    pub(in crate::groups) fn on_session_timer(
        &self,
        member: &Name,
        at: Uptime,
        ctx: &mut DecisionContext<'_>,
    ) {
        let fired = ctx.transient.fire((&self.id, member), Wait::Session, (at, ctx.now), ctx.timers);
        if fired.is_some() && self.members.contains_key(member) {
            self.fence(member, ctx);
        }
    }

    fn fence(&self, member: &str, ctx: &mut DecisionContext<'_>) {
        ctx.record_all(records::member_removal(&self.id, member));
        let topics = self.subscribed_topics(Subscription { member, topics: &[], is_new: true });
        let hash = ctx.transient.metadata_hash(topics.into_iter(), ctx.image);
        ctx.record(records::epoch(&self.id, self.epoch + 1, hash));
        if self.members.len() == 1 {
            // Timestamp 0 spares the next member the assignment interval.
            ctx.record(records::target_epoch(&self.id, self.epoch + 1, 0));
        }
        ctx.transient.forget(&self.id, member);
    }

    /// Starts the sessions of the restored members once the log is loaded.
    pub(in crate::groups) fn loaded(&self, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(ShareGroupConfig::of(ctx.defaults, ctx.image, &self.id).session_timeout_ms);
        for member in self.members.keys() {
            ctx.transient.set((&self.id, member), Wait::Session, due, ctx.timers);
        }
    }
}

/// Merges the request into the member's metadata; omitted fields keep their values.
fn updated_metadata(
    Heartbeat { request, client, .. }: &Heartbeat,
    old: &ShareGroupMemberMetadataValue,
) -> ShareGroupMemberMetadataValue {
    let mut topics = request.subscribed_topic_names.as_ref().unwrap_or(&old.subscribed_topic_names).clone();
    topics.sort_unstable();
    topics.dedup();
    ShareGroupMemberMetadataValue {
        rack_id: request.rack_id.as_ref().or(old.rack_id.as_ref()).cloned(),
        client_id: client.id.clone(),
        client_host: client.host.clone(),
        subscribed_topic_names: topics,
    }
}
