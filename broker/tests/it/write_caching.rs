//! A topic with `write.caching` beside one without, across a shutdown and a kill.

use std::process::Command;
use std::time::Duration;

use protocol::records::compression::Codec;
use serde_json::Value;
use storage::format::UNSYNCED;
use test_broker::commands::binary;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::wire::{Wire, batch_of};

const TOPICS: [&str; 2] = ["synced", "cached"];
const RECORDS: i64 = 50;
const GAP: i64 = 32_768;
const LOSS: &str = "the replica used write.caching";

fn produce(server: &Server) {
    let (mut wire, batch) = (Wire::connect(server.address()), batch_of(Codec::None, b"x"));
    for topic in TOPICS {
        (0..RECORDS).for_each(|_| assert_eq!(wire.produce(topic, 0, &batch).error_code, 0));
    }
}

/// Each topic's high watermark and leader epoch.
fn positions(server: &Server) -> [(i64, i64); 2] {
    TOPICS.map(|topic| {
        let end = Wire::connect(server.address()).fetch(topic, 0, 0, 1 << 20).high_watermark;
        let described = server.stdout_of(&["topic", "describe", topic, "--json"], "");
        let described: Value = serde_json::from_str(&described).unwrap();
        (end, described["topics"][0]["partitions"][0]["leader_epoch"].as_i64().unwrap())
    })
}

#[test]
fn only_a_kill_loses_cached_records_and_starts_a_leader_epoch() {
    let mut server = Server::start("write-caching", &["--shards", "1"]);
    server.stdout_of(&["topic", "create", "synced"], "");
    server
        .stdout_of(&["topic", "create", "cached", "-c", "write.caching=true", "-c", "flush.messages=20"], "");
    let warning = "can lose up to 100 ms or 256 KiB of them if its broker crashes";
    let warns = |topic| server.stdout_of(&["topic", "describe", topic], "").contains(warning);
    assert_eq!(TOPICS.map(warns), [false, true]);

    produce(&server);
    assert!(server.stop().success());
    server.start_again();
    assert_eq!(positions(&server), [(RECORDS, 0); 2]);
    assert!(!server.output().contains(LOSS));

    let marker = server.data().join("cached-0/millstream-write-caching");
    let mut acknowledged = RECORDS;
    while !marker.exists() {
        assert!(acknowledged < 100 * RECORDS, "the topic never starts caching");
        produce(&server);
        acknowledged += RECORDS;
    }
    server.kill();
    server.start_again();
    let mut wire = Wire::connect(server.address());
    assert_eq!(wire.fetch("cached", 0, acknowledged, 1 << 20).error_code, 0, "every position stays valid");
    let end = wire.produce("cached", 0, &batch_of(Codec::None, b"new")).base_offset - GAP;
    assert_eq!(server.stdout_of(&["consume", "cached", "-e", "-o", &acknowledged.to_string()], ""), "new\n");
    let first_batch = |wire: &mut Wire| wire.fetch("cached", 0, end, 1).records.unwrap();
    assert!(first_batch(&mut wire).ends_with(b"new\0"), "the gap is not served alone");
    let [synced, (_, leader_epoch)] = positions(&server);
    assert_eq!((synced, leader_epoch), ((acknowledged, 0), 1));
    assert!((0..20).contains(&(acknowledged - end)), "{end} of {acknowledged} records are left");
    let output = server.output();
    let lines: Vec<_> = output.lines().filter(|line| line.contains(LOSS)).collect();
    assert!(matches!(lines[..], [line] if line.contains(&format!("first_offset={end}"))), "{output}");
    assert!(server.stop().success());
    assert!(!marker.exists(), "the gap settles the loss");
    server.start_again();
    assert!(first_batch(&mut Wire::connect(server.address())).ends_with(b"new\0"), "nor is it from disk");
}

#[test]
fn recover_reports_a_lost_cache_and_leaves_its_marker_for_the_next_start() {
    let mut server =
        Server::start("write-caching-recover", &["--shards", "1", "--set", "commit_log_bytes=0"]);
    server.stdout_of(&["topic", "create", "synced"], "");
    server.stdout_of(&["topic", "create", "cached", "-c", "write.caching=true"], "");
    let data = server.data();
    wait_until(Duration::from_secs(60), "the topic starts caching", || {
        produce(&server);
        data.join("cached-0/millstream-write-caching").exists()
    });
    server.kill();
    let done = Command::new(binary()).args(["recover", "--data-dir"]).arg(&data).output().unwrap();
    assert!(done.status.success() && String::from_utf8_lossy(&done.stderr).contains(LOSS), "{done:?}");
    assert!(data.join("cached-0/millstream-write-caching").exists());
    assert!(!data.join(UNSYNCED).exists(), "the other replicas would count as incomplete");
}
