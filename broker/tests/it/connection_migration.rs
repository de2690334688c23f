//! A connection migrates to the core that owns its partitions, without losing or reordering requests.

use std::time::Duration;

use protocol::messages::{FetchRequest, FetchResponse, MetadataRequest, MetadataResponse};
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{self, Wire, batch_of, fetch_request, frame, produce_request};

/// Adjacent partitions are on different cores.
const TWO_CORES: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,OWN:PLAINTEXT'
http_listen = '127.0.0.1:0'
[[core]]
[[core]]
listener = 'OWN://127.0.0.1:0'
";
const TOPIC: &str = "t";
const VERSION: i16 = 12;
const TIMEOUT: Duration = Duration::from_secs(60);

fn start(directory: &TestDir, listener: usize) -> (Server, Wire) {
    let broker = Server::with_config(directory, TWO_CORES);
    let mut producer = Wire::connect(broker.listening()[listener]);
    producer.create_topic(TOPIC, 2);
    (broker, producer)
}

fn moves(broker: &Server) -> u64 {
    broker.sum("millstream_connections_moved_total")
}

/// Produces `times` records, waiting for each response.
fn produce(producer: &mut Wire, index: i32, next: &mut i64, times: usize) {
    for _ in 0..times {
        let response = producer.produce(TOPIC, index, &batch_of(Codec::None, b"x"));
        assert_eq!((response.error_code, response.base_offset), (0, *next));
        *next += 1;
    }
}

#[test]
fn a_synchronous_producer_migrates_to_the_core_of_its_partition() {
    let directory = TestDir::new("migration");
    let (broker, mut producer) = start(&directory, 0);
    let mut next = [0; 2];
    for index in [0, 1, 0] {
        wait_until(TIMEOUT, &format!("requests to partition {index} stay on one core"), || {
            let before = broker.core_hops();
            produce(&mut producer, index, &mut next[index as usize], 8);
            broker.core_hops() == before
        });
        assert_eq!(broker.connections().iter().sum::<u64>(), 1);
    }
    assert!((2..=3).contains(&moves(&broker)), "to one core, to the other, and back: {}", moves(&broker));
    producer.finish();
    wait_until(TIMEOUT, "the close of a migrated connection is noticed", || broker.connections() == [0, 0]);
}

#[test]
#[ignore = "slow"]
fn a_pipelining_producer_migrates_to_the_core_of_its_partition() {
    let directory = TestDir::new("migration-pipelined");
    let (broker, mut producer) = start(&directory, 0);
    for index in [0, 1] {
        let request = produce_request(TOPIC, index, Some(&batch_of(Codec::None, b"x")), -1);
        let (pair, mut offsets) = (frame(VERSION, 1, &request).repeat(2), 0..);
        wait_until(TIMEOUT, &format!("requests to partition {index} stay on one core"), || {
            let before = broker.core_hops();
            for _ in 0..64 {
                producer.send(&pair).expect("sent");
                offsets.by_ref().take(2).for_each(|it| assert_eq!(receive_base_offset(&mut producer), it));
                // Let the cores go to sleep.
                std::thread::sleep(Duration::from_millis(2));
            }
            broker.core_hops() == before
        });
    }
}

/// The first version that identifies topics by id, as followers do.
const FETCH_VERSION: i16 = 13;

/// The request with which a follower of one partition opens its fetch session.
fn first_fetch(wire: &mut Wire, index: i32) -> FetchRequest {
    let all: MetadataResponse =
        wire.call(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let mut request = FetchRequest { replica_id: 7, session_epoch: 0, ..fetch_request("", index, 0, 1000) };
    request.topics[0].topic_id = all.topics[0].topic_id;
    request
}

fn fetch_in_session(wire: &mut Wire, request: &mut FetchRequest, times: usize) {
    for _ in 0..times {
        let response: FetchResponse = wire.call(FETCH_VERSION, request);
        assert!(response.error_code == 0 && response.session_id != 0);
        (request.session_id, request.session_epoch) = (response.session_id, request.session_epoch + 1);
        // Let the cores go to sleep.
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_follower_is_served_by_the_core_of_its_partitions() {
    let directory = TestDir::new("migration-follower");
    let (broker, mut follower) = start(&directory, 0);
    for index in [0, 1] {
        let mut request = first_fetch(&mut follower, index);
        wait_until(TIMEOUT, &format!("fetches of partition {index} stay on one core"), || {
            let before = broker.core_hops();
            fetch_in_session(&mut follower, &mut request, 8);
            broker.core_hops() == before
        });
    }
}

#[test]
fn a_close_during_a_pending_migration_ends_the_fetch_wait() {
    let directory = TestDir::new("migration-gone");
    let (broker, mut first) = start(&directory, 0);
    let mut request = FetchRequest { replica_id: -1, ..first_fetch(&mut first, 0) };
    fetch_in_session(&mut first, &mut request, 1);
    // The second connection goes to the other core, and its fourth fetch migrates it to the session's core.
    let mut second = Wire::connect(broker.address());
    fetch_in_session(&mut second, &mut request, 3);
    let long_poll = FetchRequest { max_wait_ms: i32::MAX, min_bytes: 1, ..request };
    second.send(&frame(FETCH_VERSION, 1, &long_poll)).expect("sent");
    second.finish();
    assert!(
        matches!(second.receive(TIMEOUT), wire::Received::Frame(_)),
        "the fetch is still waiting after the client closed"
    );
}

#[test]
fn a_connection_to_a_cores_own_listener_stays_there() {
    let directory = TestDir::new("migration-not");
    let (broker, mut producer) = start(&directory, 1);
    for index in [0, 1] {
        produce(&mut producer, index, &mut 0, 40);
    }
    assert_eq!((moves(&broker), broker.connections()), (0, vec![0, 1]));
    assert!(broker.core_hops() >= 40, "one of the partitions is owned by the other core");
}

#[test]
#[ignore = "slow"]
fn sequential_and_pipelined_requests_keep_their_order_across_migrations() {
    const RUNS: usize = 60;
    let directory = TestDir::new("migration-order");
    let (_broker, mut producer) = start(&directory, 0);
    let mut next = [0; 2];
    for run in 0..RUNS {
        let index = run % 2;
        produce(&mut producer, index as i32, &mut next[index], 1 + run % 20);
        // Then pipeline some requests, while the connection may be about to migrate.
        let burst = 1 + run % 5;
        let batch = batch_of(Codec::None, b"x");
        let frames: Vec<u8> = (0..burst)
            .flat_map(|_| frame(VERSION, 1, &produce_request(TOPIC, index as i32, Some(&batch), -1)))
            .collect();
        producer.send(&frames).expect("sent");
        for _ in 0..burst {
            assert_eq!(receive_base_offset(&mut producer), next[index], "run {run}");
            next[index] += 1;
        }
    }
}

fn receive_base_offset(producer: &mut Wire) -> i64 {
    let wire::Received::Frame(body) = producer.receive(TIMEOUT) else { panic!("no response") };
    let (_, response) = wire::decode_response::<protocol::messages::ProduceResponse>(&body, VERSION);
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, 0);
    partition.base_offset
}
