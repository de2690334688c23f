//! Data directories written in earlier on-disk formats open in this version with nothing lost.
//!
//! The archives are in `fixtures/`. Each format has one after a clean shutdown, one killed with records in
//! its commit logs, and format 1 one after a power loss. Those named `shared` are of four cores that share
//! commit logs, and also have a topic with write caching. Those named `busy` have what only a load leaves, as
//! [`busy`] describes, and [`markers`] has what damage leaves. To add those of another version, as `new-*`:
//!
//! ```sh
//! MAKE_STORED_DATA=path/to/millstream cargo test -p broker --test it on_demand_fixtures -- --ignored
//! ```

mod busy;
mod contents;
mod kafka_3;
mod markers;
mod recover;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use protocol::records::compression::{Codec, compress, decompress};
use test_broker::commands::binary;
use test_broker::server::Server;
use test_support::archive;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

/// Far above the decompressed size of any fixture.
const ARCHIVE_BYTES_MAX: usize = 256 << 20;

/// Two data directories, two cores, and no expiration, so that the fixtures stay valid as they age.
fn settings(directory: &TestDir) -> String {
    settings_for(directory, 2)
}

fn settings_for(directory: &TestDir, cores: usize) -> String {
    let (a, b) = (directory.join("data/a"), directory.join("data/b"));
    format!(
        "log.dirs = '{},{}'
listeners = 'PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
cores = {cores}
commit_log_bytes = 1048576
log.cleaner.backoff.ms = 50
log.segment.delete.delay.ms = 0
offsets.topic.num.partitions = 4
offsets.retention.minutes = 2147483647
",
        a.display(),
        b.display()
    )
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/{name}.tar.zst"))
}

/// Extracts a fixture into a temporary directory.
fn extract(name: &str) -> TestDir {
    extract_as(name, name)
}

fn extract_as(name: &str, directory: &str) -> TestDir {
    let directory = TestDir::new(directory);
    for (path, bytes) in files_of(name) {
        let path = directory.data().join(path);
        fs::create_dir_all(path.parent().expect("a parent directory")).expect("the test's directory");
        fs::write(path, bytes).expect("a file of our own");
    }
    directory
}

fn files_of(name: &str) -> archive::Files {
    let compressed = fs::read(fixture(name)).expect("a fixture");
    archive::extract(&decompress(Codec::Zstd, &compressed, ARCHIVE_BYTES_MAX).expect("a zstd archive"))
}

fn check(name: &str) {
    check_served(&extract(name));
}

fn check_served(directory: &TestDir) {
    let broker = Server::with_config(directory, &settings(directory));
    contents::check(&mut Wire::connect(broker.address()));
    assert!(!broker.log().contains("ERROR"), "{}", broker.log());
    // The data also survives a restart.
    broker.shut_down();
    let broker = Server::with_config(directory, &settings(directory));
    contents::check(&mut Wire::connect(broker.address()));
}

#[test]
#[ignore = "slow"]
fn format_1_data_after_a_clean_shutdown_is_served() {
    check("format-1-stopped");
}

#[test]
fn format_1_data_after_a_kill_is_served() {
    check("format-1-killed");
}

#[test]
#[ignore = "slow"]
fn format_1_data_after_a_power_loss_is_served() {
    check("format-1-power-loss");
}

#[test]
#[ignore = "slow"]
fn data_with_commit_logs_of_version_2_is_served() {
    for name in ["commit-log-2-stopped", "commit-log-2-killed"] {
        check(name);
    }
}

#[test]
#[ignore = "slow"]
fn data_with_commit_logs_of_version_3_is_served() {
    for name in ["commit-log-3-stopped", "commit-log-3-killed"] {
        check(name);
    }
}

#[test]
#[ignore = "slow"]
fn data_with_commit_logs_of_version_4_is_served() {
    for name in ["commit-log-4-stopped", "commit-log-4-killed"] {
        check(name);
    }
}

#[test]
#[ignore = "slow"]
fn data_of_the_last_release_is_served() {
    for name in ["0.4.0-stopped", "0.4.0-killed"] {
        check(name);
    }
    check_shared("0.4.0-shared-stopped", 4);
    check_shared("0.4.0-shared-killed", 4);
}

#[test]
#[ignore = "slow"]
fn cached_records_survive_a_clean_shutdown() {
    check_shared("commit-log-3-shared-stopped", 4);
    check_shared("commit-log-4-shared-stopped", 4);
}

#[test]
#[ignore = "slow"]
fn shared_commit_logs_are_replayed_by_the_same_cores() {
    check_shared("commit-log-3-shared-killed", 4);
    check_shared("commit-log-4-shared-killed", 4);
}

#[test]
#[ignore = "slow"]
fn shared_commit_logs_are_replayed_by_fewer_cores() {
    check_shared("commit-log-3-shared-killed", 1);
    check_shared("commit-log-4-shared-killed", 1);
}

fn check_shared(name: &str, cores: usize) {
    let (directory, was_killed) = (extract_as(name, &format!("{name}-{cores}")), name.ends_with("killed"));
    for is_first_start in [true, false] {
        let broker = Server::with_config(&directory, &settings_for(&directory, cores));
        let mut wire = Wire::connect(broker.address());
        contents::check(&mut wire);
        contents::check_shared(&mut wire, was_killed);
        let log = broker.log();
        let is_loss = |line: &str| line.contains("the replica used write.caching");
        assert_eq!(is_loss(&log), was_killed && is_first_start, "{log}");
        assert!(log.lines().all(|line| is_loss(line) || !line.contains("ERROR")), "{log}");
        broker.shut_down();
    }
}

/// Apache Kafka 4.3.1 wrote this fixture: a topic with messages of magic 1, and one from which records were
/// deleted.
#[test]
fn legacy_messages_written_by_apache_kafka_are_served() {
    let directory = extract("kafka-4.3-trimmed-and-old");
    let check_records = |directory: &TestDir| {
        let settings = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\n";
        let broker = Server::with_config(directory, settings);
        let mut wire = Wire::connect(broker.address());
        assert_eq!(contents::start_of(&mut wire, "trimmed", 0), 5);
        let found = wire.fetch("old", 0, 3, 1 << 20);
        assert_eq!((found.error_code, found.high_watermark), (0, 10));
        let records = found.records.expect("records");
        let stored = fs::read(directory.data().join("old-0/00000000000000000000.log")).expect("its log");
        assert!(stored.windows(records.len()).any(|part| part == records), "messages are served as stored");
        assert_eq!(records.windows(3).filter(|part| part == b"old").count(), 7);
        broker.shut_down();
    };
    check_records(&directory);
    check_records(&directory);
    for command in [&["verify"][..], &["dump", "--print-data-log"]] {
        let mut millstream = Command::new(binary());
        let done =
            millstream.arg("log").args(command).arg(directory.data()).output().expect("the binary runs");
        let output = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success(), "{output}{}", String::from_utf8_lossy(&done.stderr));
        assert!(
            command[0] == "verify" || (output.contains("magic: 1") && output.contains("payload: old9")),
            "{output}"
        );
    }
}

#[test]
#[ignore = "needs MAKE_STORED_DATA"]
fn on_demand_fixtures_are_generated() {
    for (name, cores) in
        [("new-stopped", 2), ("new-killed", 2), ("new-shared-stopped", 4), ("new-shared-killed", 4)]
    {
        generate(
            name,
            |directory| settings_for(directory, cores),
            |address, data| {
                contents::write(&mut Wire::connect(address), data);
                if name.contains("shared") {
                    contents::write_shared(address, data);
                }
            },
        );
    }
}

fn generate(name: &str, settings: impl Fn(&TestDir) -> String, write: impl Fn(SocketAddr, &Path)) {
    let directory = TestDir::new(&format!("make-{name}"));
    let broker = old_broker(&directory, &settings(&directory));
    write(broker.address(), &directory.data());
    if name.ends_with("stopped") {
        broker.shut_down()
    } else {
        drop(broker)
    }
    pack(name, &directory);
}

fn old_broker(directory: &TestDir, settings: &str) -> Server {
    let binary = env::var_os("MAKE_STORED_DATA").expect("MAKE_STORED_DATA names a binary");
    Server::prepare_config(Path::new(&binary), directory, settings).started()
}

fn pack(name: &str, directory: &TestDir) {
    let mut tar = Command::new("tar");
    tar.args(["-c", "--sort=name", "--owner=0", "--group=0", "-C"]).arg(directory.path()).arg("data");
    let archive = tar.output().expect("tar is there").stdout;
    let mut compressed = Vec::new();
    compress(Codec::Zstd, Some(19), &archive, &mut compressed);
    fs::write(fixture(name), compressed).expect("the fixture is ours");
}
