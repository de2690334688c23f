//! Sends batches as Produce requests and handles responses, retries and connection failures.

use std::mem;

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::primitives::Reader;

use super::producer::{ProduceConnection, Request};
use super::{Phase, Sender};
use crate::client::batch::Batch;
use crate::client::connector::OpenConnection;
use crate::client::error::ClientError;
use crate::client::produce::{self, PartitionBatch, ProduceParams};
use crate::clock::NS_PER_S;
use crate::load::cluster_view::{ClusterEvent, RETRY_BACKOFF_NS};
use crate::load::socket::{split_token, token};

/// A completed request, and the error code for each of its batches.
type CompletedRequest = (Request, Vec<Option<ErrorCode>>);

/// The size limit of a request. Its first batch may exceed it.
const REQUEST_BYTES_MAX: usize = 1 << 20;
const REQUEST_BATCHES_MAX: usize = 500;
const REQUEST_TIMEOUT_MS: i32 = 30_000;

impl Sender {
    /// Returns the index of the producer's connection to the slot's leader.
    pub(super) fn connection_for(&self, at: usize, slot: u32) -> Option<usize> {
        self.producers[at].connection_to(self.cluster.leaders[slot as usize]?)
    }

    /// Adds the slot to its connection's ready list if its queue has something to send.
    pub(super) fn make_ready(&mut self, at: usize, slot: u32) {
        let Some(conn) = self.connection_for(at, slot) else { return };
        let now_ns = self.now_ns;
        let producer = &mut self.producers[at];
        let Some(queue) = &mut producer.queues[slot as usize] else { return };
        if !queue.is_ready && !queue.is_empty() && queue.resumes_ns <= now_ns {
            queue.is_ready = true;
            producer.connections[conn].ready.push_back(slot);
        }
        self.make_dirty(at, conn);
    }

    fn make_dirty(&mut self, at: usize, conn: usize) {
        let conn_state = &mut self.producers[at].connections[conn];
        if !conn_state.is_dirty && !conn_state.ready.is_empty() {
            conn_state.is_dirty = true;
            self.dirty.push((at as u32, conn as u32));
        }
    }

    pub(super) fn send_dirty(&mut self) {
        let mut dirty = mem::take(&mut self.dirty);
        for (at, conn) in dirty.drain(..) {
            let (at, conn) = (at as usize, conn as usize);
            self.producers[at].connections[conn].is_dirty = false;
            self.send(at, conn);
        }
        // Reuse the vector's memory, and keep the connections that became dirty meanwhile.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
    }

    /// Sends requests until the connection's in-flight limit is reached or nothing is ready.
    fn send(&mut self, at: usize, conn: usize) {
        let in_flight = self.plan.workload.produce.in_flight as usize;
        let acks = self.plan.workload.produce.acks;
        while self.producers[at].connections[conn].accepts_request(in_flight) {
            let batches = self.collect(at, conn);
            if batches.is_empty() {
                return;
            }
            let it = &mut self.producers[at].connections[conn];
            it.correlation_id = it.correlation_id.wrapping_add(1);
            let params = ProduceParams { version: it.socket.version, acks, timeout_ms: REQUEST_TIMEOUT_MS };
            let correlation_id = it.correlation_id;
            let link = it.socket.link().expect("a connection that accepts requests is up");
            let sent =
                produce::send(link, &mut self.scratch, params, correlation_id, &self.plan.topics, &batches);
            let request = Request { correlation_id, sent_ns: self.now_ns, batches };
            let expects_response = acks != 0;
            if sent.is_err() || expects_response {
                it.in_flight.push_back(request);
            } else {
                // With acks=0 there is no response, so a sent batch counts as acknowledged.
                request.batches.into_iter().for_each(|entry| self.acknowledge(at, entry));
            }
            match sent {
                Ok(()) => self.watch_writes(at, conn),
                Err(_) => return self.on_disconnect(at, conn),
            }
        }
    }

    /// Collects the batches of the next request: one per ready queue, up to the request limits.
    fn collect(&mut self, at: usize, conn: usize) -> Vec<PartitionBatch> {
        let (now_ns, linger_ns, is_ending) =
            (self.now_ns, self.plan.linger_ns, self.phase == Phase::Draining);
        let producer = &mut self.producers[at];
        let ready = &mut producer.connections[conn].ready;
        let mut batches = Vec::with_capacity(ready.len().min(REQUEST_BATCHES_MAX));
        let mut bytes = 0;
        for _ in 0..ready.len().min(REQUEST_BATCHES_MAX) {
            let Some(slot) = ready.pop_front() else { break };
            let queue = producer.queues[slot as usize].as_mut().expect("a ready slot has a queue");
            let is_due = |open: &mut Batch| is_ending || now_ns >= open.opened_ns + linger_ns;
            let paused = queue.resumes_ns > now_ns;
            let batch = if paused {
                None
            } else {
                queue.sealed.pop_front().or_else(|| {
                    let mut open = queue.open.take_if(is_due)?;
                    open.seal(self.plan.codec, queue.claim(producer.identity, open.count()));
                    Some(open)
                })
            };
            let Some(batch) = batch else {
                queue.is_ready = false;
                continue;
            };
            if !batches.is_empty() && bytes + batch.encoded().len() > REQUEST_BYTES_MAX {
                queue.sealed.push_front(batch);
                ready.push_front(slot);
                break;
            }
            bytes += batch.encoded().len();
            batches.push(PartitionBatch { slot, batch });
            queue.is_ready = !queue.sealed.is_empty() || queue.open.as_mut().is_some_and(is_due);
            if queue.is_ready {
                ready.push_back(slot);
            }
        }
        batches.sort_unstable_by_key(|entry| entry.slot);
        batches
    }

    fn watch_writes(&mut self, at: usize, conn: usize) {
        let socket = &mut self.producers[at].connections[conn].socket;
        if socket.watch_writes(&self.poller, token(at, conn)).is_err() {
            self.on_disconnect(at, conn);
        }
    }

    pub(super) fn flush(&mut self, at: usize, conn: usize) {
        let socket = &mut self.producers[at].connections[conn].socket;
        match socket.flush(&self.poller, token(at, conn)) {
            Ok(()) => self.make_dirty(at, conn),
            Err(_) => self.on_disconnect(at, conn),
        }
    }

    pub(super) fn receive(&mut self, at: usize, conn: usize) {
        let Some(link) = self.producers[at].connections[conn].socket.link() else { return };
        if link.fill().is_err() {
            return self.on_disconnect(at, conn);
        }
        loop {
            match self.next_response(at, conn) {
                Ok(Some((request, error_codes))) => self.complete(at, request, &error_codes),
                Ok(None) => break,
                Err(why) => {
                    self.signals.record_error(|| format!("malformed Produce response: {why}"));
                    return self.on_disconnect(at, conn);
                }
            }
        }
        self.make_dirty(at, conn);
    }

    /// Decodes the next complete response. Returns its request and the error code for each batch.
    fn next_response(&mut self, at: usize, conn: usize) -> Result<Option<CompletedRequest>, String> {
        let ProduceConnection { socket, in_flight, .. } = &mut self.producers[at].connections[conn];
        let version = socket.version;
        let Some(link) = socket.link() else { return Ok(None) };
        let Some(frame) = link.next_frame().map_err(|error| error.to_string())? else { return Ok(None) };
        let mut r = Reader::new(link.bytes(frame));
        let correlation_id =
            produce::decode_correlation_id(&mut r, version).map_err(|error| error.to_string())?;
        if in_flight.front().is_none_or(|request| request.correlation_id != correlation_id) {
            return Err(format!("unexpected correlation ID {correlation_id}"));
        }
        let batches = &in_flight.front().expect("checked above").batches;
        let mut error_codes = vec![None; batches.len()];
        let mut next = 0;
        let topics = &self.plan.topics;
        produce::for_each_result(&mut r, version, |result| {
            let is_it = |entry: &PartitionBatch| {
                topics.partition(entry.slot) == result.partition
                    && topics.name(entry.slot).as_bytes() == result.topic
            };
            // Brokers usually list partitions in request order.
            if !batches.get(next).is_some_and(is_it) {
                next = batches.iter().position(is_it).unwrap_or(next);
            }
            if batches.get(next).is_some_and(is_it) {
                error_codes[next] = Some(result.error);
                next += 1;
            }
        })
        .map_err(|error| error.to_string())?;
        let request = in_flight.pop_front().expect("checked above");
        Ok(Some((request, error_codes)))
    }

    fn complete(&mut self, at: usize, request: Request, error_codes: &[Option<ErrorCode>]) {
        for (entry, error_code) in request.batches.into_iter().zip(error_codes) {
            match error_code {
                Some(ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER) => self.acknowledge(at, entry),
                Some(error) if self.may_retry(at, &entry, *error) => self.retry(at, entry, true),
                // The response omits this partition, so its outcome is unknown.
                None => self.retry(at, entry, true),
                Some(error) => self.reject(at, entry, *error),
            }
        }
    }

    fn may_retry(&self, at: usize, entry: &PartitionBatch, error: ErrorCode) -> bool {
        // Kafka: after a batch is rejected, later batches are out of sequence until it has been resent.
        let is_behind_another = || {
            let queue = self.producers[at].queues[entry.slot as usize].as_ref();
            let first = queue.and_then(|queue| queue.sealed.front());
            first.is_some_and(|first| first.first_sequence < entry.batch.first_sequence)
        };
        error.is_retriable() || (error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER && is_behind_another())
    }

    fn acknowledge(&mut self, at: usize, entry: PartitionBatch) {
        let PartitionBatch { slot, batch } = entry;
        self.tally.acked(batch.intended_ns(), batch.payload_bytes, self.now_ns);
        let queue = self.producers[at].queue(slot);
        queue.acked.insert_range(batch.first_sequence, batch.end_sequence());
        self.release(at, batch);
    }

    fn reject(&mut self, at: usize, entry: PartitionBatch, error: ErrorCode) {
        let PartitionBatch { slot, batch } = entry;
        let (topic, partition) = (self.plan.topics.name(slot), self.plan.topics.partition(slot));
        self.signals.record_error(|| format!("{topic} [{partition}] rejected records: {error}"));
        self.rejected += batch.count() as u64;
        self.release(at, batch);
        if self.plan.workload.produce.idempotent && !self.producers[at].is_broken {
            self.producers[at].is_broken = true;
            self.drop_all(at);
        }
    }

    /// Fails all queued batches of a broken producer.
    fn drop_all(&mut self, at: usize) {
        for slot in 0..self.producers[at].queues.len() {
            let Some(queue) = &mut self.producers[at].queues[slot] else { continue };
            let batches: Vec<Batch> = queue.sealed.drain(..).chain(queue.open.take()).collect();
            for batch in batches {
                self.rejected += batch.count() as u64;
                self.release(at, batch);
            }
        }
    }

    /// Releases a batch that was acknowledged or has failed.
    fn release(&mut self, at: usize, batch: Batch) {
        let bytes = batch.count() * self.plan.record_bytes();
        self.pool.used_bytes = self.pool.used_bytes.saturating_sub(bytes);
        self.outstanding -= batch.count() as u64;
        self.pool.recycle(batch);
        self.submit_closed_loop(at);
    }

    fn retry(&mut self, at: usize, entry: PartitionBatch, pauses: bool) {
        let PartitionBatch { slot, batch } = entry;
        if self.producers[at].is_broken {
            self.rejected += batch.count() as u64;
            return self.release(at, batch);
        }
        let resumes_ns = self.now_ns + RETRY_BACKOFF_NS;
        self.retried += batch.count() as u64;
        let queue = self.producers[at].queue(slot);
        queue.requeue(batch);
        if pauses {
            queue.resumes_ns = resumes_ns;
            self.paused.push_back((resumes_ns, at as u32, slot));
            self.cluster.invalidate_leaders(self.now_ns);
        }
    }

    /// Handles a lost connection: requeues its batches in flight and schedules a reconnect.
    pub(super) fn on_disconnect(&mut self, at: usize, conn: usize) {
        let it = &mut self.producers[at].connections[conn];
        it.socket.disconnect();
        let slots = mem::take(&mut it.ready);
        let in_flight = mem::take(&mut it.in_flight);
        for slot in slots {
            self.producers[at].queue(slot).is_ready = false;
        }
        for entry in in_flight.into_iter().flat_map(|request| request.batches) {
            self.retry(at, entry, false);
        }
        self.reconnects.push_back((self.now_ns + RETRY_BACKOFF_NS, at as u32, conn as u32));
        self.cluster.on_disconnect(self.now_ns);
    }

    pub(super) fn start_connecting(&mut self, at: usize, conn: usize) {
        let it = &mut self.producers[at].connections[conn];
        if it.is_needed {
            self.cluster.start_connecting(&mut it.socket, token(at, conn), it.node);
        }
    }

    pub(super) fn handle_event(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::LeadersChanged => self.on_leader_change(),
            ClusterEvent::Connected { ticket, connection } => self.connect(ticket, connection),
            // Only readers request offset bounds.
            ClusterEvent::Bounds { .. } => {}
        }
    }

    /// Updates every producer's connections after a leader change.
    fn on_leader_change(&mut self) {
        let mut nodes: Vec<i32> = self.cluster.leaders.iter().copied().flatten().collect();
        nodes.sort_unstable();
        nodes.dedup();
        for at in 0..self.producers.len() {
            let producer = &mut self.producers[at];
            for (index, conn) in producer.connections.iter_mut().enumerate() {
                conn.ready.clear();
                let is_needed = nodes.binary_search(&conn.node).is_ok();
                if is_needed && !conn.is_needed && conn.socket.is_down() {
                    self.reconnects.push_back((self.now_ns, at as u32, index as u32));
                }
                conn.is_needed = is_needed;
            }
            for queue in producer.queues.iter_mut().flatten() {
                queue.is_ready = false;
            }
            for node in &nodes {
                if producer.connection_to(*node).is_none() {
                    producer.connections.push(ProduceConnection::new(*node));
                    let conn = producer.connections.len() - 1;
                    self.reconnects.push_back((self.now_ns, at as u32, conn as u32));
                }
            }
        }
        self.reconnects.make_contiguous().sort_unstable();
        self.ready_everything();
        self.fire_timers();
    }

    fn connect(&mut self, ticket: u64, connection: Result<OpenConnection, ClientError>) {
        let (at, conn) = split_token(ticket);
        let it = &mut self.producers[at].connections[conn];
        let produce = (ApiKey::Produce, produce::VERSION_MAX);
        if self.cluster.connect(&mut it.socket, connection, produce, &self.poller, ticket).is_err() {
            self.reconnects.push_back((self.now_ns + RETRY_BACKOFF_NS, at as u32, conn as u32));
            return;
        }
        let node = it.node;
        for slot in 0..self.plan.topics.slots() {
            if self.cluster.leaders[slot as usize] == Some(node) {
                self.make_ready(at, slot);
            }
        }
    }

    /// Closes connections whose oldest request has timed out.
    pub(super) fn expire_requests(&mut self) {
        let oldest_ns = self.now_ns - i64::from(REQUEST_TIMEOUT_MS) / 1_000 * NS_PER_S;
        for at in 0..self.producers.len() {
            for conn in 0..self.producers[at].connections.len() {
                let first = self.producers[at].connections[conn].in_flight.front();
                if first.is_some_and(|request| request.sent_ns < oldest_ns) {
                    self.on_disconnect(at, conn);
                }
            }
        }
    }
}
