//! The log files are authoritative over Millstream's catalogues, which may be lost, older or newer than the
//! files, or from before Apache Kafka ran on the data.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use protocol::records::batch::batches;
use protocol::records::compression::Codec;
use test_broker::server::Server;
use test_support::wire::{Wire, batch_of};

use super::commit_log::until;
use super::diverged_consumer::assert_detects_truncation;
use super::recover::recovered;

const TOPIC: &str = "orders";
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

fn append(server: &Server, count: i64, bytes: usize) {
    let mut wire = Wire::connect(server.address());
    for at in 0..count {
        let value = format!("{at:0bytes$}");
        assert_eq!(wire.produce(TOPIC, 0, &batch_of(Codec::None, value.as_bytes())).error_code, 0);
    }
}

/// The log's start or end, or an error code.
fn offset(server: &Server, timestamp: i64) -> Result<i64, i16> {
    let partition = ListOffsetsPartition { timestamp, ..Default::default() };
    let topic = ListOffsetsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let response: ListOffsetsResponse = Wire::connect(server.address()).call(5, &request);
    let found = &response.topics[0].partitions[0];
    if found.error_code == 0 { Ok(found.offset) } else { Err(found.error_code) }
}

fn delete_before(server: &Server, offset: i64) {
    let partition = DeleteRecordsPartition { partition_index: 0, offset };
    let topic = DeleteRecordsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 30_000 };
    let response: DeleteRecordsResponse = Wire::connect(server.address()).call(2, &request);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

pub(super) fn remove_catalogues(data: &Path) {
    for entry in fs::read_dir(data).expect("a data directory") {
        let path = entry.expect("an entry").path();
        if path.display().to_string().contains("millstream-catalogue") {
            fs::remove_file(path).expect("the broker is stopped");
        }
    }
}

fn log(server: &Server, directory: &str) -> PathBuf {
    server.data().join(directory).join("00000000000000000000.log")
}

/// The log lines of a level that name the partition.
fn log_lines(server: &Server, level: &str) -> Vec<String> {
    let log_lines = server.output();
    let lines = log_lines.lines().filter(|line| line.contains(level) && line.contains("orders-0"));
    lines.map(str::to_owned).collect()
}

pub(super) fn deleted_records(mut server: Server) {
    Wire::connect(server.address()).create_topic(TOPIC, 1);
    append(&server, 10, 10);
    delete_before(&server, 5);
    assert!(server.stop().success());
    remove_catalogues(&server.data());
    server.start_again();
    assert_eq!((offset(&server, EARLIEST), offset(&server, LATEST)), (Ok(5), Ok(10)));
    delete_before(&server, 7);
    let file = server.data().join("log-start-offset-checkpoint");
    until("the log start offset is checkpointed while the broker runs", || {
        fs::read_to_string(&file).is_ok_and(|text| text.contains("orders 0 7"))
    });
    server.kill();
    remove_catalogues(&server.data());
    server.start_again();
    assert_eq!((offset(&server, EARLIEST), offset(&server, LATEST)), (Ok(7), Ok(10)));
}

/// The log is not used between a crash and a clean shutdown. Apache Kafka does not start on a segment with
/// trailing zeros if the clean shutdown marker exists.
pub(super) fn stopped_soon_after_a_crash(mut server: Server) {
    Wire::connect(server.address()).create_topic(TOPIC, 1);
    append(&server, 200, 500);
    let ends_in_zeros = |server: &Server| {
        let bytes = fs::read(log(server, "orders-0")).unwrap_or_default();
        bytes.ends_with(&[0; 1000])
    };
    until("the segment is preallocated", || ends_in_zeros(&server));
    server.kill();
    server.start_again();
    assert!(server.stop().success());
    assert!(!ends_in_zeros(&server));
    let points = fs::read_to_string(server.data().join("recovery-point-offset-checkpoint"))
        .expect("the shutdown wrote a checkpoint");
    assert!(points.contains("orders 0 200"), "{points}");
}

/// Checkpoints are also written while the broker runs, soon after logs are recovered: here, during the
/// shutdown that recovers them. The shutdown's own checkpoints must win.
pub(super) fn many_stopped_soon_after_a_crash(mut server: Server) {
    const PARTITIONS: i32 = 20;
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    for round in 1..=10 {
        let mut wire = Wire::connect(server.address());
        for partition in 0..PARTITIONS {
            assert_eq!(wire.produce(TOPIC, partition, &batch_of(Codec::None, b"one")).error_code, 0);
        }
        server.kill();
        server.start_again();
        // Shut down at a different point in each round.
        thread::sleep(Duration::from_millis(20 * round));
        assert!(server.stop().success());
        let points = fs::read_to_string(server.data().join("recovery-point-offset-checkpoint"))
            .expect("the shutdown wrote a checkpoint");
        let is_checkpointed = |partition: &i32| points.contains(&format!("orders {partition} {round}\n"));
        let missing: Vec<_> = (0..PARTITIONS).filter(|partition| !is_checkpointed(partition)).collect();
        assert_eq!(missing, Vec::<i32>::new(), "round {round}");
        server.start_again();
    }
}

/// One byte of a batch is corrupt, and the batches after it were acknowledged.
pub(super) fn changed_byte(mut server: Server) {
    Wire::connect(server.address()).create_topic(TOPIC, 1);
    append(&server, 10, 300);
    server.kill();
    recovered(&server);
    let path = log(&server, "orders-0");
    let mut bytes = fs::read(&path).expect("the log");
    let start = bytes.windows(20).position(|part| part == [b'0'; 20]).expect("the first value");
    bytes[start + 10] ^= 1;
    fs::write(&path, &bytes).expect("the broker is stopped");
    server.start_again();
    // Whether the log is served in part or not at all, an error must be logged.
    let end = offset(&server, LATEST);
    let lines = log_lines(&server, "ERROR");
    assert!(!lines.is_empty() && end != Ok(10), "{end:?}: {lines:?}");
}

/// A sector of a batch is lost, as after a power loss. The intact batches that follow may have been read.
pub(super) fn lost_sector_before_intact_batches(mut server: Server) {
    Wire::connect(server.address()).create_topic(TOPIC, 1);
    append(&server, 10, 3000);
    server.kill();
    let path = log(&server, "orders-0");
    let mut bytes = fs::read(&path).expect("the log");
    let before = batches(&bytes).take(3).map(|batch| batch.expect("complete batches").bytes().len());
    let sector = (before.sum::<usize>() + 500).next_multiple_of(512);
    bytes[sector..sector + 512].fill(0);
    fs::write(&path, &bytes).expect("the broker is stopped");
    remove_catalogues(&server.data());
    server.start_again();
    assert_eq!(offset(&server, LATEST), Ok(3));
    append(&server, 10, 10);
    assert_detects_truncation(&server, TOPIC, 0, 10, 3);
}

/// The partition's directory was copied from a running broker some time before the rest of the data
/// directory.
pub(super) fn copied_while_running(mut server: Server) {
    Wire::connect(server.address()).create_topic(TOPIC, 1);
    append(&server, 100, 500);
    let path = log(&server, "orders-0");
    let written = || batches(&fs::read(&path).unwrap_or_default()).map_while(Result::ok).count();
    until("the segment has some batches", || written() > 0);
    let copy = fs::read(&path).expect("the log");
    append(&server, 400, 500);
    assert!(server.stop().success());
    // Make it look like a kill: the clean shutdown marker is the last thing that the broker writes.
    fs::remove_file(server.data().join(".kafka_cleanshutdown")).expect("the shutdown was clean");
    fs::write(&path, copy).expect("the broker is stopped");
    server.start_again();
    let end = offset(&server, LATEST).expect("the log is not corrupt");
    assert!((1..500).contains(&end), "{end}");
    let lines = log_lines(&server, "ERROR");
    assert!(
        lines.len() == 1 && lines[0].contains(&format!("first_offset={end} last_offset=499")),
        "{lines:?}"
    );
    append(&server, 500, 10);
    assert_eq!(offset(&server, LATEST), Ok(end + 500));
    assert_detects_truncation(&server, TOPIC, 0, 500, end);
}

/// More than two segments.
const RECORDS: i64 = 600;

/// Apache Kafka ran between two runs and merged two segments, as its cleaner does.
pub(super) fn merged_by_kafka(mut server: Server) {
    Wire::connect(server.address()).create_topic(TOPIC, 1);
    append(&server, RECORDS, 5000);
    assert!(server.stop().success());
    let directory = server.data().join("orders-0");
    let mut logs: Vec<_> = fs::read_dir(&directory)
        .expect("the partition's directory")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    logs.retain(|path| path.extension().is_some_and(|end| end == "log"));
    logs.sort();
    assert!(logs.len() > 2, "{logs:?}");
    let merged = [fs::read(&logs[0]).expect("a segment"), fs::read(&logs[1]).expect("a segment")].concat();
    fs::write(&logs[0], merged).expect("the broker is stopped");
    for end in ["log", "index", "timeindex"] {
        let _ = fs::remove_file(logs[1].with_extension(end));
        let _ = fs::remove_file(logs[0].with_extension(end).with_extension("index"));
    }
    lead_as_kafka(&server.data());
    server.start_again();
    assert_eq!((offset(&server, EARLIEST), offset(&server, LATEST)), (Ok(0), Ok(RECORDS)));
    let mut wire = Wire::connect(server.address());
    let mut next = 0;
    while next < RECORDS {
        let found = wire.fetch(TOPIC, 0, next, 1 << 20);
        assert_eq!(found.error_code, 0);
        let records = found.records.expect("records");
        for batch in batches(&records) {
            let batch = batch.expect("complete batches");
            assert_eq!(batch.base_offset(), next);
            next = batch.next_offset();
        }
    }
    assert_eq!(log_lines(&server, "ERROR"), Vec::<String>::new());
}

/// Writes what Apache Kafka leaves after it has led the metadata log and shut down cleanly.
fn lead_as_kafka(data: &Path) {
    let path = data.join("__cluster_metadata-0/quorum-state");
    let text = fs::read_to_string(&path).expect("Millstream writes quorum-state too");
    let epoch = text.split("\"leaderEpoch\":").nth(1).expect("an epoch");
    let epoch: i32 = epoch.split([',', '}']).next().expect("a number").trim().parse().expect("a number");
    let kafkas =
        format!("{{\"leaderId\":1,\"leaderEpoch\":{},\"votedId\":-1,\"data_version\":1}}", epoch + 1);
    fs::write(path, kafkas).expect("the broker is stopped");
    let marker = "{\"version\":0,\"brokerEpoch\":9999}";
    fs::write(data.join(".kafka_cleanshutdown"), marker).expect("the broker is stopped");
}
