//! The state of one producer: sequence numbers, batches per partition, and one connection per broker.

use std::collections::VecDeque;

use protocol::partitioner::partition_of_key;
use protocol::records::batch::sequence_after;

use crate::accounts::SequenceSet;
use crate::client::admin::TopicSet;
use crate::client::batch::{Batch, ProducerIdentity};
use crate::client::produce::PartitionBatch;
use crate::load::socket::BrokerSocket;
use crate::workload::KEY_BYTES;

#[derive(Debug)]
pub(crate) struct Producer {
    /// Unique across all threads.
    pub(crate) id: u32,
    pub(super) identity: ProducerIdentity,
    /// An idempotent producer cannot continue after a failed record, because all later sequence numbers would
    /// be out of order.
    pub(super) is_broken: bool,
    /// Indexed by slot; created on first use.
    pub(super) queues: Vec<Option<Box<Queue>>>,
    /// One per broker that leads a partition.
    pub(super) connections: Vec<ProduceConnection>,
    /// The round-robin position among slots, or among topics if the key selects the partition.
    pub(super) round_robin: u32,
    /// With `shared_linger`, the slots whose batches wait for the producer's one linger deadline.
    pub(super) lingering: Vec<u32>,
}

impl Producer {
    pub(crate) fn new(id: u32, identity: ProducerIdentity, slots: u32) -> Self {
        let queues = (0..slots).map(|_| None).collect();
        // Producers start at different partitions, so that they do not all hit the same one at once.
        let round_robin = id % slots;
        let (connections, lingering) = Default::default();
        Self { id, identity, is_broken: false, queues, connections, round_robin, lingering }
    }

    #[inline]
    pub(crate) fn pick(&mut self, topics: &TopicSet, key: Option<&[u8; KEY_BYTES]>) -> u32 {
        let round_robin = self.round_robin;
        self.advance(topics);
        match key {
            None => round_robin,
            Some(key) => {
                let topic = round_robin % topics.names.len() as u32;
                let partition = partition_of_key(key, topics.partitions as i32);
                topic * topics.partitions + partition as u32
            }
        }
    }

    pub(super) fn advance(&mut self, topics: &TopicSet) {
        self.round_robin = if self.round_robin + 1 < topics.slots() { self.round_robin + 1 } else { 0 };
    }

    pub(super) fn queue(&mut self, slot: u32) -> &mut Queue {
        self.queues[slot as usize].get_or_insert_default()
    }

    pub(super) fn connection_to(&self, node: i32) -> Option<usize> {
        self.connections.iter().position(|conn| conn.node == node)
    }
}

/// One producer's batches and sequence numbers for one partition.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) open: Option<Batch>,
    /// Batches that are full or await a retry, in sequence order.
    pub(super) sealed: VecDeque<Batch>,
    /// The next sequence number for record payloads.
    pub(super) next_sequence: u64,
    /// The next base sequence for batch headers.
    pub(super) next_base: i32,
    pub(super) acked: SequenceSet,
    /// Whether the slot is in its connection's `ready` list.
    pub(super) is_ready: bool,
    /// The end of the backoff after an error.
    pub(super) resumes_ns: i64,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none() && self.sealed.is_empty()
    }

    /// Reserves `count` sequence numbers and returns the identity for the next batch.
    pub(super) fn claim(&mut self, identity: ProducerIdentity, count: usize) -> ProducerIdentity {
        if identity == ProducerIdentity::NONE {
            return identity;
        }
        let base_sequence = self.next_base;
        self.next_base = sequence_after(base_sequence, count as i32);
        ProducerIdentity { base_sequence, ..identity }
    }

    /// Requeues a batch in sequence order.
    pub(super) fn requeue(&mut self, batch: Batch) {
        let at = self.sealed.partition_point(|other| other.first_sequence < batch.first_sequence);
        self.sealed.insert(at, batch);
    }
}

#[derive(Debug)]
pub(super) struct ProduceConnection {
    pub(super) node: i32,
    pub(super) socket: BrokerSocket,
    /// Whether the broker leads any partition.
    pub(super) is_needed: bool,
    /// Requests in flight, oldest first.
    pub(super) in_flight: VecDeque<Request>,
    /// Slots with something to send.
    pub(super) ready: VecDeque<u32>,
    /// Whether the connection is in the sender's `dirty` list.
    pub(super) is_dirty: bool,
    pub(super) correlation_id: i32,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) correlation_id: i32,
    pub(super) sent_ns: i64,
    pub(super) batches: Vec<PartitionBatch>,
}

impl ProduceConnection {
    pub(super) fn new(node: i32) -> Self {
        Self {
            node,
            socket: BrokerSocket::default(),
            is_needed: true,
            in_flight: VecDeque::new(),
            ready: VecDeque::new(),
            is_dirty: false,
            correlation_id: 0,
        }
    }

    pub(super) fn accepts_request(&self, in_flight: usize) -> bool {
        self.in_flight.len() < in_flight && self.socket.is_writable()
    }
}
