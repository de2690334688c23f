//! Online migration between group protocols. A classic group is upgraded when the first consumer-protocol
//! member joins, and downgraded when the last one leaves.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use protocol::messages::consumer_protocol_assignment::TopicPartition;
use protocol::messages::group_metadata_value::MemberMetadata;
use protocol::messages::{
    ConsumerGroupMemberMetadataValue, ConsumerProtocolAssignment, GroupMetadataKey, GroupMetadataValue,
};
use protocol::primitives::DecodeError;

use super::member::{Member, OwnedPartitions, State};
use super::{ConsumerGroup, MemberError, records};
use crate::groups::assignment::Assignment;
use crate::groups::classic::{self, ClassicGroup};
use crate::groups::consumer_protocol::{
    PROTOCOL_TYPE, assignment_bytes, parse_assignment, parse_subscription, version_of,
};
use crate::groups::context::DecisionContext;
use crate::groups::name::Name;
use crate::groups::record::CoordinatorRecord;
use crate::groups::record::KeyedRecord;
use crate::groups::settings::GroupSettings;
use crate::groups::timers::Timer;
use crate::groups::timers::Wait;
use crate::metadata::Topics;

/// Writes the records that upgrade a classic group, and returns the consumer group that they will produce.
pub(super) fn upgrade(
    classic: &mut ClassicGroup,
    id: &Name,
    ctx: &mut DecisionContext<'_>,
) -> Result<ConsumerGroup, MemberError> {
    let cannot = |why: &str| {
        let text = format!("Cannot upgrade classic group {id} to consumer group because {why}.");
        MemberError::new(ErrorCode::GROUP_ID_NOT_FOUND, text)
    };
    if !ctx.settings.consumer_migration_policy.allows_upgrade() {
        return Err(cannot("online upgrade is disabled"));
    }
    if !classic.uses_consumer_protocol() {
        return Err(cannot("the group does not use the consumer embedded protocol"));
    }
    let max = usize::try_from(ctx.settings.consumer_max_size).unwrap_or(0);
    if classic.members().len() > max {
        return Err(cannot("the group size exceeds the consumer group maximum size"));
    }
    let members = classic.members().map(|member| member_of(classic, member, &ctx.image.topics));
    let members = members.collect::<Result<Vec<_>, _>>().map_err(|error| match error {
        UpgradeError::Malformed => cannot("the embedded consumer protocol is malformed"),
        UpgradeError::CustomAssignor => cannot(
            "an unsupported custom assignor is in use. Please refer to the documentation or switch to a default assignor \
             before re-attempting the upgrade",
        ),
    })?;
    // Parked requests would otherwise never complete.
    classic.fail_parked_requests(ErrorCode::REBALANCE_IN_PROGRESS, ctx);
    ctx.record(classic.tombstone());
    let from = ctx.records.len();
    write_records(id, classic.generation(), &members, ctx);
    let mut group = ConsumerGroup::new(id);
    for record in &ctx.records[from..] {
        if let CoordinatorRecord::Group(record) = record {
            group.apply(record);
        }
    }
    for (member, _) in &members {
        let due = ctx.after(member.session_timeout_ms().unwrap_or_default());
        ctx.transient.set((id, &member.id), Wait::Session, due, ctx.timers);
    }
    Ok(group)
}

fn write_records(
    id: &Name,
    generation: i32,
    members: &[(Member, Assignment)],
    ctx: &mut DecisionContext<'_>,
) {
    let mut topics: Vec<&str> =
        members.iter().flat_map(|(member, _)| member.topics().iter().map(String::as_str)).collect();
    topics.sort_unstable();
    topics.dedup();
    let hash = ctx.transient.metadata_hash(topics.into_iter(), ctx.image);
    ctx.records.extend(members.iter().map(|(member, _)| records::member(id, member)));
    ctx.record(records::epoch(id, generation, hash));
    ctx.records.extend(members.iter().map(|(member, target)| records::target(id, &member.id, target)));
    // Timestamp 0, so that the first new target is not delayed by the assignment interval.
    ctx.record(records::target_epoch(id, generation, 0));
    ctx.records.extend(members.iter().map(|(member, _)| records::assigned(id, member)));
}

enum UpgradeError {
    Malformed,
    /// The assignor's user data would be lost.
    CustomAssignor,
}

impl From<DecodeError> for UpgradeError {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

fn member_of(
    group: &ClassicGroup,
    classic: &classic::Member,
    topics: &Topics,
) -> Result<(Member, Assignment), UpgradeError> {
    let target = assignment_of(&classic.assignment, topics)?;
    // Without a selected protocol, use the member's preferred one.
    let first = || classic.protocols.iter().next().map_or(Default::default(), |(_, it)| it.clone());
    let subscription =
        parse_subscription(&group.protocol().map_or_else(first, |name| classic.protocols.metadata(name)))?;
    let mut names = subscription.topics;
    names.sort_unstable();
    names.dedup();
    let protocol = |(name, metadata): &(Box<str>, _)| ClassicProtocol {
        name: name.to_string(),
        metadata: bytes::Bytes::clone(metadata),
    };
    let metadata = ConsumerGroupMemberMetadataValue {
        instance_id: classic.instance.as_deref().map(str::to_owned),
        rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
        client_id: classic.client.id.clone(),
        client_host: classic.client.host.clone(),
        subscribed_topic_names: names,
        subscribed_topic_regex: Some(String::new()),
        rebalance_timeout_ms: classic.rebalance_timeout_ms,
        server_assignor: None,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().map(protocol).collect(),
        }),
    };
    let epoch = group.generation();
    let has = target.iter().flat_map(|(topic, list)| list.iter().map(move |it| (topic, *it, epoch)));
    let member = Member {
        metadata: metadata.into(),
        epoch,
        previous_epoch: epoch,
        state: State::Stable,
        assigned: has.collect::<OwnedPartitions>().into(),
        ..Member::new(classic.id.clone())
    };
    Ok((member, target))
}

fn assignment_of(bytes: &[u8], topics: &Topics) -> Result<Assignment, UpgradeError> {
    if bytes.is_empty() {
        return Ok(Assignment::default());
    }
    let assignment = parse_assignment(bytes)?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(UpgradeError::CustomAssignor);
    }
    let known = assignment.assigned_partitions.into_iter().filter_map(|it| {
        let topic = topics.by_name(&it.topic)?;
        Some((topic.id, it.partitions))
    });
    Ok(known.collect())
}

/// Encodes an assignment in the classic consumer protocol, without deleted topics.
pub(super) fn encode_classic_assignment<'a>(
    parts: impl Iterator<Item = (protocol::ids::Uuid, Vec<i32>)> + 'a,
    version: i16,
    topics: &Topics,
) -> bytes::Bytes {
    let named = parts.filter_map(|(topic, partitions)| {
        Some(TopicPartition { topic: topics.by_id(topic)?.name.to_string(), partitions })
    });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: named.collect(), user_data: None };
    assignment_bytes(&assignment, version)
}

impl ConsumerGroup {
    pub(super) fn can_downgrade_without(&self, removed: &[&Member], settings: &GroupSettings) -> bool {
        let left = self.members.len() - removed.len();
        let classic = self.classic_members - removed.iter().filter(|member| member.is_classic()).count();
        left > 0 && classic == left && allows_downgrade(left, settings)
    }

    /// Whether the group downgrades when a static classic member replaces its last consumer-protocol member.
    pub(super) fn can_downgrade_replacing(&self, replaced: &Member, settings: &GroupSettings) -> bool {
        let is_last = !replaced.is_classic() && self.classic_members == self.members.len() - 1;
        is_last && allows_downgrade(self.members.len(), settings)
    }

    /// Rewrites the group as a classic group of the remaining members. `joining` replaces the member with its
    /// instance id.
    pub(super) fn downgrade(
        &self,
        removed: &[&Member],
        joining: Option<&Member>,
        rebalance: bool,
        ctx: &mut DecisionContext<'_>,
    ) {
        let replaced = joining.and_then(|it| self.instances.get(it.instance()?));
        // The replaced member's tombstones have already been written.
        let now = |id| if Some(id) == replaced { joining.map_or(id, |joining| &joining.id) } else { id };
        let ending: Vec<&Name> = self.members.keys().map(now).collect();
        self.push_tombstones_for(&ending, &mut ctx.records);
        let stays = |member: &&Member| {
            Some(&member.id) != replaced && !removed.iter().any(|removed| removed.id == member.id)
        };
        let members: Vec<&Member> = self.members.values().filter(stays).chain(joining).collect();
        let key = GroupMetadataKey { group: self.id.as_ref().to_owned() };
        let value = self.classic_value(&members, ctx);
        ctx.record(KeyedRecord::put(key, value));
        ctx.transient.forget_group(&self.id);
        ctx.timers.push(ctx.now, Timer::Downgraded { group: self.id.clone(), rebalance });
    }

    fn classic_value(&self, members: &[&Member], ctx: &DecisionContext<'_>) -> GroupMetadataValue {
        let protocol = common_protocol(members);
        let member = |member: &&Member| {
            let offered = member.protocols().iter().find(|it| it.name == protocol);
            let subscription = offered.map_or_else(Default::default, |it| it.metadata.clone());
            let target = self.target_of(member).into_iter().flat_map(|it| it.iter());
            let target = target.map(|(topic, list)| (topic, list.to_vec()));
            let version = version_of(&subscription).unwrap_or_default();
            MemberMetadata {
                member_id: member.id.as_ref().to_owned(),
                group_instance_id: member.metadata.instance_id.clone(),
                client_id: member.metadata.client_id.clone(),
                client_host: member.metadata.client_host.clone(),
                rebalance_timeout: member.metadata.rebalance_timeout_ms,
                session_timeout: member.session_timeout_ms().unwrap_or_default(),
                assignment: encode_classic_assignment(target, version, &ctx.image.topics),
                subscription,
            }
        };
        GroupMetadataValue {
            protocol_type: PROTOCOL_TYPE.to_owned(),
            generation: self.epoch,
            leader: members.first().map(|member| member.id.as_ref().to_owned()),
            current_state_timestamp: ctx.wall.0,
            members: members.iter().map(member).collect(),
            protocol: Some(protocol),
        }
    }
}

fn allows_downgrade(members: usize, settings: &GroupSettings) -> bool {
    let has_capacity = i32::try_from(members).is_ok_and(|members| members <= settings.max_size);
    settings.consumer_migration_policy.allows_downgrade() && has_capacity
}

/// The common protocol that most members prefer.
fn common_protocol(members: &[&Member]) -> String {
    let can = |member: &&Member, name: &str| member.protocols().iter().any(|it| it.name == name);
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for member in members {
        let names = member.protocols().iter().map(|it| &*it.name);
        let best = names.into_iter().find(|name| members.iter().all(|member| can(member, name)));
        *votes.entry(best.unwrap_or_default()).or_default() += 1;
    }
    let chosen = votes.into_iter().max_by_key(|(_, votes)| *votes);
    chosen.map(|(name, _)| name.to_owned()).unwrap_or_default()
}
