//! Collects records into batches and sends them to the partition leaders, exactly once if the producer is
//! idempotent.

use std::collections::BTreeMap;
use std::io::{self, Write};

use bytes::Bytes;
use client::Client;
use client::admin::transactions::now_ms;
use client::admin::{IfMissing, Resource, ResourceKind, Retries, Topic};
use client::error::ClientError;
use client::producer::{NewRecord, may_be_written};
use protocol::error_code::ErrorCode;
use protocol::messages::ProduceResponse;
use protocol::messages::produce_response::PartitionProduceResponse;
use protocol::records::batch::{
    BatchHeader, HEADER_BYTES, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, sequence_after,
};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use protocol::records::record::Header;

use super::partitioner::Partitioner;
use super::receipt::{Position, Receipt};
use crate::envelope::ProducerRecord;
use crate::failure::Failure;
use crate::interrupt::Interrupt;

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub codec: Codec,
    pub acks: i16,
    pub is_idempotent: bool,
    /// The uncompressed size limit of one batch.
    pub batch_bytes: usize,
    pub is_verbose: bool,
}

pub struct Sender {
    client: Client,
    topic: Topic,
    settings: Settings,
    /// The producer ID and epoch.
    producer: (i64, i16),
    /// The sequence number of the next record, by partition.
    sequences: BTreeMap<i32, i32>,
    open: BTreeMap<i32, (Origin, BatchBuilder)>,
    open_bytes: usize,
    partitioner: Partitioner,
    /// Whether the topic is compacted, which makes the broker reject records without a key.
    needs_keys: bool,
    interrupt: Interrupt,
    /// The number of records that were added to batches.
    pushed: u64,
    /// The number of records that were acknowledged, or sent if `acks=0`.
    acknowledged: u64,
    /// The number of records that failed, but may have been written.
    in_doubt: u64,
    first_failed: Option<Origin>,
}

/// Where the first record of a batch is in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    records_before: u64,
    position: Position,
}

/// A completed batch that has not been acknowledged yet.
struct Batch {
    partition: i32,
    origin: Origin,
    count: i32,
    records: Bytes,
    /// Whether an earlier attempt may have been written.
    is_in_doubt: bool,
}

/// The limit on buffered bytes over all partitions. Reaching it triggers a flush.
const OPEN_BYTES_MAX: usize = 32 << 20;
const FITS: &str = "the limits on lines and on buffered bytes are far below that of a batch";

impl Sender {
    pub fn open(mut client: Client, topic: &str, settings: Settings) -> Result<Self, Failure> {
        let topic = client.topic(topic, IfMissing::Create)?;
        let producer = match settings.is_idempotent {
            true => client.init_producer_id().map_err(with_idempotence_hint)?,
            false => (NO_PRODUCER_ID, NO_PRODUCER_EPOCH),
        };
        Ok(Self {
            client,
            topic,
            settings,
            producer,
            sequences: BTreeMap::new(),
            open: BTreeMap::new(),
            open_bytes: 0,
            partitioner: Partitioner::at_random(),
            needs_keys: false,
            interrupt: Interrupt::watch()?,
            pushed: 0,
            acknowledged: 0,
            in_doubt: 0,
            first_failed: None,
        })
    }

    pub(super) fn interrupt(&self) -> &Interrupt {
        &self.interrupt
    }

    /// Returns what has been written. All batches must have been flushed, and `next` is the first line that
    /// was not pushed.
    pub fn receipt(&self, next: Position) -> Receipt {
        let first_missing =
            self.first_failed.unwrap_or(Origin { records_before: self.pushed, position: next });
        Receipt {
            acknowledged: self.acknowledged,
            resume_at: first_missing.position,
            acknowledged_later: self.acknowledged - first_missing.records_before,
            in_doubt: self.in_doubt,
        }
    }

    pub(super) fn partition_of(&mut self, record: &ProducerRecord) -> Result<i32, String> {
        self.partitioner.partition_of(&self.topic, record)
    }

    pub(super) fn push(
        &mut self,
        record: &ProducerRecord,
        partition: i32,
        position: Position,
    ) -> Result<(), Failure> {
        if self.pushed == 1 {
            self.read_topic_limits();
        }
        let headers: Vec<Header<'_>> =
            record.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() }).collect();
        let (key, payload) = (record.key.as_deref(), record.payload.as_deref());
        let bytes = NewRecord { timestamp_ms: 0, key, value: payload, headers: &headers }.bytes_max();
        // A record that the broker may reject is sent alone, so that the command stops exactly at its line.
        // The first one is too, because the topic's limits are not known yet.
        let is_alone = self.pushed == 0
            || HEADER_BYTES + bytes > self.settings.batch_bytes
            || (self.needs_keys && key.is_none());
        let in_batch = self.open.get(&partition).map_or(0, |(_, builder)| builder.uncompressed_bytes());
        if is_alone
            || in_batch + bytes > self.settings.batch_bytes
            || self.open_bytes + bytes > OPEN_BYTES_MAX
        {
            self.flush()?;
        }
        let (_, builder) = self.open.entry(partition).or_insert_with(|| {
            let base_sequence = self.sequences.get(&partition).copied().unwrap_or(0);
            let builder = BatchBuilder::new(BatchHeader {
                codec: self.settings.codec,
                producer_id: self.producer.0,
                producer_epoch: self.producer.1,
                base_sequence: if self.settings.is_idempotent { base_sequence } else { NO_SEQUENCE },
                ..BatchHeader::default()
            });
            (Origin { records_before: self.pushed, position }, builder)
        });
        builder.append(record.timestamp.unwrap_or_else(now_ms), key, payload, &headers).expect(FITS);
        (self.pushed, self.open_bytes) = (self.pushed + 1, self.open_bytes + bytes);
        if is_alone { self.flush() } else { Ok(()) }
    }

    /// Keeps batches within the topic's limits. A client that may not read them produces without.
    fn read_topic_limits(&mut self) {
        if !self.client.may_describe_configs(&self.topic.name).unwrap_or(false) {
            return;
        }
        let resource = Resource { kind: ResourceKind::Topic, name: self.topic.name.clone() };
        let names = ["max.message.bytes", "cleanup.policy"].map(String::from);
        for setting in self.client.describe_configs(&resource, &names).unwrap_or_default() {
            let value = setting.value.unwrap_or_default();
            if setting.name == "cleanup.policy" {
                self.needs_keys = value.contains("compact");
            } else if let Ok(bytes_max) = value.parse::<usize>() {
                self.settings.batch_bytes = self.settings.batch_bytes.min(bytes_max);
            }
        }
    }

    /// Sends the buffered records and waits until they are acknowledged.
    pub fn flush(&mut self) -> Result<(), Failure> {
        let mut waiting = self.close_batches();
        let mut retries = Retries::new(self.client.timeout());
        while !waiting.is_empty() {
            let failed = self.deliver(waiting);
            let is_retriable = !failed.is_empty() && failed.iter().all(|(_, error)| error.is_retriable());
            if !is_retriable || self.interrupt.is_raised() || !retries.wait() {
                return self.give_up(failed).map_or(Ok(()), |error| Err(error.into()));
            }
            match self.client.topic(&self.topic.name, IfMissing::Fail) {
                Ok(topic) => self.topic = topic,
                Err(error) => {
                    self.give_up(failed);
                    return Err(error.into());
                }
            }
            let again = |(batch, error): (Batch, ClientError)| Batch {
                is_in_doubt: batch.is_in_doubt || may_be_written(&error),
                ..batch
            };
            waiting = failed.into_iter().map(again).collect();
        }
        Ok(())
    }

    fn close_batches(&mut self) -> Vec<Batch> {
        self.open_bytes = 0;
        let mut batches = Vec::with_capacity(self.open.len());
        for (partition, (origin, builder)) in std::mem::take(&mut self.open) {
            let count = builder.count();
            if self.settings.is_idempotent {
                let next = self.sequences.entry(partition).or_insert(0);
                *next = sequence_after(*next, count);
            }
            let records = builder.build().expect(FITS).into();
            batches.push(Batch { partition, origin, count, records, is_in_doubt: false });
        }
        batches
    }

    /// Sends one request to each leader before reading any response. Returns the failed batches with their
    /// errors.
    fn deliver(&mut self, batches: Vec<Batch>) -> Vec<(Batch, ClientError)> {
        let mut failed = Vec::new();
        let mut by_leader: BTreeMap<i32, Vec<Batch>> = BTreeMap::new();
        for batch in batches {
            match self.topic.leader(batch.partition) {
                Ok(leader) => by_leader.entry(leader).or_default().push(batch),
                Err(error) => failed.push((batch, error)),
            }
        }
        let mut in_flight = Vec::new();
        for (leader, batches) in by_leader {
            let records = batches.iter().map(|batch| (batch.partition, batch.records.clone()));
            let timeout_ms = self.client.timeout().as_millis().try_into().unwrap_or(i32::MAX);
            match self.client.send_batches(leader, &self.topic, records, self.settings.acks, timeout_ms) {
                Ok(_) if self.settings.acks == 0 => batches.iter().for_each(|batch| self.count(batch)),
                Ok(pending) => in_flight.push((leader, batches, pending)),
                Err(error) => failed.extend(fail_all(batches, error, &self.topic)),
            }
        }
        for (leader, batches, pending) in in_flight {
            match self.client.receive::<ProduceResponse>(leader, &pending) {
                Ok(response) => self.handle_response(batches, &response, &mut failed),
                Err(error) => failed.extend(fail_all(batches, error, &self.topic)),
            }
        }
        failed
    }

    fn handle_response(
        &mut self,
        batches: Vec<Batch>,
        response: &ProduceResponse,
        failed: &mut Vec<(Batch, ClientError)>,
    ) {
        let responses: BTreeMap<i32, &PartitionProduceResponse> = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .map(|partition| (partition.index, partition))
            .collect();
        for batch in batches {
            let response = responses.get(&batch.partition);
            match response.map_or(ErrorCode::NETWORK_EXCEPTION, |response| ErrorCode(response.error_code)) {
                // A duplicate means that the first attempt was written and only its response was lost.
                ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                    self.count(&batch);
                    self.print_batch(&batch, response.map_or(-1, |response| response.base_offset));
                }
                code => {
                    let what = error_context(&self.topic, &batch);
                    let message = response.and_then(|response| reason(response));
                    failed.push((batch, ClientError::Rejected { what, code, message }));
                }
            }
        }
    }

    fn count(&mut self, batch: &Batch) {
        self.acknowledged += u64::from(batch.count.unsigned_abs());
    }

    fn print_batch(&self, batch: &Batch, base_offset: i64) {
        if self.settings.is_verbose {
            let last_offset = base_offset + i64::from(batch.count) - 1;
            let (topic, partition, bytes) = (&self.topic.name, batch.partition, batch.records.len());
            // This output is informational, so a write error is ignored.
            let _ =
                writeln!(io::stderr(), "{topic} [{partition}] {base_offset}..={last_offset}, {bytes} bytes");
        }
    }

    /// Records which batches are missing, and returns the error to report.
    fn give_up(&mut self, failed: Vec<(Batch, ClientError)>) -> Option<ClientError> {
        self.first_failed = failed.iter().map(|(batch, _)| batch.origin).min();
        let in_doubt = failed.iter().filter(|(batch, error)| batch.is_in_doubt || may_be_written(error));
        self.in_doubt = in_doubt.map(|(batch, _)| u64::from(batch.count.unsigned_abs())).sum();
        failed.into_iter().map(|(_, error)| error).min_by_key(ClientError::is_retriable)
    }
}

fn with_idempotence_hint(error: ClientError) -> Failure {
    match error {
        error @ (ClientError::Rejected { .. } | ClientError::Unsupported { .. }) => Failure::from(error)
            .hint("--no-idempotence works without a producer ID, but a retry may then write a record twice"),
        error => error.into(),
    }
}

/// Fails all batches of a request. The first batch gets `error`, the others a retriable network error.
fn fail_all(batches: Vec<Batch>, error: ClientError, topic: &Topic) -> Vec<(Batch, ClientError)> {
    let mut first = Some(error);
    let fail = |batch: Batch| {
        let what = error_context(topic, &batch);
        let same = ClientError::Rejected { what, code: ErrorCode::NETWORK_EXCEPTION, message: None };
        (batch, first.take().unwrap_or(same))
    };
    batches.into_iter().map(fail).collect()
}

fn error_context(topic: &Topic, batch: &Batch) -> String {
    format!("cannot produce to {} [{}]", topic.name, batch.partition)
}

fn reason(response: &PartitionProduceResponse) -> Option<String> {
    let of_record = response.record_errors.first().and_then(|error| error.batch_index_error_message.clone());
    of_record.or_else(|| response.error_message.clone())
}
