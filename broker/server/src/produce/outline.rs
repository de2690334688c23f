//! A Produce request without its records: what its response repeats, and each partition's outcome.

use std::ops::Range;

use protocol::ids::Uuid;
use protocol::topic_key::TopicKey;

use crate::partition::append::ProduceOutcome;
use crate::spares::Reusable;

#[derive(Default)]
pub(crate) struct Outline {
    topics: Vec<Topic>,
    names: Vec<u8>,
    /// Each partition's index and outcome, in request order.
    pub(super) partitions: Vec<(i32, ProduceOutcome)>,
    /// The keys of the batches that other cores have yet to return, the next one last.
    pub(super) remote: Vec<usize>,
}

struct Topic {
    id: Option<Uuid>,
    name: Range<usize>,
    partitions: Range<usize>,
}

impl Outline {
    /// Names the partitions since the previous call. Kafka: a topic without any is omitted from the response.
    pub(super) fn end_topic(&mut self, key: TopicKey<'_>) {
        let partitions = self.topics.last().map_or(0, |it| it.partitions.end)..self.partitions.len();
        let start = self.names.len();
        if partitions.is_empty() {
            return;
        }
        if let TopicKey::Name(name) = key {
            self.names.extend_from_slice(name);
        }
        self.topics.push(Topic { id: key.id(), name: start..self.names.len(), partitions });
    }

    pub(crate) fn topics(&self) -> impl ExactSizeIterator<Item = (TopicKey<'_>, &[(i32, ProduceOutcome)])> {
        self.topics.iter().map(|topic| {
            let key = topic.id.map_or(TopicKey::Name(&self.names[topic.name.clone()]), TopicKey::Id);
            (key, &self.partitions[topic.partitions.clone()])
        })
    }

    pub(crate) fn outcomes(&self) -> impl Iterator<Item = &ProduceOutcome> {
        self.partitions.iter().map(|(_, outcome)| outcome)
    }
}

impl Reusable for Box<Outline> {
    fn clear(&mut self) {
        self.topics.clear();
        self.names.clear();
        self.partitions.clear();
        self.remote.clear();
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Outline>()
            + self.topics.memory_bytes()
            + self.names.memory_bytes()
            + self.partitions.memory_bytes()
            + self.remote.memory_bytes()
    }
}
