//! Collects records into batches and sends them to the partition leaders, exactly once if the producer is
//! idempotent.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use client::admin::{Backoff, Client, IfMissing, Target, Topic};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::produce_response::PartitionProduceResponse;
use protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse};
use protocol::partitioner::partition_of_key;
use protocol::records::batch::{BatchHeader, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, sequence_after};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use protocol::records::record::Header;

use crate::envelope::ProducerRecord;
use crate::failure::Failure;

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) codec: Codec,
    pub(super) acks: i16,
    pub(super) is_idempotent: bool,
    /// The uncompressed size limit of one batch.
    pub(super) batch_bytes: usize,
    pub(super) is_verbose: bool,
}

pub(super) struct Sender {
    client: Client,
    topic: Topic,
    settings: Settings,
    /// The producer ID and epoch.
    producer: (i64, i16),
    /// The sequence number of the next record, by partition.
    sequences: BTreeMap<i32, i32>,
    open: BTreeMap<i32, BatchBuilder>,
    open_bytes: usize,
    /// The partition for records without a key, until the next flush.
    sticky: i32,
    sent: u64,
}

/// A completed batch that has not been acknowledged yet.
struct Batch {
    partition: i32,
    count: i32,
    records: Bytes,
}

/// The limit on buffered bytes over all partitions. Reaching it triggers a flush.
const OPEN_BYTES_MAX: usize = 32 << 20;
/// An upper bound on a record's size besides its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// The first Produce version that identifies topics by ID.
const PRODUCE_IDS_FROM: i16 = 13;

impl Sender {
    pub(super) fn open(mut client: Client, topic: &str, settings: Settings) -> Result<Self, Failure> {
        let topic = client.topic(topic, IfMissing::Create)?;
        let producer = match settings.is_idempotent {
            true => init_producer_id(&mut client).map_err(with_idempotence_hint)?,
            false => (NO_PRODUCER_ID, NO_PRODUCER_EPOCH),
        };
        let sticky = first_with_leader(&topic, (now_ms() & i64::from(i32::MAX)) as i32);
        let (sequences, open) = (BTreeMap::new(), BTreeMap::new());
        Ok(Self { client, topic, settings, producer, sequences, open, open_bytes: 0, sticky, sent: 0 })
    }

    /// Returns the number of records acknowledged so far, or sent if `acks=0`.
    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    pub(super) fn push(&mut self, record: &ProducerRecord) -> Result<(), Failure> {
        let partition = self.partition_of(record)?;
        let headers: Vec<Header<'_>> =
            record.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() }).collect();
        let (key, payload) = (record.key.as_deref(), record.payload.as_deref());
        let in_headers =
            headers.iter().map(|header| header.key.len() + header.value.map_or(0, <[u8]>::len) + 10);
        let bytes = key.map_or(0, <[u8]>::len)
            + payload.map_or(0, <[u8]>::len)
            + in_headers.sum::<usize>()
            + RECORD_OVERHEAD_BYTES;
        let in_batch = self.open.get(&partition).map_or(0, BatchBuilder::uncompressed_bytes);
        let is_full = in_batch > 0 && in_batch + bytes > self.settings.batch_bytes;
        if is_full || self.open_bytes + bytes > OPEN_BYTES_MAX {
            self.flush()?;
        }
        let builder = self.open.entry(partition).or_insert_with(|| {
            let base_sequence = self.sequences.get(&partition).copied().unwrap_or(0);
            BatchBuilder::new(BatchHeader {
                codec: self.settings.codec,
                producer_id: self.producer.0,
                producer_epoch: self.producer.1,
                base_sequence: if self.settings.is_idempotent { base_sequence } else { NO_SEQUENCE },
                ..BatchHeader::default()
            })
        });
        let timestamp = record.timestamp.unwrap_or_else(now_ms);
        let appended = builder.append(timestamp, key, payload, &headers);
        self.open_bytes += bytes;
        appended.map(|_| ()).map_err(|error| Failure::failed(format!("a record is too large: {error}")))
    }

    fn partition_of(&self, record: &ProducerRecord) -> Result<i32, Failure> {
        let partitions = self.topic.partitions.len() as i32;
        match (record.partition, &record.key) {
            _ if partitions == 0 => {
                Err(Failure::failed(format!("topic {} has no partitions", self.topic.name)))
            }
            (Some(partition), _) if !(0..partitions).contains(&partition) => {
                let range = if partitions == 1 {
                    "partition 0".to_owned()
                } else {
                    format!("partitions 0 to {}", partitions - 1)
                };
                Err(Failure::failed(format!("topic {} has {range}, not {partition}", self.topic.name)))
            }
            (Some(partition), _) => Ok(partition),
            (None, Some(key)) => Ok(partition_of_key(key, partitions)),
            (None, None) => Ok(self.sticky),
        }
    }

    /// Sends the buffered records and waits until they are acknowledged.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let mut waiting = self.close_batches()?;
        let mut backoff = Backoff::new(self.client.timeout());
        while !waiting.is_empty() {
            let failed = self.deliver(waiting);
            let Some((_, worst)) = failed.iter().find(|(_, error)| !error.is_retriable()).or(failed.first())
            else {
                break;
            };
            if !worst.is_retriable() || !backoff.wait() {
                return Err(self.delivery_failure(failed));
            }
            match self.client.topic(&self.topic.name, IfMissing::Fail) {
                Ok(topic) => self.topic = topic,
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(error.into()),
            }
            waiting = failed.into_iter().map(|(batch, _)| batch).collect();
        }
        self.sticky = first_with_leader(&self.topic, self.sticky + 1);
        Ok(())
    }

    fn close_batches(&mut self) -> Result<Vec<Batch>, Failure> {
        self.open_bytes = 0;
        let mut batches = Vec::with_capacity(self.open.len());
        for (partition, builder) in std::mem::take(&mut self.open) {
            let count = builder.count();
            if self.settings.is_idempotent {
                let next = self.sequences.entry(partition).or_insert(0);
                *next = sequence_after(*next, count);
            }
            let records =
                builder.build().map_err(|error| Failure::failed(format!("a batch is too large: {error}")))?;
            batches.push(Batch { partition, count, records: records.into() });
        }
        Ok(batches)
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
            let request = self.request(&batches);
            match self.client.send(leader, &request, self.topic.version_max(PRODUCE_IDS_FROM)) {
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

    fn request(&self, batches: &[Batch]) -> ProduceRequest {
        let data = |batch: &Batch| PartitionProduceData {
            index: batch.partition,
            records: Some(batch.records.clone()),
        };
        ProduceRequest {
            transactional_id: None,
            acks: self.settings.acks,
            timeout_ms: self.client.timeout().as_millis().try_into().unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.topic.name.clone(),
                topic_id: self.topic.id,
                partition_data: batches.iter().map(data).collect(),
            }],
        }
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
        self.sent += u64::from(batch.count.unsigned_abs());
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

    fn delivery_failure(&self, failed: Vec<(Batch, ClientError)>) -> Failure {
        let records: i64 = failed.iter().map(|(batch, _)| i64::from(batch.count)).sum();
        let is_final = |(_, error): &(Batch, ClientError)| !error.is_retriable();
        let at = failed.iter().position(is_final).unwrap_or(0);
        let failure = failed.into_iter().nth(at).map(|(_, error)| Failure::from(error));
        match failure.expect("at least one batch failed") {
            Failure::Error { code, text, hint: next } => {
                let text =
                    format!("{text} ({records} records not acknowledged, {} before them were)", self.sent);
                Failure::Error { code, text, hint: next }
            }
            other @ Failure::BrokenPipe => other,
        }
    }
}

/// Returns the first partition at or after `from` that has a leader, as Kafka's clients do, or `from` if none
/// has.
fn first_with_leader(topic: &Topic, from: i32) -> i32 {
    let count = (topic.partitions.len() as i32).max(1);
    let mut candidates = (0..count).map(|step| (from % count + step) % count);
    let has_leader =
        |index: &i32| topic.partitions.get(*index as usize).is_some_and(|it| it.leader.is_some());
    candidates.find(has_leader).unwrap_or(from % count)
}

/// Requests a producer ID and epoch.
fn init_producer_id(client: &mut Client) -> Result<(i64, i16), ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    client.retry(|client| {
        let response: InitProducerIdResponse = client.request(Target::Any, &request, i16::MAX)?;
        ClientError::check(response.error_code, None, || "cannot obtain a producer ID".to_owned())?;
        Ok((response.producer_id, response.producer_epoch))
    })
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

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis() as i64
}
