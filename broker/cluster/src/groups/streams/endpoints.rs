//! The partitions behind each member's endpoint, by which an application routes interactive queries.

use protocol::messages::streams_group_heartbeat_response::{Endpoint, EndpointToPartitions, TopicPartition};

use super::StreamsGroup;
use super::member::Member;
use super::resolution::partition_count;
use super::tasks::{self, Role};
use super::topology::{Topology, inputs};
use crate::metadata::Topics;

impl StreamsGroup {
    pub(super) fn bump_endpoint_epoch(&mut self) {
        self.transient.endpoint_epoch = self.transient.endpoint_epoch.wrapping_add(1);
    }

    /// Kafka: each member has an entry, although the members of a process share their endpoint.
    pub(super) fn endpoints(
        &self,
        updated: &Member,
        topology: &Topology,
        topics: &Topics,
    ) -> Vec<EndpointToPartitions> {
        let entry = |member: &Member| {
            let endpoint = member.metadata.user_endpoint.as_ref()?;
            Some(EndpointToPartitions {
                user_endpoint: Endpoint { host: endpoint.host.clone(), port: endpoint.port },
                active_partitions: input_partitions(member, &[Role::Active], topology, topics),
                standby_partitions: input_partitions(
                    member,
                    &[Role::Standby, Role::Warmup],
                    topology,
                    topics,
                ),
            })
        };
        self.members_with(updated).filter_map(entry).collect()
    }
}

fn input_partitions(
    member: &Member,
    roles: &[Role],
    topology: &Topology,
    topics: &Topics,
) -> Vec<TopicPartition> {
    let mut found = Vec::new();
    for (subtopology, partitions) in tasks::by_subtopology(&member.assigned, roles) {
        for topic in topology.subtopologies.get(subtopology).into_iter().flat_map(inputs) {
            // An input may have fewer partitions than its subtopology has tasks.
            let count = partition_count(topics, topic).unwrap_or(0);
            let partitions: Vec<i32> = partitions.iter().copied().take_while(|it| *it < count).collect();
            if !partitions.is_empty() {
                found.push(TopicPartition { topic: topic.to_owned(), partitions });
            }
        }
    }
    found
}
