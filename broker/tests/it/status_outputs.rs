//! The tables and the JSON of the status commands, compared with a state that the test built over the wire.

use std::fs;
use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::*;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use serde_json::{Value, json};
use test_broker::commands::fails;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, batch_of, produce_request};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of single-record batches in each partition of `orders`.
const RECORDS: [u64; 3] = [5, 0, 2];
/// A `ConsumerProtocolAssignment` of version 0, for partitions 0 and 2 of `orders`.
const ASSIGNMENT: &[u8] = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x02\0\0\0\0\0\0\0\x02\xff\xff\xff\xff";

#[test]
#[ignore = "slow"]
fn status_commands_report_the_true_state() {
    let settings = [
        "cores=2",
        "broker.rack=east",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
    ];
    let mut broker = Server::start("status", &settings.map(|it| ["--set", it]).concat());
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "3", "--config", "retention.ms=-1"], "");
    let (mut wire, batch) = (Wire::connect(broker.address()), batch_of(Codec::None, &[7; 1000]));
    for (partition, count) in (0..).zip(RECORDS) {
        (0..count).for_each(|_| assert_eq!(wire.produce("orders", partition, &batch).error_code, 0));
    }
    let sizes = RECORDS.map(|count| count * batch.len() as u64);
    check_topics(&broker);
    check_cluster(&broker, sizes.iter().sum());
    check_log_dirs(&broker, sizes);
    check_quotas(&broker);
    check_groups(&broker, &mut wire);

    // After a restart the logs are closed, and their sizes come from the catalogue.
    assert!(broker.stop().success());
    broker.start_again();
    check_log_dirs(&broker, sizes);
    check_transactions(&broker, &mut Wire::connect(broker.address()));
}

#[test]
fn a_full_disk_is_a_problem_of_the_cluster() {
    let broker = Server::start("status-full", &["--shards", "1", "--set", "reserve_bytes=1125899906842624"]);
    let outcome = broker.run(&["cluster", "status"], b"");
    fails(&outcome, 1, &format!("broker 1: the disk of {} is full", broker.data().display()));
    assert!(
        outcome.out.contains("\tin trouble\t") && !outcome.out.contains("Nothing is wrong"),
        "{outcome:?}"
    );
    let waited = broker.run(&["cluster", "status", "--wait", "300ms"], b"");
    fails(&waited, 1, "is full");
    assert_eq!(waited.out.matches("\tin trouble\t").count(), 1, "{waited:?}");
}

#[test]
fn the_partitions_of_an_offline_directory_are_reported() {
    let directory = TestDir::new("status-offline");
    let [kept, lost] = ["kept", "lost"].map(|name| directory.join(name).display().to_string());
    let settings =
        format!("cores = 1\nlisteners = 'PLAINTEXT://127.0.0.1:0'\n'log.dirs' = '{kept},{lost}'\n");
    let mut broker = Server::with_config(&directory, &settings);
    let mut wire = Wire::connect(broker.address());
    wire.create_topic("orders", 2);
    let batch = batch_of(Codec::None, b"a");
    (0..2).for_each(|partition| assert_eq!(wire.produce("orders", partition, &batch).error_code, 0));
    assert!(broker.stop().success());
    let index = (0..2).find(|index| directory.join(&format!("lost/orders-{index}")).exists()).unwrap();
    fs::remove_dir_all(&lost).unwrap();
    fs::write(&lost, "not a directory").unwrap();
    broker.start_again();

    let outcome = broker.run(&["cluster", "status", "--json"], b"");
    fails(&outcome, 1, "1 partition without leader");
    let expected = json!({
        "brokers": [{"leads": 1, "holds": 2, "bytes": batch.len()}],
        "partitions": [{"topic": "orders", "partition": index, "leader": null, "offline": [1]}],
    });
    assert_includes(&serde_json::from_str(&outcome.out).unwrap(), &expected);
    let table = broker.run(&["log", "dirs"], b"").out;
    assert_rows(&table, &[&format!("1\t{kept}\t1\t0\t{} B", batch.len())]);
    assert_rows(&table, &[&format!("1\t{lost}\t?\t?\t?\t?\t?\tKAFKA_STORAGE_ERROR")]);
    let scrub = broker.run(&["log", "scrub"], b"");
    fails(&scrub, 1, &format!("{lost} of broker 1 is offline"));
    fails(&scrub, 1, "cannot check 1 offline replica of broker 1");
}

#[test]
fn a_sole_replica_that_cannot_be_opened_is_reported() {
    let mut broker = Server::start("status-unreadable", &["--shards", "1"]);
    broker.stdout_of(&["produce", "orders"], "a\n");
    assert!(broker.stop().success());
    let segment = broker.data().join("orders-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&segment, bytes).unwrap();
    // Without the catalogue, opening the log reads the segment.
    fs::remove_file(broker.data().join("millstream-catalogue-0")).unwrap();
    broker.start_again();
    let batch = batch_of(Codec::None, b"b");
    assert_ne!(Wire::connect(broker.address()).produce("orders", 0, &batch).error_code, 0);
    fails(&broker.run(&["cluster", "status"], b""), 1, "broker 1: partition orders-0 is offline");
    broker.stdout_of(&["topic", "delete", "orders", "--yes"], "");
    broker.stdout_of(&["topic", "create", "orders"], "");
    broker.stdout_of(&["cluster", "status"], "");
}

fn check_topics(broker: &Server) {
    let (table, listing) = show(broker, &["topic", "list"]);
    assert_rows(&table, &["orders\t3\t1"]);
    let expected = json!({"name": "orders", "partitions": 3, "replication_factor": 1, "internal": false});
    assert_includes(&listing["topics"], &json!([expected]));

    let (table, listing) = show(broker, &["topic", "describe", "orders"]);
    assert_rows(&table, &["0\t1\t0\t1\t1\t0\t5", "1\t1\t0\t1\t1\t0\t0", "2\t1\t0\t1\t1\t0\t2"]);
    assert_rows(&table, &["partitions\t3", "replicas\t1", "retention.ms\t-1\ttopic"]);
    let partitions =
        RECORDS.map(|end| json!({"leader": 1, "replicas": [1], "isr": [1], "start": 0, "end": end}));
    assert_includes(&listing["topics"], &json!([{"name": "orders", "partitions": partitions}]));
}

fn check_cluster(broker: &Server, bytes: u64) {
    let (table, listing) = show(broker, &["cluster", "status"]);
    let address = broker.bootstrap();
    assert_rows(&table, &[&format!("1\t{address}\teast\tup\t3\t3\t{}", HumanBytes(bytes))]);
    let expected = json!({
        "wrong": [],
        "brokers": [{"id": 1, "address": address, "rack": "east", "leads": 3, "holds": 3, "bytes": bytes}],
        "controllers": {"leader": 1, "voters": [{"id": 1, "behind": 0}], "observers": []},
    });
    assert_includes(&listing, &expected);
    assert_free_space(broker, &listing["brokers"][0]["free_bytes"]);
}

fn check_log_dirs(broker: &Server, sizes: [u64; 3]) {
    let (table, listing) = show(broker, &["log", "dirs", "--topic", "orders"]);
    let (path, bytes) = (broker.data().display().to_string(), sizes.iter().sum());
    assert_rows(&table, &[&format!("1\t{path}\t3\t0\t{}", HumanBytes(bytes))]);
    let disk = rustix::fs::statvfs(broker.data()).unwrap();
    let expected = json!({
        "path": path,
        "bytes": bytes,
        "total_bytes": disk.f_blocks * disk.f_frsize,
        "partitions": sizes.map(|bytes| json!({"topic": "orders", "bytes": bytes})),
    });
    assert_includes(&listing["directories"], &json!([expected]));
    assert_free_space(broker, &listing["directories"][0]["usable_bytes"]);
}

/// Allows for what other processes write to the same disk in the meantime.
fn assert_free_space(broker: &Server, reported: &Value) {
    let disk = rustix::fs::statvfs(broker.data()).unwrap();
    let (reported, free) = (reported.as_u64().unwrap(), disk.f_bavail * disk.f_frsize);
    assert!(reported.abs_diff(free) < (free / 20).max(1 << 30), "{reported} reported, {free} free");
}

fn check_quotas(broker: &Server) {
    broker.stdout_of(&["quota", "set", "--user", "ann", "--client", "app", "producer_byte_rate=1048577"], "");
    broker.stdout_of(&["quota", "set", "--user-defaults", "request_percentage=9912.5"], "");
    let (table, listing) = show(broker, &["quota", "list"]);
    assert_rows(&table, &["user defaults\trequest_percentage\t9912.5"]);
    assert_rows(&table, &["user ann, client app\tproducer_byte_rate\t1048577"]);
    let expected = json!([
        {"user": "<default>", "client_id": null, "name": "request_percentage", "value": 9912.5},
        {"user": "ann", "client_id": "app", "name": "producer_byte_rate", "value": 1_048_577.0},
    ]);
    assert_includes(&listing["quotas"], &expected);
}

fn check_groups(broker: &Server, wire: &mut Wire) {
    let (member, generation) = join(wire, "billing");
    let [table, listing] =
        ["--members", "--json"].map(|it| broker.run(&["group", "describe", "billing", it], b""));
    assert_eq!([table.code, listing.code], [0, 0]);
    let (table, listing): (_, Value) = (table.out, serde_json::from_str(&listing.out).unwrap());
    // Without a committed offset the lag is unknown.
    assert_rows(&table, &["state\tStable", "members\t1", "lag\t?", "orders [0]\t-\t5\t-"]);
    let assigned = |end| json!({"committed": null, "end": end, "lag": null, "member": member});
    let partitions = [assigned(5), json!({"member": null}), assigned(2)];
    assert_includes(&listing["groups"], &json!([{"assignor": "range", "partitions": partitions}]));

    commit(wire, "billing", (&member, generation), &[(0, 1), (2, 2)]);
    let (table, listing) = show(broker, &["group", "describe", "billing"]);
    assert_rows(&table, &["lag\t4", &format!("orders [0]\t1\t5\t4\t{member}"), "orders [2]\t2\t2\t0"]);
    let expected = json!({
        "partitions": [{"index": 0, "committed": 1, "lag": 4}, {"committed": null}, {"index": 2, "committed": 2, "lag": 0}],
        "members": [{"id": member, "host": "/127.0.0.1", "partitions": 2}],
    });
    assert_includes(&listing["groups"], &json!([expected]));

    commit(wire, "two\nlines\t\x1b", ("", -1), &[(0, 0)]);
    let (table, listing) = show(broker, &["group", "list"]);
    assert_rows(
        &table,
        &["billing\tclassic\tconsumer\tStable\t1", "two\\nlines\\t\\u{1b}\tclassic\t\tEmpty\t1"],
    );
    let expected =
        json!([{"name": "billing", "state": "Stable"}, {"name": "two\nlines\t\x1b", "state": "Empty"}]);
    assert_includes(&listing["groups"], &expected);
}

/// Makes the connection the only member of a group. Returns the member ID and the generation.
fn join(wire: &mut Wire, group: &str) -> (String, i32) {
    find_coordinator(wire, group, 0);
    let request = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), ..Default::default() }],
        ..Default::default()
    };
    let JoinGroupResponse { error_code, member_id, generation_id, .. } = wire.call(3, &request);
    assert_eq!(error_code, 0);
    let assignment =
        SyncGroupRequestAssignment { member_id: member_id.clone(), assignment: ASSIGNMENT.into() };
    let request = SyncGroupRequest {
        group_id: group.to_owned(),
        generation_id,
        member_id: member_id.clone(),
        assignments: vec![assignment],
        ..Default::default()
    };
    assert_eq!(wire.call::<_, SyncGroupResponse>(3, &request).error_code, 0);
    (member_id, generation_id)
}

fn commit(wire: &mut Wire, group: &str, (member, generation): (&str, i32), offsets: &[(i32, i64)]) {
    let partitions = offsets.iter().map(|&(partition_index, committed_offset)| {
        OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }
    });
    let (name, partitions) = ("orders".to_owned(), partitions.collect());
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: generation,
        member_id: member.to_owned(),
        topics: vec![OffsetCommitRequestTopic { name, partitions, ..Default::default() }],
        ..Default::default()
    };
    let response: OffsetCommitResponse = wire.call(7, &request);
    assert!(response.topics[0].partitions.iter().all(|it| it.error_code == 0), "{response:?}");
}

fn check_transactions(broker: &Server, wire: &mut Wire) {
    find_coordinator(wire, "payer", 1);
    let transactional_id = Some("payer".to_owned());
    let init =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms: 45_000, ..Default::default() };
    // The second call raises the epoch to 1.
    let [_, InitProducerIdResponse { producer_id, producer_epoch, .. }] =
        [(); 2].map(|()| wire.call(4, &init));
    let header = BatchHeader { producer_id, producer_epoch, base_sequence: 0, ..Default::default() };
    let mut batch = BatchBuilder::new(BatchHeader { transactional: true, ..header });
    batch.append(-1, None, Some(b"paid"), &[]).unwrap();
    let mut request = produce_request("orders", 2, Some(&batch.build().unwrap()), -1);
    request.transactional_id = init.transactional_id;
    let before = Instant::now();
    let response: ProduceResponse = wire.call(12, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    let after = Instant::now();

    let (table, listing) = show(broker, &["transaction", "list"]);
    assert_rows(&table, &[&format!("payer\tOngoing\t{producer_id}\t1")]);
    let expected = json!([{"id": "payer", "state": "Ongoing", "producer_id": producer_id, "coordinator": 1}]);
    assert_includes(&listing["transactions"], &expected);

    let open_ms_min = after.elapsed().as_millis().saturating_sub(1);
    let (table, listing) = show(broker, &["transaction", "describe", "payer"]);
    assert_rows(&table, &[&format!("producer\t{producer_id}"), "epoch\t1", "timeout\t45 s", "orders [2]"]);
    let expected =
        json!({"producer_epoch": 1, "timeout_ms": 45_000, "partitions": [{"topic": "orders", "index": 2}]});
    assert_includes(&listing["transactions"], &json!([expected]));
    let open_ms = u128::from(listing["transactions"][0]["open_ms"].as_u64().unwrap());
    assert!((open_ms_min..=before.elapsed().as_millis() + 1).contains(&open_ms), "{listing}");
}

fn find_coordinator(wire: &mut Wire, key: &str, key_type: i8) {
    let request = FindCoordinatorRequest { key: key.to_owned(), key_type, ..Default::default() };
    wait_until(TIMEOUT, "there is a coordinator", || {
        wire.call::<_, FindCoordinatorResponse>(3, &request).error_code == 0
    });
}

/// Returns a command's table and its JSON.
fn show(broker: &Server, arguments: &[&str]) -> (String, Value) {
    let json = broker.stdout_of(&[arguments, &["--json"]].concat(), "");
    (broker.stdout_of(arguments, ""), serde_json::from_str(&json).unwrap())
}

/// Asserts that the table has rows that start with these cells.
#[track_caller]
fn assert_rows(table: &str, rows: &[&str]) {
    for row in rows {
        let is_match = |line: &str| format!("{line}\t").starts_with(&format!("{row}\t"));
        assert!(table.lines().any(is_match), "no row `{row}` in\n{table}");
    }
}

/// Asserts that two values are equal, except that the actual objects may have further keys.
#[track_caller]
fn assert_includes(actual: &Value, expected: &Value) {
    assert!(includes(actual, expected), "expected {expected}\nin {actual}");
}

fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            expected.iter().all(|(key, value)| actual.get(key).is_some_and(|it| includes(it, value)))
        }
        (Value::Array(actual), Value::Array(expected)) => {
            actual.len() == expected.len() && actual.iter().zip(expected).all(|(a, b)| includes(a, b))
        }
        _ => actual == expected,
    }
}
