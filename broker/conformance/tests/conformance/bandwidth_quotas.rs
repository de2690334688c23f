//! Producers and consumers are throttled to their byte rates, summed over all connections and cores. Other
//! clients are not throttled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use test_broker::server::Server;
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::wire::Wire;

/// Usage older than this does not count. A client at its limit bursts once per window.
const WINDOW: Duration = Duration::from_secs(11);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
const PARTITIONS: i32 = 4;
const RECORD_BYTES: usize = 1000;
/// More than the quota allows in a window.
const FREE_BYTES: u64 = 50_000_000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes of records that were acknowledged.
#[derive(Clone, Default)]
struct Acknowledged(Arc<AtomicU64>);

impl ClientContext for Acknowledged {}

impl ProducerContext for Acknowledged {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let message = result.as_ref().expect("throttling loses no records");
        self.0.fetch_add(message.payload_len() as u64, Ordering::Relaxed);
    }
}

fn producer(server: &Server, client_id: &str, acknowledged: &Acknowledged) -> ThreadedProducer<Acknowledged> {
    ClientConfig::new()
        .set("bootstrap.servers", server.bootstrap())
        .set("client.id", client_id)
        .set("batch.size", "20000")
        .set("linger.ms", "5")
        .set("queue.buffering.max.messages", "200")
        .create_with_context(acknowledged.clone())
        .expect("a producer")
}

/// Produces as fast as possible until it is done.
fn flood(producer: &ThreadedProducer<Acknowledged>, is_done: impl Fn() -> bool) {
    let payload = [b'x'; RECORD_BYTES];
    let mut at = 0;
    while !is_done() {
        at += 1;
        let record = BaseRecord::<(), [u8]>::to("t").partition(at % PARTITIONS).payload(&payload);
        if producer.send(record).is_err() {
            thread::sleep(Duration::from_millis(1));
        }
    }
    producer.flush(TIMEOUT).expect("all records get a delivery report");
}

/// Waits for two windows in which the rate is near the limit. A busy host can make a client fall behind and
/// then catch up, so one measurement proves nothing.
fn until_rate_is_near(done: &AtomicU64, limit: f64) {
    // The initial burst.
    thread::sleep(Duration::from_secs(5));
    wait_until(SETTLE_TIMEOUT, "the rate is near the limit", || {
        let (started, before) = (Instant::now(), done.load(Ordering::Relaxed));
        thread::sleep(2 * WINDOW);
        let rate = (done.load(Ordering::Relaxed) - before) as f64 / started.elapsed().as_secs_f64();
        println!("{rate:.0} per second, with a limit of {limit:.0}");
        (0.8..1.1).contains(&(rate / limit))
    });
}

#[test]
fn producers_and_consumers_are_throttled_to_their_quota() {
    const PRODUCED: f64 = 600_000.0;
    const CONSUMED: f64 = 1_000_000.0;
    let server = Server::start("quotas-bytes", &["--shards", "2", "--http", "127.0.0.1:0"]);
    let wire = &mut Wire::connect(server.address());
    wire.create_topic("t", PARTITIONS);
    let free = Acknowledged::default();
    let free_producer = producer(&server, "free", &free);
    flood(&free_producer, || free.0.load(Ordering::Relaxed) >= FREE_BYTES);
    for limit in [format!("producer_byte_rate={PRODUCED}"), format!("consumer_byte_rate={CONSUMED}")] {
        server.stdout_of(&["quota", "set", "--client", "held", &limit], "");
    }

    let throttled = Acknowledged::default();
    // Their connections are spread over both cores.
    let producers = [(); 3].map(|()| producer(&server, "held", &throttled));
    let consumed = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let is_done = || is_over.load(Ordering::Relaxed);
    thread::scope(|scope| {
        for producer in &producers {
            scope.spawn(move || flood(producer, is_done));
        }
        scope.spawn(|| consume(&server, &consumed, is_done));
        let checks = [(&*throttled.0, PRODUCED), (&consumed, CONSUMED)]
            .map(|(done, limit)| scope.spawn(move || until_rate_is_near(done, limit)));
        let have_passed = checks.map(|check| check.join().is_ok());
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(have_passed, [true; 2]);
    });
    flood(&free_producer, || free.0.load(Ordering::Relaxed) >= 2 * FREE_BYTES);
    let page = MetricsPage::parse(&server.metrics().1);
    assert!(page.get("throttled_requests_total client_id=held") > 0.0);
    page.assert_absent("throttled_requests_total client_id=free");
}

/// Reads the topic again and again.
fn consume(server: &Server, consumed: &AtomicU64, is_done: impl Fn() -> bool) {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", server.bootstrap())
        .set("client.id", "held")
        .set("group.id", "assigned-by-hand")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.message.max.bytes", "100000")
        .set("queued.max.messages.kbytes", "500")
        .set("fetch.queue.backoff.ms", "1")
        .create()
        .expect("a consumer");
    let mut assignment = TopicPartitionList::new();
    for index in 0..PARTITIONS {
        assignment.add_partition_offset("t", index, Offset::Beginning).expect("an offset");
    }
    consumer.assign(&assignment).expect("an assignment");
    while !is_done() {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => {
                consumed.fetch_add(message.payload_len() as u64, Ordering::Relaxed);
            }
            Some(Err(KafkaError::PartitionEOF(index))) => {
                consumer.seek("t", index, Offset::Beginning, TIMEOUT).expect("the partition is assigned");
            }
            Some(Err(error)) => panic!("{error}"),
            None => {}
        }
    }
}
