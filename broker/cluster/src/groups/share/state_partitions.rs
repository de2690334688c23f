//! Which partitions of a share group have state in the share coordinators. An initialization or deletion is
//! logged here before it is sent, so that the next coordinator completes it.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;
use protocol::messages::ShareGroupStatePartitionMetadataValue;
use protocol::messages::share_group_state_partition_metadata_value::{TopicInfo, TopicPartitionsInfo};

use crate::groups::StateAction;
use crate::metadata::{Topic, Topics};

/// By topic id and partition.
pub(super) type Actions = BTreeMap<(Uuid, i32), StateAction>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StatePartitions(BTreeMap<Uuid, TopicState>);

/// The two sets are disjoint. If both are empty, the topic's state is being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TopicState {
    name: String,
    initializing: BTreeSet<i32>,
    initialized: BTreeSet<i32>,
}

/// Leaves the start offset to `share.auto.offset.reset`.
pub(super) const UNKNOWN_START_OFFSET: i64 = -1;

impl TopicState {
    fn is_deleting(&self) -> bool {
        self.initializing.is_empty() && self.initialized.is_empty()
    }
}

impl StatePartitions {
    pub(super) fn from_value(value: &ShareGroupStatePartitionMetadataValue) -> Self {
        let mut state = Self::default();
        for it in &value.deleting_topics {
            state.entry(it.topic_id, &it.topic_name);
        }
        for it in &value.initialized_topics {
            state.entry(it.topic_id, &it.topic_name).initialized.extend(&it.partitions);
        }
        // Kafka: a partition whose offset is being altered is in both lists. It must not be reset.
        for it in &value.initializing_topics {
            let TopicState { initializing, initialized, .. } = state.entry(it.topic_id, &it.topic_name);
            initializing.extend(it.partitions.iter().filter(|index| !initialized.contains(index)));
        }
        state
    }

    pub(super) fn to_value(&self) -> ShareGroupStatePartitionMetadataValue {
        let mut value = ShareGroupStatePartitionMetadataValue::default();
        for (&topic_id, topic) in &self.0 {
            let listed = |partitions: &BTreeSet<i32>| {
                (!partitions.is_empty()).then(|| TopicPartitionsInfo {
                    topic_id,
                    topic_name: topic.name.clone(),
                    partitions: partitions.iter().copied().collect(),
                })
            };
            value.initializing_topics.extend(listed(&topic.initializing));
            value.initialized_topics.extend(listed(&topic.initialized));
            if topic.is_deleting() {
                value.deleting_topics.push(TopicInfo { topic_id, topic_name: topic.name.clone() });
            }
        }
        value
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = Uuid> {
        self.0.keys().copied()
    }

    pub(super) fn contains(&self, topic: Uuid) -> bool {
        self.0.contains_key(&topic)
    }

    /// In ascending order.
    pub(super) fn initialized(&self, topic: Uuid) -> impl Iterator<Item = i32> {
        self.0.get(&topic).into_iter().flat_map(|topic| topic.initialized.iter().copied())
    }

    /// Whether none of the topic's partitions is initialized.
    pub(super) fn is_new(&self, topic: Uuid) -> bool {
        self.initialized(topic).next().is_none()
    }

    pub(super) fn is_deleting(&self, topic: Uuid) -> bool {
        self.0.get(&topic).is_some_and(TopicState::is_deleting)
    }

    pub(super) fn has_pending_actions(&self) -> bool {
        self.0.values().any(|topic| topic.is_deleting() || !topic.initializing.is_empty())
    }

    /// The actions that complete all initializations and deletions.
    pub(super) fn pending_actions(&self, state_epoch: i32, topics: &Topics) -> Actions {
        let mut actions = Actions::new();
        for (id, state) in &self.0 {
            let Some(topic) = topics.by_id(*id) else { continue };
            if state.is_deleting() {
                actions.extend(deletions(topic));
            }
            // Every record in a partition that was added to a consumed topic is new to the group.
            let start_offset = if self.is_new(*id) { UNKNOWN_START_OFFSET } else { 0 };
            let action = StateAction::Initialize { state_epoch, start_offset };
            actions.extend(state.initializing.iter().map(|index| ((*id, *index), action)));
        }
        actions
    }

    /// Has no effect on a partition that is initialized.
    pub(super) fn start_initializing(&mut self, topic: &Topic, partition: i32) {
        let state = self.entry(topic.id, &topic.name);
        if !state.initialized.contains(&partition) {
            state.initializing.insert(partition);
        }
    }

    pub(super) fn finish_initializing(&mut self, topic: Uuid, partition: i32) {
        if let Some(state) = self.0.get_mut(&topic)
            && state.initializing.remove(&partition)
        {
            state.initialized.insert(partition);
        }
    }

    pub(super) fn start_deleting(&mut self, topic: &Topic) {
        let state = self.entry(topic.id, &topic.name);
        state.initializing.clear();
        state.initialized.clear();
    }

    pub(super) fn forget(&mut self, topic: Uuid) {
        self.0.remove(&topic);
    }

    fn entry(&mut self, id: Uuid, name: &str) -> &mut TopicState {
        self.0.entry(id).or_insert_with(|| TopicState { name: name.to_owned(), ..TopicState::default() })
    }
}

/// Covers all of the topic's partitions, because the record of a deletion does not list them.
pub(super) fn deletions(topic: &Topic) -> impl Iterator<Item = ((Uuid, i32), StateAction)> {
    topic.partitions().iter().map(|partition| ((topic.id, partition.index), StateAction::Delete))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_kafka_was_altering_is_not_initialized_again() {
        let topics = vec![TopicPartitionsInfo { partitions: vec![1, 0], ..Default::default() }];
        let state = StatePartitions::from_value(&ShareGroupStatePartitionMetadataValue {
            initializing_topics: topics.clone(),
            initialized_topics: topics,
            deleting_topics: Vec::new(),
        });
        assert!(!state.has_pending_actions());
        assert_eq!(state.initialized(Uuid::ZERO).collect::<Vec<_>>(), [0, 1]);
    }
}
