//! Resolves a topology against the cluster's topics: how many partitions each internal topic needs, which of
//! them are missing, and how many tasks each subtopology has.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::streams_group_heartbeat_response::Status;
use protocol::messages::streams_group_topology_value::{CopartitionGroup, Subtopology, TopicInfo};

use super::limits::TASKS_MAX;
use super::status::{StatusCode, summary};
use super::tasks::Task;
use super::topology::{Topology, inputs, invalid_topology};
use crate::groups::member_error::MemberError;
use crate::groups::name::Name;
use crate::metadata::Topics;

#[derive(Debug)]
pub(super) struct Resolution {
    pub(super) topology: Rc<Topology>,
    /// The hash of the metadata of the topology's topics.
    pub(super) metadata_hash: i64,
    /// The number of tasks of each subtopology, or why none can be assigned.
    pub(super) task_counts: Result<BTreeMap<Name, i32>, Status>,
    pub(super) missing_topics: Vec<CreatableTopic>,
}

impl Resolution {
    /// Fails if no set of topics would make the topology work.
    pub(super) fn new(
        topology: Rc<Topology>,
        metadata_hash: i64,
        topics: &Topics,
    ) -> Result<Self, MemberError> {
        let order = visiting_order(&topology);
        let mut resolver =
            Resolver { topology: &topology, topics, required: BTreeMap::new(), missing_topics: Vec::new() };
        resolver.size_repartition_topics(&order)?;
        let task_counts = resolver.count_tasks(&order);
        let missing_topics = resolver.missing_topics;
        Ok(Self { topology, metadata_hash, task_counts, missing_topics })
    }

    pub(super) fn has_task(&self, task: &Task) -> bool {
        let count = self.task_counts.as_ref().ok().and_then(|counts| counts.get(&task.subtopology));
        count.is_some_and(|count| (0..*count).contains(&task.partition))
    }

    /// The topology's epoch if its topics are ready, and otherwise -1.
    pub(super) fn validated_epoch(&self) -> i32 {
        if self.task_counts.is_ok() { self.topology.epoch } else { -1 }
    }
}

pub(super) fn partition_count(topics: &Topics, name: &str) -> Option<i32> {
    topics.by_name(name).map(|topic| i32::try_from(topic.partitions().len()).unwrap_or(i32::MAX))
}

/// Kafka: partition counts can depend on the order of the subtopologies, which is that of a Java hash map. A
/// coordinator that computed other counts would reject the topics that its predecessor created.
fn visiting_order(topology: &Topology) -> Vec<&Subtopology> {
    let mut order: Vec<&Subtopology> = topology.subtopologies.values().collect();
    let buckets = (order.len() * 4).div_ceil(3).next_power_of_two().max(16);
    order.sort_by_cached_key(|subtopology| {
        let units = subtopology.subtopology_id.encode_utf16();
        let hash = units.fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        (hash ^ (hash >> 16)) as usize % buckets
    });
    order
}

struct Resolver<'a> {
    topology: &'a Topology,
    topics: &'a Topics,
    /// The partition counts of the internal topics, as far as they are decided.
    required: BTreeMap<&'a str, i32>,
    missing_topics: Vec<CreatableTopic>,
}

impl<'a> Resolver<'a> {
    /// A repartition topic without a fixed count gets that of its writer's widest input. Subtopologies are
    /// visited in passes, and each decides as soon as one of its inputs has a count.
    fn size_repartition_topics(&mut self, order: &[&'a Subtopology]) -> Result<(), MemberError> {
        let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (position, subtopology) in order.iter().enumerate() {
            for topic in &subtopology.repartition_source_topics {
                match topic.partitions {
                    0 => readers.entry(&topic.name).or_default().push(position),
                    fixed => _ = self.required.insert(&topic.name, fixed),
                }
            }
        }
        let mut visits: BTreeSet<(usize, usize)> = (0..order.len()).map(|position| (0, position)).collect();
        let mut is_decided = vec![false; order.len()];
        while let Some((pass, position)) = visits.pop_first() {
            if is_decided[position] {
                continue;
            }
            let Some(count) = self.widest_known_input(order[position]) else { continue };
            is_decided[position] = true;
            for sink in &order[position].repartition_sink_topics {
                self.required.entry(sink).or_insert(count);
                let waiting = readers.remove(&**sink).into_iter().flatten();
                visits.extend(waiting.map(|reader| (pass + usize::from(reader < position), reader)));
            }
        }
        match readers.keys().find(|topic| !self.required.contains_key(*topic)) {
            Some(topic) => Err(invalid_topology(format!(
                "Repartition topic {topic} has no partition count, and no source topic leads to it."
            ))),
            None => Ok(()),
        }
    }

    fn widest_known_input(&self, subtopology: &Subtopology) -> Option<i32> {
        let repartition_topics = subtopology.repartition_source_topics.iter();
        let known = repartition_topics.filter_map(|topic| self.required.get(&*topic.name).copied());
        subtopology.source_topics.iter().map(|topic| self.count(topic)).chain(known).max()
    }

    /// The partitions that a topic has, or else will have. 0 for a missing source topic.
    fn count(&self, topic: &str) -> i32 {
        partition_count(self.topics, topic).or_else(|| self.required.get(topic).copied()).unwrap_or(0)
    }

    fn count_tasks(&mut self, order: &[&'a Subtopology]) -> Result<BTreeMap<Name, i32>, Status> {
        self.check_source_topics()?;
        for subtopology in order {
            for group in &subtopology.copartition_groups {
                self.copartition(subtopology, group)?;
            }
        }
        let all_inputs = order.iter().flat_map(|subtopology| inputs(subtopology));
        let partitions: usize = all_inputs.map(|topic| self.count(topic).unsigned_abs() as usize).sum();
        if partitions > TASKS_MAX {
            let detail = format!("The topology reads {partitions} partitions, and the limit is {TASKS_MAX}.");
            return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
        }
        let mut task_counts = BTreeMap::new();
        for (id, subtopology) in &self.topology.subtopologies {
            let tasks = inputs(subtopology).map(|topic| self.count(topic)).max().unwrap_or(0);
            self.required
                .extend(subtopology.state_changelog_topics.iter().map(|topic| (&*topic.name, tasks)));
            task_counts.insert(id.clone(), tasks);
        }
        self.check_internal_topics()?;
        Ok(task_counts)
    }

    fn check_source_topics(&self) -> Result<(), Status> {
        let missing: BTreeSet<&str> =
            self.topology.source_topics().filter(|topic| self.topics.by_name(topic).is_none()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let detail = format!("Missing source topics: {}.", summary(missing.iter()));
        Err(StatusCode::MissingSourceTopics.with(detail))
    }

    /// Topics that are joined need the same count. Repartition topics without a fixed count adapt.
    fn copartition(&mut self, subtopology: &'a Subtopology, group: &CopartitionGroup) -> Result<(), Status> {
        let sources = select(&subtopology.source_topics, &group.source_topics);
        let (flexible, fixed): (Vec<&TopicInfo>, Vec<&TopicInfo>) =
            select(&subtopology.repartition_source_topics, &group.repartition_source_topics)
                .partition(|topic| topic.partitions == 0);
        let given: BTreeMap<&String, i32> = sources
            .map(|topic| (topic, self.count(topic)))
            .chain(fixed.iter().map(|topic| (&topic.name, topic.partitions)))
            .collect();
        let widest = || flexible.iter().map(|topic| self.count(&topic.name)).max();
        let Some(count) = given.values().next().copied().or_else(widest) else { return Ok(()) };
        if given.values().any(|other| *other != count) {
            let counts = summary(given.iter().map(|(topic, count)| format!("{topic} has {count}")));
            let detail = format!("Joined topics need the same number of partitions: {counts}.");
            return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
        }
        self.required.extend(flexible.into_iter().map(|topic| (&*topic.name, count)));
        Ok(())
    }

    fn check_internal_topics(&mut self) -> Result<(), Status> {
        let mut missing = BTreeMap::new();
        for topic in self.topology.internal_topics() {
            let name = &*topic.name;
            let required = self.required[name];
            match partition_count(self.topics, name) {
                None => drop(missing.insert(name, creatable(topic, required))),
                Some(found) if found == required => (),
                Some(found) => {
                    let detail =
                        format!("Internal topic {name} has {found} partitions, but needs {required}.");
                    return Err(StatusCode::IncorrectlyPartitionedTopics.with(detail));
                }
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let detail = format!("Missing internal topics: {}.", summary(missing.keys()));
        self.missing_topics = missing.into_values().collect();
        Err(StatusCode::MissingInternalTopics.with(detail))
    }
}

/// Skips indexes that are out of range, which Kafka may have stored.
fn select<'a, T>(items: &'a [T], indexes: &[i16]) -> impl Iterator<Item = &'a T> {
    indexes.iter().filter_map(|index| items.get(usize::try_from(*index).ok()?))
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter();
    let configs =
        configs.map(|it| CreatableTopicConfig { name: it.key.clone(), value: Some(it.value.clone()) });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}
