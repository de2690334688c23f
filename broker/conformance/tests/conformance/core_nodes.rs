//! With `core_nodes`, clients see each core as a node and send each request to the core that owns its
//! partition.

use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use test_broker::server::{CORE_NODES, Server, expect_refusal};
use test_support::test_dir::TestDir;

use crate::librdkafka;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the nodes with their ports, and the leader of each partition of a topic.
fn metadata(bootstrap: &str, topic: &str) -> (Vec<(i32, u16)>, Vec<i32>) {
    let consumer: BaseConsumer =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create().expect("a consumer");
    let found = consumer.fetch_metadata(Some(topic), TIMEOUT).expect("metadata");
    let mut nodes: Vec<_> = found.brokers().iter().map(|it| (it.id(), it.port() as u16)).collect();
    nodes.sort_unstable();
    (nodes, found.topics()[0].partitions().iter().map(|it| it.leader()).collect())
}

#[test]
fn requests_come_to_the_core_of_their_partition() {
    let directory = TestDir::new("core-nodes");
    let broker = Server::with_config(&directory, CORE_NODES);
    let listening = broker.listening();
    let [ordinary, first, second] = &listening[..] else { panic!("{listening:?}") };
    let bootstrap = second.to_string();
    librdkafka::create(&bootstrap, "t", 4, &[]);

    let (nodes, leaders) = metadata(&bootstrap, "t");
    assert_eq!(nodes, [(70_000, first.port()), (70_001, second.port())]);
    assert!(leaders == [70_000, 70_001, 70_000, 70_001] || leaders == [70_001, 70_000, 70_001, 70_000]);
    let (nodes, leaders) = metadata(&ordinary.to_string(), "t");
    assert_eq!(
        (nodes, leaders),
        (vec![(7, ordinary.port())], vec![7; 4]),
        "the ordinary listener shows the broker as one node"
    );

    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", &bootstrap).create().expect("a producer");
    one_by_one(&producer, 0..100);
    let before = broker.core_hops();
    one_by_one(&producer, 100..400);
    let hops = broker.core_hops() - before;
    // Periodic tasks cause a few hops of their own.
    assert!(hops < 30, "{hops} messages between cores for 300 requests");
    let consumed = librdkafka::consume(&bootstrap, "t", &vec![Vec::new(); 4]);
    assert_eq!(consumed.iter().map(Vec::len).collect::<Vec<_>>(), [100; 4]);
    let group: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &bootstrap)
        .set("group.id", "readers")
        .set("auto.offset.reset", "earliest")
        .create()
        .expect("a consumer");
    group.subscribe(&["t"]).expect("a subscription");
    let (started, mut records) = (Instant::now(), 0);
    while records < 400 {
        // A poll that joins the group also returns nothing.
        records += i32::from(group.poll(TIMEOUT).is_some_and(|record| record.is_ok()));
        assert!(started.elapsed() < TIMEOUT, "timed out after {records} records");
    }
}

/// Produces each record in its own request.
fn one_by_one(producer: &BaseProducer, numbers: Range<i32>) {
    for number in numbers {
        let value = number.to_string();
        let record = BaseRecord::<(), str>::to("t").partition(number % 4).payload(&value);
        producer.send(record).expect("the producer's queue has space");
        let started = Instant::now();
        while producer.in_flight_count() > 0 {
            librdkafka::poll_after(producer, Duration::from_millis(1));
            assert!(started.elapsed() < TIMEOUT, "record {number} is not acknowledged");
        }
    }
}

#[test]
fn each_core_needs_an_address() {
    let without = CORE_NODES.replace("listener = 'SECOND://127.0.0.1:0'\n", "");
    let error = expect_refusal(&TestDir::new("core-nodes-refused"), &without);
    assert!(error.contains("1 of 2 cores have a `listener`"), "{error}");
}
