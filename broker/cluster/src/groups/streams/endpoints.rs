//! The partitions behind each member's endpoint, by which an application routes interactive queries.

use std::collections::BTreeMap;

use protocol::messages::streams_group_heartbeat_response::{Endpoint, EndpointToPartitions, TopicPartition};

use super::StreamsGroup;
use super::member::Member;
use super::resolution::partition_count;
use super::tasks::{self, Role, Tasks};
use super::topology::{Topology, inputs};
use crate::metadata::Topics;

impl StreamsGroup {
    pub(super) fn bump_endpoint_epoch(&mut self) {
        self.transient.endpoint_epoch = self.transient.endpoint_epoch.wrapping_add(1);
    }

    /// The members of a process share an entry. Kafka sends one for each, of which Kafka Streams before 4.4
    /// keeps only the last.
    pub(super) fn endpoints(
        &self,
        updated: &Member,
        topology: &Topology,
        topics: &Topics,
    ) -> Vec<EndpointToPartitions> {
        let mut by_endpoint: BTreeMap<_, Tasks> = BTreeMap::new();
        for member in self.members_with(updated) {
            if let Some(endpoint) = &member.metadata.user_endpoint {
                let tasks = by_endpoint.entry((&endpoint.host, endpoint.port)).or_default();
                for (task, &role) in &*member.assigned {
                    // A process that crashed and its successor may have the same task and endpoint.
                    if tasks.get(task) != Some(&Role::Active) {
                        tasks.insert(task.clone(), role);
                    }
                }
            }
        }
        let entries = by_endpoint.into_iter().map(|((host, port), tasks)| EndpointToPartitions {
            user_endpoint: Endpoint { host: host.clone(), port },
            active_partitions: input_partitions(&tasks, &[Role::Active], topology, topics),
            standby_partitions: input_partitions(&tasks, &[Role::Standby, Role::Warmup], topology, topics),
        });
        entries.collect()
    }
}

fn input_partitions(
    tasks: &Tasks,
    roles: &[Role],
    topology: &Topology,
    topics: &Topics,
) -> Vec<TopicPartition> {
    let mut found = Vec::new();
    for (subtopology, partitions) in tasks::by_subtopology(tasks, roles) {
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
