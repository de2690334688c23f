//! Makes records as fast as the brokers take them, for a peak run or a backlog.

use super::Sender;
use super::drain::REQUEST_BYTES_MAX;
use crate::clock::{self, NS_PER_MS};
use crate::workload::Keys;

/// The unsent bytes of one producer, which is Java's `buffer.memory`.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// The unsent bytes of all of a workload's producers. It does not depend on threads or generators, because it
/// can determine the size of batches.
const ALL_QUEUED_BYTES_MAX: usize = 128 << 20;
/// Without keys, this many queued requests per broker keep the requests full.
const QUEUED_REQUESTS: usize = 4;
/// Sticky partitions fill unevenly, so queues must be this much longer for none to run empty.
const UNEVENNESS: usize = 8;
/// What a producer submits between attempts to send, unless a batch is larger.
const TURN_BYTES: usize = 128 << 10;
/// With keys, a round-robin fill creates at most this many batches' worth.
const KEYED_BATCHES: usize = 4;

impl Sender {
    /// Submits as many records as the producers can take now, up to `quota`. Returns their number.
    pub(super) fn fill(&mut self, quota: u64) -> u64 {
        if self.is_sticky() { self.fill_queues(quota) } else { self.fill_connections(quota) }
    }

    /// Acts as applications that call Java's `send` in a loop, until it blocks. The records are partitioned and
    /// linger like those of a schedule.
    fn fill_queues(&mut self, quota: u64) -> u64 {
        self.send_dirty();
        let turn = self.batch_limit.bytes().max(TURN_BYTES).div_ceil(self.plan.record_bytes()) as u64;
        let mut left = quota;
        for _ in 0..self.producers.len() {
            if left == 0 || !self.has_memory() {
                break;
            }
            let at = self.next_in_turn();
            let count = self.room(at).min(turn).min(left);
            self.submit_now(at, count);
            left -= count;
            if self.room(at) == 0 {
                // Java: a producer that is out of memory does not linger.
                for conn in 0..self.producers[at].connections.len() {
                    self.send_by(at, conn, self.now_ns);
                }
            }
            self.send_dirty();
            self.can_fill |= self.room(at) > 0;
            // Return at least every millisecond to read responses.
            if count > 0 && clock::now_ns() - self.now_ns > NS_PER_MS {
                self.can_fill = true;
                break;
            }
        }
        quota - left
    }

    /// How many more records a producer may queue. A queue that is longer than full batches and requests need
    /// would only cost memory.
    fn room(&self, at: usize) -> u64 {
        let (producer, workload) = (&self.producers[at], &self.plan.workload);
        if producer.is_broken || producer.connections.is_empty() {
            return 0;
        }
        let batch_bytes = self.batch_limit.bytes().max(self.plan.record_bytes());
        let mut needed = 2 * producer.rotation.slots() as usize * batch_bytes;
        if workload.records.keys == Keys::None {
            let open_bytes = (producer.rotation.slots() / self.plan.topics.partitions) as usize * batch_bytes;
            needed = (UNEVENNESS * needed)
                .min(2 * open_bytes + QUEUED_REQUESTS * REQUEST_BYTES_MAX * producer.connections.len());
        }
        let allowed = QUEUED_BYTES_MAX.min(ALL_QUEUED_BYTES_MAX / workload.produce.producers as usize);
        (needed.min(allowed).div_ceil(self.plan.record_bytes()) as u64).saturating_sub(producer.queued)
    }

    /// Ends a peak run. Its queues only served to keep the brokers busy, and a slow one would need minutes for
    /// them.
    pub(super) fn withdraw_unsent(&mut self) {
        for producer in &mut self.producers {
            for (slot, queue) in (0..).zip(&mut producer.queues) {
                for batch in queue.iter_mut().flat_map(|queue| queue.take_unsent()) {
                    let count = batch.count() as u64;
                    self.meter.waited(slot, batch.intended_ns()[0]);
                    producer.queued -= count;
                    self.outstanding -= count;
                    self.withdrawn += count;
                }
            }
        }
    }

    fn submit_now(&mut self, at: usize, count: u64) {
        for _ in 0..count {
            self.tally.sent(self.now_ns, self.now_ns);
            self.submit(at, self.now_ns);
        }
    }

    /// Round-robin producers queue nothing: they make batches whenever a connection can take a request.
    fn fill_connections(&mut self, quota: u64) -> u64 {
        let mut left = quota;
        for at in 0..self.producers.len() {
            // Try one batch for each free in-flight position on the producer's connections.
            let tries = self.plan.topics.slots().min(64) * self.plan.workload.produce.in_flight.min(64);
            for _ in 0..tries {
                if left == 0 || !self.has_memory() || !self.has_free_connection(at) {
                    break;
                }
                left -= if self.plan.workload.records.keys == Keys::None {
                    self.fill_one(at, left)
                } else {
                    self.fill_keyed(at, left)
                };
                self.send_dirty();
            }
        }
        quota - left
    }

    fn has_free_connection(&self, at: usize) -> bool {
        let in_flight = self.plan.workload.produce.in_flight as usize;
        let producer = &self.producers[at];
        !producer.is_broken
            && self.cluster.knows_all_leaders()
            && producer.connections.iter().any(|conn| conn.accepts_request(in_flight))
    }

    /// Fills one batch for the next partition in round-robin order, so that batches are full at any partition
    /// count.
    fn fill_one(&mut self, at: usize, quota: u64) -> u64 {
        let slot = self.producers[at].rotation.next_slot(None);
        let in_flight = self.plan.workload.produce.in_flight as usize;
        let conn = self.connection_for(at, slot);
        if !conn.is_some_and(|conn| self.producers[at].connections[conn].accepts_request(in_flight)) {
            return 0;
        }
        let (record_bytes, batch_bytes) = (self.plan.record_bytes(), self.plan.batch_bytes());
        let mut count = 0;
        while count < quota {
            let open = self.producers[at].queue(slot).open.as_ref();
            if open.is_some_and(|open| !open.has_capacity(record_bytes, batch_bytes)) {
                break;
            }
            self.tally.sent(self.now_ns, self.now_ns);
            self.append(at, slot, None, self.now_ns);
            count += 1;
        }
        self.seal_open(at, slot);
        count
    }

    fn fill_keyed(&mut self, at: usize, quota: u64) -> u64 {
        let batch_records = (self.plan.batch_bytes() / self.plan.record_bytes()).max(1);
        let slots = self.plan.topics.slots() as usize;
        let count = ((batch_records * slots.min(KEYED_BATCHES)) as u64).min(quota);
        self.submit_now(at, count);
        for slot in 0..slots as u32 {
            self.seal_open(at, slot);
        }
        count
    }
}
