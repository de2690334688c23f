//! Feeds lines to the producer, and accounts for each of them.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may sleep")]

use std::collections::VecDeque;
use std::thread;

use client::Client;
use client::admin::transactions::now_ms;
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use client::producer::{NewRecord, ProduceError, Producer, ProducerSettings};
use protocol::records::batch::HEADER_BYTES;
use protocol::records::record::Header;

use super::receipt::{Position, Receipt};
use super::topic_limits::TopicLimits;
use crate::envelope::ProducerRecord;
use crate::failure::Failure;
use crate::interrupt::{CHECK_INTERVAL, Interrupt};

pub(super) struct Sender {
    client: Client,
    producer: Producer,
    pub(super) limits: TopicLimits,
    batch_bytes: usize,
    unsent_bytes: usize,
    pub(super) interrupt: Interrupt,
    /// The lines of the records that have no outcome yet.
    pending: VecDeque<Position>,
    receipt: Receipt,
    first_failure: Option<ProduceError>,
    is_aborted: bool,
}

/// The limit on buffered bytes over all partitions.
const UNSENT_BYTES_MAX: usize = 32 << 20;

impl Sender {
    pub(super) fn open(
        mut client: Client,
        topic: &str,
        mut settings: ProducerSettings,
    ) -> Result<Self, Failure> {
        let topic = client.topic(topic, IfMissing::Create)?;
        let limits = TopicLimits::read(&mut client, &topic.name);
        settings.batch_bytes = settings.batch_bytes.min(limits.batch_bytes).min(UNSENT_BYTES_MAX);
        (settings.delivery_timeout, settings.stops_at_failure, settings.waits_for_quota) =
            (client.timeout(), true, true);
        Ok(Self {
            producer: Producer::open_with(&mut client, topic, settings).map_err(with_idempotence_hint)?,
            client,
            limits,
            batch_bytes: settings.batch_bytes,
            unsent_bytes: 0,
            interrupt: Interrupt::watch()?,
            pending: VecDeque::new(),
            receipt: Receipt::default(),
            first_failure: None,
            is_aborted: false,
        })
    }

    pub(super) fn topic(&self) -> &Topic {
        self.producer.topic()
    }

    /// Returns what has been written, after [`Self::flush`]. `next` is the first line that was not pushed.
    pub(super) fn into_receipt(self, next: Position) -> Receipt {
        Receipt { resume_at: self.receipt.resume_at.or(Some(next)), ..self.receipt }
    }

    pub(super) fn push(
        &mut self,
        record: &ProducerRecord,
        partition: i32,
        position: Position,
    ) -> Result<(), Failure> {
        let headers: Vec<Header<'_>> =
            record.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() }).collect();
        let (key, value) = (record.key.as_deref(), record.payload.as_deref());
        let record = NewRecord {
            timestamp_ms: record.timestamp.unwrap_or_else(now_ms),
            key,
            value,
            headers: &headers,
        };
        let bytes = record.bytes_max();
        // A record that the broker may reject is sent alone, so that the command stops exactly at its line.
        let is_alone = HEADER_BYTES + bytes > self.batch_bytes || (self.limits.needs_keys && key.is_none());
        if is_alone {
            self.flush()?;
        } else if self.producer.is_batch_full(partition, bytes) || self.unsent_bytes > UNSENT_BYTES_MAX {
            self.send_while(Producer::has_unsent)?;
        }
        self.producer.push(Some(partition), &record);
        self.pending.push_back(position);
        self.unsent_bytes += bytes;
        if is_alone { self.flush() } else { Ok(()) }
    }

    /// Sends the buffered records and waits for their outcomes.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.send_while(|producer| !producer.is_idle())
    }

    /// After a failure it waits for all outcomes, so that the receipt is exact.
    fn send_while(&mut self, is_busy: fn(&Producer) -> bool) -> Result<(), Failure> {
        self.unsent_bytes = 0;
        self.producer.send(&mut self.client);
        while is_busy(&self.producer) || (self.producer.has_failed() && !self.producer.is_idle()) {
            let delay = self.producer.pause().unwrap_or(self.producer.throttle());
            if !delay.is_zero() && self.interrupt.is_raised() {
                self.producer.abort(&mut self.client);
                self.is_aborted = true;
            } else if delay > CHECK_INTERVAL {
                thread::sleep(CHECK_INTERVAL);
            } else {
                self.producer.advance(&mut self.client);
            }
        }
        while let Some(outcome) = self.producer.next_outcome() {
            self.receipt.count(self.pending.pop_front().expect("each record has a line"), &outcome);
            if self.first_failure.is_none() {
                self.first_failure = outcome.err();
            }
        }
        if self.is_aborted {
            self.interrupt.check()?;
        }
        self.first_failure.as_ref().map_or(Ok(()), |failure| Err(Failure::from(&*failure.cause)))
    }
}

fn with_idempotence_hint(error: ClientError) -> Failure {
    match error {
        error @ (ClientError::Rejected { .. } | ClientError::Unsupported { .. }) => Failure::from(error)
            .hint("--no-idempotence works without a producer ID, but a retry may then write a record twice"),
        error => error.into(),
    }
}
