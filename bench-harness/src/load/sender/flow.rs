//! Puts records into batches: decides which records are due, which producer sends them, and when a batch is
//! ready.

use std::collections::VecDeque;

use super::Sender;
use super::producer::Queue;
use crate::clock;
use crate::payload::Stamp;
use crate::workload::Arrivals;

/// The maximum number of records submitted per clock read.
const RECORDS_PER_CLOCK_READ: u32 = 8;
/// The maximum bytes submitted per clock read, which limits large records.
const BYTES_PER_CLOCK_READ: usize = 16 << 10;
/// With keys, records spread over many partitions; one fill creates at most this many batches' worth.
const KEYED_BATCHES: usize = 4;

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

    fn has_memory(&self) -> bool {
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
        let at = self.next_producer;
        self.next_producer = if at + 1 < self.producers.len() { at + 1 } else { 0 };
        self.submit(at, intended_ns);
    }

    /// Closed loop: submits one record for each producer that has none in flight.
    fn admit_closed(&mut self) {
        if !self.is_sending_time() || self.outstanding == self.producers.len() as u64 {
            return;
        }
        for at in 0..self.producers.len() {
            let idle = |queue: &Option<Box<Queue>>| queue.as_ref().is_none_or(|queue| queue.is_empty());
            let producer = &self.producers[at];
            let connections_idle = producer.connections.iter().all(|conn| conn.in_flight.is_empty());
            if connections_idle && !producer.is_broken && producer.queues.iter().all(idle) {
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
        let slot = self.producers[at].pick(&self.plan.topics, key.as_ref());
        self.append(at, slot, key.as_ref().map(|key| &key[..]), intended_ns);
    }

    /// Appends a record to a producer's open batch for `slot`.
    fn append(&mut self, at: usize, slot: u32, key: Option<&[u8]>, intended_ns: i64) {
        let producer = &mut self.producers[at];
        if producer.is_broken {
            self.rejected += 1;
            return;
        }
        let (id, identity) = (producer.id, producer.identity);
        let queue = producer.queue(slot);
        let record_bytes = self.plan.record_bytes();
        let batch_bytes = self.plan.batch_bytes();
        let mut filled = false;
        if let Some(mut full) = queue.open.take_if(|open| !open.has_capacity(record_bytes, batch_bytes)) {
            full.seal(self.plan.codec, queue.claim(identity, full.count()));
            queue.sealed.push_back(full);
            filled = true;
        }
        let is_new = queue.open.is_none();
        let (sequence, now_ns, wall_ms) = (queue.next_sequence, self.now_ns, self.wall_ms);
        let open = queue.open.get_or_insert_with(|| self.pool.open(sequence, now_ns, wall_ms));
        let stamp = Stamp { run: self.plan.run, producer: id, slot, sequence, intended_ns };
        open.push(&stamp, key, self.source.bodies.next(), self.wall_ms);
        queue.next_sequence += 1;
        self.outstanding += 1;
        self.pool.used_bytes += record_bytes;
        let lingers = self.plan.linger_ns > 0;
        if is_new && lingers {
            self.start_linger(at, slot);
        }
        if filled || (is_new && !lingers) {
            self.make_ready(at, slot);
        }
    }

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

    /// Submits as many records as the producers can send now, up to `quota`. Returns their number.
    pub(super) fn fill(&mut self, quota: u64) -> u64 {
        let mut left = quota;
        for at in 0..self.producers.len() {
            // Try one batch for each free in-flight position on the producer's connections.
            let tries = self.plan.topics.slots().min(64) * self.plan.workload.produce.in_flight.min(64);
            for _ in 0..tries {
                if left == 0 || !self.has_memory() || !self.has_free_connection(at) {
                    break;
                }
                left -= if self.plan.workload.records.keys == crate::workload::Keys::None {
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
        let slot = self.producers[at].round_robin;
        self.producers[at].advance(&self.plan.topics);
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
        for _ in 0..count {
            self.tally.sent(self.now_ns, self.now_ns);
            self.submit(at, self.now_ns);
        }
        for slot in 0..slots as u32 {
            self.seal_open(at, slot);
        }
        count
    }

    /// Seals the slot's open batch, even if it is not full.
    fn seal_open(&mut self, at: usize, slot: u32) {
        let producer = &mut self.producers[at];
        let identity = producer.identity;
        let Some(queue) = &mut producer.queues[slot as usize] else { return };
        if let Some(mut open) = queue.open.take() {
            open.seal(self.plan.codec, queue.claim(identity, open.count()));
            queue.sealed.push_back(open);
            self.make_ready(at, slot);
        }
    }

    /// Fires the expired timers: linger deadlines, backoffs and reconnects.
    pub(super) fn fire_timers(&mut self) {
        let now_ns = self.now_ns;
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

    pub(super) fn ready_everything(&mut self) {
        for at in 0..self.producers.len() {
            for slot in 0..self.plan.topics.slots() {
                self.make_ready(at, slot);
            }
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
