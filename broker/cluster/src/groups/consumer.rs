//! A group of the consumer protocol (KIP-848): members report their subscriptions and owned partitions, and
//! the coordinator assigns.
//!
//! There are three epochs. The group epoch grows with every change that affects the assignment. The
//! assignment epoch is the group epoch for which the target assignment was computed. A member's epoch is the
//! assignment epoch that it has reached. All are in the log, and only applying records changes them.
//!
//! Invariant: no partition is owned by two members. The new owner gets it only after the previous owner has
//! reported revoking it.

mod classic_members;
mod conversion;
mod describe;
mod epochs;
pub(super) mod heartbeat;
mod leave;
mod member;
mod offsets;
mod owner_counts;
mod patterns;
#[cfg(test)]
mod properties;
mod reconcile;
mod records;
mod request;
mod target;

use std::cell::Cell;
use std::collections::BTreeMap;

use protocol::ids::Uuid;
use protocol::messages::{ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMetadataValue};

use super::assignment::Assignment;
use super::member_error::MemberError;
use super::name::Name;
use super::record::{CoordinatorRecord, GroupRecord};
use member::{Member, epoch};
use owner_counts::OwnerCounts;

#[derive(Debug)]
pub(super) struct ConsumerGroup {
    id: Name,
    epoch: i32,
    /// The hash of the topic metadata that the target depends on, as of the group epoch.
    metadata_hash: i64,
    members: BTreeMap<Name, Member>,
    /// Static members: the current member id of each instance id.
    instances: BTreeMap<Box<str>, Name>,
    target: Target,
    /// The topics that each regex matched when it was last resolved.
    resolved: BTreeMap<Box<str>, ResolvedPattern>,
    /// The log has the obsolete partition metadata record that older Kafka versions wrote.
    has_partition_metadata: bool,
    /// Subscription count per topic, by name or through a resolved regex.
    topics: BTreeMap<Box<str>, usize>,
    /// How many members have each pattern.
    patterns: BTreeMap<Box<str>, usize>,
    /// Owner count per partition, never more than one.
    owned: OwnerCounts,
    classic_members: usize,
    /// Not logged: the image offset at which the metadata hash was last checked, and the resulting group
    /// epoch.
    hash_checked_at: Cell<(i64, i32)>,
}

#[derive(Debug)]
struct Target {
    epoch: i32,
    timestamp: i64,
    members: BTreeMap<Name, Assignment>,
}

#[derive(Debug, PartialEq)]
struct ResolvedPattern {
    topics: Vec<String>,
    /// The offset of the image that it was resolved against.
    version: i64,
    timestamp: i64,
}

/// Epochs start at 1, because member epoch 0 means joining.
const FIRST_EPOCH: i32 = 1;
const NEVER: (i64, i32) = (i64::MIN, 0);

impl ConsumerGroup {
    pub(super) fn new(id: &Name) -> Self {
        Self {
            id: id.clone(),
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            target: Target { epoch: FIRST_EPOCH, timestamp: 0, members: BTreeMap::new() },
            resolved: BTreeMap::new(),
            has_partition_metadata: false,
            topics: BTreeMap::new(),
            patterns: BTreeMap::new(),
            owned: OwnerCounts::default(),
            classic_members: 0,
            hash_checked_at: Cell::new(NEVER),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    pub(super) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target.epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target.epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Appends the tombstones that delete the group. Its offsets have their own tombstones.
    pub(super) fn push_tombstones(&self, records: &mut Vec<CoordinatorRecord>) {
        let members: Vec<&Name> = self.members.keys().collect();
        self.push_tombstones_for(&members, records);
    }

    fn push_tombstones_for(&self, members: &[&Name], records: &mut Vec<CoordinatorRecord>) {
        let id = &self.id;
        records.extend(members.iter().map(|member| records::assignment_tombstone(id, member)));
        records.extend(members.iter().map(|member| records::target_tombstone(id, member)));
        records.push(records::target_epoch_tombstone(id));
        records.extend(members.iter().map(|member| records::member_tombstone(id, member)));
        records.extend(self.resolved.keys().map(|pattern| records::pattern_tombstone(id, pattern)));
        records.push(records::partition_metadata_tombstone(id));
        records.push(records::epoch_tombstone(id));
    }

    fn instance(&self, instance: &str) -> Option<&Member> {
        self.members.get(self.instances.get(instance)?)
    }

    /// A member's target assignment. A static member gets that of its instance id.
    fn target_of(&self, member: &Member) -> Option<&Assignment> {
        match member.instance() {
            None => self.target.members.get(&member.id),
            Some(instance) => self.target.members.get(self.instances.get(instance)?),
        }
    }

    fn is_owned(&self, topic: Uuid, partition: i32) -> bool {
        self.owned.is_owned(topic, partition)
    }

    // Applying records.

    pub(super) fn apply(&mut self, record: &GroupRecord) {
        use GroupRecord as R;
        match record {
            R::ConsumerGroupMetadata(entry) => {
                if let Some(value) = &entry.value {
                    self.epoch = value.epoch;
                    self.metadata_hash = value.metadata_hash;
                }
            }
            R::ConsumerGroupPartitionMetadata(entry) => self.has_partition_metadata = entry.value.is_some(),
            R::ConsumerGroupMember(entry) => match &entry.value {
                Some(value) => {
                    let value = std::rc::Rc::new(value.clone());
                    self.update(&entry.key.member_id, |member| member.metadata = value);
                }
                None => self.remove_member(&entry.key.member_id),
            },
            R::TargetAssignmentEpoch(entry) => self.apply_target_epoch(entry.value.as_ref()),
            R::TargetAssignment(entry) => {
                let id = Name::from(&*entry.key.member_id);
                match &entry.value {
                    Some(value) => {
                        let topics = value.topic_partitions.iter();
                        let assignment = topics.map(|it| (it.topic_id, it.partitions.clone())).collect();
                        self.target.members.insert(id, assignment);
                    }
                    None => drop(self.target.members.remove(&id)),
                }
            }
            R::CurrentAssignment(entry) => self.apply_current(&entry.key.member_id, entry.value.as_ref()),
            R::RegularExpression(entry) => {
                self.apply_pattern(&entry.key.regular_expression, entry.value.as_ref());
            }
            R::OffsetCommit(_) | R::GroupMetadata(_) => (),
        }
    }

    fn apply_target_epoch(&mut self, value: Option<&ConsumerGroupTargetAssignmentMetadataValue>) {
        (self.target.epoch, self.target.timestamp) =
            value.map_or((-1, 0), |value| (value.assignment_epoch, value.assignment_timestamp));
    }

    fn apply_current(
        &mut self,
        member: &str,
        value: Option<&protocol::messages::ConsumerGroupCurrentMemberAssignmentValue>,
    ) {
        match value {
            Some(value) => self.update(member, |member| member.apply_assignment(value)),
            None if self.members.contains_key(member) => self.update(member, |member| {
                (member.epoch, member.previous_epoch) = (epoch::LEAVE, epoch::LEAVE);
                (member.assigned, member.revoking) = Default::default();
            }),
            None => (),
        }
    }

    fn apply_pattern(&mut self, pattern: &str, value: Option<&ConsumerGroupRegularExpressionValue>) {
        if let Some(old) = self.resolved.remove(pattern) {
            old.topics.iter().for_each(|topic| count_down(&mut self.topics, topic));
        }
        if let Some(value) = value {
            let mut topics = value.topics.clone();
            topics.sort_unstable();
            topics.dedup();
            topics.iter().for_each(|topic| count_up(&mut self.topics, topic));
            let resolved = ResolvedPattern { topics, version: value.version, timestamp: value.timestamp };
            self.resolved.insert(pattern.into(), resolved);
        }
    }

    /// Updates a member, creating it if needed.
    fn update(&mut self, id: &str, update: impl FnOnce(&mut Member)) {
        let mut member = match self.members.remove(id) {
            Some(member) => {
                self.uncount(&member);
                member
            }
            None => Member::new(id.into()),
        };
        update(&mut member);
        self.count(&member);
        self.members.insert(member.id.clone(), member);
    }

    fn remove_member(&mut self, id: &str) {
        let Some(member) = self.members.remove(id) else { return };
        self.uncount(&member);
        // A new member may already have taken over the instance id.
        if let Some(instance) = member.instance()
            && self.instances.get(instance).is_some_and(|current| **current == *id)
        {
            self.instances.remove(instance);
        }
    }

    fn count(&mut self, member: &Member) {
        member.topics().iter().for_each(|topic| count_up(&mut self.topics, topic));
        member.pattern().into_iter().for_each(|pattern| count_up(&mut self.patterns, pattern));
        self.owned.add(&owned_partitions(member), 1);
        self.classic_members += usize::from(member.is_classic());
        if let Some(instance) = member.instance() {
            self.instances.insert(instance.into(), member.id.clone());
        }
    }

    fn uncount(&mut self, member: &Member) {
        member.topics().iter().for_each(|topic| count_down(&mut self.topics, topic));
        member.pattern().into_iter().for_each(|pattern| count_down(&mut self.patterns, pattern));
        self.owned.add(&owned_partitions(member), -1);
        self.classic_members -= usize::from(member.is_classic());
    }
}

/// The partitions that a member owns, including those pending revocation.
fn owned_partitions(member: &Member) -> Vec<(Uuid, i32)> {
    member.assigned.iter().chain(member.revoking.iter()).map(|(topic, it, _)| (topic, it)).collect()
}

fn count_up(counts: &mut BTreeMap<Box<str>, usize>, of: &str) {
    match counts.get_mut(of) {
        Some(count) => *count += 1,
        None => drop(counts.insert(of.into(), 1)),
    }
}

fn count_down(counts: &mut BTreeMap<Box<str>, usize>, of: &str) {
    if let Some(count) = counts.get_mut(of) {
        *count -= 1;
        if *count == 0 {
            counts.remove(of);
        }
    }
}
