//! A group of the classic protocol, in which the members' leader computes the assignment.
//!
//! The log holds only the group's last settled state: a generation's assignments, or that it is empty. A
//! rebalance is not logged. Deciding therefore changes the group directly and then records the result, and
//! applying that record to the same group changes nothing.

mod commit;
mod heartbeat;
pub(super) mod join;
mod leave;
mod member;
mod rebalance;
pub(super) mod sync;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::group_metadata_value::MemberMetadata;
use protocol::messages::{ConsumerProtocolSubscription, GroupMetadataKey, GroupMetadataValue, Message};
use protocol::primitives::{DecodeError, Reader};

use super::Reply;
use super::consumer_protocol;
use super::context::DecisionContext;
use super::name::Name;
use super::offsets::Retention;
use super::record::{GroupRecord, KeyedRecord};
use super::timers::{Alarm, Timer, Timers};
use crate::machine::Uptime;
pub(super) use member::Member;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Empty,
    /// Members are joining.
    PreparingRebalance,
    /// The members have joined and wait for the leader's assignment.
    CompletingRebalance,
    Stable,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Debug)]
pub(super) struct ClassicGroup {
    id: Name,
    state: State,
    /// When the group entered this state, or -1 if the state never changed.
    state_timestamp: i64,
    generation: i32,
    protocol_type: Option<Box<str>>,
    protocol: Option<Box<str>>,
    leader: Option<Name>,
    members: BTreeMap<Name, Member>,
    /// Static members: the current member id of each instance id.
    instances: BTreeMap<Box<str>, Name>,
    /// Member ids that were issued with MEMBER_ID_REQUIRED and have not joined yet.
    pending_members: BTreeMap<Name, Alarm>,
    /// The topics that the members subscribe to, if known.
    subscribed: Option<BTreeSet<Box<str>>>,
    join_alarm: Alarm,
    /// The initial rebalance delay, during which a previously empty group waits for more members.
    initial_delay: Option<InitialDelay>,
    sync_alarm: Alarm,
}

#[derive(Clone, Copy, Debug)]
struct InitialDelay {
    waited_ms: i32,
    remaining_ms: i32,
    has_new_member: bool,
}

impl ClassicGroup {
    pub(super) fn new(id: &Name) -> Self {
        Self {
            id: id.clone(),
            state: State::Empty,
            state_timestamp: -1,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            subscribed: None,
            join_alarm: Alarm::default(),
            initial_delay: None,
            sync_alarm: Alarm::default(),
        }
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn generation(&self) -> i32 {
        self.generation
    }

    pub(super) fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    pub(super) fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    /// Whether a member id was issued and has not joined yet.
    pub(super) fn has_pending_members(&self) -> bool {
        !self.pending_members.is_empty()
    }

    pub(super) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type() == Some(consumer_protocol::PROTOCOL_TYPE)
    }

    pub(super) fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.values()
    }

    /// A consumer group whose subscriptions cannot be parsed counts as subscribed to every topic.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed.as_ref().map_or(self.uses_consumer_protocol(), |topics| topics.contains(topic))
    }

    pub(super) fn retention(&self) -> Retention {
        match self.state {
            _ if self.protocol_type.is_none() => Retention::SinceCommit,
            State::Empty if self.state_timestamp < 0 => Retention::SinceCommit,
            State::Empty => Retention::Since(self.state_timestamp),
            State::Stable if self.uses_consumer_protocol() && self.subscribed.is_some() => {
                Retention::SinceCommit
            }
            _ => Retention::Never,
        }
    }

    /// Marks the group as newly created by a join.
    pub(super) fn mark_created(&mut self, ctx: &DecisionContext<'_>) {
        self.state_timestamp = ctx.wall.0;
    }

    fn transition(&mut self, to: State, ctx: &DecisionContext<'_>) {
        self.state = to;
        self.state_timestamp = ctx.wall.0;
    }

    /// Whether the state can be represented in the log, which is not the case during a rebalance.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self.state, State::Empty | State::Stable)
    }

    /// The record of the group's current state.
    fn metadata_record(&self) -> GroupRecord {
        KeyedRecord::put(self.key(), self.to_value()).into()
    }

    /// A record that only states that the group exists, for a group that has not settled yet.
    pub(super) fn creation_record(&self) -> GroupRecord {
        let value = GroupMetadataValue { current_state_timestamp: self.state_timestamp, ..EMPTY };
        KeyedRecord::put(self.key(), value).into()
    }

    pub(super) fn tombstone(&self) -> GroupRecord {
        KeyedRecord::<_, GroupMetadataValue>::tombstone(self.key()).into()
    }

    fn key(&self) -> GroupMetadataKey {
        GroupMetadataKey { group: self.id.as_ref().to_owned() }
    }

    pub(super) fn to_value(&self) -> GroupMetadataValue {
        let member = |member: &Member| MemberMetadata {
            member_id: member.id.as_ref().to_owned(),
            group_instance_id: member.instance.as_deref().map(str::to_owned),
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: self.protocol.as_deref().map_or(Bytes::new(), |it| member.protocols.metadata(it)),
            assignment: member.assignment.clone(),
        };
        GroupMetadataValue {
            protocol_type: self.protocol_type.as_deref().unwrap_or_default().to_owned(),
            generation: self.generation,
            protocol: self.protocol.as_deref().map(str::to_owned),
            leader: self.leader.as_deref().map(str::to_owned),
            current_state_timestamp: self.state_timestamp,
            members: self.members.values().map(member).collect(),
        }
    }

    /// Applies a GroupMetadata record.
    pub(super) fn apply(&mut self, value: &GroupMetadataValue) {
        // The group's creation record is applied while its first members are already joining.
        if !self.is_settled() || self.to_value() == *value {
            return;
        }
        let pending_members = std::mem::take(&mut self.pending_members);
        *self = Self::new(&self.id);
        self.pending_members = pending_members;
        self.state = if value.members.is_empty() { State::Empty } else { State::Stable };
        self.state_timestamp = value.current_state_timestamp;
        self.generation = value.generation;
        self.protocol_type = Some(&*value.protocol_type).filter(|it| !it.is_empty()).map(Into::into);
        self.protocol = value.protocol.as_deref().map(Into::into);
        for it in &value.members {
            let member = Member::restored(it, self.protocol.as_deref().unwrap_or_default());
            self.add(member);
        }
        self.leader = value.leader.as_deref().map(Into::into).or(self.leader.take());
        self.subscribed = self.subscriptions();
    }

    /// Starts the sessions of the restored members, which may still be alive, once the log is loaded.
    pub(super) fn loaded(&mut self, ctx: &mut DecisionContext<'_>) {
        let ids: Vec<Name> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(id, ctx);
        }
        // The size limit was lowered. Rebalance, so that all members can commit before some are rejected.
        if i32::try_from(ids.len()).map_or(true, |count| count > ctx.settings.max_size) {
            self.prepare_rebalance(ctx);
        }
    }

    /// Fails all parked JoinGroup and SyncGroup requests with `error`.
    pub(super) fn fail_parked_requests(&mut self, error: ErrorCode, ctx: &mut DecisionContext<'_>) {
        for member in self.members.values_mut() {
            if let Some(parked) = member.joining.take() {
                ctx.respond(parked.ticket, Reply::JoinGroup(join::error_response(&member.id, error)));
            }
            sync::fail_parked_sync(member, error, ctx);
        }
    }

    /// Activates a group that was downgraded from a consumer group. `rebalance` is set if partitions may need
    /// reassigning.
    pub(super) fn on_downgraded(&mut self, rebalance: bool, ctx: &mut DecisionContext<'_>) {
        self.loaded(ctx);
        if rebalance && self.state == State::Stable {
            self.prepare_rebalance(ctx);
        }
    }

    fn add(&mut self, member: Member) {
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.pending_members.remove(&member.id);
        self.members.insert(member.id.clone(), member);
    }

    /// Restarts the member's session timeout.
    fn renew_session(&mut self, id: &str, ctx: &mut DecisionContext<'_>) {
        if let Some(member) = self.members.get_mut(id) {
            Self::renew_session_of(&self.id, member, ctx);
        }
    }

    fn renew_session_of(group: &Name, member: &mut Member, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(member.session_timeout_ms);
        Self::set_session_alarm(group, &member.id, &mut member.session, due, ctx.timers);
    }

    fn set_session_alarm(group: &Name, member: &Name, alarm: &mut Alarm, due: Uptime, timers: &mut Timers) {
        alarm.set(due, timers, || Timer::Session { group: group.clone(), member: member.clone() });
    }

    /// The topics that the members subscribe to, or `None` if they cannot be determined.
    fn subscriptions(&self) -> Option<BTreeSet<Box<str>>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let mut all = BTreeSet::new();
        if self.members.is_empty() {
            return Some(all);
        }
        let protocol = self.protocol.as_deref()?;
        for member in self.members.values() {
            let topics = subscribed_topics(&member.protocols.metadata(protocol)).ok()?;
            all.extend(topics.into_iter().map(String::into_boxed_str));
        }
        Some(all)
    }
}

const EMPTY: GroupMetadataValue = GroupMetadataValue {
    protocol_type: String::new(),
    generation: 0,
    protocol: None,
    leader: None,
    current_state_timestamp: -1,
    members: Vec::new(),
};

/// Kafka: every version starts with the fields of version 0, and only those are read.
fn subscribed_topics(subscription: &[u8]) -> Result<Vec<String>, DecodeError> {
    let mut r = Reader::new(subscription);
    r.i16()?;
    Ok(ConsumerProtocolSubscription::decode(&mut r, 0)?.topics)
}
