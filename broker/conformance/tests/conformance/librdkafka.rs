//! Checks with librdkafka, on which the clients of most languages are built.

use std::thread;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use test_broker::test_records::{ByPartition, TestRecord, assert_same, varied};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits, and then handles the delivery reports that have arrived. `poll` spins through its last millisecond.
pub(crate) fn poll_after<C: ProducerContext>(producer: &BaseProducer<C>, pause: Duration) {
    thread::sleep(pause);
    // Each call handles one event, which holds the reports of one batch.
    loop {
        let in_flight = producer.in_flight_count();
        producer.poll(Duration::ZERO);
        if producer.in_flight_count() >= in_flight {
            return;
        }
    }
}

pub(crate) fn records_round_trip(bootstrap: &str, codec: &str) {
    let topic = format!("round-trip-{codec}");
    create(bootstrap, &topic, 4, &[]);
    let all = varied(4, 250);
    produce(bootstrap, &topic, codec, &all);
    assert_same(&consume(bootstrap, &topic, &all), &all);
}

pub(crate) fn offsets_by_position_and_timestamp(bootstrap: &str) {
    create(bootstrap, "places", 1, &[]);
    let all = varied(1, 100);
    for part in all[0].chunks(10) {
        produce(bootstrap, "places", "none", &vec![part.to_vec()]);
    }
    let (low, high) = consumer(bootstrap).fetch_watermarks("places", 0, TIMEOUT).expect("watermarks");
    assert_eq!((low, high), (0, 100));
    assert_eq!(consume_from(bootstrap, "places", 0, Offset::Offset(37)), all[0][37..]);
    assert_eq!(consume_from(bootstrap, "places", 0, Offset::OffsetTail(5)), all[0][95..]);
    assert_eq!(consume_from(bootstrap, "places", 0, Offset::End), []);

    let mut timestamps = TopicPartitionList::new();
    let between = all[0][41].timestamp_ms - 3;
    timestamps.add_partition_offset("places", 0, Offset::Offset(between)).expect("an offset");
    let found = consumer(bootstrap).offsets_for_times(timestamps, TIMEOUT).expect("offsets for times");
    let offset = found.elements()[0].offset();
    assert_eq!(offset, Offset::Offset(41), "the first record at or after a time");
    assert_eq!(consume_from(bootstrap, "places", 0, offset), all[0][41..]);

    new_records_reach_a_waiting_consumer(bootstrap);
}

fn new_records_reach_a_waiting_consumer(bootstrap: &str) {
    let waiting = consumer(bootstrap);
    waiting.assign(&at("places", 0, Offset::End)).expect("an assignment");
    let end = waiting.poll(TIMEOUT);
    assert!(matches!(end, Some(Err(KafkaError::PartitionEOF(0)))), "nothing new yet");
    let new = vec![TestRecord { value: Some(b"news".to_vec()), ..varied(1, 1)[0][0].clone() }];
    produce(bootstrap, "places", "none", &vec![new.clone()]);
    let message = waiting.poll(TIMEOUT).expect("the new record arrives").expect("without an error");
    assert_eq!(from_message(&message), new[0]);
}

pub(crate) fn large_records_round_trip(bootstrap: &str) {
    create(bootstrap, "large", 2, &[("max.message.bytes", "4194304")]);
    for codec in ["none", "zstd"] {
        let one = |fill: u8| {
            let noise = varied(1, 150)[0][149].value.clone().unwrap_or_default();
            let mut value: Vec<u8> = noise.iter().copied().cycle().take(1 << 20).collect();
            value[..1024].fill(fill);
            TestRecord { value: Some(value), ..varied(1, 4)[0][3].clone() }
        };
        let all = vec![(0..3).map(one).collect(), (3..5).map(one).collect()];
        let before: Vec<i64> = (0..2)
            .map(|index| consumer(bootstrap).fetch_watermarks("large", index, TIMEOUT).expect("known").1)
            .collect();
        produce(bootstrap, "large", codec, &all);
        for (index, expected) in all.iter().enumerate() {
            let found = consume_from(bootstrap, "large", index as i32, Offset::Offset(before[index]));
            assert_same(&vec![found], &vec![expected.clone()]);
        }
    }
    let errors = try_produce(
        bootstrap,
        "large",
        "none",
        &vec![vec![TestRecord { value: Some(vec![7; 5 << 20]), ..varied(1, 1)[0][0].clone() }]],
    );
    assert!(errors[0].contains("MessageSizeTooLarge"), "over max.message.bytes: {errors:?}");
}

pub(crate) fn many_partitions_fill_evenly(bootstrap: &str) {
    create(bootstrap, "many", 100, &[]);
    let all = varied(100, 20);
    produce(bootstrap, "many", "lz4", &all);
    assert_same(&consume(bootstrap, "many", &all), &all);
}

pub(crate) fn deleted_topics_are_gone(bootstrap: &str) {
    create(bootstrap, "short-lived", 3, &[]);
    produce(bootstrap, "short-lived", "none", &varied(3, 10));
    let deleted =
        block_on(admin(bootstrap).delete_topics(&["short-lived", "never-was"], &AdminOptions::new()));
    let deleted = deleted.expect("a response");
    assert_eq!(deleted[0].as_ref().map_err(|error| error.1.to_string()).expect("deleted"), "short-lived");
    assert!(deleted[1].is_err(), "deleting an unknown topic must fail");
    let listed = consumer(bootstrap).fetch_metadata(None, TIMEOUT).expect("metadata");
    assert!(listed.topics().iter().all(|topic| topic.name() != "short-lived"));

    // The name can be reused, and the new topic is empty.
    create(bootstrap, "short-lived", 1, &[]);
    let (low, high) = consumer(bootstrap).fetch_watermarks("short-lived", 0, TIMEOUT).expect("watermarks");
    assert_eq!((low, high), (0, 0));
}

pub(crate) fn create(bootstrap: &str, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
    let mut new = NewTopic::new(topic, partitions, TopicReplication::Fixed(1));
    for (name, value) in settings {
        new = new.set(name, value);
    }
    let created = block_on(admin(bootstrap).create_topics([&new], &AdminOptions::new())).expect("a response");
    created[0].as_ref().map_err(|(topic, error)| format!("{topic}: {error}")).expect("created");
}

/// Produces idempotently, with acks=all.
///
/// # Panics
/// If any record is not acknowledged.
pub(crate) fn produce(bootstrap: &str, topic: &str, codec: &str, all: &ByPartition) {
    let errors = try_produce(bootstrap, topic, codec, all);
    assert!(errors.is_empty(), "{codec} to {topic}: {} not acknowledged: {}", errors.len(), errors[0]);
}

/// Returns the errors of the records that were not acknowledged.
fn try_produce(bootstrap: &str, topic: &str, codec: &str, all: &ByPartition) -> Vec<String> {
    let producer: ThreadedProducer<DeliveryErrors> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("compression.type", codec)
        .set("message.max.bytes", "20000000")
        .set("linger.ms", "5")
        .create_with_context(DeliveryErrors::default())
        .expect("a producer");
    let longest = all.iter().map(Vec::len).max().unwrap_or(0);
    for at in 0..longest {
        for (index, test_record) in
            all.iter().enumerate().filter_map(|(index, part)| Some((index, part.get(at)?)))
        {
            producer
                .send(record(topic, index as i32, test_record))
                .map_err(|(error, _)| error)
                .expect("the producer's queue has space");
        }
    }
    producer.flush(TIMEOUT).expect("all records get a delivery report");
    let errors = producer.client().context().errors.lock();
    errors.expect("no report panicked").clone()
}

/// Collects the errors from delivery reports.
#[derive(Default)]
struct DeliveryErrors {
    errors: std::sync::Mutex<Vec<String>>,
}

impl ClientContext for DeliveryErrors {}

impl ProducerContext for DeliveryErrors {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &rdkafka::producer::DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            self.errors.lock().expect("no report panicked").push(format!("{error:?}"));
        }
    }
}

fn record<'a>(topic: &'a str, index: i32, test_record: &'a TestRecord) -> BaseRecord<'a, [u8], [u8]> {
    let headers = test_record.headers.iter().fold(OwnedHeaders::new(), |headers, (key, value)| {
        headers.insert(Header { key, value: Some(value) })
    });
    let mut record =
        BaseRecord::to(topic).partition(index).timestamp(test_record.timestamp_ms).headers(headers);
    if let Some(key) = &test_record.key {
        record = record.key(key.as_slice());
    }
    if let Some(value) = &test_record.value {
        record = record.payload(value.as_slice());
    }
    record
}

/// Consumes, from start to end, as many partitions as `expected` has.
pub(crate) fn consume(bootstrap: &str, topic: &str, expected: &ByPartition) -> ByPartition {
    let mut assignment = TopicPartitionList::new();
    for index in 0..expected.len() {
        assignment.add_partition_offset(topic, index as i32, Offset::Beginning).expect("an offset");
    }
    consume_assigned(bootstrap, &assignment)
}

/// Consumes one partition from an offset to the end.
fn consume_from(bootstrap: &str, topic: &str, index: i32, offset: Offset) -> Vec<TestRecord> {
    consume_assigned(bootstrap, &at(topic, index, offset)).remove(0)
}

/// Consumes each assigned partition to its end.
fn consume_assigned(bootstrap: &str, assignment: &TopicPartitionList) -> ByPartition {
    let consumer = consumer(bootstrap);
    consumer.assign(assignment).expect("an assignment");
    let mut indexes: Vec<_> = assignment.elements().iter().map(|one| one.partition()).collect();
    let slot =
        |index| assignment.elements().iter().position(|one| one.partition() == index).expect("assigned");
    let mut found = vec![Vec::new(); indexes.len()];
    let mut next = vec![None; indexes.len()];
    while !indexes.is_empty() {
        match consumer.poll(TIMEOUT).expect("records, or the end") {
            Ok(message) => {
                let slot = slot(message.partition());
                let expected = next[slot].unwrap_or(message.offset());
                assert_eq!(
                    message.offset(),
                    expected,
                    "offsets of partition {} have no gaps",
                    message.partition()
                );
                next[slot] = Some(expected + 1);
                found[slot].push(from_message(&message));
            }
            Err(KafkaError::PartitionEOF(index)) => indexes.retain(|left| *left != index),
            Err(error) => panic!("{error}"),
        }
    }
    found
}

fn at(topic: &str, index: i32, offset: Offset) -> TopicPartitionList {
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, index, offset).expect("an offset");
    assignment
}

fn from_message(message: &BorrowedMessage<'_>) -> TestRecord {
    let headers = message.headers().map(|headers| {
        let pairs =
            headers.iter().map(|header| (header.key.to_owned(), header.value.unwrap_or(b"null").to_vec()));
        pairs.collect()
    });
    TestRecord {
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers.unwrap_or_default(),
        timestamp_ms: message.timestamp().to_millis().expect("a timestamp"),
    }
}

pub(crate) fn consumer(bootstrap: &str) -> BaseConsumer {
    ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "assigned-by-hand")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("check.crcs", "true")
        .set("fetch.wait.max.ms", "50")
        .set("fetch.message.max.bytes", "8000000")
        .create()
        .expect("a consumer")
}

fn admin(bootstrap: &str) -> AdminClient<DefaultClientContext> {
    ClientConfig::new().set("bootstrap.servers", bootstrap).create().expect("an admin client")
}

fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}
