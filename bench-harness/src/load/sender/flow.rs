//! Puts records into batches: decides which records are due, which producer sends them, and when a batch is
//! ready.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::Sender;
use super::partitioner::Sticky;
use super::producer::Queue;
use crate::client::batch::Batch;
use crate::clock;
use crate::payload::Stamp;
use crate::workload::Arrivals;

/// The maximum number of records submitted per clock read.
const RECORDS_PER_CLOCK_READ: u32 = 8;
/// The maximum bytes submitted per clock read, which limits large records.
const BYTES_PER_CLOCK_READ: usize = 16 << 10;

impl Sender {
    /// Submits the records that are due.
    pub(super) fn admit(&mut self) {
        self.wall_ms = clock::wall_ms();
        match self.plan.workload.produce.arrivals {
            Arrivals::Fixed | Arrivals::Poisson => self.admit_due(),
            Arrivals::Closed => self.admit_closed(),
            Arrivals::Max => {
                if self.is_sending_time() {
                    self.fill(u64::MAX);
                }
            }
        }
    }

    fn is_sending_time(&self) -> bool {
        let has_started = self.signals.times().is_some_and(|times| self.now_ns >= times.start_ns);
        has_started && self.now_ns < self.signals.until_ns()
    }

    fn admit_due(&mut self) {
        self.release_held();
        let until_ns = self.signals.until_ns();
        let per_clock_read =
            (BYTES_PER_CLOCK_READ / self.plan.record_bytes()).clamp(1, RECORDS_PER_CLOCK_READ as usize);
        let mut now_ns = self.now_ns;
        let mut left = per_clock_read;
        loop {
            let Some(due_ns) = self.source.take_due(now_ns, until_ns) else { return };
            self.tally.sent(due_ns, now_ns);
            if self.source.held.is_empty() && self.has_memory() {
                self.submit_round_robin(due_ns);
            } else {
                self.source.held.push_back(due_ns);
            }
            left -= 1;
            if left == 0 {
                left = per_clock_read;
                now_ns = clock::now_ns();
                // Return at least every millisecond to do I/O, however many records are due.
                if now_ns - self.now_ns > super::NS_PER_MS {
                    return;
                }
            }
        }
    }

    pub(super) fn has_memory(&self) -> bool {
        self.pool.used_bytes < super::BUFFER_BYTES_MAX
    }

    pub(super) fn release_held(&mut self) {
        while self.has_memory()
            && let Some(due_ns) = self.source.held.pop_front()
        {
            self.submit_round_robin(due_ns);
        }
    }

    fn submit_round_robin(&mut self, intended_ns: i64) {
        let at = self.next_in_turn();
        self.submit(at, intended_ns);
    }

    pub(super) fn next_in_turn(&mut self) -> usize {
        let at = self.next_producer;
        self.next_producer = if at + 1 < self.producers.len() { at + 1 } else { 0 };
        at
    }

    /// Closed loop: submits one record for each producer that has none in flight.
    fn admit_closed(&mut self) {
        if !self.is_sending_time() || self.outstanding == self.producers.len() as u64 {
            return;
        }
        for at in 0..self.producers.len() {
            let producer = &self.producers[at];
            let connections_idle = producer.connections.iter().all(|conn| conn.in_flight.is_empty());
            if connections_idle && !producer.is_broken && producer.queued == 0 {
                self.submit_closed_loop(at);
            }
        }
    }

    /// Closed loop: submits a producer's next record after the previous one completed.
    pub(super) fn submit_closed_loop(&mut self, at: usize) {
        if self.plan.workload.produce.arrivals == Arrivals::Closed
            && self.phase == super::Phase::Running
            && self.is_sending_time()
        {
            self.tally.sent(self.now_ns, self.now_ns);
            self.submit(at, self.now_ns);
        }
    }

    pub(super) fn submit(&mut self, at: usize, intended_ns: i64) {
        let key = self.source.keys.next();
        if key.is_none() && self.is_sticky() {
            let topic = self.producers[at].rotation.next_topic();
            let mut sticky = self.sticky_partition(at, topic);
            sticky.bytes += self.append(at, sticky.slot, None, intended_ns);
            self.producers[at].sticky[topic as usize] = Some(sticky);
        } else {
            let key = key.as_ref().map(|key| &key[..]);
            let slot = self.producers[at].rotation.next_slot(key);
            self.append(at, slot, key, intended_ns);
        }
    }

    /// Returns where a producer's next record for `topic` goes.
    fn sticky_partition(&mut self, at: usize, topic: u32) -> Sticky {
        if let Some(sticky) = self.producers[at].sticky[topic as usize] {
            if sticky.bytes < self.batch_limit.bytes() {
                return sticky;
            }
            self.seal_if_full(at, sticky.slot);
            let is_between_batches = self.producers[at].queue(sticky.slot).open.is_none();
            if !sticky.is_spent(self.batch_limit.bytes(), is_between_batches) {
                return sticky;
            }
        }
        let (queues, partitions) = (&self.producers[at].queues, self.plan.topics.partitions);
        Sticky::choose(topic * partitions..(topic + 1) * partitions, &mut self.source.random, |slot| {
            self.cluster.leaders[slot as usize]
                .map(|_| queues[slot as usize].as_deref().map_or(0, Queue::len))
        })
    }

    /// Appends a record to a producer's open batch for `slot`. Returns by how many bytes the queue grew.
    pub(super) fn append(&mut self, at: usize, slot: u32, key: Option<&[u8]>, intended_ns: i64) -> usize {
        if self.producers[at].is_broken {
            self.rejected += 1;
            return 0;
        }
        self.seal_if_full(at, slot);
        let producer = &mut self.producers[at];
        producer.queued += 1;
        let id = producer.id;
        let queue = producer.queue(slot);
        let bytes_before = queue.open.as_ref().map(Batch::bytes_used);
        let (sequence, now_ns, wall_ms) = (queue.next_sequence, self.now_ns, self.wall_ms);
        let open = queue.open.get_or_insert_with(|| self.pool.open(sequence, now_ns, wall_ms));
        let stamp = Stamp { run: self.plan.run, producer: id, slot, sequence, intended_ns };
        open.push(&stamp, key, self.source.bodies.next(), self.wall_ms);
        let bytes = open.bytes_used() - bytes_before.unwrap_or(0);
        queue.next_sequence += 1;
        self.outstanding += 1;
        self.pool.used_bytes += self.plan.record_bytes();
        if bytes_before.is_none() {
            if self.is_sticky() || self.plan.linger_ns == 0 {
                self.make_ready(at, slot);
            } else {
                self.start_linger(at, slot);
            }
        }
        bytes
    }

    /// Starts the linger of a round-robin producer's batch.
    fn start_linger(&mut self, at: usize, slot: u32) {
        let shared = &mut self.producers[at].lingering;
        if shared.is_empty() {
            self.lingering.push_back((self.now_ns + self.plan.linger_ns, at as u32, slot));
        }
        if self.plan.workload.produce.shared_linger {
            shared.push(slot);
        }
    }

    /// Makes the batches that share a linger deadline due. They stay open, and so keep growing while their
    /// connection is busy.
    fn end_shared_linger(&mut self, at: usize) {
        let mut slots = std::mem::take(&mut self.producers[at].lingering);
        for slot in slots.drain(..) {
            if let Some(open) = &mut self.producers[at].queue(slot).open {
                open.opened_ns = open.opened_ns.min(self.now_ns - self.plan.linger_ns);
            }
            self.make_ready(at, slot);
        }
        self.producers[at].lingering = slots;
    }

    /// Sends one record to each slot from `first_slot` on. Returns the slot to continue with, if any.
    pub(super) fn prime(&mut self, first_slot: u32) -> Option<u32> {
        if !self.is_connected() {
            return Some(first_slot);
        }
        self.wall_ms = clock::wall_ms();
        for slot in first_slot..self.plan.topics.slots() {
            if !self.has_memory() {
                return Some(slot);
            }
            let key = self.source.keys.next();
            self.tally.sent(self.now_ns, self.now_ns);
            self.append(0, slot, key.as_ref().map(|key| &key[..]), self.now_ns);
            self.seal_open(0, slot);
        }
        None
    }

    #[inline]
    fn seal_if_full(&mut self, at: usize, slot: u32) {
        let open = self.producers[at].queue(slot).open.as_ref();
        if open.is_some_and(|open| !open.has_capacity(self.plan.record_bytes(), self.batch_limit.bytes())) {
            self.seal_open(at, slot);
        }
    }

    /// Seals the slot's open batch, even if it is not full.
    pub(super) fn seal_open(&mut self, at: usize, slot: u32) {
        let producer = &mut self.producers[at];
        let Some(queue) = &mut producer.queues[slot as usize] else { return };
        if queue.seal(self.plan.codec, producer.identity) {
            self.make_ready(at, slot);
        }
    }

    /// Fires the expired timers: linger deadlines, backoffs and reconnects.
    pub(super) fn fire_timers(&mut self) {
        let now_ns = self.now_ns;
        while let Some(&Reverse((due_ns, at, conn))) = self.wakeups.peek()
            && due_ns <= now_ns
        {
            self.wakeups.pop();
            self.make_dirty(at as usize, conn as usize);
        }
        while let Some((at, slot)) = take_due(&mut self.lingering, now_ns) {
            self.end_shared_linger(at);
            self.make_ready(at, slot);
        }
        while let Some((at, slot)) = take_due(&mut self.paused, now_ns) {
            self.make_ready(at, slot);
        }
        while let Some((at, conn)) = take_due(&mut self.reconnects, now_ns) {
            self.start_connecting(at, conn as usize);
        }
    }
}

fn take_due(queue: &mut VecDeque<(i64, u32, u32)>, now_ns: i64) -> Option<(usize, u32)> {
    let (at_ns, at, which) = *queue.front()?;
    if at_ns > now_ns {
        return None;
    }
    queue.pop_front();
    Some((at as usize, which))
}
