//! A producer for one topic, with an outcome for each record. By default it is idempotent.
//!
//! Records are collected in one `queue` per partition, and requests are pipelined. After a failure nothing is
//! sent until all responses have arrived. Each queue then decides what to repeat, so records keep their order
//! and one that the broker refuses fails alone.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::collections::{BTreeMap, VecDeque};
use std::thread;
use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::messages::ProduceResponse;
use protocol::messages::produce_response::PartitionProduceResponse;
use protocol::partitioner::partition_of_key;
use protocol::records::batch::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};

use crate::Client;
use crate::admin::{IfMissing, Topic};
use crate::connection::Pending;
use crate::error::ClientError;

mod batch;
mod outcome;
mod queue;
mod requests;
mod round_robin;
mod settings;

use batch::Batch;
pub use batch::NewRecord;
use outcome::Outcomes;
pub use outcome::{Appended, ProduceError};
use queue::{Failure, Queue};
pub use round_robin::RoundRobin;
pub use settings::{ALL_IN_SYNC_REPLICAS, ProducerSettings};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// A request takes no further batch beyond this size.
const REQUEST_BYTES: usize = 1 << 20;
const REQUESTS_IN_FLIGHT_MAX: usize = 16;

/// It owns no connection, so that its producer ID can outlive them. Until it is idle or paused, every call
/// must get the same client, and that client must be used for nothing else.
pub struct Producer {
    topic: Topic,
    settings: ProducerSettings,
    /// The producer ID and the epoch that a queue starts with.
    identity: (i64, i16),
    queues: BTreeMap<i32, Queue>,
    in_flight: VecDeque<Request>,
    outcomes: Outcomes,
    round_robin: RoundRobin,
    /// The partition of records without a key, until the next request.
    sticky: Option<i32>,
    has_failures: bool,
    /// Until then, and until the metadata is refreshed, nothing is sent.
    retry_at: Option<Instant>,
    throttled_until: Instant,
}

struct Request {
    leader: i32,
    pending: Pending,
    batches: Vec<(i32, Batch)>,
}

impl Producer {
    pub fn open(client: &mut Client, topic: Topic) -> Result<Self, ClientError> {
        Self::open_with(client, topic, ProducerSettings::default())
    }

    pub fn open_with(
        client: &mut Client,
        topic: Topic,
        settings: ProducerSettings,
    ) -> Result<Self, ClientError> {
        let anonymous = (NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
        Ok(Self {
            topic,
            settings,
            identity: if settings.is_idempotent { client.init_producer_id()? } else { anonymous },
            queues: BTreeMap::new(),
            in_flight: VecDeque::new(),
            outcomes: Outcomes::default(),
            round_robin: RoundRobin::at_random(),
            sticky: None,
            has_failures: false,
            retry_at: None,
            throttled_until: Instant::now(),
        })
    }

    /// Prepares an idle producer for more records, with the topic's current metadata.
    pub fn resume(&mut self, topic: Topic) {
        self.queues.values_mut().for_each(Queue::stop_pipelining);
        (self.topic, self.retry_at) = (topic, None);
    }

    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// Buffers a record, without I/O. Without `partition`, a key is placed as by Java's producer.
    pub fn push(&mut self, partition: Option<i32>, record: &NewRecord<'_>) {
        let count = i32::try_from(self.topic.partitions.len()).unwrap_or(i32::MAX);
        let partition = match (partition, record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_of_key(key, count.max(1)),
            (None, None) => *self.sticky.get_or_insert_with(|| self.round_robin.next_of(&self.topic)),
        };
        let queue = self
            .queues
            .entry(partition)
            .or_insert_with(|| Queue::new(partition, self.identity, self.settings));
        queue.push(self.outcomes.next_ticket(), record, || Instant::now() + self.settings.delivery_timeout);
    }

    /// Whether a record of this size would start another batch, so that it is time to send.
    pub fn is_batch_full(&self, partition: i32, record_bytes: usize) -> bool {
        self.queues.get(&partition).is_some_and(|queue| queue.is_batch_full(record_bytes))
    }

    /// Sends what the pipeline has capacity for, without waiting for responses.
    pub fn send(&mut self, client: &mut Client) {
        self.sticky = None;
        let is_ready = self.retry_at.is_none() && self.throttle().is_zero();
        while is_ready && !self.has_failures && self.in_flight.len() < REQUESTS_IN_FLIGHT_MAX {
            let requests = self.next_requests();
            if requests.is_empty() {
                return;
            }
            for (leader, (_, batches)) in requests {
                let records = batches.iter().map(|(partition, batch)| (*partition, batch.bytes.clone()));
                // The leader must respond before the connection times out, even if its followers do not.
                let timeout_ms = client.timeout_ms() / 2;
                match client.send_batches(leader, &self.topic, records, self.settings.acks, timeout_ms) {
                    Ok(_) if self.settings.acks == 0 => self.complete_unconfirmed(batches),
                    Ok(pending) => self.in_flight.push_back(Request { leader, pending, batches }),
                    Err(error) => self.fail(batches, error),
                }
            }
        }
    }

    /// Waits for one response, or recovers from failures, and sends what that allows.
    pub fn advance(&mut self, client: &mut Client) {
        if self.has_failures {
            self.recover(client);
        } else if let Some(request) = self.in_flight.pop_front() {
            self.receive(client, request);
        } else {
            thread::sleep(self.pause().unwrap_or_default());
            if self.retry_at.take().is_some() && self.has_unsent() {
                self.refresh_topic(client);
            }
        }
        self.send(client);
    }

    /// Waits until every record has its outcome.
    pub fn flush(&mut self, client: &mut Client) {
        while !self.is_idle() {
            self.advance(client);
        }
    }

    /// Like [`Self::flush`], but returns a [`Self::pause`] instead of sleeping through it.
    pub fn flush_until_pause(&mut self, client: &mut Client) -> Option<Duration> {
        loop {
            match self.pause() {
                None if !self.is_idle() => self.advance(client),
                pause => return pause,
            }
        }
    }

    /// How long the producer would only wait, for a retry or a quota, with nothing in flight. Records that
    /// would time out under the quota fail at once.
    pub fn pause(&mut self) -> Option<Duration> {
        if self.has_failures || !self.in_flight.is_empty() {
            return None;
        }
        self.abandon_throttled();
        let backoff = self.retry_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()));
        Some(backoff.max(self.throttle())).filter(|pause| !pause.is_zero() && self.has_unsent())
    }

    /// The outcome of the oldest record, once it is known. Outcomes are in the order of [`Self::push`].
    pub fn next_outcome(&mut self) -> Option<Result<Appended, ProduceError>> {
        self.outcomes.pop()
    }

    /// Whether any record has failed, even if its outcome is not the next.
    pub fn has_failed(&self) -> bool {
        self.outcomes.has_failed
    }

    /// Fails every record at once. Those in flight may have been written.
    pub fn abort(&mut self, client: &mut Client) {
        let error = || ClientError::Rejected {
            what: "the producer was stopped".to_owned(),
            code: ErrorCode::REQUEST_TIMED_OUT,
            message: None,
        };
        client.disconnect();
        while let Some(request) = self.in_flight.pop_front() {
            self.fail(request.batches, error());
        }
        let expired = Instant::now() + self.settings.delivery_timeout;
        self.queues.values_mut().for_each(|queue| _ = queue.recover(expired, &mut self.outcomes));
        self.has_failures = false;
        self.abandon(error());
    }

    /// Fails every record that is not in flight.
    fn abandon(&mut self, error: ClientError) {
        let error = ProduceError::of(error);
        self.queues.values_mut().for_each(|queue| queue.abandon(&error, &mut self.outcomes));
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && !self.has_unsent()
    }

    /// After [`Self::send`], this means that the caller should [`Self::advance`] instead of pushing more.
    pub fn has_unsent(&self) -> bool {
        self.has_failures || self.queues.values().any(Queue::has_unsent)
    }

    /// How long a quota keeps the producer from sending.
    pub fn throttle(&self) -> Duration {
        self.throttled_until.saturating_duration_since(Instant::now())
    }

    /// Takes at most one batch of each partition, and returns them with their size, by leader.
    fn next_requests(&mut self) -> BTreeMap<i32, (usize, Vec<(i32, Batch)>)> {
        let mut requests: BTreeMap<i32, (usize, Vec<_>)> = BTreeMap::new();
        for (&partition, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.has_unsent()) {
            let leader = self.topic.leader(partition);
            let is_full = |leader| requests.get(leader).is_some_and(|(bytes, _)| *bytes >= REQUEST_BYTES);
            if leader.as_ref().is_ok_and(is_full) {
                continue;
            }
            let Some(batch) = queue.next_batch() else { continue };
            match leader {
                Ok(leader) => {
                    let (bytes, batches) = requests.entry(leader).or_default();
                    *bytes += batch.bytes.len();
                    batches.push((partition, batch));
                }
                Err(error) => {
                    self.has_failures = true;
                    queue.fail(batch, Failure::of(ProduceError::of(error)));
                }
            }
        }
        requests
    }

    fn receive(&mut self, client: &mut Client, Request { leader, pending, batches }: Request) {
        // The broker reads no request while it throttles, which must not count as a timeout.
        let deadline = batches.iter().map(|(_, batch)| batch.deadline).min();
        let deadline = deadline.filter(|_| !self.settings.waits_for_quota).unwrap_or(self.throttled_until);
        thread::sleep(self.throttled_until.min(deadline).saturating_duration_since(Instant::now()));
        let response: ProduceResponse = match client.receive(leader, &pending) {
            Ok(response) => response,
            Err(error) => return self.fail(batches, error),
        };
        let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
        self.throttled_until = self.throttled_until.max(Instant::now() + throttle);
        let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let results: BTreeMap<_, _> = results.map(|result| (result.index, result)).collect();
        for (partition, batch) in batches {
            let queue = self.queues.get_mut(&partition).expect("a queue is never removed");
            match results.get(&partition).copied() {
                Some(result) if result.error_code == ErrorCode::NONE.0 => {
                    if let Some(observe) = self.settings.on_acknowledged {
                        let offsets = result.base_offset..result.base_offset + batch.tickets.len() as i64;
                        observe(&self.topic.name, partition, offsets, batch.bytes.len());
                    }
                    queue.complete(&batch, result, &mut self.outcomes);
                }
                result => {
                    self.has_failures = true;
                    queue.fail(batch, Failure::of_response(&self.topic.name, partition, result));
                }
            }
            if !throttle.is_zero() {
                queue.stop_pipelining();
            }
        }
    }

    fn complete_unconfirmed(&mut self, batches: Vec<(i32, Batch)>) {
        let unknown =
            PartitionProduceResponse { base_offset: -1, log_append_time_ms: -1, ..Default::default() };
        for (partition, batch) in batches {
            let queue = self.queues.get_mut(&partition).expect("a queue is never removed");
            queue.complete(&batch, &unknown, &mut self.outcomes);
        }
    }

    fn fail(&mut self, batches: Vec<(i32, Batch)>, error: ClientError) {
        self.has_failures = true;
        let error = ProduceError::of(error);
        for (partition, batch) in batches {
            let queue = self.queues.get_mut(&partition).expect("a queue is never removed");
            queue.fail(batch, Failure::of(error.clone()));
        }
    }

    fn recover(&mut self, client: &mut Client) {
        while let Some(request) = self.in_flight.pop_front() {
            self.receive(client, request);
        }
        self.has_failures = false;
        let (now, mut is_retrying) = (Instant::now(), false);
        for queue in self.queues.values_mut() {
            is_retrying |= queue.recover(now, &mut self.outcomes);
        }
        self.retry_at = is_retrying.then(|| now + RETRY_BACKOFF);
        let mut exhausted = self.queues.values_mut().filter(|queue| queue.needs_identity());
        let renewed =
            exhausted.try_for_each(|queue| client.init_producer_id().map(|it| queue.set_identity(it)));
        renewed.unwrap_or_else(|error| self.abandon(error));
    }

    fn refresh_topic(&mut self, client: &mut Client) {
        client.avoid_isolated_broker([&self.topic]);
        match client.topic(&self.topic.name, IfMissing::Fail) {
            Ok(topic) => self.topic = topic,
            Err(error) if error.is_retriable() => {}
            Err(error) => self.abandon(error),
        }
    }

    fn abandon_throttled(&mut self) {
        let (throttle, until) = (self.throttle(), self.throttled_until);
        if throttle.is_zero() || self.settings.waits_for_quota {
            return;
        }
        let what = format!("the producer is throttled for {} ms", throttle.as_millis());
        let error = ClientError::Rejected { what, code: ErrorCode::THROTTLING_QUOTA_EXCEEDED, message: None };
        let error = ProduceError { is_in_doubt: false, ..ProduceError::of(error) };
        for queue in self.queues.values_mut().filter(|queue| queue.expires_before(until)) {
            queue.abandon(&error, &mut self.outcomes);
        }
    }
}
