//! ConsumerGroupHeartbeat (KIP-848): a member joins, updates its subscription, reports its partitions, or
//! keeps its session alive.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions as Assigned};
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerGroupMemberMetadataValue,
};

use super::member::{Member, State, epoch};
use super::patterns::Change;
use super::reconcile::{Step, UnknownState};
use super::{ConsumerGroup, MemberError, conversion, leave, records, request};
use crate::groups::context::DecisionContext;
use crate::groups::group::{Group, Kind};
use crate::groups::member_error::{fenced_instance, unknown_instance, unknown_member, unreleased_instance};
use crate::groups::name::Name;
use crate::groups::timers::Wait;
use crate::groups::transient::may_have_missed;
use crate::groups::{Client, IncomingRequest};

pub(in crate::groups) fn decide(
    groups: &mut BTreeMap<Name, Group>,
    incoming: &IncomingRequest<ConsumerGroupHeartbeatRequest>,
    ctx: &mut DecisionContext<'_>,
) -> ConsumerGroupHeartbeatResponse {
    let before = ctx.records.len();
    let request = &incoming.request;
    let decided =
        request::check(request, incoming.version, ctx.settings).and_then(|()| match request.member_epoch {
            epoch::LEAVE | epoch::LEAVE_STATIC => leave::leave(groups, request, ctx),
            epoch => heartbeat_or_create_group(groups, incoming, epoch == epoch::JOIN, ctx),
        });
    decided.unwrap_or_else(|rejection| {
        ctx.records.truncate(before);
        ConsumerGroupHeartbeatResponse {
            error_code: rejection.error.0,
            error_message: Some(rejection.text),
            ..Default::default()
        }
    })
}

fn heartbeat_or_create_group(
    groups: &mut BTreeMap<Name, Group>,
    incoming: &IncomingRequest<ConsumerGroupHeartbeatRequest>,
    joins: bool,
    ctx: &mut DecisionContext<'_>,
) -> Result<ConsumerGroupHeartbeatResponse, MemberError> {
    let id = &*incoming.request.group_id;
    let not_found = |text: String| Err(MemberError::new(ErrorCode::GROUP_ID_NOT_FOUND, text));
    let new_group = match groups.get_mut(id) {
        Some(Group { kind: Kind::Consumer(group), .. }) => return handle_heartbeat(group, incoming, ctx),
        None if !joins => return not_found(format!("Consumer group {id} not found.")),
        None => ConsumerGroup::new(&id.into()),
        Some(Group { kind: Kind::Classic(group), .. }) if joins => {
            if group.is_empty() {
                ctx.record(group.tombstone());
                ConsumerGroup::new(&id.into())
            } else {
                conversion::upgrade(group, &id.into(), ctx)?
            }
        }
        Some(_) => return not_found(format!("Group {id} is not a consumer group.")),
    };
    handle_heartbeat(&new_group, incoming, ctx)
}

fn handle_heartbeat(
    group: &ConsumerGroup,
    incoming: &IncomingRequest<ConsumerGroupHeartbeatRequest>,
    ctx: &mut DecisionContext<'_>,
) -> Result<ConsumerGroupHeartbeatResponse, MemberError> {
    let request = &incoming.request;
    group.check_capacity(&request.member_id, ctx)?;
    let id = match &*request.member_id {
        "" => incoming.fresh_id.to_string(),
        id => id.to_owned(),
    };
    let owns = request.topic_partitions.as_deref();
    let joins = request.member_epoch == epoch::JOIN;
    let old = match request.instance_id.as_deref() {
        None => group.dynamic_member(&id, joins)?,
        Some(instance) => group.static_member(&id, instance, joins, false, ctx)?,
    };
    check_epoch(&old, request.member_epoch, owns)?;
    let metadata = updated_metadata(request, &incoming.client, &old);
    let mut member = Member { metadata, ..old.clone().into_owned() };
    let has_other_topics = group.record_metadata(&old, &member, ctx);
    let pattern = group.change_pattern((&old, &member), &incoming.client, ctx)?;
    let has_subscription_changed = has_other_topics || pattern != Change::None;
    let has_other_assignor = old.metadata.server_assignor != member.metadata.server_assignor;
    let is_new_epoch = has_other_topics || has_other_assignor || pattern == Change::Resolved;
    let group_epoch = group.next_epoch(is_new_epoch, (&old, &member), ctx);
    let (target_epoch, target) = group.next_target(group_epoch, &member, ctx);
    let goal = Goal { target_epoch, target: &target, has_subscription_changed, owns };
    member = group.reconcile(member, &goal, ctx)?;
    let times = ctx.settings.consumer_times(&group.id, ctx.image);
    let due = ctx.after(times.session_timeout_ms);
    ctx.transient.set((&group.id, &member.id), Wait::Session, due, ctx.timers);
    let last_heartbeat = ctx.transient.record_heartbeat(&group.id, &member.id, ctx.wall);
    let includes_assignment = joins
        || is_full(request)
        || old.assigned != member.assigned
        || may_have_missed(last_heartbeat, times.heartbeat_interval_ms, ctx.wall);
    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(member.id.as_ref().to_owned()),
        member_epoch: member.epoch,
        heartbeat_interval_ms: times.heartbeat_interval_ms,
        assignment: includes_assignment.then(|| assignment(&member)),
        ..Default::default()
    })
}

/// Whether the request has all fields set, which means that the sender lost its state or a response.
fn is_full(request: &ConsumerGroupHeartbeatRequest) -> bool {
    let is_subscribed = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    request.rebalance_timeout_ms != -1 && is_subscribed && request.topic_partitions.is_some()
}

fn assignment(member: &Member) -> Assignment {
    let topic = |(topic_id, partitions)| Assigned { topic_id, partitions };
    Assignment { topic_partitions: member.assigned.topics().map(topic).collect() }
}

/// Merges the request into the member's metadata; omitted fields keep their values. Returns the same `Rc` if
/// nothing changed.
fn updated_metadata(
    request: &ConsumerGroupHeartbeatRequest,
    client: &Client,
    old: &Member,
) -> Rc<ConsumerGroupMemberMetadataValue> {
    let was = &*old.metadata;
    let stays = |new: &Option<String>, old: &Option<String>| new.is_none() || new == old;
    let topics = request.subscribed_topic_names.as_ref().map(|names| {
        let mut names = names.clone();
        names.sort_unstable();
        names.dedup();
        names
    });
    let is_same = stays(&request.instance_id, &was.instance_id)
        && stays(&request.rack_id, &was.rack_id)
        && stays(&request.subscribed_topic_regex, &was.subscribed_topic_regex)
        && stays(&request.server_assignor, &was.server_assignor)
        && [-1, was.rebalance_timeout_ms].contains(&request.rebalance_timeout_ms)
        && topics.as_ref().is_none_or(|topics| *topics == was.subscribed_topic_names)
        && (&client.id, &client.host) == (&was.client_id, &was.client_host)
        && was.classic_member_metadata.is_none();
    if is_same {
        return old.metadata.clone();
    }
    let or_was = |new: &Option<String>, old: &Option<String>| new.as_ref().or(old.as_ref()).cloned();
    Rc::new(ConsumerGroupMemberMetadataValue {
        instance_id: or_was(&request.instance_id, &was.instance_id),
        rack_id: or_was(&request.rack_id, &was.rack_id),
        client_id: client.id.clone(),
        client_host: client.host.clone(),
        subscribed_topic_names: topics.unwrap_or_else(|| was.subscribed_topic_names.clone()),
        subscribed_topic_regex: or_was(&request.subscribed_topic_regex, &was.subscribed_topic_regex),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => was.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        server_assignor: or_was(&request.server_assignor, &was.server_assignor),
        classic_member_metadata: None,
    })
}

fn check_epoch(member: &Member, received: i32, owns: Option<&[TopicPartitions]>) -> Result<(), MemberError> {
    let known = member.epoch;
    let fenced = |compared: &str| {
        let text = format!(
            "The consumer group member has a {compared} member epoch ({received}) than the one known by the group \
             coordinator ({known}). The member must abandon all its partitions and rejoin."
        );
        Err(MemberError::new(ErrorCode::FENCED_MEMBER_EPOCH, text))
    };
    // The member may have missed the response with its new epoch. It then owns only partitions that are still
    // assigned to it.
    let has_missed_one = || {
        let has_only_its_own = |owns: &[TopicPartitions]| {
            owns.iter().all(|topic| {
                let is_known = member.assigned.has_topic(topic.topic_id);
                is_known && topic.partitions.iter().all(|it| member.assigned.contains(topic.topic_id, *it))
            })
        };
        received == member.previous_epoch && owns.is_some_and(has_only_its_own)
    };
    match received {
        epoch::JOIN => Ok(()),
        received if received > known => fenced("greater"),
        received if received < known && !has_missed_one() => fenced("smaller"),
        _ => Ok(()),
    }
}

/// The inputs for reconciling a member with its target assignment.
pub(super) struct Goal<'a> {
    pub(super) target_epoch: i32,
    pub(super) target: &'a crate::groups::assignment::Assignment,
    pub(super) has_subscription_changed: bool,
    pub(super) owns: Option<&'a [TopicPartitions]>,
}

impl ConsumerGroup {
    pub(super) fn check_capacity(&self, member: &str, ctx: &DecisionContext<'_>) -> Result<(), MemberError> {
        let max = ctx.settings.consumer_max_size;
        let is_full = i32::try_from(self.members.len()).is_ok_and(|members| members >= max);
        if is_full && !self.members.contains_key(member) {
            let text = format!("The consumer group has reached its maximum capacity of {max} members.");
            return Err(MemberError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, text));
        }
        Ok(())
    }

    pub(super) fn dynamic_member(&self, id: &str, joins: bool) -> Result<Cow<'_, Member>, MemberError> {
        match self.members.get(id) {
            Some(member) => Ok(Cow::Borrowed(member)),
            None if joins => Ok(Cow::Owned(Member::new(id.into()))),
            None => Err(unknown_member(&self.id, id)),
        }
    }

    /// Returns the member for an instance id. A joining member replaces the one that left it.
    pub(super) fn static_member(
        &self,
        id: &str,
        instance: &str,
        joins: bool,
        is_classic: bool,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<Cow<'_, Member>, MemberError> {
        let current = self.instance(instance);
        if !joins {
            return self.current_member(id, instance).map(Cow::Borrowed);
        }
        let Some(current) = current else {
            return self.dynamic_member(id, true);
        };
        if !is_classic && !current.is_classic() && current.epoch != epoch::LEAVE_STATIC {
            return Err(unreleased_instance(id, instance, &current.id));
        }
        let member =
            Member { id: id.into(), epoch: epoch::JOIN, previous_epoch: epoch::JOIN, ..current.clone() };
        ctx.records.extend(records::member_removal(&self.id, &current.id));
        ctx.record(records::member(&self.id, &member));
        let target = self.target.members.get(&current.id).cloned().unwrap_or_default();
        ctx.record(records::target(&self.id, &member.id, &target));
        ctx.record(records::assigned(&self.id, &member));
        Ok(Cow::Owned(member))
    }

    /// Returns the member for an instance id, if it has this member id.
    pub(super) fn current_member(&self, id: &str, instance: &str) -> Result<&Member, MemberError> {
        let Some(current) = self.instance(instance) else {
            return Err(unknown_instance(instance));
        };
        if *current.id != *id {
            return Err(fenced_instance(id, instance, &current.id));
        }
        Ok(current)
    }

    /// Writes the member's record if its metadata changed. Returns true if its subscribed topic names
    /// changed.
    pub(super) fn record_metadata(&self, old: &Member, new: &Member, ctx: &mut DecisionContext<'_>) -> bool {
        if old.metadata != new.metadata {
            ctx.record(records::member(&self.id, new));
        }
        old.topics() != new.topics()
    }

    /// Moves the member one step towards its target assignment.
    pub(super) fn reconcile(
        &self,
        member: Member,
        goal: &Goal<'_>,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<Member, MemberError> {
        if !goal.has_subscription_changed && member.is_reconciled_to(goal.target_epoch) {
            return Ok(member);
        }
        let subscribed = self.subscribed_topics(&member, &ctx.image.topics);
        let step = Step {
            target_epoch: goal.target_epoch,
            target: goal.target,
            subscribed: &subscribed,
            has_subscription_changed: goal.has_subscription_changed,
            owns: goal.owns,
            is_owned: &|topic, partition| self.is_owned(topic, partition),
        };
        let moved = step.of(&member).map_err(|UnknownState| {
            let text = "The consumer group member is in a unknown state. The member must abandon all its partitions and \
                        rejoin.";
            MemberError::new(ErrorCode::FENCED_MEMBER_EPOCH, text)
        })?;
        if moved == member {
            return Ok(member);
        }
        ctx.record(records::assigned(&self.id, &moved));
        if moved.is_classic() {
            return Ok(moved);
        }
        if moved.state == State::UnrevokedPartitions {
            self.start_revocation_timer(&moved, ctx);
        } else {
            ctx.transient.stop(&self.id, &moved.id, Wait::Revoke);
        }
        Ok(moved)
    }

    pub(super) fn start_revocation_timer(&self, member: &Member, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(member.metadata.rebalance_timeout_ms);
        ctx.transient.set_revoke_epoch(&self.id, &member.id, member.epoch);
        ctx.transient.set((&self.id, &member.id), Wait::Revoke, due, ctx.timers);
    }
}
