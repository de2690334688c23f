//! StreamsGroupDescribe: a streams group's topology, members and tasks.

use protocol::messages::streams_group_describe_response::{self as response, DescribedGroup, KeyValue};
use protocol::messages::streams_group_topology_value::{Subtopology, TopicInfo};

use super::member::Member;
use super::resolution::partition_count;
use super::tasks::{self, TaskOffsets, Tasks};
use super::{StreamsGroup, assignor};
use crate::metadata::Topics;

impl StreamsGroup {
    pub(super) fn described(&self, topics: &Topics) -> DescribedGroup {
        // Kafka: until the topics are ready, they are shown with the partition counts that were sent.
        let topics = self.is_ready().then_some(topics);
        let topology = self.topology.as_ref().map(|topology| response::Topology {
            epoch: topology.epoch,
            subtopologies: Some(topology.subtopologies.values().map(|it| subtopology(it, topics)).collect()),
        });
        DescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state_name().to_owned(),
            group_epoch: self.metadata.epoch,
            assignment_epoch: self.target.epoch,
            topology,
            members: self.members.values().map(|member| self.described_member(member)).collect(),
            assignor_name: Some(assignor::NAME.to_owned()),
            ..Default::default()
        }
    }

    fn described_member(&self, member: &Member) -> response::Member {
        let metadata = (*member.metadata).clone();
        let tags = metadata.client_tags.into_iter();
        response::Member {
            member_id: member.id.to_string(),
            member_epoch: member.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            user_endpoint: metadata
                .user_endpoint
                .map(|it| response::Endpoint { host: it.host, port: it.port }),
            client_tags: tags.map(|tag| KeyValue { key: tag.key, value: tag.value }).collect(),
            task_offsets: offsets(self.transient.task_offsets.get(&member.id)),
            task_end_offsets: offsets(self.transient.task_end_offsets.get(&member.id)),
            assignment: assignment(&member.assigned),
            target_assignment: self.target_of(member).map(|tasks| assignment(tasks)).unwrap_or_default(),
            is_classic: false,
        }
    }
}

fn subtopology(subtopology: &Subtopology, topics: Option<&Topics>) -> response::Subtopology {
    let mut described = response::Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        state_changelog_topics: internal_topics(&subtopology.state_changelog_topics, topics),
        repartition_source_topics: internal_topics(&subtopology.repartition_source_topics, topics),
    };
    described.source_topics.sort_unstable();
    described.repartition_sink_topics.sort_unstable();
    described
}

fn internal_topics(internal: &[TopicInfo], topics: Option<&Topics>) -> Vec<response::TopicInfo> {
    let described = internal.iter().cloned().map(|topic| {
        let configs = topic.topic_configs.into_iter();
        response::TopicInfo {
            partitions: topics.and_then(|it| partition_count(it, &topic.name)).unwrap_or(topic.partitions),
            name: topic.name,
            replication_factor: topic.replication_factor,
            topic_configs: configs.map(|config| KeyValue { key: config.key, value: config.value }).collect(),
        }
    });
    let mut described: Vec<_> = described.collect();
    described.sort_by(|a, b| a.name.cmp(&b.name));
    described
}

fn offsets(offsets: Option<&TaskOffsets>) -> Vec<response::TaskOffset> {
    let offsets = offsets.into_iter().flatten().map(|(task, &offset)| response::TaskOffset {
        subtopology_id: task.subtopology.to_string(),
        partition: task.partition,
        offset,
    });
    offsets.collect()
}

fn assignment(tasks: &Tasks) -> response::Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] =
        tasks::to_lists(tasks, |subtopology_id, partitions| response::TaskIds { subtopology_id, partitions });
    response::Assignment { active_tasks, standby_tasks, warmup_tasks }
}
