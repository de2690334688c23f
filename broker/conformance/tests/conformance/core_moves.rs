//! A partition moves between cores while a real client produces and consumes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use protocol::messages::{
    MetadataRequest, MetadataResponse, MovePartitionToCoreRequest, MovePartitionToCoreResponse,
};
use rdkafka::consumer::Consumer;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use test_broker::server::Server;
use test_support::metrics_page::MetricsPage;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

use crate::librdkafka;

const TWO_CORES: &str = "
node.id = 7
core_nodes = true
listeners = 'PLAINTEXT://127.0.0.1:0'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,FIRST:PLAINTEXT,SECOND:PLAINTEXT'
http_listen = '127.0.0.1:0'
[[core]]
listener = 'FIRST://127.0.0.1:0'
[[core]]
listener = 'SECOND://127.0.0.1:0'
";
const TOPIC: &str = "t";
const MOVES: i32 = 40;
const TIMEOUT: Duration = Duration::from_secs(60);

fn move_to(operator: &mut Wire, core: i32) -> MovePartitionToCoreResponse {
    let request =
        MovePartitionToCoreRequest { topic: TOPIC.to_owned(), partition: 0, core, timeout_ms: 20_000 };
    operator.call(0, &request)
}

/// The leader in the response for all topics, which is cached.
fn advertised_leader(client: &mut Wire) -> i32 {
    let response: MetadataResponse = client.call(12, &MetadataRequest { topics: None, ..Default::default() });
    response.topics.iter().find(|it| it.name.as_deref() == Some(TOPIC)).unwrap().partitions[0].leader_id
}

/// Produces 0, 1, 2 and so on until it is stopped. Returns how many.
fn produce(bootstrap: &str, is_stopping: &AtomicBool) -> u64 {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true").set("linger.ms", "0");
    let (producer, mut count): (BaseProducer, u64) = (config.create().unwrap(), 0);
    let started = Instant::now();
    while !is_stopping.load(Ordering::Relaxed) && started.elapsed() < TIMEOUT {
        producer.send(BaseRecord::<(), str>::to(TOPIC).partition(0).payload(&count.to_string())).unwrap();
        librdkafka::poll_after(&producer, Duration::from_millis(1));
        count += 1;
    }
    producer.flush(TIMEOUT).unwrap();
    count
}

/// Returns a function that checks the next record.
fn reader(bootstrap: &str) -> impl FnMut(u64) + use<> {
    let (consumer, mut assignment) = (librdkafka::consumer(bootstrap), TopicPartitionList::new());
    assignment.add_partition_offset(TOPIC, 0, Offset::Offset(0)).unwrap();
    consumer.assign(&assignment).unwrap();
    move |expected| {
        let started = Instant::now();
        // The end of the partition is reported as an error.
        let record = loop {
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(record)) => break record,
                other => assert!(started.elapsed() < TIMEOUT, "no record {expected}: {other:?}"),
            }
        };
        let value = expected.to_string();
        assert_eq!((record.offset() as u64, record.payload()), (expected, Some(value.as_bytes())));
    }
}

#[test]
fn clients_notice_nothing_and_a_kill_loses_nothing() {
    let directory = TestDir::new("core-moves");
    let mut broker = Server::with_config(&directory, TWO_CORES);
    let (bootstrap, mut operator) = (broker.listening()[0].to_string(), Wire::connect(broker.listening()[1]));
    operator.create_topic(TOPIC, 1);
    let hashed = move_to(&mut operator, -1).core;
    let (is_stopping, mut read) = (AtomicBool::new(false), reader(&bootstrap));
    let count = thread::scope(|scope| {
        let producer = scope.spawn(|| produce(&bootstrap, &is_stopping));
        for turn in 0..=MOVES {
            read(turn as u64);
            let core = (hashed + turn + 1) % 2;
            let moved = move_to(&mut operator, core);
            assert_eq!((moved.error_code, moved.node_id, moved.previous_core), (0, 7, 1 - core), "{moved:?}");
            assert_eq!(advertised_leader(&mut operator), 70_000 + core);
        }
        is_stopping.store(true, Ordering::Relaxed);
        producer.join().unwrap()
    });
    (MOVES as u64 + 1..count).for_each(read);
    assert_eq!(broker.sum("millstream_partitions_moved_total"), MOVES as u64 + 1);
    assert_eq!(broker.sum("millstream_produced_records_total"), count);
    let page = MetricsPage::parse(&broker.metrics().1);
    page.assert_absent("request_errors_total request=Produce");
    page.assert_absent("request_errors_total request=Fetch");

    broker.kill();
    broker.start_again();
    (0..count).for_each(reader(&broker.listening()[0].to_string()));
    assert_eq!(move_to(&mut Wire::connect(broker.listening()[0]), -1).previous_core, hashed);
}
