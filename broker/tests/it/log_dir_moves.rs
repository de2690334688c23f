//! Logs move between data directories while they are written and read, and a restart completes a move that a
//! kill interrupted.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use protocol::records::batch::batches;
use protocol::records::compression::Codec;
use test_broker::server::{Server, can_mount, own_disk};
use test_support::polling::wait_until;
use test_support::test_dir::{TestDir, copy_dir};
use test_support::wire::{Wire, batch_of};

/// Moving a small log takes far less.
const TIMEOUT: Duration = Duration::from_secs(60);
const SEGMENT_BYTES: usize = 1 << 20;
const FUTURE_DIR: &str = "t-0.0123456789abcdef0123456789abcdef-future";

/// A broker with the directories `a` and `b`, and a topic `t` of one partition in `a`.
struct Disks(Server);

impl Disks {
    fn new(name: &str) -> Self {
        let mut server = Server::start(name, &["--shards", "2"]);
        server.kill();
        fs::remove_dir_all(server.data()).expect("the test's directory");
        let mut disks = Self(server);
        let dirs = format!("log.dirs={},{}", disks.path("a").display(), disks.path("b").display());
        let segment = format!("log.segment.bytes={SEGMENT_BYTES}");
        disks.0.set_arguments(&["--shards", "2", "--set", &dirs, "--set", &segment]);
        disks.0.start_again();
        disks.wire().create_topic("t", 1);
        disks
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.data().with_file_name(name)
    }

    fn wire(&self) -> Wire {
        Wire::connect(self.0.address())
    }

    fn write(&self, count: usize, bytes: usize) {
        let mut wire = self.wire();
        for _ in 0..count {
            assert_eq!(wire.produce("t", 0, &batch_of(Codec::None, &vec![7; bytes])).error_code, 0);
        }
    }

    fn request_move(&self, path: &Path, topic: &str, index: i32) -> i16 {
        let topic = AlterReplicaLogDirTopic { name: topic.to_owned(), partitions: vec![index] };
        let dir = AlterReplicaLogDir { path: path.display().to_string(), topics: vec![topic] };
        let request = AlterReplicaLogDirsRequest { dirs: vec![dir] };
        let response: AlterReplicaLogDirsResponse = self.wire().call(2, &request);
        response.results[0].partitions[0].error_code
    }

    fn move_to(&self, dir: &str) {
        assert_eq!(self.request_move(&self.path(dir), "t", 0), 0);
        self.until_in(dir);
    }

    /// Waits until the log is in `dir` and nothing is left of it elsewhere.
    fn until_in(&self, dir: &str) {
        let started = Instant::now();
        let is_there = || {
            let names = ["a", "b"].map(|dir| names(&self.path(dir), "t-0"));
            names[usize::from(dir == "b")] == ["t-0"] && names[usize::from(dir == "a")].is_empty()
        };
        while !is_there() {
            assert!(started.elapsed() < TIMEOUT, "t-0 is not in {dir}: {}", self.0.output());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the offsets of all batches, and checks that the log start offset is `start`.
    fn read(&self, start: i64) -> Vec<i64> {
        let (mut wire, mut offsets, mut next) = (self.wire(), Vec::new(), start);
        loop {
            let fetched = wire.fetch("t", 0, next, 1 << 20);
            assert_eq!((fetched.error_code, fetched.log_start_offset), (0, start));
            let records = fetched.records.unwrap_or_default();
            if records.is_empty() {
                return offsets;
            }
            for batch in batches(&records) {
                let batch = batch.expect("complete batches");
                offsets.push(batch.base_offset());
                next = batch.next_offset();
            }
        }
    }
}

fn names(dir: &Path, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("a data directory");
    let names = entries.map(|entry| entry.expect("one").file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(prefix)).collect()
}

#[test]
#[ignore = "slow"]
fn a_log_moves_back_and_forth_while_it_is_written_and_read() {
    let disks = Disks::new("moves-busy");
    disks.write(20, 200_000);
    let is_stopping = AtomicBool::new(false);
    let written = thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let (mut wire, mut next) = (disks.wire(), 20);
            while !is_stopping.load(Ordering::Relaxed) {
                let response = wire.produce("t", 0, &batch_of(Codec::None, &[7; 3000]));
                assert_eq!(
                    (response.error_code, response.base_offset),
                    (0, next),
                    "no gaps and no duplicates"
                );
                next += 1;
            }
            next
        });
        let reading = scope.spawn(|| {
            let (mut wire, mut next) = (disks.wire(), 0);
            while !is_stopping.load(Ordering::Relaxed) {
                let fetched = wire.fetch("t", 0, next, 100_000);
                assert_eq!(fetched.error_code, 0, "at {next}");
                for batch in batches(&fetched.records.unwrap_or_default()) {
                    let batch = batch.expect("complete batches");
                    assert_eq!(batch.base_offset(), next);
                    next = batch.next_offset();
                }
            }
        });
        for dir in ["b", "a", "b", "a", "b"] {
            disks.move_to(dir);
            thread::sleep(Duration::from_millis(100));
        }
        is_stopping.store(true, Ordering::Relaxed);
        reading.join().expect("the reader");
        writing.join().expect("the writer")
    });
    assert!(disks.read(0).into_iter().eq(0..written));
}

#[test]
fn groups_keep_working_while_their_log_moves() {
    let disks = Disks::new("moves-groups");
    let group = "g".to_owned();
    let mut wire = disks.wire();
    let partition =
        |committed_offset| OffsetCommitRequestPartition { committed_offset, ..Default::default() };
    let mut commit = |offset| {
        let topic = OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: vec![partition(offset)],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: group.clone(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let response: OffsetCommitResponse = wire.call(8, &request);
        response.topics[0].partitions[0].error_code
    };
    wait_until(TIMEOUT, "there is a coordinator", || {
        // The first FindCoordinator triggers the creation of `__consumer_offsets`.
        let request = FindCoordinatorRequest { key: group.clone(), ..Default::default() };
        let _: FindCoordinatorResponse = disks.wire().call(3, &request);
        commit(0) == 0
    });
    let directories = || ["a", "b"].map(|dir| names(&disks.path(dir), "__consumer_offsets-"));
    let index = protocol::partitioner::partition_of_coordinator(&group, 50);
    let name = format!("__consumer_offsets-{index}");
    let mut offset = 0;
    for _ in 0..6 {
        let current = directories()
            .iter()
            .position(|names| names.contains(&name))
            .expect("the partition's directory exists");
        assert_eq!(disks.request_move(&disks.path(["b", "a"][current]), "__consumer_offsets", index), 0);
        let started = Instant::now();
        while !directories()[1 - current].contains(&name) {
            offset += 1;
            assert_eq!(commit(offset), 0, "at {offset}: {}", disks.0.output());
            assert!(started.elapsed() < TIMEOUT, "the log did not move: {}", disks.0.output());
        }
    }
    let request = OffsetFetchRequest {
        group_id: group.clone(),
        topics: Some(vec![OffsetFetchRequestTopic { name: "t".to_owned(), partition_indexes: vec![0] }]),
        ..Default::default()
    };
    let fetched: OffsetFetchResponse = disks.wire().call(7, &request);
    assert_eq!(fetched.topics[0].partitions[0].committed_offset, offset);
}

#[test]
#[ignore = "slow"]
fn a_restart_completes_a_move_interrupted_at_any_stage() {
    for is_clean in [true, false] {
        let mut disks = Disks::new(if is_clean { "moves-stopped" } else { "moves-killed" });
        disks.write(30, 100_000);
        let delete = |offset| DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: "t".to_owned(),
                partitions: vec![DeleteRecordsPartition { partition_index: 0, offset }],
            }],
            timeout_ms: 10_000,
        };
        let deleted: DeleteRecordsResponse = disks.wire().call(2, &delete(3));
        assert_eq!(deleted.topics[0].partitions[0].low_watermark, 3);
        disks.move_to("b");
        let stop =
            |disks: &mut Disks| if is_clean { assert!(disks.0.stop().success()) } else { disks.0.kill() };
        let (log, copy) = (disks.path("b/t-0"), disks.path("b").join(FUTURE_DIR));
        for old_is_there in [false, true] {
            stop(&mut disks);
            if old_is_there {
                copy_dir(&log, &disks.path("a/t-0"));
            }
            fs::rename(&log, &copy).expect("the test's directory");
            disks.0.start_again();
            assert!(disks.read(3).into_iter().eq(3..30), "the old directory exists: {old_is_there}");
            disks.until_in("b");
        }
        // A copy that had only just started is restarted.
        stop(&mut disks);
        fs::create_dir(disks.path("a").join(FUTURE_DIR)).expect("a new directory");
        fs::copy(log.join("partition.metadata"), disks.path("a").join(FUTURE_DIR).join("partition.metadata"))
            .expect("a copy");
        disks.0.start_again();
        assert!(disks.read(3).into_iter().eq(3..30));
        disks.until_in("a");
        disks.write(1, 1);
        assert!(disks.read(3).into_iter().eq(3..31));
    }
}

#[test]
#[ignore = "slow"]
fn a_move_is_abandoned_if_the_target_is_full() {
    let small = own_disk(24);
    if !can_mount() {
        return;
    }
    let directory = TestDir::new("moves-full");
    let dirs = format!("log.dirs={},{}", directory.join("a").display(), directory.data().display());
    let arguments = ["--shards", "2", "--set", &dirs, "--set", "reserve_bytes=1048576"];
    let disks = Disks(Server::prepare(&directory, &small, &arguments).started());
    disks.wire().create_topic("t", 1);
    disks.write(40, 900_000);
    for _ in 0..3 {
        let failures = disks.0.output().matches("cannot be moved").count();
        assert_eq!(disks.request_move(&directory.data(), "t", 0), 0);
        let started = Instant::now();
        while disks.0.output().matches("cannot be moved").count() == failures {
            assert!(started.elapsed() < TIMEOUT, "the move was not abandoned");
            disks.write(1, 10);
        }
    }
    let read = disks.read(0);
    assert!(read.len() > 40 && read.iter().copied().eq(0..read.len() as i64));
}

#[test]
fn a_stray_directory_does_not_block_a_move() {
    let disks = Disks::new("moves-stray");
    disks.write(3, 100);
    let old = disks.path("b/t-0");
    fs::create_dir(&old).expect("a new directory");
    fs::write(old.join("partition.metadata"), "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAEA")
        .expect("a new file");
    fs::write(old.join("00000000000000000000.log"), "").expect("a new file");
    assert_eq!(disks.request_move(&disks.path("b"), "t", 0), 0);
    wait_until(TIMEOUT, "the log has moved", || names(&disks.path("a"), "t-0").is_empty());
    assert!(disks.read(0).into_iter().eq(0..3));
    let kept = names(&disks.path("b"), "t-0").into_iter().filter(|name| name.ends_with("-stray"));
    assert_eq!(kept.count(), 1, "nothing is lost");
}

#[test]
#[ignore = "slow"]
fn invalid_moves_get_kafkas_errors_and_deletion_cleans_up_a_move() {
    let disks = Disks::new("moves-refused");
    disks.write(100, 500_000);
    let [a, b] = ["a", "b"].map(|dir| disks.path(dir));
    assert_eq!(disks.request_move(&disks.path("c"), "t", 0), ErrorCode::LOG_DIR_NOT_FOUND.0);
    assert_eq!(disks.request_move(Path::new("b"), "t", 0), ErrorCode::LOG_DIR_NOT_FOUND.0);
    assert_eq!(disks.request_move(&b, "t", 1), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    assert_eq!(disks.request_move(&b, "u", 0), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    // A move to the log's current directory does nothing, or cancels a move in progress.
    assert_eq!(disks.request_move(&a, "t", 0), 0);
    assert_eq!(disks.request_move(&b, "t", 0), 0);
    assert_eq!(disks.request_move(&a, "t", 0), 0);
    disks.until_in("a");
    assert_eq!(disks.request_move(&b, "t", 0), 0);
    let names = vec!["t".to_owned()];
    let request = DeleteTopicsRequest { topic_names: names, timeout_ms: 10_000, ..Default::default() };
    let deleted: DeleteTopicsResponse = disks.wire().call(5, &request);
    assert_eq!(deleted.responses[0].error_code, 0);
    wait_until(TIMEOUT, "the deleted topic's directories are gone", || {
        ["a", "b"].iter().all(|dir| names_of(&disks, dir).is_empty())
    });
}

fn names_of(disks: &Disks, dir: &str) -> Vec<String> {
    names(&disks.path(dir), "t-0")
}
