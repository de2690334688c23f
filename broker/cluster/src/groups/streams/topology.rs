//! An application's topology: subtopologies that read source topics, pass records to each other through
//! repartition topics, and back up their state in changelog topics.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};
use protocol::messages::{StreamsGroupTopologyValue, streams_group_heartbeat_request as request};

use crate::groups::member_error::MemberError;
use crate::groups::name::Name;

#[derive(Debug, PartialEq)]
pub(super) struct Topology {
    pub(super) epoch: i32,
    pub(super) subtopologies: BTreeMap<Name, Subtopology>,
    /// The subtopology that reads each input topic.
    readers: BTreeMap<Box<str>, Name>,
}

impl Topology {
    pub(super) fn new(value: StreamsGroupTopologyValue) -> Self {
        let subtopologies: BTreeMap<Name, Subtopology> =
            value.subtopologies.into_iter().map(|it| (Name::from(&*it.subtopology_id), it)).collect();
        let readers =
            subtopologies.iter().flat_map(|(id, it)| inputs(it).map(|topic| (topic.into(), id.clone())));
        Self { epoch: value.epoch, readers: readers.collect(), subtopologies }
    }

    pub(super) fn from_request(topology: &request::Topology) -> Self {
        let subtopologies = topology.subtopologies.iter().map(stored_subtopology).collect();
        Self::new(StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies })
    }

    pub(super) fn to_value(&self) -> StreamsGroupTopologyValue {
        let subtopologies = self.subtopologies.values().cloned().collect();
        StreamsGroupTopologyValue { epoch: self.epoch, subtopologies }
    }

    pub(super) fn reader_of(&self, topic: &str) -> Option<&Name> {
        self.readers.get(topic)
    }

    pub(super) fn source_topics(&self) -> impl Iterator<Item = &str> {
        self.subtopologies.values().flat_map(|it| &it.source_topics).map(String::as_str)
    }

    /// The topics that the broker creates for the application.
    pub(super) fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        let subtopologies = self.subtopologies.values();
        subtopologies.flat_map(|it| it.repartition_source_topics.iter().chain(&it.state_changelog_topics))
    }

    /// The topics that must exist before tasks are assigned.
    pub(super) fn required_topics(&self) -> BTreeSet<&str> {
        self.source_topics().chain(self.internal_topics().map(|topic| &*topic.name)).collect()
    }
}

/// The source and repartition topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartition_topics = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartition_topics).map(String::as_str)
}

pub(super) fn invalid_topology(text: impl Into<String>) -> MemberError {
    MemberError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, text)
}

fn stored_subtopology(subtopology: &request::Subtopology) -> Subtopology {
    let copartition_groups = subtopology.copartition_groups.iter().map(|group| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    });
    Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        source_topic_regex: subtopology.source_topic_regex.clone(),
        state_changelog_topics: subtopology.state_changelog_topics.iter().map(stored_topic).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        repartition_source_topics: subtopology.repartition_source_topics.iter().map(stored_topic).collect(),
        copartition_groups: copartition_groups.collect(),
    }
}

fn stored_topic(topic: &request::TopicInfo) -> TopicInfo {
    let configs = topic.topic_configs.iter();
    TopicInfo {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: configs
            .map(|it| TopicConfig { key: it.key.clone(), value: it.value.clone() })
            .collect(),
    }
}
