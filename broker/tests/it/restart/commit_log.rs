//! Records acknowledged from a commit log survive a kill, and the commit log is removed once the segments
//! have them.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use protocol::records::batch::batches;
use protocol::records::compression::Codec;
use storage::commit_log::MARKER;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::wire::{Wire, batch_of};

use super::deletion::delete;
use super::diverged_consumer::assert_detects_truncation;
use super::recover::recovered;

pub(super) const TOPIC: &str = "small";
pub(super) const PARTITIONS: i32 = 12;
/// Far more rounds than are needed until a commit log is created.
pub(super) const ROUNDS: usize = 40;

pub(super) fn killed(mut server: Server) {
    let mut acked: BTreeMap<i32, Vec<Vec<u8>>> = BTreeMap::new();
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    for kill in 0..3 {
        produce(&server, kill, &mut acked);
        assert!(!files(&server).is_empty(), "this many small appends must create a commit log");
        server.kill();
        assert!(has_marker(&server), "Apache Kafka must refuse to start");
        if kill == 1 {
            // Recover offline, as for Apache Kafka, which does not know commit logs: the segments must then
            // have everything.
            recovered(&server);
        }
        let left = files(&server);
        server.start_again();
        check(&server, &acked);
        until("the old commit logs are replayed and removed", || {
            left.iter().all(|name| !files(&server).contains(name))
        });
    }
    produce(&server, 3, &mut acked);
    assert!(server.stop().success());
    assert!(files(&server).is_empty(), "{:?} after a clean stop", files(&server));
    assert!(!has_marker(&server));
    server.start_again();
    check(&server, &acked);
}

/// The previous run's commit log is replayed, and then the marker is removed while the broker runs.
pub(super) fn switched_off() {
    let (mut server, mut acked) = crashed("commit-log-off");
    server.set_arguments(&["--shards", "2", "--set", "segment_write_bytes=0"]);
    server.start_again();
    until("the marker is removed", || !has_marker(&server));
    produce(&server, 1, &mut acked);
    server.kill();
    assert_eq!((files(&server), has_marker(&server)), (Vec::new(), false));
    server.start_again();
    check(&server, &acked);
}

pub(super) fn stopped_during_the_replay() {
    let (mut server, acked) = crashed("stopped-replaying");
    server.start_again();
    assert!(server.stop().success());
    assert_eq!((files(&server), has_marker(&server)), (Vec::new(), false));
    server.start_again();
    check(&server, &acked);
}

/// Returns a killed broker with commit logs, and the records that it acknowledged.
pub(super) fn crashed(name: &str) -> (Server, BTreeMap<i32, Vec<Vec<u8>>>) {
    let (mut server, mut acked) = (Server::start(name, &["--shards", "2"]), BTreeMap::new());
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut acked);
    server.kill();
    assert!(has_marker(&server) && !files(&server).is_empty());
    (server, acked)
}

pub(super) fn has_marker(server: &Server) -> bool {
    server.data().join(MARKER).is_dir()
}

/// Returns a stopped broker whose data looks like a copy taken while it ran: the segments are older than the
/// commit log. Also returns the records that the segments hold.
pub(super) fn copied(name: &str) -> (Server, BTreeMap<i32, Vec<Vec<u8>>>) {
    let mut server = Server::start(name, &["--shards", "1", "--set", "commit_log_bytes=131072"]);
    let mut acked = BTreeMap::new();
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut acked);
    let log = |index| format!("{TOPIC}-{index}/00000000000000000000.log");
    let read = |index| fs::read(server.data().join(log(index))).unwrap_or_default();
    let is_written = |index| batches(&read(index)).map_while(Result::ok).count() == ROUNDS;
    until("the segments have all batches", || (0..PARTITIONS).all(is_written));
    let copies: Vec<Vec<u8>> = (0..PARTITIONS).map(read).collect();
    // Wrap the commit log around, so that it no longer has the records that follow the copy.
    (1..8).for_each(|time| produce(&server, time, &mut acked));
    server.kill();
    for (index, copy) in (0..PARTITIONS).zip(copies) {
        fs::write(server.data().join(log(index)), copy).expect("the copy in its place");
    }
    for entry in fs::read_dir(server.data()).expect("a data directory").flatten() {
        if entry.file_name().to_string_lossy().starts_with("millstream-catalogue-") {
            fs::remove_file(entry.path()).expect("a file");
        }
    }
    acked.values_mut().for_each(|values| values.truncate(ROUNDS));
    (server, acked)
}

pub(super) fn older_files() {
    let (mut server, mut acked) = copied("copied-logs");
    server.start_again();
    check(&server, &acked);
    produce(&server, 8, &mut acked);
    check(&server, &acked);
    // Only the last partition is sure to have a frame in a live region.
    let report =
        format!("partition={TOPIC}-{} first_offset={ROUNDS} last_offset={}", PARTITIONS - 1, 8 * ROUNDS - 1);
    assert!(server.log().contains(&report), "{}", server.log());
    assert_detects_truncation(&server, TOPIC, PARTITIONS - 1, 2 * ROUNDS as i64, ROUNDS as i64);
}

/// The deletion holds the controller's lock and waits for logs that are being opened, which in turn wait for
/// new leader epochs.
pub(super) fn older_files_of_a_deleted_topic() {
    let (mut server, _) = copied("copied-deleted");
    server.start_again();
    let mut wire = Wire::connect(server.address());
    delete(&mut wire, TOPIC);
    wire.create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut BTreeMap::new());
}

pub(super) fn produce(server: &Server, kill: usize, acked: &mut BTreeMap<i32, Vec<Vec<u8>>>) {
    let mut wire = Wire::connect(server.address());
    for round in 0..ROUNDS {
        for index in 0..PARTITIONS {
            let value = format!("{kill} {round} {index}").into_bytes();
            let response = wire.produce(TOPIC, index, &batch_of(Codec::None, &value));
            assert_eq!(response.error_code, 0);
            let values = acked.entry(index).or_default();
            assert_eq!(response.base_offset, values.len() as i64);
            values.push(value);
        }
    }
}

pub(super) fn check(server: &Server, acked: &BTreeMap<i32, Vec<Vec<u8>>>) {
    let mut wire = Wire::connect(server.address());
    for (index, values) in acked {
        let mut offset = 0;
        while offset < values.len() {
            let read = wire.fetch(TOPIC, *index, offset as i64, 1 << 20);
            assert_eq!(read.error_code, 0);
            let records = read.records.expect("records");
            let before = offset;
            for batch in batches(&records) {
                let batch = batch.expect("complete batches");
                assert_eq!(batch.base_offset(), offset as i64);
                let value = &values[offset];
                assert!(batch.bytes().windows(value.len()).any(|bytes| bytes == value), "offset {offset}");
                offset += 1;
            }
            assert!(offset > before, "partition {index} ends at offset {offset} of {}", values.len());
        }
    }
}

/// The names of the commit logs in the data directory.
pub(super) fn files(server: &Server) -> Vec<String> {
    let entries = fs::read_dir(server.data()).expect("a data directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("a name"));
    names.filter(|name| name.starts_with("millstream-commit-")).collect()
}

pub(super) fn until(what: &str, condition: impl Fn() -> bool) {
    wait_until(Duration::from_secs(60), what, condition);
}
