//! Responses that clients depend on and that are easy to get wrong: for logs that Apache Kafka wrote, and for
//! consumers that are behind or waiting.

mod kafka_log;

use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, FetchResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, ListOffsetsRequest,
    ListOffsetsResponse, ProduceResponse,
};
use protocol::records::batch::{BatchHeader, batches};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use test_broker::commands::binary;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{Received, Wire, batch_of, decode_response, fetch_request, frame, produce_request};

use self::kafka_log::{COMMITTED, HIGH_WATERMARK, LAST_STABLE_OFFSET, TIME_STEP_MS, TOPIC};

const SETTINGS: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
'offsets.topic.num.partitions' = 1
";
const READ_COMMITTED: i8 = 1;
const TIMEOUT: Duration = Duration::from_secs(60);

fn fetch(wire: &mut Wire, offset: i64, isolation_level: i8, wait: Duration) -> PartitionData {
    fetch_of(TOPIC, wire, offset, isolation_level, wait)
}

fn fetch_of(topic: &str, wire: &mut Wire, offset: i64, isolation_level: i8, wait: Duration) -> PartitionData {
    let mut request = fetch_request(topic, 0, offset, 1 << 20);
    request.isolation_level = isolation_level;
    (request.min_bytes, request.max_wait_ms) = (1, wait.as_millis() as i32);
    let mut response: FetchResponse = wire.call(12, &request);
    response.responses.remove(0).partitions.remove(0)
}

fn base_offsets(partition: &PartitionData) -> Vec<i64> {
    let records = partition.records.clone().unwrap_or_default();
    batches(&records).map(|batch| batch.expect("a batch").base_offset()).collect()
}

fn offset_of(wire: &mut Wire, timestamp: i64, isolation_level: i8) -> i64 {
    let partition = ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() };
    let topic = ListOffsetsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
    let request =
        ListOffsetsRequest { replica_id: -1, isolation_level, topics: vec![topic], ..Default::default() };
    let response: ListOffsetsResponse = wire.call(7, &request);
    let partition = &response.topics[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.offset
}

/// Checks that the responses match Apache Kafka's for the same log.
fn check_committed(broker: &Server) {
    let mut wire = Wire::connect(broker.address());
    let all = fetch(&mut wire, 0, 0, Duration::ZERO);
    assert_eq!(base_offsets(&all), Vec::from_iter(0..HIGH_WATERMARK));
    assert_eq!((all.high_watermark, all.last_stable_offset), (HIGH_WATERMARK, LAST_STABLE_OFFSET));
    assert_eq!(all.aborted_transactions, None, "a read_uncommitted fetch lists no aborted transactions");
    for from in 0..=HIGH_WATERMARK {
        let found = fetch(&mut wire, from, READ_COMMITTED, Duration::ZERO);
        assert_eq!(found.error_code, 0);
        assert_eq!(base_offsets(&found), Vec::from_iter(from..LAST_STABLE_OFFSET), "from {from}");
        assert_eq!((found.high_watermark, found.last_stable_offset), (HIGH_WATERMARK, LAST_STABLE_OFFSET));
        let aborted = found.aborted_transactions.unwrap_or_default();
        let aborted: Vec<_> = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
        assert_eq!(aborted, if from <= 4 { vec![(7, 1)] } else { Vec::new() }, "from {from}");
    }
    for (timestamp, committed, all) in [
        (-1, LAST_STABLE_OFFSET, HIGH_WATERMARK),
        (-2, 0, 0),
        (-3, -1, HIGH_WATERMARK - 1),
        (3 * TIME_STEP_MS, 3, 3),
        (8 * TIME_STEP_MS, -1, 8),
    ] {
        let found = [READ_COMMITTED, 0].map(|isolation| offset_of(&mut wire, timestamp, isolation));
        assert_eq!(found, [committed, all], "at {timestamp}");
    }
}

#[test]
fn read_committed_fetches_match_kafka() {
    let directory = TestDir::new("responses-committed");
    kafka_log::create(&directory, SETTINGS);
    let broker = Server::with_config(&directory, SETTINGS);
    check_committed(&broker);
    assert_eq!(consumed(&broker), COMMITTED);
    // The broker is killed before and after the catalogue lists the log, and then shut down cleanly.
    drop(broker);
    let broker = Server::with_config(&directory, SETTINGS);
    check_committed(&broker);
    broker.shut_down();
    let broker = Server::with_config(&directory, SETTINGS);
    check_committed(&broker);
}

/// The lines that `millstream consume` prints.
fn consumed(broker: &Server) -> Vec<String> {
    let mut command = std::process::Command::new(binary());
    let bootstrap = broker.address().to_string();
    let output = command
        .args(["consume", TOPIC, "--idle-timeout", "1ms", "--bootstrap", &bootstrap])
        .output()
        .expect("the binary runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() || errors.contains("behind an open transaction"), "{errors}");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

#[test]
fn a_batch_of_an_unknown_transaction_is_rejected() {
    let directory = TestDir::new("responses-transaction");
    kafka_log::create(&directory, SETTINGS);
    let broker = Server::with_config(&directory, SETTINGS);
    let mut wire = Wire::connect(broker.address());
    let started = Instant::now();
    let producer_id = loop {
        let transactional_id = None;
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
        let initialized: InitProducerIdResponse = wire.call(4, &request);
        if initialized.error_code == 0 {
            break initialized.producer_id;
        }
        assert!(started.elapsed() < TIMEOUT, "no producer id");
    };
    let request = FindCoordinatorRequest { key: "payments".to_owned(), key_type: 1, ..Default::default() };
    let found: FindCoordinatorResponse = wire.call(3, &request);
    assert_eq!(found.error_code, 0, "FindCoordinator responds once the transaction state topic exists");
    check_in_transaction(&mut wire, producer_id, 0, ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    check_committed(&broker);
    // The producer whose transaction Kafka left open continues it.
    check_in_transaction(&mut wire, kafka_log::OPEN, 1, ErrorCode::NONE);
}

fn check_in_transaction(wire: &mut Wire, producer_id: i64, base_sequence: i32, expected: ErrorCode) {
    let header = BatchHeader {
        producer_id,
        producer_epoch: 0,
        base_sequence,
        transactional: true,
        ..BatchHeader::default()
    };
    let mut batch = BatchBuilder::new(header);
    batch.append(-1, None, Some(b"never ended"), &[]).expect("one record fits");
    let mut request = produce_request(TOPIC, 0, Some(&batch.build().expect("one record fits")), -1);
    request.transactional_id = Some("payments".to_owned());
    for version in [3, 8, 11, 12] {
        let response: ProduceResponse = wire.call(version, &request);
        let error = ErrorCode(response.responses[0].partition_responses[0].error_code);
        assert_eq!(error, expected, "version {version}");
    }
}

#[test]
#[ignore = "slow"]
fn highly_compressed_batches_are_accepted_in_order() {
    let directory = TestDir::new("responses-regular");
    let broker = Server::with_config(&directory, SETTINGS);
    let mut wire = Wire::connect(broker.address());
    wire.create_topic(TOPIC, 1);
    let mut expected = 0;
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let compressible = batch_of(codec, &vec![0; 100 << 20]);
        assert!(compressible.len() < 1 << 20, "{codec:?}: {} bytes", compressible.len());
        // The other batches are pipelined behind the large one.
        for (id, batch) in (0..).zip([&compressible, &batch_of(Codec::None, b"x"), &batch_of(codec, b"y")]) {
            wire.send(&frame(9, id, &produce_request(TOPIC, 0, Some(batch), -1))).expect("sent");
        }
        for _ in 0..3 {
            let Received::Frame(body) = wire.receive(TIMEOUT) else { panic!("no response") };
            let (_, response) = decode_response::<ProduceResponse>(&body, 9);
            let partition = &response.responses[0].partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (0, expected), "{codec:?}");
            expected += 1;
        }
    }
    // Timestamp lookups work on such a batch, too.
    assert_eq!([offset_of(&mut wire, -1, 0), offset_of(&mut wire, -3, 0)], [expected, 0]);
}

#[test]
fn a_fetch_of_old_records_never_waits() {
    let directory = TestDir::new("responses-behind");
    let broker = Server::with_config(&directory, SETTINGS);
    let mut wire = Wire::connect(broker.address());
    wire.create_topic(TOPIC, 1);
    for _ in 0..30 {
        assert_eq!(wire.produce(TOPIC, 0, &batch_of(Codec::None, &[7; 100_000])).error_code, 0);
    }
    // `min_bytes` cannot be reached because of the partition's limit, the request's limit or the response
    // size.
    for (min_bytes, partition_max_bytes, max_bytes) in
        [(1 << 20, 1 << 20, 50 << 20), (i32::MAX, 50 << 20, 1 << 20), (5 << 20, 300_000, 50 << 20)]
    {
        let mut request = fetch_request(TOPIC, 0, 0, partition_max_bytes);
        (request.min_bytes, request.max_bytes, request.max_wait_ms) = (min_bytes, max_bytes, i32::MAX);
        let response: FetchResponse = wire.call(12, &request);
        assert!(!base_offsets(&response.responses[0].partitions[0]).is_empty());
    }
    // The fetch does not wait either when another partition's batch does not fit into the response.
    let other = "other";
    wire.create_topic(other, 1);
    assert_eq!(wire.produce(other, 0, &batch_of(Codec::None, &[7; 60_000])).error_code, 0);
    let mut request = fetch_request(other, 0, 0, 1 << 20);
    request.topics.push(fetch_request(TOPIC, 0, 0, 1 << 20).topics.remove(0));
    (request.min_bytes, request.max_bytes, request.max_wait_ms) = (120_000, 120_000, i32::MAX);
    let response: FetchResponse = wire.call(12, &request);
    assert_eq!(
        response
            .responses
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|it| base_offsets(it).len())
            .sum::<usize>(),
        1
    );
    // A fetch at the end of the log still waits.
    let mut request = fetch_request(TOPIC, 0, 29, 1 << 20);
    (request.min_bytes, request.max_wait_ms) = (1 << 20, 500);
    let started = Instant::now();
    let response: FetchResponse = wire.call(12, &request);
    assert!(started.elapsed() >= Duration::from_millis(500));
    assert_eq!(base_offsets(&response.responses[0].partitions[0]), [29]);
}

#[test]
fn delete_records_is_rejected_for_internal_topics() {
    let directory = TestDir::new("responses-internal");
    let broker = Server::with_config(&directory, SETTINGS);
    let mut wire = Wire::connect(broker.address());
    let delete = |wire: &mut Wire, name: &str| {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 0 }];
        let topics = vec![DeleteRecordsTopic { name: name.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 10_000 };
        let response: DeleteRecordsResponse = wire.call(2, &request);
        ErrorCode(response.topics[0].partitions[0].error_code)
    };
    assert_eq!(delete(&mut wire, "__consumer_offsets"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    wait_until(TIMEOUT, "__consumer_offsets is created", || {
        let request = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
        let _: FindCoordinatorResponse = wire.call(3, &request);
        delete(&mut wire, "__consumer_offsets") != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    });
    assert_eq!(delete(&mut wire, "__consumer_offsets"), ErrorCode::INVALID_TOPIC_EXCEPTION);
}
