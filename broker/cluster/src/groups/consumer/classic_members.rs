//! Classic-protocol members of a consumer group. Their generation is the member epoch. Whenever they must
//! revoke or receive partitions, they get REBALANCE_IN_PROGRESS and rejoin.

use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::{
    ConsumerGroupMemberMetadataValue, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

use super::conversion::encode_classic_assignment;
use super::heartbeat::Goal;
use super::member::{Member, State};
use super::patterns::Change;
use super::{ConsumerGroup, MemberError};
use crate::groups::IncomingRequest;
use crate::groups::classic::join::rebalance_timeout_ms;
use crate::groups::consumer_protocol::{PROTOCOL_TYPE, parse_subscription, version_of};
use crate::groups::context::DecisionContext;
use crate::groups::settings::MigrationPolicy;
use crate::groups::timers::Wait;
use crate::metadata::Topics;

impl ConsumerGroup {
    pub(in crate::groups) fn join(
        &self,
        incoming: &IncomingRequest<JoinGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) -> JoinGroupResponse {
        let before = ctx.records.len();
        self.try_join(incoming, ctx).unwrap_or_else(|rejection| {
            ctx.records.truncate(before);
            JoinGroupResponse { error_code: rejection.error.0, ..Default::default() }
        })
    }

    fn try_join(
        &self,
        incoming: &IncomingRequest<JoinGroupRequest>,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<JoinGroupResponse, MemberError> {
        let request = &incoming.request;
        if ctx.settings.consumer_migration_policy == MigrationPolicy::Disabled {
            return Err(MemberError::new(
                ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
                "the group migration is disabled",
            ));
        }
        let is_unknown = request.member_id.is_empty();
        let id = if is_unknown { incoming.fresh_id.to_string() } else { request.member_id.clone() };
        self.check_capacity(&id, ctx)?;
        self.check_protocols(request)?;
        let instance = request.group_instance_id.as_deref();
        if is_unknown && instance.is_none() && incoming.version >= FIRST_VERSION_WITH_KNOWN_IDS {
            let error_code = ErrorCode::MEMBER_ID_REQUIRED.0;
            return Ok(JoinGroupResponse { error_code, member_id: id, ..Default::default() });
        }
        let subscription = subscription(request)?;
        let old = match instance {
            None => self.dynamic_member(&id, true)?,
            Some(instance) => self.static_member(&id, instance, is_unknown, true, ctx)?,
        };
        let replaced = instance.and_then(|instance| self.instance(instance));
        let downgrades = replaced.is_some_and(|it| self.can_downgrade_replacing(it, ctx.settings));
        let metadata = member_metadata(incoming, &subscription, &old);
        let mut member = Member { metadata: metadata.into(), ..old.clone().into_owned() };
        let has_other_topics = self.record_metadata(&old, &member, ctx);
        let is_new =
            has_other_topics | (self.change_pattern((&old, &member), &incoming.client, ctx)? != Change::None);
        let epoch = self.next_epoch(is_new, (&old, &member), ctx);
        let owns = owned(&subscription, &ctx.image.topics);
        let goal = |target_epoch, target| Goal {
            target_epoch,
            target,
            has_subscription_changed: is_new,
            owns: Some(&owns),
        };
        if downgrades {
            let rebalance = self.target.epoch < epoch;
            if !rebalance {
                let nothing = Default::default();
                let target = self.target_of(&member).unwrap_or(&nothing);
                member = self.reconcile(member, &goal(self.target.epoch, target), ctx)?;
            }
            self.downgrade(&[], Some(&member), rebalance, ctx);
        } else {
            let (target_epoch, target) = self.next_target(epoch, &member, ctx);
            member = self.reconcile(member, &goal(target_epoch, &target), ctx)?;
            self.start_join_timers(&member, request.session_timeout_ms, ctx);
        }
        Ok(JoinGroupResponse {
            generation_id: member.epoch,
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(first_protocol(&member).to_owned()),
            member_id: member.id.as_ref().to_owned(),
            ..Default::default()
        })
    }

    fn start_join_timers(&self, member: &Member, session_timeout_ms: i32, ctx: &mut DecisionContext<'_>) {
        ctx.transient.stop(&self.id, &member.id, Wait::Join);
        let waits = [(Wait::Session, session_timeout_ms), (Wait::Sync, member.metadata.rebalance_timeout_ms)];
        for (wait, timeout_ms) in waits {
            let due = ctx.after(timeout_ms);
            ctx.transient.set((&self.id, &member.id), wait, due, ctx.timers);
        }
    }

    /// The joining member must have a protocol in common with all other classic members.
    fn check_protocols(&self, request: &JoinGroupRequest) -> Result<(), MemberError> {
        let mut others = self.members.values().filter(|member| member.is_classic());
        let is_common =
            |name: &str| others.clone().all(|other| other.protocols().iter().any(|it| it.name == name));
        let fits = request.protocols.iter().any(|protocol| is_common(&protocol.name));
        let is_empty = others.next().is_none() && request.protocols.is_empty();
        if request.protocol_type == PROTOCOL_TYPE && fits && !is_empty {
            return Ok(());
        }
        let text = format!("Member {}'s protocols are not supported.", request.member_id);
        Err(MemberError::new(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, text))
    }

    pub(in crate::groups) fn sync(
        &self,
        request: &SyncGroupRequest,
        ctx: &mut DecisionContext<'_>,
    ) -> SyncGroupResponse {
        self.try_sync(request, ctx)
            .unwrap_or_else(|error| SyncGroupResponse { error_code: error.0, ..Default::default() })
    }

    fn try_sync(
        &self,
        request: &SyncGroupRequest,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let member = self.classic_member(&request.member_id, request.group_instance_id.as_deref())?;
        if member.epoch != request.generation_id {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        let is_other = |requested: &Option<String>, known: &str| {
            requested.as_deref().is_some_and(|requested| requested != known)
        };
        if is_other(&request.protocol_type, PROTOCOL_TYPE)
            || is_other(&request.protocol_name, first_protocol(member))
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if self.target.epoch > member.epoch && member.state != State::UnrevokedPartitions {
            self.expect_join(member, ctx);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        ctx.transient.stop(&self.id, &member.id, Wait::Sync);
        self.renew_session(member, ctx);
        let version = member.protocols().first().and_then(|it| version_of(&it.metadata).ok());
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: encode_classic_assignment(
                member.assigned.topics(),
                version.unwrap_or_default(),
                &ctx.image.topics,
            ),
            ..Default::default()
        })
    }

    pub(in crate::groups) fn heartbeat(
        &self,
        request: &HeartbeatRequest,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        let member = self.classic_member(&request.member_id, request.group_instance_id.as_deref())?;
        if member.epoch != request.generation_id {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        self.renew_session(member, ctx);
        if self.must_rejoin(member) {
            self.expect_join(member, ctx);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    fn must_rejoin(&self, member: &Member) -> bool {
        member.epoch < self.target.epoch
            || match member.state {
                State::UnrevokedPartitions => true,
                State::UnreleasedPartitions => !self.has_unreleased_partitions(member),
                State::Stable | State::Unknown => false,
            }
    }

    /// Whether a partition of the member's target is still owned by another member.
    fn has_unreleased_partitions(&self, member: &Member) -> bool {
        let target = self.target.members.get(&member.id).into_iter().flat_map(|target| target.iter());
        target.into_iter().any(|(topic, partitions)| {
            partitions.iter().any(|&it| !member.assigned.contains(topic, it) && self.is_owned(topic, it))
        })
    }

    /// Returns one result per leaving member.
    pub(in crate::groups) fn leave(
        &self,
        leaving: &[MemberIdentity],
        ctx: &mut DecisionContext<'_>,
    ) -> Vec<Result<(), ErrorCode>> {
        let mut removed: Vec<&Member> = Vec::new();
        let mut left = Vec::with_capacity(leaving.len());
        for identity in leaving {
            let found = match identity.group_instance_id.as_deref() {
                None => self.known_member(&identity.member_id),
                // An admin client knows only the instance id.
                Some(instance) if identity.member_id.is_empty() => {
                    self.instance(instance).ok_or_else(|| MemberError::new(ErrorCode::UNKNOWN_MEMBER_ID, ""))
                }
                Some(instance) => self.current_member(&identity.member_id, instance),
            };
            removed.extend(
                found
                    .iter()
                    .filter(|member| removed.iter().all(|it| it.id != member.id))
                    .copied()
                    .collect::<Vec<_>>(),
            );
            left.push(found.map(|_| ()).map_err(|rejection| rejection.error));
        }
        self.fence(&removed, ctx);
        left
    }

    fn classic_member(&self, id: &str, instance: Option<&str>) -> Result<&Member, ErrorCode> {
        let member = match instance {
            None => self.known_member(id),
            Some(instance) => self.current_member(id, instance),
        };
        let member = member.map_err(|rejection| rejection.error)?;
        if member.is_classic() { Ok(member) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) }
    }

    fn renew_session(&self, member: &Member, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(member.session_timeout_ms().unwrap_or_default());
        ctx.transient.set((&self.id, &member.id), Wait::Session, due, ctx.timers);
    }

    fn expect_join(&self, member: &Member, ctx: &mut DecisionContext<'_>) {
        let due = ctx.after(member.metadata.rebalance_timeout_ms);
        ctx.transient.set_if_absent((&self.id, &member.id), Wait::Join, due, ctx.timers);
    }
}

const FIRST_VERSION_WITH_KNOWN_IDS: i16 = 4;

fn first_protocol(member: &Member) -> &str {
    member.protocols().first().map_or("", |protocol| &protocol.name)
}

fn subscription(request: &JoinGroupRequest) -> Result<ConsumerProtocolSubscription, MemberError> {
    let first = request.protocols.first().map(|protocol| parse_subscription(&protocol.metadata));
    // Kafka sends no response at all in this case.
    first.and_then(Result::ok).ok_or_else(|| {
        MemberError::new(
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
            "the embedded consumer protocol is malformed",
        )
    })
}

fn member_metadata(
    incoming: &IncomingRequest<JoinGroupRequest>,
    subscription: &ConsumerProtocolSubscription,
    old: &Member,
) -> ConsumerGroupMemberMetadataValue {
    let (request, client) = (&incoming.request, &incoming.client);
    let was = &*old.metadata;
    let mut names = subscription.topics.clone();
    names.sort_unstable();
    names.dedup();
    let protocol = |it: &protocol::messages::join_group_request::JoinGroupRequestProtocol| ClassicProtocol {
        name: it.name.clone(),
        metadata: it.metadata.clone(),
    };
    ConsumerGroupMemberMetadataValue {
        instance_id: request.group_instance_id.clone().or_else(|| was.instance_id.clone()),
        rack_id: subscription.rack_id.clone().filter(|it| !it.is_empty()).or_else(|| was.rack_id.clone()),
        client_id: client.id.clone(),
        client_host: client.host.clone(),
        subscribed_topic_names: names,
        subscribed_topic_regex: Some(String::new()),
        rebalance_timeout_ms: match rebalance_timeout_ms(incoming) {
            -1 => was.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        server_assignor: was.server_assignor.clone(),
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: request.session_timeout_ms,
            supported_protocols: request.protocols.iter().map(protocol).collect(),
        }),
    }
}

/// The partitions that the member reports owning, without unknown topics.
fn owned(subscription: &ConsumerProtocolSubscription, topics: &Topics) -> Vec<TopicPartitions> {
    let known = subscription.owned_partitions.iter().filter_map(|it| {
        let topic_id = topics.by_name(&it.topic)?.id;
        Some(TopicPartitions { topic_id, partitions: it.partitions.clone() })
    });
    known.collect()
}
