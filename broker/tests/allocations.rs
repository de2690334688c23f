//! Counts the allocations of an in-process broker for a Produce or Fetch request, on all of its threads.
//!
//! This test is a binary of its own because it counts the allocations of the whole process, and signals it.
#![allow(clippy::disallowed_methods, reason = "the test uses real files, sockets and time")]

use std::net::SocketAddr;
use std::ops::Range;
use std::process::ExitCode;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use protocol::messages::produce_request::PartitionProduceData;
use protocol::messages::{
    FetchRequest, FetchResponse, InitProducerIdRequest, InitProducerIdResponse, ProduceResponse,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use rustix::process::{Signal, getpid, kill_process};
use test_broker::ports::free_address;
use test_support::allocations::{CountingAllocator, allocations_of_others};
use test_support::polling::wait_until;
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;
use test_support::wire::{Received, Wire, decode_response, fetch_request, frame, produce_request};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const TOPIC: &str = "orders";
const TIMEOUT: Duration = Duration::from_secs(120);
const PARTITIONS: usize = 16;
const ALLOCATIONS_MAX: usize = 2;
/// Requests are counted in cycles, so that allocations that only every few requests make are noticed.
const CYCLE: usize = 12;

#[test]
fn a_request_allocates_at_most_twice() {
    if let Err(obstacle) = reactor::probe::io_uring(2) {
        return skip(format!("the portable reactor allocates for its helper threads: {obstacle}"));
    }
    let directory = TestDir::new("allocations");
    let (broker, address) = start(&directory);
    let mut producer = Producer::new(Wire::connect(address));
    // Adjacent partitions are on different cores, and the connection stays on its listener's core.
    let cases =
        [(0..PARTITIONS, 1000, -1), (0..1, 100, 1), (1..2, 100, -1), (0..2, 100, 1), (0..2, 10_000, -1)];
    for (partitions, value_bytes, acks) in cases {
        check_budget(&format!("a request to {partitions:?}"), ALLOCATIONS_MAX, || {
            producer.produce(partitions.clone(), value_bytes, acks)
        });
    }
    for partition in 0..2 {
        let mut consumer = Consumer { wire: Wire::connect(address), session_id: 0, session_epoch: 0 };
        check_budget(&format!("a delivery from {partition}"), 2 * ALLOCATIONS_MAX, || {
            producer.deliver(partition, &mut consumer)
        });
    }
    kill_process(getpid(), Signal::TERM).unwrap();
    assert_eq!(broker.join().unwrap(), ExitCode::SUCCESS);
}

/// A core fsyncs each log by itself until it has a commit log, a short tail is on the heap, and on a busy
/// host periodic work falls into most requests. These only add allocations, so each place in the cycle counts with its minimum.
fn check_budget(what: &str, allocations_max: usize, mut exchange: impl FnMut()) {
    let mut minima = [usize::MAX; CYCLE];
    wait_until(TIMEOUT, &format!("{what} stays within its allocations"), || {
        for minimum in &mut minima {
            *minimum = allocations_of_others(&mut exchange).min(*minimum);
        }
        println!("{what}: {minima:?}");
        (1..=allocations_max).contains(&(minima.iter().sum::<usize>() / CYCLE))
    });
}

/// A broker with two cores, and the address of the listener of one of them.
fn start(directory: &TestDir) -> (JoinHandle<ExitCode>, SocketAddr) {
    let address = free_address();
    // The long timeout keeps the signal thread from ending this process after the broker has stopped.
    let settings = format!(
        "listeners = 'PLAINTEXT://127.0.0.1:0'
        listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,OWN:PLAINTEXT'
        shutdown_timeout_ms = 600000
        [[core]]
        [[core]]
        listener = 'OWN://{address}'"
    );
    let config = directory.join("broker.toml");
    std::fs::write(&config, settings).expect("the configuration is written");
    let mut arguments = ["millstream", "start", "--auto-format", "--config"].map(Into::into).to_vec();
    arguments.extend([config.into_os_string(), "--data-dir".into(), directory.data().into_os_string()]);
    let broker = thread::spawn(move || millstream::run(arguments));
    wait_until(TIMEOUT, "the broker listens", || {
        assert!(!broker.is_finished());
        Wire::try_connect(address).is_ok()
    });
    (broker, address)
}

/// A consumer with a fetch session.
struct Consumer {
    wire: Wire,
    session_id: i32,
    session_epoch: i32,
}

impl Consumer {
    fn fetch(&mut self, partition: usize, offset: i64) {
        let request = FetchRequest {
            max_wait_ms: 60_000,
            min_bytes: 1,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            ..fetch_request(TOPIC, partition as i32, offset, 1 << 20)
        };
        self.wire.send(&frame(12, 0, &request)).expect("the connection is open");
    }

    /// Returns the high watermark.
    fn receive(&mut self) -> i64 {
        let Received::Frame(body) = self.wire.receive(TIMEOUT) else { panic!("the fetch gets no response") };
        let (_, response): (_, FetchResponse) = decode_response(&body, 12);
        self.session_id = response.session_id;
        self.session_epoch += 1;
        response.responses[0].partitions[0].high_watermark
    }
}

/// An idempotent producer with one request in flight.
struct Producer {
    wire: Wire,
    header: BatchHeader,
    sequences: [i32; PARTITIONS],
}

impl Producer {
    fn new(mut wire: Wire) -> Self {
        wire.create_topic(TOPIC, PARTITIONS as i32);
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let InitProducerIdResponse { error_code, producer_id, producer_epoch, .. } = wire.call(4, &request);
        assert_eq!(error_code, 0);
        let header = BatchHeader { producer_id, producer_epoch, ..Default::default() };
        Self { wire, header, sequences: [0; PARTITIONS] }
    }

    /// Produces a record for which `consumer` is waiting.
    fn deliver(&mut self, partition: usize, consumer: &mut Consumer) {
        let offset = self.sequences[partition].into();
        consumer.fetch(partition, offset);
        // A fetch that has not begun to wait only adds allocations.
        thread::sleep(Duration::from_millis(2));
        self.produce(partition..partition + 1, 1000, -1);
        assert_eq!(consumer.receive(), offset + 1);
    }

    fn produce(&mut self, partitions: Range<usize>, value_bytes: usize, acks: i16) {
        let data = |index: usize| {
            let header = BatchHeader { base_sequence: self.sequences[index], ..self.header };
            let mut batch = BatchBuilder::new(header);
            batch.append(-1, None, Some(&vec![7; value_bytes]), &[]).expect("one record fits");
            let records = Some(batch.build().expect("one record fits").into());
            PartitionProduceData { index: index as i32, records }
        };
        let mut request = produce_request(TOPIC, 0, None, acks);
        request.topic_data[0].partition_data = partitions.clone().map(data).collect();
        let response: ProduceResponse = self.wire.call(9, &request);
        let responses = &response.responses[0].partition_responses;
        assert_eq!(responses.len(), partitions.len());
        for (index, response) in partitions.zip(responses) {
            let expected = (index as i32, 0, self.sequences[index].into());
            assert_eq!((response.index, response.error_code, response.base_offset), expected);
            self.sequences[index] += 1;
        }
    }
}
