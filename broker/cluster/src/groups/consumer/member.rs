//! A member of a consumer group, as defined by its records.

use std::rc::Rc;

use protocol::ids::Uuid;
use protocol::messages::consumer_group_current_member_assignment_value::TopicPartitions;
use protocol::messages::consumer_group_member_metadata_value::ClassicProtocol;
use protocol::messages::{ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue};

pub(super) use crate::groups::member_epoch as epoch;
use crate::groups::name::Name;

/// A member's reconciliation state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::groups) enum State {
    /// The member is fully reconciled at its epoch.
    Stable,
    /// The member must revoke partitions first.
    UnrevokedPartitions,
    /// Other members must revoke partitions first.
    UnreleasedPartitions,
    /// Written by a later version.
    Unknown,
}

/// Cheap to clone, because the large fields are shared.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::groups) struct Member {
    pub(super) id: Name,
    /// The metadata from the member's requests. Topic names are sorted and unique.
    pub(super) metadata: Rc<ConsumerGroupMemberMetadataValue>,
    pub(super) epoch: i32,
    /// Kept because the member may have missed the last response.
    pub(super) previous_epoch: i32,
    pub(super) state: State,
    pub(super) assigned: Rc<OwnedPartitions>,
    pub(super) revoking: Rc<OwnedPartitions>,
}

/// Partitions, each with the epoch at which it was assigned to the member. Sorted by topic and partition,
/// with no empty topics. Every member has such lists, and most are short.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::groups) struct OwnedPartitions(Vec<(Uuid, Vec<(i32, i32)>)>);

impl Member {
    pub(super) fn new(id: Name) -> Self {
        // Kafka: the default is an empty string for the regex and null for the other fields.
        let metadata = ConsumerGroupMemberMetadataValue {
            instance_id: None,
            rack_id: None,
            subscribed_topic_regex: Some(String::new()),
            rebalance_timeout_ms: -1,
            server_assignor: None,
            classic_member_metadata: None,
            ..Default::default()
        };
        Self {
            id,
            metadata: Rc::new(metadata),
            epoch: epoch::JOIN,
            previous_epoch: -1,
            state: State::Stable,
            assigned: Rc::default(),
            revoking: Rc::default(),
        }
    }

    pub(super) fn instance(&self) -> Option<&str> {
        self.metadata.instance_id.as_deref()
    }

    /// The subscribed regex, if any.
    pub(super) fn pattern(&self) -> Option<&str> {
        self.metadata.subscribed_topic_regex.as_deref().filter(|pattern| !pattern.is_empty())
    }

    pub(super) fn topics(&self) -> &[String] {
        &self.metadata.subscribed_topic_names
    }

    pub(super) fn is_classic(&self) -> bool {
        self.metadata.classic_member_metadata.is_some()
    }

    /// A classic member's protocols in order of preference. Empty for other members.
    pub(super) fn protocols(&self) -> &[ClassicProtocol] {
        self.metadata.classic_member_metadata.as_ref().map_or(&[], |classic| &classic.supported_protocols)
    }

    /// `None` unless this is a classic member.
    pub(super) fn session_timeout_ms(&self) -> Option<i32> {
        self.metadata.classic_member_metadata.as_ref().map(|classic| classic.session_timeout_ms)
    }

    /// Whether the member owns exactly its target assignment of that epoch.
    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == State::Stable && self.epoch == target_epoch
    }

    pub(super) fn apply_assignment(&mut self, value: &ConsumerGroupCurrentMemberAssignmentValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = State::from_code(value.state);
        self.assigned = Rc::new(OwnedPartitions::from_record(&value.assigned_partitions, value.member_epoch));
        self.revoking =
            Rc::new(OwnedPartitions::from_record(&value.partitions_pending_revocation, value.member_epoch));
    }

    pub(super) fn assignment_value(&self) -> ConsumerGroupCurrentMemberAssignmentValue {
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state.code(),
            assigned_partitions: self.assigned.to_record(),
            partitions_pending_revocation: self.revoking.to_record(),
        }
    }
}

impl State {
    fn code(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::UnrevokedPartitions => 1,
            Self::UnreleasedPartitions => 2,
            Self::Unknown => 127,
        }
    }

    fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            2 => Self::UnreleasedPartitions,
            _ => Self::Unknown,
        }
    }
}

impl OwnedPartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn epoch_of(&self, topic: Uuid, partition: i32) -> Option<i32> {
        let of = &self.0[self.index_of(topic).ok()?].1;
        let at = of.binary_search_by_key(&partition, |(partition, _)| *partition).ok()?;
        Some(of[at].1)
    }

    pub(super) fn has_topic(&self, topic: Uuid) -> bool {
        self.index_of(topic).is_ok()
    }

    pub(super) fn contains(&self, topic: Uuid, partition: i32) -> bool {
        self.epoch_of(topic, partition).is_some()
    }

    pub(super) fn insert(&mut self, topic: Uuid, partition: i32, since: i32) {
        let at = self.index_of(topic).unwrap_or_else(|at| {
            self.0.insert(at, (topic, Vec::with_capacity(1)));
            at
        });
        let of = &mut self.0[at].1;
        // Partitions almost always come in order, and by the thousand for a group's first member.
        if of.last().is_none_or(|(last, _)| *last < partition) {
            return of.push((partition, since));
        }
        match of.binary_search_by_key(&partition, |(partition, _)| *partition) {
            Ok(at) => of[at].1 = since,
            Err(at) => of.insert(at, (partition, since)),
        }
    }

    /// Iterates over topic, partition and assignment epoch.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Uuid, i32, i32)> {
        let topics = self.0.iter();
        topics.flat_map(|(topic, of)| of.iter().map(|(partition, since)| (*topic, *partition, *since)))
    }

    /// Topics and their partitions.
    pub(super) fn topics(&self) -> impl ExactSizeIterator<Item = (Uuid, Vec<i32>)> {
        self.0.iter().map(|(topic, of)| (*topic, of.iter().map(|(partition, _)| *partition).collect()))
    }

    /// Removes and returns the topics that are not wanted.
    pub(super) fn split_off_topics(&mut self, is_wanted: impl Fn(Uuid) -> bool) -> Self {
        let (wanted, unwanted) =
            std::mem::take(&mut self.0).into_iter().partition(|(topic, _)| is_wanted(*topic));
        self.0 = wanted;
        Self(unwanted)
    }

    pub(super) fn extend(&mut self, other: Self) {
        other.iter().for_each(|(topic, partition, since)| self.insert(topic, partition, since));
    }

    fn index_of(&self, topic: Uuid) -> Result<usize, usize> {
        self.0.binary_search_by_key(&topic, |(topic, _)| *topic)
    }

    /// The same partitions with all assignment epochs reset to 0.
    pub(super) fn with_epochs_reset(&self) -> Self {
        self.iter().map(|(topic, partition, _)| (topic, partition, 0)).collect()
    }

    fn from_record(topics: &[TopicPartitions], member_epoch: i32) -> Self {
        let mut owned = Self::default();
        for topic in topics {
            // Older versions wrote no epochs.
            let epochs = topic.assignment_epochs.as_deref().filter(|it| it.len() == topic.partitions.len());
            for (at, partition) in topic.partitions.iter().enumerate() {
                let since = epochs.map_or(member_epoch.max(0), |epochs| epochs[at]);
                owned.insert(topic.topic_id, *partition, since);
            }
        }
        owned
    }

    fn to_record(&self) -> Vec<TopicPartitions> {
        let topic = |(topic_id, of): &(Uuid, Vec<(i32, i32)>)| TopicPartitions {
            topic_id: *topic_id,
            partitions: of.iter().map(|(partition, _)| *partition).collect(),
            assignment_epochs: Some(of.iter().map(|(_, since)| *since).collect()),
        };
        self.0.iter().map(topic).collect()
    }
}

impl FromIterator<(Uuid, i32, i32)> for OwnedPartitions {
    fn from_iter<I: IntoIterator<Item = (Uuid, i32, i32)>>(parts: I) -> Self {
        let mut owned = Self::default();
        parts.into_iter().for_each(|(topic, partition, since)| owned.insert(topic, partition, since));
        owned
    }
}
