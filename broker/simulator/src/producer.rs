//! A producer that retries every batch until it is acknowledged.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::disk::memory::Random;

use crate::client::{Client, REQUEST_TIMEOUT, maybe_pause};
use crate::history::{History, Value};

pub(crate) struct Producer {
    pub(crate) number: u32,
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) leader_epoch: i32,
    /// A non-idempotent producer has one batch in flight at a time, and a retry may write a duplicate.
    pub(crate) is_idempotent: bool,
    pub(crate) random: Random,
    pub(crate) history: Rc<History>,
    /// Once set, the producer creates no new batches.
    pub(crate) is_stopping: Rc<Cell<bool>>,
}

/// A batch that is resent unchanged until it is acknowledged.
struct Batch {
    first: u32,
    count: u32,
    bytes: Bytes,
}

/// Kafka: a broker remembers this many batches per producer.
const IN_FLIGHT_MAX: u64 = 5;
const PRODUCE: i16 = 9;
const INIT_PRODUCER_ID: i16 = 4;

impl Producer {
    pub(crate) async fn run(mut self) {
        let id = if self.is_idempotent { self.init_producer_id().await } else { (-1, -1) };
        let in_flight_max = if self.is_idempotent { 1 + self.random.below(IN_FLIGHT_MAX) } else { 1 };
        let (mut waiting, mut next) = (VecDeque::new(), 0);
        while !(self.is_stopping.get() && waiting.is_empty()) {
            // After any failure, resend all unacknowledged batches in order.
            let delivered = self.deliver(id, in_flight_max as usize, &mut waiting, &mut next).await;
            tracing::debug!(producer = self.number, waiting = waiting.len(), ?delivered);
            host().sleep(Duration::from_millis(self.random.below(1000))).await;
        }
    }

    async fn init_producer_id(&mut self) -> (i64, i16) {
        loop {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: 60_000,
                ..InitProducerIdRequest::default()
            };
            let request_future = async {
                let mut client = Client::connect_to_any(&self.brokers, "producer").await?;
                client.call::<_, InitProducerIdResponse>(INIT_PRODUCER_ID, &request).await
            };
            let response = request_future.await;
            tracing::debug!(producer = self.number, ?response);
            match response {
                Ok(response) if response.error_code == 0 => {
                    return (response.producer_id, response.producer_epoch);
                }
                Ok(response) => assert!(
                    ErrorCode(response.error_code).is_retriable(),
                    "InitProducerId failed with a non-retriable error"
                ),
                Err(_) => {}
            }
            host().sleep(Duration::from_millis(100)).await;
        }
    }

    /// Sends batches until the connection fails, the broker returns an error, or all are acknowledged.
    async fn deliver(
        &mut self,
        id: (i64, i16),
        in_flight_max: usize,
        waiting: &mut VecDeque<Batch>,
        next: &mut u32,
    ) -> io::Result<()> {
        let topic_partition = (&*self.topic, self.partition);
        let mut client =
            Client::connect_to_leader(&self.brokers, topic_partition, &mut self.leader_epoch, "producer")
                .await?;
        let last_resent = waiting.back().map(|batch| batch.first);
        // Kafka: a snapshot has only a producer's last batch, so retries of earlier ones are not recognized.
        // The final check still requires each of them in the log exactly once.
        let history = self.history.clone();
        let may_be_forgotten = |batch: &Batch| history.is_tiered.get() && Some(batch.first) < last_resent;
        for batch in waiting.iter() {
            client.send(PRODUCE, &self.request(batch)).await?;
        }
        loop {
            while waiting.len() < in_flight_max && !self.is_stopping.get() {
                let batch = self.batch(id, *next);
                *next += batch.count;
                waiting.push_back(batch);
                client.send(PRODUCE, &self.request(&waiting[waiting.len() - 1])).await?;
                if self.random.one_in(3) {
                    host().sleep(Duration::from_micros(self.random.below(30_000))).await;
                }
            }
            let Some(first) = waiting.front() else { return Ok(()) };
            let response: ProduceResponse = client.receive(REQUEST_TIMEOUT).await?;
            let response = &response.responses[0].partition_responses[0];
            let error = ErrorCode(response.error_code);
            tracing::debug!(producer = self.number, first.first, first.count, response.base_offset, %error);
            match error {
                ErrorCode::NONE => self.observe_acknowledgement(first, response.base_offset),
                ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {}
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if may_be_forgotten(first) => {}
                error if error.is_retriable() => {
                    for batch in waiting.iter().skip(1) {
                        // That error would make some clients write duplicates.
                        let is_gap =
                            receive_error(&mut client).await? == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
                        assert!(!is_gap || may_be_forgotten(batch), "a gap is reported after {error}");
                    }
                    return Err(io::Error::other(error.to_string()));
                }
                error => panic!(
                    "producer {} got a non-retriable error: {error}, {:?}",
                    self.number, response.error_message
                ),
            }
            waiting.pop_front();
            maybe_pause(&mut self.random, 8).await;
        }
    }

    fn observe_acknowledgement(&self, batch: &Batch, base_offset: i64) {
        for at in 0..batch.count {
            let value = Value { producer: self.number, number: batch.first + at };
            self.history.observe_record(self.partition, base_offset + i64::from(at), value);
        }
    }

    fn batch(&mut self, (producer_id, producer_epoch): (i64, i16), first: u32) -> Batch {
        let base_sequence = if self.is_idempotent { first as i32 } else { -1 };
        let header = BatchHeader { producer_id, producer_epoch, base_sequence, ..BatchHeader::default() };
        let mut builder = BatchBuilder::new(header);
        let count = 1 + self.random.below(4) as u32;
        for number in first..first + count {
            let padding = match self.random.below(20) {
                0 => self.random.below(20_000),
                _ => self.random.below(200),
            };
            let mut value = Value { producer: self.number, number }.to_bytes();
            value.resize(value.len() + padding as usize, b'.');
            builder.append(host().wall_ms(), None, Some(&value), &[]).expect("a small batch");
        }
        Batch { first, count, bytes: builder.build().expect("a small batch").into() }
    }

    fn request(&self, batch: &Batch) -> ProduceRequest {
        produce_request((&self.topic, self.partition), batch.bytes.clone())
    }
}

async fn receive_error(client: &mut Client) -> io::Result<ErrorCode> {
    let response: ProduceResponse = client.receive(REQUEST_TIMEOUT).await?;
    Ok(ErrorCode(response.responses[0].partition_responses[0].error_code))
}

pub(crate) fn produce_request((topic, index): (&str, i32), batch: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index, records: Some(batch) }];
    let topic = TopicProduceData { name: topic.to_owned(), partition_data, ..Default::default() };
    ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3000, topic_data: vec![topic] }
}
