//! One batch of the balancer's reassignments, with its throttle.
//!
//! The batch is stored in a cluster-wide broker config that is written and deleted atomically with the
//! throttle. So any later controller knows which reassignments and which throttle settings are the
//! balancer's.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::{AlterPartitionReassignmentsRequest, ConfigRecord, ElectLeadersRequest};

use crate::controller::Controller;
use crate::metadata::{Image, MetadataRecord, Partition, ResourceKind};

/// Kafka's throttle settings, the leader's first: the rates of a broker, and the replicas of a topic.
pub const THROTTLED_RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
pub const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The value is the rate or `-`, followed by `topic:partition:before:after` for each move.
const BATCH_CONFIG: &str = "auto_balance_batch";
pub(super) const COPIES_MAX: usize = 10;
/// Bounds the moves that only change the preferred leader. A config value may have twice as many bytes.
const ENCODED_BYTES_MAX: usize = 16 << 10;

/// The reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub topic: Arc<str>,
    pub partition: i32,
    pub before: Vec<i32>,
    pub after: Vec<i32>,
}

#[derive(Debug)]
pub(super) struct Batch {
    /// The cluster-wide rate that the batch sets. `None` if an operator has set one.
    rate: Option<u64>,
    pub(super) moves: Vec<Move>,
}

impl Batch {
    /// Removes the next moves from `planned`.
    pub(super) fn take(planned: &mut VecDeque<Move>, image: &Image, rate: u64) -> Self {
        let (mut copies, mut bytes) = (0, 0);
        let fitting = planned.iter().take_while(|it| {
            copies += usize::from(it.added_brokers().next().is_some());
            bytes += it.encode().len() + 1;
            copies <= COPIES_MAX && bytes <= ENCODED_BYTES_MAX
        });
        let count = fitting.count().max(1);
        let has_rate =
            THROTTLED_RATES.iter().any(|name| config(image, ResourceKind::Broker, "", name).is_some());
        Self { rate: (!has_rate).then_some(rate), moves: planned.drain(..count).collect() }
    }

    pub(super) fn in_progress(image: &Image) -> Option<Self> {
        let mut words = config(image, ResourceKind::Broker, "", BATCH_CONFIG)?.split(' ');
        let rate = words.next().and_then(|it| it.parse().ok());
        Some(Self { rate, moves: words.filter_map(Move::decode).collect() })
    }

    /// Returns the records that start the batch, or `None` if the controller rejects one of its moves.
    pub(super) fn start(&self, controller: &Controller) -> Option<Vec<MetadataRecord>> {
        let topics = self.by_topic().map(|moves| {
            let partition = |it: &Move| ReassignablePartition {
                partition_index: it.partition,
                replicas: Some(it.after.clone()),
            };
            let partitions = moves.iter().map(partition).collect();
            ReassignableTopic { name: moves[0].topic.to_string(), partitions }
        });
        let request = AlterPartitionReassignmentsRequest { topics: topics.collect(), ..Default::default() };
        let reassigned = controller.alter_partition_reassignments(&request);
        let mut results = reassigned.reply.responses.iter().flat_map(|topic| &topic.partitions);
        if reassigned.reply.error_code != 0 || results.any(|it| it.error_code != 0) {
            return None;
        }
        let mut records = vec![record(ResourceKind::Broker, "", BATCH_CONFIG, Some(self.encode()))];
        for (kind, resource, name, value) in self.throttle() {
            if config(controller.image(), kind, resource, name).is_none_or(str::is_empty) {
                records.push(record(kind, resource, name, Some(value)));
            }
        }
        // Order: the throttle applies before the first fetch of a new replica.
        records.extend(reassigned.records);
        Some(records)
    }

    /// Returns the records that elect the new preferred leaders and remove the throttle, or `None` while a
    /// move is in progress. A setting that an operator has changed meanwhile stays.
    pub(super) fn finish(&self, controller: &Controller) -> Option<Vec<MetadataRecord>> {
        let image = controller.image();
        if self.moves.iter().any(|it| it.state(image).is_some_and(Partition::is_being_reassigned)) {
            return None;
        }
        let topics = self.by_topic().map(|moves| TopicPartitions {
            topic: moves[0].topic.to_string(),
            partitions: moves.iter().map(|it| it.partition).collect(),
        });
        let preferred =
            ElectLeadersRequest { topic_partitions: Some(topics.collect()), ..Default::default() };
        let mut records = controller.elect_leaders(&preferred).records;
        for (kind, resource, name, value) in self.throttle() {
            if config(image, kind, resource, name) == Some(value.as_str()) {
                records.push(record(kind, resource, name, None));
            }
        }
        records.push(record(ResourceKind::Broker, "", BATCH_CONFIG, None));
        Some(records)
    }

    fn by_topic(&self) -> impl Iterator<Item = &[Move]> {
        self.moves.chunk_by(|a, b| a.topic == b.topic)
    }

    /// Returns the throttle's settings, each as resource type, resource, name and value.
    fn throttle(&self) -> Vec<(ResourceKind, &str, &'static str, String)> {
        let mut listed: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
        for it in self.moves.iter().filter(|it| it.added_brokers().next().is_some()) {
            let [senders, fetchers] = listed.entry(&it.topic).or_default();
            senders.extend(it.before.iter().map(|id| format!("{}:{id}", it.partition)));
            fetchers.extend(it.added_brokers().map(|id| format!("{}:{id}", it.partition)));
        }
        let mut settings = Vec::new();
        if let Some(rate) = self.rate.filter(|_| !listed.is_empty()) {
            settings.extend(THROTTLED_RATES.map(|name| (ResourceKind::Broker, "", name, rate.to_string())));
        }
        for (topic, lists) in listed {
            let sides = THROTTLED_REPLICAS.into_iter().zip(lists);
            settings.extend(sides.map(|(name, list)| (ResourceKind::Topic, topic, name, list.join(","))));
        }
        settings
    }

    fn encode(&self) -> String {
        let rate = self.rate.map_or_else(|| "-".to_owned(), |rate| rate.to_string());
        std::iter::once(rate).chain(self.moves.iter().map(Move::encode)).collect::<Vec<_>>().join(" ")
    }
}

impl Move {
    pub(super) fn added_brokers(&self) -> impl Iterator<Item = i32> {
        self.after.iter().copied().filter(|id| !self.before.contains(id))
    }

    /// `None` if the topic was deleted.
    pub(super) fn state<'a>(&self, image: &'a Image) -> Option<&'a Partition> {
        image.topics.by_name(&self.topic)?.partition(self.partition)
    }

    fn encode(&self) -> String {
        let list = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        format!("{}:{}:{}:{}", self.topic, self.partition, list(&self.before), list(&self.after))
    }

    fn decode(text: &str) -> Option<Self> {
        let list = |text: &str| text.split(',').map(|id| id.parse().ok()).collect::<Option<Vec<i32>>>();
        let mut fields = text.split(':');
        let (topic, partition) = (fields.next()?.into(), fields.next()?.parse().ok()?);
        Some(Self { topic, partition, before: list(fields.next()?)?, after: list(fields.next()?)? })
    }
}

fn config<'a>(image: &'a Image, kind: ResourceKind, resource: &str, name: &str) -> Option<&'a str> {
    image.configs.of(kind, resource)?.get(name)
}

fn record(kind: ResourceKind, resource: &str, name: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: kind.code(),
        resource_name: resource.to_owned(),
        name: name.to_owned(),
        value,
    })
}
