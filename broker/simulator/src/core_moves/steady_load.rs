//! Clients of one partition that accept no error and no retry, for tests in which only moves happen. Each
//! record's value is its offset, which is also its sequence number.

use std::cell::Cell;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, MovePartitionToCoreResponse, ProduceRequest, ProduceResponse,
};
use protocol::records::batch::{BatchHeader, batches};
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::disk::Class;

use crate::client::{Client, REQUEST_TIMEOUT};
use crate::clients::{TOPIC, retry_until_ok};
use crate::consumer::{fetch_once, fetch_request, values};
use crate::history::Value;
use crate::producer::produce_request;

/// More flushes than a core needs to create its commit log and to use it.
pub(crate) const FLUSHES_FOR_COMMIT_LOG: i64 = 80;

/// What [`move_under_load`] has measured.
pub(crate) struct Outcome {
    pub(crate) records: i64,
    pause_max: Duration,
    /// The longest time from sending a batch to its acknowledgement.
    latency_max: Duration,
}

impl Outcome {
    /// Prints the measurements, and checks that there was load and that no acknowledgement took over 50 ms.
    pub(crate) fn check(&self, name: &str) {
        let Self { records, pause_max, latency_max } = *self;
        println!("{name}: {records} records, longest pause {pause_max:?}, slowest write {latency_max:?}");
        assert!(records > 1000 && pause_max.max(latency_max) <= Duration::from_millis(50));
    }
}

#[derive(Default)]
struct Progress {
    acknowledged: Cell<i64>,
    consumed: Cell<i64>,
    latency_ns_max: Cell<u64>,
    is_stopping: Cell<bool>,
    is_produced: Cell<bool>,
}

/// Moves the replicas on `brokers` in turn and back to back, while a producer, a consumer and offset lookups
/// use the first broker, which must lead.
pub(crate) async fn move_under_load(brokers: Vec<SocketAddr>, cores: i32, moves: usize) -> Outcome {
    let (progress, leader) = (Rc::new(Progress::default()), brokers[0]);
    // The first record creates the files.
    write(&mut connect(leader).await, 0..1).await;
    progress.acknowledged.set(1);
    host().spawn(Class::Append, Box::pin(produce(leader, progress.clone())));
    host().spawn(Class::Append, Box::pin(consume(leader, progress.clone())));
    host().spawn(Class::Append, Box::pin(look_up_offsets(leader, progress.clone())));
    let (mut operators, mut pause_us_max) = (Vec::new(), 0);
    for broker in brokers {
        let mut client = connect(broker).await;
        let core = move_to(&mut client, -1).await.core;
        operators.push((client, core));
    }
    for turn in (0..operators.len()).cycle().take(moves) {
        let (client, core) = &mut operators[turn];
        let next = (*core + 1 + (host().random() % (cores as u64 - 1)) as i32) % cores;
        let moved = move_to(client, next).await;
        assert_eq!((moved.previous_core, moved.core), (*core, next));
        (*core, pause_us_max) = (next, pause_us_max.max(moved.pause_us));
    }
    progress.is_stopping.set(true);
    while !progress.is_produced.get() || progress.consumed.get() < progress.acknowledged.get() {
        host().sleep(Duration::from_millis(10)).await;
    }
    Outcome {
        records: progress.acknowledged.get(),
        pause_max: Duration::from_micros(pause_us_max.unsigned_abs()),
        latency_max: Duration::from_nanos(progress.latency_ns_max.get()),
    }
}

async fn produce(leader: SocketAddr, progress: Rc<Progress>) {
    let mut client = connect(leader).await;
    while !progress.is_stopping.get() {
        let (first, started_ns) = (progress.acknowledged.get(), host().now_ns());
        let end = first + 1 + (host().random() % 5) as i64;
        write(&mut client, first..end).await;
        progress.acknowledged.set(end);
        progress.latency_ns_max.set(progress.latency_ns_max.get().max(host().now_ns() - started_ns));
    }
    progress.is_produced.set(true);
}

async fn consume(leader: SocketAddr, progress: Rc<Progress>) {
    let mut client = connect(leader).await;
    while !progress.is_produced.get() || progress.consumed.get() < progress.acknowledged.get() {
        progress.consumed.set(read_once(&mut client, progress.consumed.get(), 500).await.0);
    }
}

async fn look_up_offsets(leader: SocketAddr, progress: Rc<Progress>) {
    let mut client = connect(leader).await;
    // The end offset, and a search in the log for the first record.
    for timestamp in [-1, 0].into_iter().cycle().take_while(|_| !progress.is_stopping.get()) {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions }];
        let acknowledged = progress.acknowledged.get();
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let response: ListOffsetsResponse = client.call(7, &request).await.unwrap();
        let found = &response.topics[0].partitions[0];
        assert_eq!(ErrorCode(found.error_code), ErrorCode::NONE);
        assert!(if timestamp == 0 { found.offset == 0 } else { found.offset >= acknowledged }, "{found:?}");
        host().sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn connect(broker: SocketAddr) -> Client {
    retry_until_ok(async || Client::connect(broker, "test").await).await
}

/// Moves the partition, which must succeed.
pub(crate) async fn move_to(client: &mut Client, core: i32) -> MovePartitionToCoreResponse {
    let response: MovePartitionToCoreResponse =
        client.call(0, &super::request((TOPIC, 0), core)).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
    response
}

/// The request for an idempotent producer's record.
pub(crate) fn record(offset: i64) -> ProduceRequest {
    let header =
        BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence: offset as i32, ..Default::default() };
    let mut batch = BatchBuilder::new(header);
    let value = Value { producer: 7, number: offset as u32 }.to_bytes();
    batch.append(host().wall_ms(), Some(b"key"), Some(&value), &[]).unwrap();
    produce_request((TOPIC, 0), batch.build().unwrap().into())
}

/// The error and the offset in the next Produce response.
pub(crate) async fn acknowledgement(client: &mut Client, timeout: Duration) -> (ErrorCode, i64) {
    let response: ProduceResponse = client.receive(timeout).await.unwrap();
    let result = &response.responses[0].partition_responses[0];
    (ErrorCode(result.error_code), result.base_offset)
}

/// Sends all the records at once, and expects each at its offset.
pub(crate) async fn write(client: &mut Client, offsets: Range<i64>) {
    for offset in offsets.clone() {
        client.send(9, &record(offset)).await.unwrap();
    }
    for offset in offsets {
        assert_eq!(acknowledgement(client, REQUEST_TIMEOUT).await, (ErrorCode::NONE, offset));
    }
}

/// Writes one record at a time. After [`FLUSHES_FOR_COMMIT_LOG`] on one core, they go to its commit log.
pub(crate) async fn write_singly(client: &mut Client, offsets: Range<i64>) {
    for offset in offsets {
        write(client, offset..offset + 1).await;
    }
}

/// Checks the records of one fetch. Returns the offset after them, and the high watermark.
pub(crate) async fn read_once(client: &mut Client, mut next: i64, wait_ms: i32) -> (i64, i64) {
    let found = fetch_once(client, &fetch_request((TOPIC, 0), next, wait_ms)).await.unwrap();
    assert_eq!(ErrorCode(found.error_code), ErrorCode::NONE, "at offset {next}");
    for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
        for (offset, value) in values(&batch) {
            assert_eq!((offset, i64::from(value.number)), (next, next));
            next += 1;
        }
    }
    (next, found.high_watermark)
}

/// Checks the entire log, and returns its end offset.
pub(crate) async fn read_all(broker: SocketAddr) -> i64 {
    let (mut client, mut next) = (connect(broker).await, 0);
    loop {
        let (reached, end) = read_once(&mut client, next, 0).await;
        if reached >= end {
            return reached;
        }
        next = reached;
    }
}
