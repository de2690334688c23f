//! A transactional consume-transform-produce loop runs while the broker is repeatedly killed with SIGKILL.
//! Afterwards the output must hold each record once, in order, up to the group's committed offset.
//!
//! KILL_NINE_ROUNDS and KILL_NINE_SEED repeat or prolong a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, EndTxnRequest, EndTxnResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, OffsetFetchRequest,
    OffsetFetchResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use storage::disk::memory::Random;
use test_broker::kill_schedule::{self, sleep_between_ms};
use test_broker::server::Server;
use test_support::wire::Wire;

const INPUT: &str = "input";
const OUTPUT: &str = "output";
const GROUP: &str = "transform";
/// Each partition has its own worker.
const PARTITIONS: i32 = 3;
const RECORDS: i64 = 40_000;
const ROUNDS: u64 = 50;
/// The maximum number of records in one transaction.
const BATCH: u64 = 20;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The test fails if no transaction commits for this long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn transactions_are_exactly_once_across_kills() {
    let seed = kill_schedule::seed();
    let rounds = kill_schedule::rounds(ROUNDS);
    println!("seed {seed}, {rounds} rounds");
    let mut random = Random::new(seed);
    let mut server = Server::start("exactly-once", &["--shards", "2"]);
    for topic in [INPUT, OUTPUT] {
        Wire::connect(server.address()).create_topic(topic, PARTITIONS);
    }
    fill(&server.bootstrap());

    let (stopping, committed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let workers: Vec<_> = (0..PARTITIONS)
        .map(|partition| {
            let random = Random::new(random.any());
            let (bootstrap, stopping, committed) = (server.bootstrap(), stopping.clone(), committed.clone());
            thread::spawn(move || Worker { bootstrap, partition, random, committed }.run(&stopping))
        })
        .collect();
    for _ in 0..rounds {
        until_committed(&mut server, &committed);
        sleep_between_ms(&mut random, 0, 400);
        server.kill();
        sleep_between_ms(&mut random, 0, 100);
        server.spawn();
    }
    until_committed(&mut server, &committed);
    stopping.store(true, Ordering::Relaxed);
    workers.into_iter().for_each(|worker| worker.join().expect("workers do not panic"));
    check(&server.bootstrap(), committed.load(Ordering::Relaxed));
}

/// A client whose response was lost repeats its offset commit, which may race with the end of the
/// transaction.
#[test]
fn late_offset_commits_never_stay_pending() {
    const ROUNDS: i64 = 400;
    let server = Server::start("late-offsets", &["--shards", "2"]);
    let mut ending = Wire::connect(server.address());
    ending.create_topic(INPUT, 1);
    let id = GROUP.to_owned();
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest { key: id.clone(), key_type, ..Default::default() };
        retry_until_ok(|| {
            let response: FindCoordinatorResponse = ending.call(3, &request);
            (response.error_code, ())
        });
    }
    let request = InitProducerIdRequest {
        transactional_id: Some(id.clone()),
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    };
    let (producer_id, producer_epoch) = retry_until_ok(|| {
        let response: InitProducerIdResponse = ending.call(2, &request);
        (response.error_code, (response.producer_id, response.producer_epoch))
    });

    for offset in 0..ROUNDS {
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            producer_id,
            producer_epoch,
            group_id: GROUP.to_owned(),
        };
        retry_until_ok(|| {
            let response: AddOffsetsToTxnResponse = ending.call(3, &request);
            (response.error_code, ())
        });
        let commit = commit_of(offset, producer_id);
        retry_until_ok(|| (commit_offsets(&mut ending, &commit), ()));
        let mut repeating = Wire::connect(server.address());
        let repeated =
            thread::spawn(move || (0..8).map(|_| commit_offsets(&mut repeating, &commit)).collect());
        thread::sleep(Duration::from_micros(offset as u64 % 20 * 50));
        let request =
            EndTxnRequest { transactional_id: id.clone(), producer_id, producer_epoch, committed: true };
        let ended: EndTxnResponse = ending.call(4, &request);
        assert_eq!(ended.error_code, 0);
        let repeated: Vec<i16> = repeated.join().expect("every repeated commit gets a response");
        let stable = retry_until_ok(|| stable_offset(&mut ending));
        assert_eq!(stable, offset, "the repeated commits returned {repeated:?}");
    }
}

/// Retries a request until it succeeds. It can fail while an earlier decision is still being written.
fn retry_until_ok<T>(mut attempt: impl FnMut() -> (i16, T)) -> T {
    let started = Instant::now();
    loop {
        let (error, response) = attempt();
        if error == 0 {
            return response;
        }
        assert!(started.elapsed() < TIMEOUT, "error {error} for {TIMEOUT:?}");
        thread::sleep(Duration::from_millis(1));
    }
}

fn commit_of(offset: i64, producer_id: i64) -> TxnOffsetCommitRequest {
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    TxnOffsetCommitRequest {
        transactional_id: GROUP.to_owned(),
        group_id: GROUP.to_owned(),
        producer_id,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: INPUT.to_owned(),
            partitions,
            ..Default::default()
        }],
        ..TxnOffsetCommitRequest::default()
    }
}

fn commit_offsets(wire: &mut Wire, commit: &TxnOffsetCommitRequest) -> i16 {
    let response: TxnOffsetCommitResponse = wire.call(3, commit);
    response.topics[0].partitions[0].error_code
}

/// Returns the error code and offset of an OffsetFetch with `require_stable`.
fn stable_offset(wire: &mut Wire) -> (i16, i64) {
    let topic = OffsetFetchRequestTopic { name: INPUT.to_owned(), partition_indexes: vec![0] };
    let request = OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics: Some(vec![topic]),
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    let response: OffsetFetchResponse = wire.call(7, &request);
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

fn until_committed(server: &mut Server, committed: &AtomicU64) {
    let (started, before) = (Instant::now(), committed.load(Ordering::Relaxed));
    while committed.load(Ordering::Relaxed) == before {
        server.assert_alive();
        assert!(started.elapsed() < COMMIT_TIMEOUT, "nothing is committed any more: {}", server.output());
        thread::sleep(Duration::from_millis(1));
    }
}

/// Fills each input partition with the numbers from 0 on.
fn fill(bootstrap: &str) {
    let producer: ThreadedProducer<DefaultProducerContext> =
        config(bootstrap).set("enable.idempotence", "true").create().expect("a producer");
    for number in 0..RECORDS {
        let text = number.to_string();
        for partition in 0..PARTITIONS {
            let record: BaseRecord<'_, (), str> = BaseRecord::to(INPUT).partition(partition).payload(&text);
            producer.send(record).map_err(|(error, _)| error).expect("the producer's queue has space");
        }
    }
    producer.flush(TIMEOUT).expect("all records are acknowledged");
}

fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        // After it bootstraps again, librdkafka 2.16 hangs in `send_offsets_to_transaction`, with Kafka too.
        .set("metadata.recovery.strategy", "none")
        .set("queue.buffering.max.messages", "1000000")
        .set("retry.backoff.ms", "20")
        .set("retry.backoff.max.ms", "50")
        .set("reconnect.backoff.ms", "20")
        .set("reconnect.backoff.max.ms", "50");
    config
}

struct Worker {
    bootstrap: String,
    partition: i32,
    random: Random,
    committed: Arc<AtomicU64>,
}

impl Worker {
    /// Restarts after any error, like a restarted process.
    fn run(mut self, stopping: &AtomicBool) {
        while !stopping.load(Ordering::Relaxed) {
            if let Err(error) = self.work(stopping) {
                println!("worker {} restarts: {error}", self.partition);
            }
        }
    }

    fn work(&mut self, stopping: &AtomicBool) -> KafkaResult<()> {
        // There is no wait for a failed predecessor: InitProducerId aborts its transaction.
        let producer: ThreadedProducer<DefaultProducerContext> = config(&self.bootstrap)
            .set("transactional.id", format!("{GROUP}-{}", self.partition))
            .set("linger.ms", "0")
            .create()?;
        producer.init_transactions(TIMEOUT)?;
        let consumer = consumer(&self.bootstrap)?;
        let from = next_offset(&consumer, self.partition)?;
        consumer.assign(&at(INPUT, self.partition, Offset::Offset(from)))?;
        while !stopping.load(Ordering::Relaxed) {
            producer.begin_transaction()?;
            let next = self.transform(&consumer, &producer)?;
            if self.random.one_in(10) {
                producer.abort_transaction(TIMEOUT)?;
                // Rewind, so that the aborted input is read again.
                let from = next_offset(&consumer, self.partition)?;
                consumer.seek(INPUT, self.partition, Offset::Offset(from), TIMEOUT)?;
                continue;
            }
            let group = consumer.group_metadata().expect("the consumer has a group");
            let offsets = at(INPUT, self.partition, Offset::Offset(next));
            producer.send_offsets_to_transaction(&offsets, &group, TIMEOUT)?;
            producer.commit_transaction(TIMEOUT)?;
            self.committed.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Transforms the next input records. Returns the next input offset.
    fn transform(
        &mut self,
        consumer: &BaseConsumer,
        producer: &ThreadedProducer<DefaultProducerContext>,
    ) -> KafkaResult<i64> {
        let mut next = 0;
        for _ in 0..=self.random.below(BATCH) {
            let message = consumer.poll(TIMEOUT).ok_or(KafkaError::NoMessageReceived)??;
            let number = std::str::from_utf8(message.payload().unwrap_or_default()).unwrap_or_default();
            let text = format!("{number} in {}", self.partition);
            let record: BaseRecord<'_, (), str> =
                BaseRecord::to(OUTPUT).partition(self.partition).payload(&text);
            producer.send(record).map_err(|(error, _)| error)?;
            next = message.offset() + 1;
        }
        Ok(next)
    }
}

fn consumer(bootstrap: &str) -> KafkaResult<BaseConsumer> {
    config(bootstrap)
        .set("group.id", GROUP)
        .set("enable.auto.commit", "false")
        .set("isolation.level", "read_committed")
        .set("enable.partition.eof", "true")
        .create()
}

fn at(topic: &str, partition: i32, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, offset).expect("an offset");
    list
}

/// The group's committed offset, or 0.
fn next_offset(consumer: &BaseConsumer, partition: i32) -> KafkaResult<i64> {
    let committed = consumer.committed_offsets(at(INPUT, partition, Offset::Invalid), TIMEOUT)?;
    match committed.elements()[0].offset() {
        Offset::Offset(offset) => Ok(offset),
        _ => Ok(0),
    }
}

fn check(bootstrap: &str, transactions: u64) {
    let mut records = 0;
    for partition in 0..PARTITIONS {
        let consumer = consumer(bootstrap).expect("a consumer");
        let committed = next_offset(&consumer, partition).expect("the group's offset");
        consumer.assign(&at(OUTPUT, partition, Offset::Beginning)).expect("an assignment");
        let mut next = 0;
        loop {
            match consumer.poll(TIMEOUT).expect("records, or the end of them") {
                Ok(message) => {
                    let text = String::from_utf8_lossy(message.payload().unwrap_or_default()).into_owned();
                    assert_eq!(text, format!("{next} in {partition}"), "at offset {}", message.offset());
                    next += 1;
                }
                Err(KafkaError::PartitionEOF(_)) => break,
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(next, committed, "the group's offset moved with the output of partition {partition}");
        records += next;
    }
    println!("{transactions} transactions committed, {records} records");
    assert!(transactions > 50, "too few transactions were committed: {transactions}");
}
