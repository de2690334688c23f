//! Data directories that are added, moved, lost and found again. Every start uses each log wherever it is
//! stored, and missing logs are offline.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use protocol::messages::describe_topic_partitions_request::TopicRequest;
use protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::metadata_response::MetadataResponsePartition;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::produce_response::LeaderIdAndEpoch;
use protocol::messages::{
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, ProduceResponse,
};
use protocol::partitioner::partition_of_coordinator;
use protocol::records::batch::batches;
use protocol::records::compression::Codec;
use test_broker::commands::binary;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::copy_dir;
use test_support::wire::{Wire, batch_of, produce_request};

const PARTITIONS: i32 = 4;
const OFFLINE: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;
/// The error for a partition that was missing when the broker started.
const MISSING: i16 = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
/// The leader id of a leaderless partition.
const NO_LEADER: i32 = -1;
/// Far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A broker with named data directories: `data` is the first, and the others are its siblings.
struct Disks(Server);

impl Disks {
    /// Starts a broker with a topic `t` of four partitions, with one record in each.
    fn new(name: &str, dirs: &[&str]) -> Self {
        let mut disks = Self(Server::start(name, &["--shards", "2"]));
        disks.0.kill();
        fs::remove_dir_all(disks.0.data()).expect("the test's directory");
        disks.start(dirs);
        disks.wire().create_topic("t", PARTITIONS);
        disks.write("t");
        disks
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.data().with_file_name(name)
    }

    fn configure(&mut self, dirs: &[&str], more: &[&str]) {
        let dirs: Vec<_> = dirs.iter().map(|dir| self.path(dir).display().to_string()).collect();
        let dirs = format!("log.dirs={}", dirs.join(","));
        let more = more.iter().flat_map(|setting| ["--set", setting]);
        self.0.set_arguments(&["--shards", "2", "--set", &dirs].into_iter().chain(more).collect::<Vec<_>>());
    }

    fn start(&mut self, dirs: &[&str]) {
        self.configure(dirs, &[]);
        self.0.start_again();
    }

    /// Starts the broker, expects it to refuse, and returns the reason.
    fn refused(&mut self, dirs: &[&str]) -> String {
        self.configure(dirs, &[]);
        self.0.expect_refusal().lines().last().unwrap_or_default().to_owned()
    }

    /// Shuts the broker down cleanly, or kills it.
    fn stop(&mut self, is_clean: bool) {
        if is_clean { assert!(self.0.stop().success()) } else { self.0.kill() }
    }

    fn wire(&self) -> Wire {
        Wire::connect(self.0.address())
    }

    /// Produces one more record to each partition.
    fn write(&self, topic: &str) {
        let mut wire = self.wire();
        for index in 0..PARTITIONS {
            assert_eq!(wire.produce(topic, index, &batch_of(Codec::None, b"x")).error_code, 0);
        }
    }

    /// How many records each partition has, or its error.
    fn read(&self, topic: &str) -> Vec<Result<usize, i16>> {
        let mut wire = self.wire();
        let count = |index| {
            let fetched = wire.fetch(topic, index, 0, 1 << 20);
            let records = fetched.records.unwrap_or_default();
            if fetched.error_code == 0 { Ok(batches(&records).count()) } else { Err(fetched.error_code) }
        };
        (0..PARTITIONS).map(count).collect()
    }

    /// Each partition's leader epoch, or `None` if it has no leader. Checks that leaderless partitions are
    /// reported as Kafka reports them.
    fn leader_epochs(&self, topic: &str) -> Vec<Option<i32>> {
        let name = topic.to_owned();
        let named = MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![named]), ..Default::default() };
        let describe =
            DescribeTopicPartitionsRequest { topics: vec![TopicRequest { name }], ..Default::default() };
        // The two responses agree only if they come from one core, and no leader changes between them.
        let mut wire = self.wire();
        let read_both = |_| {
            let before: MetadataResponse = wire.call(12, &request);
            let described: DescribeTopicPartitionsResponse = wire.call(0, &describe);
            let after: MetadataResponse = wire.call(12, &request);
            (before.topics == after.topics).then_some((after, described))
        };
        let (response, described) = (0..=PARTITIONS).find_map(read_both).expect("the leaders keep changing");
        let partitions = response.topics[0].partitions.iter().zip(&described.topics[0].partitions);
        let epoch = |(it, also): (&MetadataResponsePartition, &DescribeTopicPartitionsResponsePartition)| {
            let (node, has_leader) = (it.replica_nodes[0], it.leader_id != NO_LEADER);
            let expected =
                if has_leader { (0, node) } else { (ErrorCode::LEADER_NOT_AVAILABLE.0, NO_LEADER) };
            let (online, away) = if has_leader { (vec![node], vec![]) } else { (vec![], vec![node]) };
            assert_eq!((it.error_code, it.leader_id), expected);
            assert_eq!(
                (also.error_code, also.leader_id, also.leader_epoch),
                (0, it.leader_id, it.leader_epoch)
            );
            assert_eq!((&it.isr_nodes, &it.offline_replicas), (&online, &away));
            assert_eq!((&also.isr_nodes, &also.offline_replicas), (&online, &away));
            assert_eq!(also.eligible_leader_replicas, Some(away.clone()));
            assert_eq!(also.last_known_elr, Some(away));
            has_leader.then_some(it.leader_epoch)
        };
        partitions.map(epoch).collect()
    }

    fn has(&self, dir: &str, index: i32) -> bool {
        self.path(dir).join(format!("t-{index}")).exists()
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect("the test's directories");
    }
}

#[test]
#[ignore = "slow"]
fn the_order_of_directories_and_new_ones_among_them_change_nothing() {
    let mut disks = Disks::new("disks-order", &["a"]);
    for (count, dirs) in
        (1..).zip([&["a", "b"][..], &["c", "b", "a"], &["b", "a", "c"], &["d", "c", "a", "b"]])
    {
        disks.stop(count % 2 == 0);
        disks.start(dirs);
        assert_eq!(disks.read("t"), [Ok(count); 4], "{dirs:?}");
        disks.write("t");
    }
    // Each new partition goes to the directory with the fewest partitions.
    for topic in ["one", "two", "three"] {
        disks.wire().create_topic(topic, 1);
        disks.wire().produce(topic, 0, &batch_of(Codec::None, b"x"));
    }
    for (topic, other) in [("one", "two"), ("two", "three"), ("three", "one")] {
        let dir = |topic| ["a", "b", "c", "d"].map(|dir| disks.path(dir).join(format!("{topic}-0")).exists());
        assert_ne!(dir(topic), dir(other));
        assert!(!dir(topic)[0], "a has four already");
    }
}

#[test]
#[ignore = "slow"]
fn a_partition_is_found_after_a_move_between_data_directories() {
    let mut disks = Disks::new("disks-moved", &["a", "b"]);
    for (count, (from, to)) in (1..).zip([("a", "b"), ("b", "a"), ("a", "b"), ("b", "a")]) {
        // Two moves after crashes, when some records may be only in a commit log, and two after clean
        // shutdowns.
        disks.stop(count > 2);
        for index in (0..PARTITIONS).filter(|&index| disks.has(from, index)).collect::<Vec<_>>() {
            disks.rename(&format!("{from}/t-{index}"), &format!("{to}/t-{index}"));
        }
        disks.start(&["a", "b"]);
        assert_eq!(disks.read("t"), [Ok(count); 4], "moved from {from} to {to}");
        disks.write("t");
        assert!((0..PARTITIONS).all(|index| disks.has(to, index) && !disks.has(from, index)));
    }
    // Swap the names of the two directories.
    disks.stop(true);
    disks.rename("a", "c");
    disks.rename("b", "a");
    disks.rename("c", "b");
    disks.start(&["a", "b"]);
    assert_eq!(disks.read("t"), [Ok(5); 4]);
}

#[test]
fn an_empty_mount_point_is_refused_and_stays_empty() {
    let mut disks = Disks::new("disks-unmounted", &["a", "b"]);
    disks.stop(true);
    disks.rename("b", "kept");
    for dirs in [["a", "b"], ["b", "a"]] {
        let reason = disks.refused(&dirs);
        assert!(reason.contains("is not formatted") && reason.contains("Mount the disk"), "{reason}");
        assert!(reason.contains(disks.path("b").to_str().expect("a name in UTF-8")), "{reason}");
        assert!(!disks.path("b").join("meta.properties").exists());
    }
    // Now the directory with the metadata log is missing.
    disks.rename("a", "kept-a");
    fs::remove_dir_all(disks.path("b")).expect("the test's directory");
    disks.rename("kept", "b");
    let reason = disks.refused(&["a", "b"]);
    assert!(reason.contains("no metadata log") && reason.contains("metadata.log.dir"), "{reason}");
    fs::remove_dir_all(disks.path("a")).expect("the test's directory");
    disks.rename("kept-a", "a");
    disks.start(&["a", "b"]);
    assert_eq!(disks.read("t"), [Ok(1); 4]);
}

#[test]
#[ignore = "slow"]
fn partitions_of_a_missing_directory_are_offline_until_it_is_back() {
    let mut disks = Disks::new("disks-missing", &["a", "b"]);
    let in_a: Vec<bool> = (0..PARTITIONS).map(|index| disks.has("a", index)).collect();
    assert_eq!(in_a.iter().filter(|is_in| **is_in).count(), 2);
    let expected = |count| in_a.iter().map(move |&is_in| if is_in { Ok(count) } else { Err(MISSING) });
    disks.stop(false);
    // The partitions stay offline at later starts, too.
    let led = |epoch| in_a.iter().map(move |&is_in| if is_in { Some(0) } else { epoch });
    for _ in 0..2 {
        disks.start(&["a"]);
        assert!(disks.read("t").into_iter().eq(expected(1)), "{:?}", disks.read("t"));
        assert!(disks.leader_epochs("t").into_iter().eq(led(None)), "{:?}", disks.leader_epochs("t"));
        let mut wire = disks.wire();
        for index in (0..PARTITIONS).filter(|&index| !in_a[index as usize]) {
            let batch = batch_of(Codec::None, b"x");
            let response: ProduceResponse = wire.call(12, &produce_request("t", index, Some(&batch), -1));
            let refused = &response.responses[0].partition_responses[0];
            assert_eq!(refused.error_code, MISSING);
            assert_eq!(refused.current_leader, LeaderIdAndEpoch { leader_id: NO_LEADER, leader_epoch: 1 });
        }
        disks.stop(true);
    }
    assert!(disks.refused(&["a", "c"]).contains("--directory-id"), "c may be its mount point");
    // With a file in the directory's place, the other directories are still served.
    disks.rename("b", "kept");
    fs::write(disks.path("b"), "").expect("the test's file");
    disks.start(&["a", "b"]);
    assert!(disks.read("t").into_iter().eq(expected(1)));
    assert!(disks.0.output().contains("ERROR"));
    disks.stop(true);
    fs::remove_file(disks.path("b")).expect("our own file");
    disks.rename("kept", "b");
    disks.start(&["b", "a"]);
    assert_eq!(disks.read("t"), [Ok(1); 4]);
    assert!(disks.leader_epochs("t").into_iter().eq(led(Some(2))), "{:?}", disks.leader_epochs("t"));
    disks.write("t");
    assert_eq!(disks.read("t"), [Ok(2); 4]);
}

#[test]
#[ignore = "slow"]
fn a_topic_deleted_while_a_directory_was_away_leaves_nothing_to_a_new_one() {
    let mut disks = Disks::new("disks-deleted", &["a", "b"]);
    disks.stop(true);
    disks.start(&["a"]);
    let names = vec!["t".to_owned()];
    let request = DeleteTopicsRequest { topic_names: names, timeout_ms: 10_000, ..Default::default() };
    let deleted: DeleteTopicsResponse = disks.wire().call(5, &request);
    assert_eq!(deleted.responses[0].error_code, 0);
    disks.wire().create_topic("t", PARTITIONS);
    disks.write("t");
    disks.stop(false);
    disks.start(&["b", "a"]);
    assert_eq!(disks.read("t"), [Ok(1); 4]);
    disks.write("t");
    disks.stop(true);
    disks.start(&["a", "b"]);
    assert_eq!(disks.read("t"), [Ok(2); 4]);
}

#[test]
fn a_lost_disk_can_be_reformatted() {
    let mut disks = Disks::new("disks-replaced", &["a", "b"]);
    disks.stop(true);
    fs::remove_dir_all(disks.path("b")).expect("the test's directory");
    let reason = disks.refused(&["a", "b"]);
    let command = reason.split("millstream format ").nth(1).expect("the command to run");
    let formatted = Command::new(binary())
        .arg("format")
        .args(command.split_whitespace())
        .output()
        .expect("the binary runs");
    assert!(formatted.status.success(), "{formatted:?}");
    disks.start(&["a", "b"]);
    let read = disks.read("t");
    assert_eq!(read.iter().filter(|count| **count == Ok(1)).count(), 2, "{read:?}");
    assert_eq!(read.iter().filter(|count| **count == Ok(0)).count(), 2, "{read:?}");
    disks.write("t");
}

#[test]
#[ignore = "slow"]
fn copied_directories_are_refused_and_missing_ids_are_restored() {
    let mut disks = Disks::new("disks-copied", &["a", "b"]);
    disks.stop(true);
    copy_dir(&disks.path("b"), &disks.path("c"));
    assert!(disks.refused(&["a", "b", "c"]).contains("one is a copy of the other"));
    // A partition that was copied, not moved.
    let index = (0..PARTITIONS).find(|&index| disks.has("b", index)).expect("b has some");
    copy_dir(&disks.path(&format!("b/t-{index}")), &disks.path(&format!("a/t-{index}")));
    let reason = disks.refused(&["a", "b"]);
    assert!(reason.contains(&format!("partition t-{index} is stored in two data directories")), "{reason}");
    fs::remove_dir_all(disks.path(&format!("a/t-{index}"))).expect("the test's directory");
    for dir in ["a", "b"] {
        fs::remove_file(disks.path(dir).join("meta.properties")).expect("it was there");
        disks.start(&["a", "b"]);
        assert_eq!(disks.read("t"), [Ok(1); 4], "{dir} has lost only its meta.properties");
        disks.stop(true);
    }
}

#[test]
#[ignore = "slow"]
fn the_metadata_log_can_have_a_directory_of_its_own() {
    let mut disks = Disks::new("disks-metadata", &["a", "b"]);
    disks.stop(true);
    fs::create_dir(disks.path("m")).expect("a new directory");
    disks.rename("a/__cluster_metadata-0", "m/__cluster_metadata-0");
    assert!(disks.refused(&["a", "b"]).contains("no metadata log"));
    let setting = format!("metadata.log.dir={}", disks.path("m").display());
    for is_clean in [false, true] {
        disks.configure(&["a", "b"], &[&setting]);
        disks.0.start_again();
        assert_eq!(disks.read("t"), [Ok(1); 4]);
        disks.stop(is_clean);
    }
    fs::create_dir(disks.path("b/__cluster_metadata-0")).expect("a new directory");
    assert!(disks.0.expect_refusal().contains("both hold a metadata log"));
    // The metadata log's own directory is the empty mount point.
    fs::remove_dir(disks.path("b/__cluster_metadata-0")).expect("the test's directory");
    disks.rename("m/__cluster_metadata-0", "kept");
    fs::create_dir(disks.path("m/__cluster_metadata-0")).expect("a new directory");
    assert!(disks.0.expect_refusal().contains("is empty, though"));
    fs::remove_dir_all(disks.path("m/__cluster_metadata-0")).expect("the test's directory");
    disks.rename("kept", "m/__cluster_metadata-0");
    disks.0.start_again();
    assert_eq!(disks.read("t"), [Ok(1); 4]);
}

#[test]
fn a_new_topic_does_not_adopt_stray_directories() {
    let mut disks = Disks::new("disks-leftover", &["a"]);
    disks.stop(true);
    copy_dir(&disks.path("a/t-0"), &disks.path("a/new-0"));
    copy_dir(&disks.path("a/t-0"), &disks.path("a/new-1"));
    fs::remove_file(disks.path("a/new-1/partition.metadata")).expect("it was there");
    disks.start(&["a"]);
    assert!(disks.0.output().contains("belong to no partition"));
    disks.wire().create_topic("new", PARTITIONS);
    assert_eq!(disks.read("new"), [Ok(0); 4]);
    disks.write("new");
    assert_eq!(disks.read("new"), [Ok(1); 4]);
    let names =
        fs::read_dir(disks.path("a")).expect("a directory").map(|entry| entry.expect("one").file_name());
    let strays = names.filter(|name| name.to_string_lossy().ends_with("-stray")).count();
    assert_eq!(strays, 2, "nothing is lost");
}

#[test]
fn an_emptied_disk_can_be_replaced_without_errors() {
    let mut disks = Disks::new("disks-replaced", &["a", "b"]);
    disks.stop(true);
    for index in (0..PARTITIONS).filter(|&index| disks.has("b", index)).collect::<Vec<_>>() {
        disks.rename(&format!("b/t-{index}"), &format!("a/t-{index}"));
    }
    let reason = disks.refused(&["a", "c"]);
    let command = reason.split("millstream format ").nth(1).expect("the command to run");
    let formatted = Command::new(binary())
        .arg("format")
        .args(command.split_whitespace())
        .output()
        .expect("the binary runs");
    assert!(formatted.status.success(), "{formatted:?}");
    disks.start(&["a", "c"]);
    assert_eq!(disks.read("t"), [Ok(1); 4]);
    assert!(!disks.0.output().contains("ERROR"));
}

#[test]
fn topic_names_cannot_collide_with_broker_files() {
    let mut disks = Disks::new("disks-names", &["a"]);
    let names = ["millstream-catalogue", "millstream-commit-0", "millstream-commit", "millstream-ballast"];
    let created = names.map(|name| disks.wire().try_create_topic(name, PARTITIONS));
    let invalid = ErrorCode::INVALID_TOPIC_EXCEPTION.0;
    assert_eq!(created, [invalid, invalid, 0, 0]);
    for is_clean in [false, true] {
        disks.write("millstream-commit");
        disks.stop(is_clean);
        // A partition directory from Apache Kafka may have such a name.
        let _ = fs::create_dir(disks.path("a/millstream-commit-0-7"));
        disks.start(&["a"]);
    }
    assert_eq!(disks.read("millstream-commit"), [Ok(2); 4]);
}

#[test]
fn unreadable_records_are_logged() {
    let mut disks = Disks::new("disks-unreadable", &["a"]);
    disks.stop(true);
    let file = disks.path("a/t-1/00000000000000000000.log");
    fs::rename(&file, disks.path("kept")).expect("our own file");
    disks.start(&["a"]);
    assert_eq!(disks.read("t"), [Ok(1), Err(OFFLINE), Ok(1), Ok(1)]);
    assert!(disks.0.output().contains("ERROR records cannot be read partition=t-1 "), "{}", disks.0.output());
    fs::rename(disks.path("kept"), &file).expect("our own file");
    assert_eq!(disks.read("t"), [Ok(1); 4]);
}

#[test]
#[ignore = "slow"]
fn describe_log_dirs_lists_the_partitions_of_each_directory() {
    let mut disks = Disks::new("disks-described", &["a", "b"]);
    disks.wire().create_topic("empty", 1);
    fs::write(disks.path("c"), "").expect("the test's file");
    disks.stop(true);
    // Covers open logs, closed logs and the state after a crash.
    for is_clean in [true, false, true] {
        disks.start(&["a", "b", "c"]);
        for version in 1..=5 {
            let response: DescribeLogDirsResponse =
                disks.wire().call(version, &DescribeLogDirsRequest { topics: None });
            let paths: Vec<_> = response.results.iter().map(|dir| PathBuf::from(&dir.log_dir)).collect();
            assert_eq!(paths, ["a", "b", "c"].map(|dir| disks.path(dir)));
            assert_eq!(response.results[2].error_code, OFFLINE);
            let mut seen = 0;
            for (name, dir) in ["a", "b"].iter().zip(&response.results) {
                assert_eq!((dir.error_code, dir.total_bytes > dir.usable_bytes), (0, version >= 4));
                for topic in dir.topics.iter().filter(|topic| topic.name == "t") {
                    for partition in &topic.partitions {
                        assert!(disks.has(name, partition.partition_index) && partition.partition_size > 60);
                        seen += 1;
                    }
                }
            }
            assert_eq!(seen, PARTITIONS);
        }
        let topic = DescribableLogDirTopic { topic: "t".to_owned(), partitions: vec![1, 1, 99] };
        let response: DescribeLogDirsResponse =
            disks.wire().call(5, &DescribeLogDirsRequest { topics: Some(vec![topic]) });
        let found = response.results.iter().flat_map(|dir| &dir.topics).flat_map(|topic| &topic.partitions);
        assert_eq!(found.map(|partition| partition.partition_index).collect::<Vec<_>>(), [1]);
        disks.stop(is_clean);
    }
}

#[test]
#[ignore = "slow"]
fn a_failed_directory_takes_only_its_own_partitions_offline() {
    let mut disks = Disks::new("disks-failing", &["a", "b"]);
    let http = free_address().to_string();
    disks.stop(true);
    disks.configure(&["a", "b"], &[&format!("http_listen={http}")]);
    disks.0.start_again();
    assert_eq!(offline_partitions(&http), 0);
    let in_a: Vec<bool> = (0..PARTITIONS).map(|index| disks.has("a", index)).collect();
    // Nothing can be created in the directory any more.
    disks.rename("b", "gone");
    disks.wire().create_topic("new", PARTITIONS);
    let mut wire = disks.wire();
    let errors =
        (0..PARTITIONS).map(|index| wire.produce("new", index, &batch_of(Codec::None, b"x")).error_code);
    assert_eq!(errors.filter(|code| *code == OFFLINE).count(), 2);
    let expected: Vec<_> = in_a.iter().map(|&is_in| if is_in { Ok(1) } else { Err(OFFLINE) }).collect();
    let started = Instant::now();
    let led = |epoch| in_a.iter().map(move |&is_in| if is_in { Some(0) } else { epoch });
    while disks.read("t") != expected || !disks.leader_epochs("t").into_iter().eq(led(None)) {
        assert!(started.elapsed() < TIMEOUT, "{:?} {:?}", disks.read("t"), disks.leader_epochs("t"));
        thread::sleep(Duration::from_millis(50));
    }
    let log = disks.0.output();
    assert_eq!(log.lines().filter(|line| line.contains("ERROR")).count(), 1, "{log}");
    let dirs = disks.0.run(&["log", "dirs"], b"");
    assert!(dirs.code == 1 && dirs.out.ends_with("\tKAFKA_STORAGE_ERROR\n"), "{dirs:?}");
    let described = disks.0.run(&["topic", "describe", "new"], b"");
    assert!(described.code == 1 && described.err.contains("LEADER_NOT_AVAILABLE"), "{described:?}");
    let described = described.out;
    let leaderless = described.lines().filter(|line| line.ends_with("\tnone\t1\t1\tnone\t?\t?"));
    assert_eq!(leaderless.count(), 2, "{described}");
    (0..4).for_each(|_| _ = run(&disks, &["produce", "new", "--timeout", "5"], "x\n"));
    disks.wire().create_topic("later", PARTITIONS);
    disks.write("later");
    assert_eq!(offline_partitions(&http), 4, "two of each topic");
    disks.stop(false);
    disks.rename("gone", "b");
    disks.start(&["a", "b"]);
    assert_eq!((disks.read("t"), disks.read("later")), (vec![Ok(1); 4], vec![Ok(1); 4]));
    assert!(disks.leader_epochs("t").into_iter().eq(led(Some(2))), "{:?}", disks.leader_epochs("t"));
    disks.write("t");
    assert_eq!(disks.read("t"), [Ok(2); 4]);
}

/// The offline partitions metric, summed over all cores.
fn offline_partitions(http: &str) -> u64 {
    // The HTTP port opens after the listeners.
    let started = Instant::now();
    let mut stream = loop {
        match TcpStream::connect(http) {
            Ok(stream) => break stream,
            Err(error) => assert!(started.elapsed() < TIMEOUT, "no metrics: {error}"),
        }
        thread::sleep(Duration::from_millis(5));
    };
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("the request is sent");
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).expect("a response");
    let counts = metrics.lines().filter(|line| line.starts_with("millstream_offline_partitions{"));
    counts.map(|line| line.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)).sum()
}

/// Runs a CLI command against the broker and returns its standard output.
fn run(disks: &Disks, arguments: &[&str], input: &str) -> String {
    let mut command = Command::new(binary());
    command.args(arguments).args(["-b", &disks.0.address().to_string()]);
    let mut running = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the binary runs");
    let mut stdin = running.stdin.take().expect("stdin is piped");
    stdin.write_all(input.as_bytes()).expect("the command reads its input");
    drop(stdin);
    let done = running.wait_with_output().expect("the command exits");
    assert!(done.status.success(), "{arguments:?}: {:?}", done.status);
    String::from_utf8(done.stdout).expect("text")
}

/// Returns the error codes of FindCoordinator and OffsetCommit for a group.
fn use_group(disks: &Disks, group: &str, committed_offset: i64) -> (i16, i16) {
    let mut wire = disks.wire();
    let key = group.to_owned();
    let request = FindCoordinatorRequest { key, ..Default::default() };
    let found: FindCoordinatorResponse = wire.call(3, &request);
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
    let among: FindCoordinatorResponse = wire.call(4, &request);
    assert_eq!(among.coordinators[0].error_code, found.error_code);
    let partition = OffsetCommitRequestPartition { committed_offset, ..Default::default() };
    let topic =
        OffsetCommitRequestTopic { name: "t".to_owned(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let committed: OffsetCommitResponse = wire.call(8, &request);
    (found.error_code, committed.topics[0].partitions[0].error_code)
}

#[test]
#[ignore = "slow"]
fn groups_on_a_failed_directory_return_with_it() {
    let mut disks = Disks::new("disks-groups", &["a", "b"]);
    let started = Instant::now();
    // The first group triggers the creation of `__consumer_offsets`.
    while use_group(&disks, "first", 0) != (0, 0) {
        assert!(started.elapsed() < TIMEOUT, "no coordinator");
    }
    let directory = |group| format!("__consumer_offsets-{}", partition_of_coordinator(group, 50));
    let names: Vec<String> = (0..20).map(|number| format!("group-{number}")).collect();
    names.iter().for_each(|group| assert_eq!(use_group(&disks, group, 7), (0, 0)));
    let (lost, kept): (Vec<&String>, Vec<&String>) =
        names.iter().partition(|group| disks.path("b").join(directory(group)).exists());
    assert!(!lost.is_empty() && !kept.is_empty());
    disks.rename("b", "gone");
    let away = (ErrorCode::COORDINATOR_NOT_AVAILABLE.0, ErrorCode::NOT_COORDINATOR.0);
    wait_until(TIMEOUT, "the lost groups have no coordinator", || {
        lost.iter().all(|group| use_group(&disks, group, 7) == away)
    });
    kept.iter().for_each(|group| assert_eq!(use_group(&disks, group, 8), (0, 0)));
    disks.stop(true);
    disks.rename("gone", "b");
    disks.start(&["a", "b"]);
    for (group, offset) in lost.iter().map(|group| (group, 7)).chain(kept.iter().map(|group| (group, 8))) {
        let request = OffsetFetchRequest { group_id: (*group).clone(), topics: None, ..Default::default() };
        let fetched: OffsetFetchResponse = disks.wire().call(7, &request);
        assert_eq!(fetched.topics[0].partitions[0].committed_offset, offset, "{group}");
        assert_eq!(use_group(&disks, group, 9), (0, 0));
    }
}
