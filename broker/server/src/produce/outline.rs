//! A Produce request without its records: what its response repeats, and each partition's outcome.

use std::ops::Range;

use protocol::ids::Uuid;
use protocol::topic_key::TopicKey;

use super::batch::Batch;
use crate::flight_recorder::request::AppendTrace;
use crate::partition::append::ProduceOutcome;
use crate::partition::append::sequence_gaps::UNKNOWN_PARTITION;
use crate::spares::Reusable;

#[derive(Default)]
pub(crate) struct Outline {
    topics: Vec<Topic>,
    names: Vec<u8>,
    /// Each partition's index and outcome, in request order.
    pub(super) partitions: Vec<(i32, ProduceOutcome)>,
    /// The keys of the batches that other cores have yet to return, the next one last.
    pub(super) remote: Vec<usize>,
    /// Of the batch that finished last, if it was slow.
    trace: Option<Box<AppendTrace>>,
}

struct Topic {
    id: Option<Uuid>,
    name: Range<usize>,
    partitions: Range<usize>,
}

impl Outline {
    /// Names the partitions since the previous call. Kafka: a topic without any is omitted from the response.
    #[inline]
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

    /// Takes the outcomes of a finished batch, and empties it.
    #[inline]
    pub(super) fn collect(&mut self, batch: &mut Batch) {
        if let Some(trace) = batch.trace.take()
            && self.trace.as_ref().is_none_or(|last| trace.ended_ns() > last.ended_ns())
        {
            self.trace = Some(trace);
        }
        for entry in batch.entries.iter_mut().filter(|it| it.id != UNKNOWN_PARTITION) {
            std::mem::swap(&mut self.partitions[entry.position].1, &mut entry.outcome);
        }
        batch.entries.clear();
    }

    pub(crate) fn take_trace(&mut self) -> Option<Box<AppendTrace>> {
        self.trace.take()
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

impl Reusable for Outline {
    #[inline]
    fn clear(&mut self) {
        self.topics.clear();
        self.names.clear();
        self.partitions.clear();
        self.remote.clear();
        self.trace = None;
    }

    fn memory_bytes(&self) -> usize {
        self.topics.memory_bytes()
            + self.names.memory_bytes()
            + self.partitions.memory_bytes()
            + self.remote.memory_bytes()
    }
}
