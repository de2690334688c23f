//! Decides when a connection sends a request, and which batches go into it.
//!
//! A connection is due as soon as one batch in its `ready` list is. As in Java's producer, all others then go
//! along. With the round-robin partitioner, a batch enters that list only once it is due itself.

use std::cmp::Reverse;

use super::producer::Queue;
use super::{Phase, Sender};
use crate::client::produce::PartitionBatch;

/// The size limit of a request, which is Java's `max.request.size`. Its first batch may exceed it.
pub(super) const REQUEST_BYTES_MAX: usize = 1 << 20;
const ROUND_ROBIN_BATCHES_MAX: usize = 500;

impl Sender {
    /// Returns the index of the producer's connection to the slot's leader.
    pub(super) fn connection_for(&self, at: usize, slot: u32) -> Option<usize> {
        self.producers[at].connection_to(self.cluster.leaders[slot as usize]?)
    }

    /// Nothing lingers at the end of the run.
    fn linger_ns(&self) -> i64 {
        if self.phase == Phase::Draining { 0 } else { self.plan.linger_ns }
    }

    /// Adds the slot to its connection's ready list if its queue has something to send.
    pub(super) fn make_ready(&mut self, at: usize, slot: u32) {
        let Some(conn) = self.connection_for(at, slot) else { return };
        let (linger_ns, is_sticky) = (self.linger_ns(), self.is_sticky());
        let producer = &mut self.producers[at];
        let Some(queue) = &mut producer.queues[slot as usize] else { return };
        if queue.is_empty() || !queue.may_send(conn, self.now_ns) {
            return;
        }
        if !queue.is_ready {
            queue.is_ready = true;
            producer.connections[conn].ready.push_back(slot);
        }
        let due_ns = if is_sticky { queue.due_ns(linger_ns) } else { self.now_ns };
        self.send_by(at, conn, due_ns);
    }

    /// Has the connection send its next request no later than `due_ns`.
    pub(super) fn send_by(&mut self, at: usize, conn: usize, due_ns: i64) {
        let it = &mut self.producers[at].connections[conn];
        if due_ns < it.due_ns && !it.ready.is_empty() {
            it.due_ns = due_ns;
            if due_ns > self.now_ns {
                self.wakeups.push(Reverse((due_ns, at as u32, conn as u32)));
            }
        }
        self.make_dirty(at, conn);
    }

    pub(super) fn make_dirty(&mut self, at: usize, conn: usize) {
        let it = &mut self.producers[at].connections[conn];
        if !it.is_dirty && it.is_due(self.now_ns) {
            it.is_dirty = true;
            self.dirty.push((at as u32, conn as u32));
        }
    }

    /// Collects the batches of the next request: one per ready queue, up to the request limits.
    pub(super) fn collect(&mut self, at: usize, conn: usize) -> Vec<PartitionBatch> {
        let (now_ns, linger_ns, is_sticky) = (self.now_ns, self.linger_ns(), self.is_sticky());
        let goes_along = |queue: &Queue| {
            !queue.is_empty()
                && queue.may_send(conn, now_ns)
                && (is_sticky || queue.due_ns(linger_ns) <= now_ns)
        };
        let producer = &mut self.producers[at];
        let ready = &mut producer.connections[conn].ready;
        let count = if is_sticky { ready.len() } else { ready.len().min(ROUND_ROBIN_BATCHES_MAX) };
        let mut batches = Vec::with_capacity(count.min(ROUND_ROBIN_BATCHES_MAX));
        let mut bytes = 0;
        for _ in 0..count {
            let Some(slot) = ready.pop_front() else { break };
            let queue = producer.queues[slot as usize].as_mut().expect("a ready slot has a queue");
            if goes_along(queue) {
                if queue.sealed.is_empty() {
                    queue.seal(self.plan.codec, producer.identity);
                }
                bytes += queue.sealed[0].encoded().len();
                if !batches.is_empty() && bytes > REQUEST_BYTES_MAX {
                    ready.push_front(slot);
                    break;
                }
                let batch = queue.dispatch(conn, self.have_leaders_moved);
                self.batch_limit.observe(batch.bytes_used(), batch.encoded().len());
                producer.queued -= batch.count() as u64;
                batches.push(PartitionBatch { slot, batch });
            }
            queue.is_ready = goes_along(queue);
            if queue.is_ready {
                ready.push_back(slot);
            }
        }
        self.schedule_rest(at, conn);
        batches.sort_unstable_by_key(|entry| entry.slot);
        batches
    }

    /// Sets when the batches that a request has left behind are due.
    fn schedule_rest(&mut self, at: usize, conn: usize) {
        let producer = &self.producers[at];
        let mut due_ns = i64::MAX;
        for slot in &producer.connections[conn].ready {
            let queue = producer.queues[*slot as usize].as_ref().expect("a ready slot has a queue");
            due_ns = due_ns.min(queue.due_ns(self.linger_ns()));
            if due_ns <= self.now_ns {
                break;
            }
        }
        self.producers[at].connections[conn].due_ns = i64::MAX;
        self.send_by(at, conn, due_ns);
    }

    pub(super) fn ready_everything(&mut self) {
        for at in 0..self.producers.len() {
            for slot in 0..self.plan.topics.slots() {
                self.make_ready(at, slot);
            }
        }
    }
}
