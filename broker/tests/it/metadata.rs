//! How a start reads the metadata log, and what it writes to it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cluster::metadata::MetadataRecord;
use cluster::metadata::features::level_record;
use protocol::ids::Uuid;
use protocol::messages::{
    BeginTransactionRecord, PartitionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, TopicRecord,
};
use protocol::records::batch::{BatchHeader, BatchView, batches, stamp};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::{Codec, Decompressor};
use protocol::records::control::{ControlRecord, control_batch};
use test_broker::server::Server;
use test_support::wire::{Wire, batch_of};

const METADATA_DIR: &str = "__cluster_metadata-0";
const NEWEST: &str = "00000000000000000275-0000000001.checkpoint";
const TIMEOUT: Duration = Duration::from_secs(60);
const UNKNOWN_TOPIC: i16 = 3;
const ONE_CORE: &[&str] = &["--shards", "1"];

/// A data directory that Apache Kafka 4.3.1 left.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/metadata").join(name)
}

/// All files with their contents, except the lock file.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            found.extend(files(&entry.path()));
        } else if entry.file_name() != ".lock" {
            found.insert(entry.path(), fs::read(entry.path()).unwrap());
        }
    }
    found
}

/// The epochs of the log's batches, each with whether it starts with a control batch.
fn epochs(server: &Server) -> Vec<(i32, bool)> {
    let log = fs::read(server.data().join(METADATA_DIR).join("00000000000000000000.log")).unwrap();
    let mut epochs: Vec<(i32, bool)> = Vec::new();
    for batch in batches(&log).map_while(Result::ok) {
        if epochs.last().is_none_or(|(epoch, _)| *epoch != batch.leader_epoch()) {
            epochs.push((batch.leader_epoch(), batch.is_control()));
        }
    }
    epochs
}

/// Values of the log's records.
fn values(server: &Server) -> Vec<Vec<u8>> {
    let log = fs::read(server.data().join(METADATA_DIR).join("00000000000000000000.log")).unwrap();
    let mut values = Vec::new();
    for batch in batches(&log).map_while(Result::ok).filter(|batch| !batch.is_control()) {
        let mut decompressor = Decompressor::new();
        let records = batch.records(&mut decompressor, 1 << 20).unwrap();
        values.extend(records.map(|record| record.unwrap().value.unwrap().to_vec()));
    }
    values
}

/// Shuts down cleanly. Waits for startup to finish first, because until then a signal just terminates the
/// process.
fn stop(server: &mut Server) {
    server.until_banner();
    assert!(server.stop().success());
}

fn assert_serves_orders(server: &Server) {
    let fetched = Wire::connect(server.address()).fetch("orders", 0, 0, 1 << 20);
    assert_eq!(fetched.error_code, 0);
    let bytes = fetched.records.unwrap();
    assert!(bytes.windows(3).any(|part| part == b"one"), "the record that Apache Kafka took");
}

#[test]
fn each_start_leads_the_metadata_log_in_a_new_epoch() {
    let mut server = Server::start("metadata-epochs", ONE_CORE);
    server.kill();
    server.start_again();
    stop(&mut server);
    server.start_again();
    stop(&mut server);
    assert_eq!(epochs(&server), [(1, true), (2, true), (3, true)]);
}

#[test]
fn topics_that_exist_only_in_a_snapshot_are_served() {
    let mut server = Server::on_data("metadata-snapshot", &fixture("snapshots"), ONE_CORE);
    for _ in 0..2 {
        server.start_again();
        assert_serves_orders(&server);
        stop(&mut server);
    }
    server.start_again();
    server.kill();
    // As after an election by Kafka that follows ours: only its newest snapshot is left.
    server.start_again();
    assert_serves_orders(&server);
}

#[test]
fn an_older_snapshot_serves_where_the_newest_is_torn() {
    let mut server = Server::on_data("metadata-torn", &fixture("snapshots"), ONE_CORE);
    let newest = server.data().join(METADATA_DIR).join(NEWEST);
    let intact = fs::read(&newest).unwrap();
    fs::write(&newest, &intact[..intact.len() - 80]).unwrap();
    server.start_again();
    assert_serves_orders(&server);
    assert!(server.output().contains(NEWEST), "{}", server.output());
}

fn topic(name: &str) -> MetadataRecord {
    MetadataRecord::Topic(TopicRecord { name: name.to_owned(), topic_id: Uuid::from_u64_pair(7, 7) })
}

/// Appends a batch of epoch 1 to the log of `snapshots`.
fn append(server: &Server, records: &[MetadataRecord]) {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    for record in records {
        batch.append(0, None, Some(&record.to_bytes()), &[]).unwrap();
    }
    let mut batch = batch.build().unwrap();
    stamp(&mut batch, 276, 1, None);
    let log = server.data().join(METADATA_DIR).join("00000000000000000275.log");
    fs::write(&log, [fs::read(&log).unwrap(), batch].concat()).unwrap();
}

/// Earlier versions without epochs wrote in the first epoch, even after later epochs of Apache Kafka.
#[test]
fn records_of_an_earlier_version_after_a_snapshot_are_applied() {
    let mut server = Server::on_data("metadata-first-epoch", &fixture("snapshots"), ONE_CORE);
    let directory = server.data().join(METADATA_DIR);
    fs::rename(directory.join(NEWEST), directory.join("00000000000000000275-0000000003.checkpoint")).unwrap();
    let before = directory.join("00000000000000000266.log");
    let mut log = fs::read(&before).unwrap();
    let mut at = 0;
    while at < log.len() {
        let batch = BatchView::parse(&log[at..]).unwrap();
        let (bytes, base_offset) = (batch.batch_len(), batch.base_offset());
        stamp(&mut log[at..at + bytes], base_offset, 3, None);
        at += bytes;
    }
    fs::write(&before, log).unwrap();
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id: Uuid::from_u64_pair(7, 7),
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![Uuid::from_u64_pair(0, 1)],
        ..PartitionRecord::default()
    };
    append(&server, &[topic("late"), MetadataRecord::Partition(partition)]);
    for _ in 0..2 {
        server.start_again();
        assert_serves_orders(&server);
        assert_eq!(Wire::connect(server.address()).fetch("late", 0, 0, 1).error_code, 0);
        stop(&mut server);
    }
}

#[test]
fn an_unfinished_metadata_transaction_is_ignored() {
    let mut server = Server::on_data("metadata-transaction", &fixture("snapshots"), ONE_CORE);
    let begin = MetadataRecord::BeginTransaction(BeginTransactionRecord { name: None });
    append(&server, &[begin, topic("half")]);
    for _ in 0..2 {
        server.start_again();
        assert_serves_orders(&server);
        assert_eq!(Wire::connect(server.address()).fetch("half", 0, 0, 1).error_code, UNKNOWN_TOPIC);
        stop(&mut server);
    }
    server.start_again();
    Wire::connect(server.address()).create_topic("half", 1);
}

#[test]
fn a_metadata_log_with_a_gap_is_refused_and_left_unchanged() {
    let mut server = Server::on_data("metadata-hole", &fixture("snapshots"), ONE_CORE);
    for entry in fs::read_dir(server.data().join(METADATA_DIR)).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().ends_with(".checkpoint") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    let before = files(&server.data());
    let output = server.expect_refusal();
    assert!(output.contains("starts at offset 254 and no snapshot covers the earlier records"), "{output}");
    assert_eq!(files(&server.data()), before);
}

#[test]
fn a_formatted_directory_starts_with_its_bootstrap_records() {
    let mut server = Server::on_data("metadata-formatted", &fixture("formatted"), ONE_CORE);
    server.start_again();
    Wire::connect(server.address()).create_topic("orders", 1);
    stop(&mut server);
    let values = values(&server);
    let records: Vec<_> = values.iter().map(|value| MetadataRecord::from_bytes(value).unwrap()).collect();
    assert!(records.contains(&level_record("metadata.version", 21)), "{records:?}");
    let is_alice = |record: &MetadataRecord| matches!(record, MetadataRecord::UserScramCredential(it) if it.name == "alice");
    assert!(records.iter().any(is_alice), "{records:?}");
    // Frame version, record type and record version must be those that Kafka 3.9 writes and reads.
    let heads: Vec<&[u8]> = values.iter().map(|value| &value[..3]).collect();
    assert!(heads.contains(&&[1, 0, 3][..]) && !heads.contains(&&[1, 0, 4][..]), "{heads:?}");
    assert!(heads.contains(&&[1, 3, 1][..]) && !heads.contains(&&[1, 3, 2][..]), "{heads:?}");
}

#[test]
fn data_of_a_newer_kafka_are_refused_and_left_as_they_are() {
    let mut server = Server::on_data("metadata-newer", &fixture("formatted"), ONE_CORE);
    let header = SnapshotHeaderRecord { version: 0, last_contained_log_timestamp: 0 };
    let footer = ControlRecord::SnapshotFooter(SnapshotFooterRecord { version: 0 });
    let control = |record| control_batch(BatchHeader::default(), 0, &[record]).unwrap();
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(0, None, Some(&level_record("metadata.version", 99).to_bytes()), &[]).unwrap();
    let file = [control(ControlRecord::SnapshotHeader(header)), batch.build().unwrap(), control(footer)];
    fs::write(server.data().join("bootstrap.checkpoint"), file.concat()).unwrap();
    let before = files(&server.data());
    let output = server.expect_refusal();
    assert!(output.contains("metadata.version 99 is of a newer Apache Kafka"), "{output}");
    let after = files(&server.data());
    assert_eq!(after.keys().collect::<Vec<_>>(), before.keys().collect::<Vec<_>>());
    assert_eq!(after, before);
}

/// The base offsets of the metadata log's segments, and the end offsets of its snapshots.
fn segments_and_snapshots(server: &Server) -> (Vec<i64>, Vec<i64>) {
    let (mut segments, mut snapshots) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(server.data().join(METADATA_DIR)).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let offset = name.get(..20).and_then(|digits| digits.parse::<i64>().ok());
        if name.ends_with(".log") {
            segments.extend(offset);
        } else if name.ends_with(".checkpoint") {
            snapshots.extend(offset);
        }
    }
    segments.sort_unstable();
    snapshots.sort_unstable();
    (segments, snapshots)
}

#[test]
#[ignore = "slow"]
fn the_metadata_log_is_trimmed_and_its_state_survives_a_kill() {
    let settings = [
        "metadata.log.max.record.bytes.between.snapshots=4000",
        "internal.metadata.log.segment.bytes=8000",
        "metadata.max.retention.bytes=40000",
    ];
    let arguments: Vec<&str> =
        ONE_CORE.iter().copied().chain(settings.iter().flat_map(|setting| ["--set", setting])).collect();
    let mut server = Server::start("metadata-short", &arguments);
    let mut wire = Wire::connect(server.address());
    wire.create_topic("kept", 3);
    let started = Instant::now();
    let mut number = 0;
    // Twice: write until the log's oldest segments are deleted, then kill the broker.
    for _ in 0..2 {
        let (before, _) = segments_and_snapshots(&server);
        while segments_and_snapshots(&server).0[0] <= *before.last().unwrap() {
            assert!(started.elapsed() < TIMEOUT, "{:?}", segments_and_snapshots(&server));
            for _ in 0..20 {
                wire.create_topic(&format!("topic-{number}"), 1);
                number += 1;
            }
        }
        let (segments, snapshots) = segments_and_snapshots(&server);
        assert!(snapshots[0] >= segments[0] && !snapshots.is_empty(), "{segments:?} {snapshots:?}");
        server.kill();
        server.start_again();
        wire = Wire::connect(server.address());
        for topic in ["kept", "topic-0", &format!("topic-{}", number - 1)] {
            assert_eq!(wire.produce(topic, 0, &batch_of(Codec::None, b"one")).error_code, 0, "{topic}");
        }
    }
}
