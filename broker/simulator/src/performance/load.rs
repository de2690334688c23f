//! Producers that run on any `Host`, and send prepared requests so that they need little CPU time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use protocol::api_key::ApiKey;
use protocol::frame::{LENGTH_BYTES, RequestHead, decode_response_head};
use protocol::messages::produce_request::PartitionProduceData;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, Message, ProduceResponse};
use protocol::primitives::Reader;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::timeout::with_deadline;
use reactor::{Conn, host};
use storage::disk::Class;
use storage::disk::memory::Random;

use crate::client::Client;
use crate::clients::topic;
use crate::producer::produce_request;

const PRODUCE: i16 = 12;
const PARTITIONS: u64 = 256;
const PRODUCERS: usize = 256;
/// Kafka's default for `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;
const RECORD_BYTES: usize = 1024;
const PREPARED_REQUESTS: u64 = 1024;

/// Every request has one batch of 1 KiB records for each of some partitions, which are chosen at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) batches: usize,
    pub(super) records_per_batch: usize,
}

/// Without keys, a producer fills one batch at a time.
pub(super) const STICKY: Workload = Workload { name: "sticky", batches: 1, records_per_batch: 16 };
/// Keys spread the same records over many partitions.
pub(super) const KEYED: Workload = Workload { name: "keyed", batches: 16, records_per_batch: 1 };

#[derive(Clone, Copy, Debug)]
pub(super) struct Phase {
    /// Requests arrive at random at this mean rate. `None` keeps as many in flight as a producer may.
    pub(super) mb_per_s: Option<f64>,
    pub(super) requests: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Measurement {
    pub(super) mb_per_s: f64,
    /// From the time at which a request was due.
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

pub(super) struct Load {
    request_bytes: usize,
    frames: Vec<Bytes>,
    connections: Vec<Rc<dyn Conn>>,
}

/// What the producers of one phase share.
struct Progress {
    /// The mean time between two requests of one producer.
    interval_ns: Option<f64>,
    unsent: Cell<u64>,
    /// The latency and the time of each response.
    responses_ns: RefCell<Vec<(u64, u64)>>,
}

impl Load {
    /// Creates a topic, and writes to it slowly until its logs are open and use the commit log.
    pub(super) async fn prepare(broker: SocketAddr, workload: Workload) -> Rc<Self> {
        let name = format!("{}-{:x}", workload.name, host().random());
        let topics = vec![topic(&name, PARTITIONS as i32, 1, &[])];
        let request = CreateTopicsRequest { topics, timeout_ms: 3000, ..Default::default() };
        let mut client = Client::connect(broker, "load").await.expect("the broker listens");
        let response: CreateTopicsResponse = client.call(7, &request).await.expect("a response");
        assert_eq!(response.topics[0].error_code, 0);
        let mut connections = Vec::new();
        for _ in 0..PRODUCERS {
            connections.push(host().connect(broker).await.expect("the broker listens"));
        }
        let request_bytes = workload.batches * workload.records_per_batch * RECORD_BYTES;
        let load = Rc::new(Self { request_bytes, frames: frames(&name, workload), connections });
        load.clone().measure(Phase { mb_per_s: Some(request_bytes as f64 / 2000.0), requests: 2000 }).await;
        load
    }

    pub(super) async fn measure(self: Rc<Self>, phase: Phase) -> Measurement {
        let interval_ns = phase.mb_per_s.map(|rate| (PRODUCERS * self.request_bytes) as f64 * 1e3 / rate);
        let (unsent, responses_ns) = (Cell::new(phase.requests), RefCell::default());
        let (progress, started_ns) =
            (Rc::new(Progress { interval_ns, unsent, responses_ns }), host().now_ns());
        for producer in 0..PRODUCERS {
            host().spawn(Class::Append, Box::pin(self.clone().produce(producer, progress.clone())));
        }
        while progress.responses_ns.borrow().len() < phase.requests as usize {
            host().sleep(Duration::from_micros(500)).await;
        }
        let mut responses_ns = progress.responses_ns.take();
        let elapsed_ns = responses_ns.last().expect("a phase has requests").1 - started_ns;
        responses_ns.sort_unstable();
        let [p50_ms, p99_ms] = [50, 99].map(|at| responses_ns[responses_ns.len() * at / 100].0 as f64 / 1e6);
        let mb_per_s = (responses_ns.len() * self.request_bytes) as f64 * 1e3 / elapsed_ns as f64;
        Measurement { mb_per_s, p50_ms, p99_ms }
    }

    async fn produce(self: Rc<Self>, producer: usize, progress: Rc<Progress>) {
        let (conn, mut random) = (&self.connections[producer], Random::new(host().random()));
        let (mut in_flight, mut received) = (VecDeque::new(), BytesMut::new());
        let mut due_ns = host().now_ns() + progress.pause_ns(&mut random);
        while progress.unsent.get() > 0 || !in_flight.is_empty() {
            let may_send = progress.unsent.get() > 0 && in_flight.len() < IN_FLIGHT_MAX;
            if may_send && due_ns <= host().now_ns() {
                progress.unsent.update(|count| count - 1);
                in_flight.push_back(if progress.interval_ns.is_some() { due_ns } else { host().now_ns() });
                due_ns += progress.pause_ns(&mut random);
                let frame = self.frames[random.below(PREPARED_REQUESTS) as usize].clone();
                conn.write(&[frame]).await.expect("the connection stays open");
            } else if in_flight.is_empty() {
                host().sleep(Duration::from_nanos(due_ns.saturating_sub(host().now_ns()))).await;
            } else {
                let reading = conn.read(&mut received);
                let read = if may_send { with_deadline(due_ns, reading).await } else { Some(reading.await) };
                assert!(read.is_none_or(|it| it.is_ok_and(|bytes| bytes > 0)), "the connection stays open");
                while take_response(&mut received) {
                    let (now_ns, due_ns) = (host().now_ns(), in_flight.pop_front().expect("a request"));
                    progress.responses_ns.borrow_mut().push((now_ns - due_ns, now_ns));
                }
            }
        }
    }
}

impl Progress {
    /// Exponentially distributed.
    fn pause_ns(&self, random: &mut Random) -> u64 {
        let uniform = (1 + random.below(1 << 32)) as f64 / (1_u64 << 32) as f64;
        self.interval_ns.map_or(0, |mean_ns| (-uniform.ln() * mean_ns) as u64)
    }
}

fn frames(topic: &str, workload: Workload) -> Vec<Bytes> {
    let (mut builder, mut random) = (BatchBuilder::new(BatchHeader::default()), Random::new(1));
    for _ in 0..workload.records_per_batch {
        builder.append(host().wall_ms(), None, Some(&[7; RECORD_BYTES]), &[]).expect("a small batch");
    }
    let batch = Bytes::from(builder.build().expect("a small batch"));
    let head = RequestHead { key: ApiKey::Produce, version: PRODUCE, correlation_id: 0, client_id: None };
    let frame = |number| {
        let mut partitions = BTreeSet::from([number % PARTITIONS]);
        while partitions.len() < workload.batches {
            partitions.insert(random.below(PARTITIONS));
        }
        let data = |index| PartitionProduceData { index: index as i32, records: Some(batch.clone()) };
        let mut request = produce_request((topic, 0), Bytes::new());
        request.timeout_ms = 30_000;
        request.topic_data[0].partition_data = partitions.into_iter().map(data).collect();
        head.frame(&request).expect("the request can be encoded")
    };
    (0..PREPARED_REQUESTS).map(frame).collect()
}

/// Returns false if no complete response has arrived.
fn take_response(received: &mut BytesMut) -> bool {
    let length = received.first_chunk().map(|prefix| LENGTH_BYTES + u32::from_be_bytes(*prefix) as usize);
    let Some(length) = length.filter(|length| *length <= received.len()) else { return false };
    let mut reader = Reader::new(&received[LENGTH_BYTES..length]);
    decode_response_head(&mut reader, ApiKey::Produce, PRODUCE).expect("a response header");
    let response = ProduceResponse::decode(&mut reader, PRODUCE).expect("a valid response");
    response.responses[0].partition_responses.iter().for_each(|it| assert_eq!(it.error_code, 0));
    received.advance(length);
    true
}
