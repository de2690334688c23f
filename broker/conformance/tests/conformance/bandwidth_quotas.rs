//! Producers and consumers are throttled to their byte rates, summed over all connections and cores. Other
//! clients are not throttled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use test_broker::server::Server;
use test_support::isolation::run_alone;
use test_support::wire::Wire;

/// Usage older than this does not count. A client at its limit bursts once per window.
const WINDOW: Duration = Duration::from_secs(11);
const FLOODED_FOR: Duration = Duration::from_secs(5 + 2 * 11 + 1);
const PARTITIONS: i32 = 4;
const RECORD_BYTES: usize = 1000;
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

/// Produces as fast as possible for the given duration.
fn flood(producer: &ThreadedProducer<Acknowledged>, duration: Duration) {
    let (started, payload) = (Instant::now(), [b'x'; RECORD_BYTES]);
    let mut at = 0;
    while started.elapsed() < duration {
        at += 1;
        let record = BaseRecord::<(), [u8]>::to("t").partition(at % PARTITIONS).payload(&payload);
        if producer.send(record).is_err() {
            thread::sleep(Duration::from_millis(1));
        }
    }
    producer.flush(TIMEOUT).expect("all records get a delivery report");
}

/// Measures the rate per second after the initial burst.
fn steady_rate(done: &AtomicU64) -> f64 {
    thread::sleep(Duration::from_secs(5));
    let (started, before) = (Instant::now(), done.load(Ordering::Relaxed));
    thread::sleep(2 * WINDOW);
    (done.load(Ordering::Relaxed) - before) as f64 / started.elapsed().as_secs_f64()
}

#[track_caller]
fn assert_near(rate: f64, limit: f64) {
    assert!((0.8..1.1).contains(&(rate / limit)), "{rate:.0} per second, but the limit is {limit:.0}");
}

#[test]
fn producers_and_consumers_are_throttled_to_their_quota() {
    const PRODUCED: f64 = 600_000.0;
    const CONSUMED: f64 = 1_000_000.0;
    let server = Server::start("quotas-bytes", &["--shards", "2"]);
    let wire = &mut Wire::connect(server.address());
    wire.create_topic("t", PARTITIONS);
    let free = Acknowledged::default();
    let free_producer = producer(&server, "free", &free);
    flood(&free_producer, Duration::from_secs(3));
    for limit in [format!("producer_byte_rate={PRODUCED}"), format!("consumer_byte_rate={CONSUMED}")] {
        server.stdout_of(&["quota", "set", "--client", "held", &limit], "");
    }

    let throttled = Acknowledged::default();
    // Their connections are spread over both cores.
    let producers = [(); 3].map(|()| producer(&server, "held", &throttled));
    let consumed = AtomicU64::new(0);
    thread::scope(|scope| {
        for producer in &producers {
            scope.spawn(|| flood(producer, FLOODED_FOR));
        }
        scope.spawn(|| consume(&server, &consumed, FLOODED_FOR));
        let consuming = scope.spawn(|| steady_rate(&consumed));
        assert_near(steady_rate(&throttled.0), PRODUCED);
        assert_near(consuming.join().expect("the measuring thread finishes"), CONSUMED);
    });
    // Only this last rate depends on how busy the host is.
    run_alone();
    let before = free.0.load(Ordering::Relaxed);
    let started = Instant::now();
    flood(&free_producer, Duration::from_secs(1));
    let rate = (free.0.load(Ordering::Relaxed) - before) as f64 / started.elapsed().as_secs_f64();
    assert!(rate > 2.0 * PRODUCED, "{rate:.0} per second for a client without a quota");
}

/// Reads the topic again and again.
fn consume(server: &Server, consumed: &AtomicU64, duration: Duration) {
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
    let started = Instant::now();
    while started.elapsed() < duration {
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
