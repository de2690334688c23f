//! Full-disk tests on a small tmpfs, in the broker's own mount namespace.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
};
use protocol::records::compression::Codec;
use test_broker::server::{Server, can_mount, own_disk};
use test_support::polling::wait_until;
use test_support::wire::{Wire, batch_of};

const DISK_MIB: u64 = 256;
const BATCH_BYTES: usize = 500_000;
const RESERVE_BYTES: usize = 64 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Other programs fill the disk, ignoring the reserve. Metadata changes then fail with an error, and succeed
/// once there is space.
pub(crate) fn without_space_for_metadata() {
    if !can_mount() {
        return;
    }
    let server =
        Server::start_wrapped("full-metadata", &own_disk(64), &["--shards", "1", "--set", "reserve_bytes=0"]);
    let mut wire = Wire::connect(server.address());
    assert_eq!(create(&mut wire, 0), ErrorCode::NONE);
    let others = server.path_in_namespace(&server.data().join("others"));
    let mut first = 1;
    let mut fill_until_rejected = |wire: &mut Wire| {
        let mut file = File::create(&others).expect("the broker's disk is seen from here");
        while file.write_all(&[7; 4096]).is_ok() {}
        let rejected = (first..first + 2000).find(|at| create(wire, *at) != ErrorCode::NONE);
        first = rejected.expect("metadata writes eventually fail on a full disk");
        first
    };
    let rejected = fill_until_rejected(&mut wire);
    let error = create(&mut wire, rejected);
    assert_eq!(
        error,
        ErrorCode::KAFKA_STORAGE_ERROR,
        "a request after a rejected one fails too, instead of waiting"
    );
    fs::remove_file(&others).expect("our own file");
    wait_until(TIMEOUT, "topics can be created again", || create(&mut wire, rejected) == ErrorCode::NONE);
    fill_until_rejected(&mut wire);
    let request =
        DeleteTopicsRequest { topic_names: vec!["t0".to_owned()], timeout_ms: 10_000, ..Default::default() };
    let response: DeleteTopicsResponse = wire.call(5, &request);
    assert_eq!(response.responses[0].error_code, 0, "deleting a topic must work on a full disk");
}

/// Creates a topic with enough partitions that its records use up the metadata log's preallocated space.
fn create(wire: &mut Wire, at: i32) -> ErrorCode {
    let topic = CreatableTopic {
        name: format!("t{at}"),
        num_partitions: 100,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let response: CreateTopicsResponse = wire.call(5, &request);
    ErrorCode(response.topics[0].error_code)
}

pub(crate) fn check() {
    if !can_mount() {
        return;
    }
    let reserve = format!("reserve_bytes={RESERVE_BYTES}");
    let mut server =
        Server::start_wrapped("full", &own_disk(DISK_MIB), &["--shards", "2", "--set", &reserve]);
    let mut wire = Wire::connect(server.address());
    wire.create_topic("fills", 2);
    wire.create_topic("other", 2);
    let batch = batch_of(Codec::None, &vec![7; BATCH_BYTES]);
    let mut accepted = 0;
    let error = loop {
        let response = wire.produce("fills", 0, &batch);
        if response.error_code != 0 {
            break ErrorCode(response.error_code);
        }
        accepted += 1;
        assert!(accepted * BATCH_BYTES < (DISK_MIB as usize) << 20, "the disk does not get full");
    };
    println!("full after {accepted} batches");
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR, "the error must be retriable");
    let mut attempts = 0;
    wait_until(TIMEOUT, "every core rejects appends", || {
        attempts += 1;
        assert!(attempts * BATCH_BYTES < RESERVE_BYTES * 7 / 8, "the other core uses up the reserve");
        wire.produce("other", 1, &batch).error_code == error.0
    });
    server.assert_alive();
    assert_eq!(wire.fetch("fills", 0, 0, 1).high_watermark, accepted as i64, "fetches still work");
    let request = DeleteTopicsRequest {
        topic_names: vec!["fills".to_owned()],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let response: DeleteTopicsResponse = wire.call(5, &request);
    assert_eq!(response.responses[0].error_code, 0, "deletion still works");
    wait_until(TIMEOUT, "appends are accepted again", || wire.produce("other", 0, &batch).error_code == 0);
    assert_eq!(wire.fetch("other", 0, 0, 1).high_watermark, 1);
    assert!(server.stop().success());
}
