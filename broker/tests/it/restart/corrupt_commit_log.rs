//! What the broker and the offline tools make of a commit log that is corrupt or missing after a kill.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_broker::commands::binary;
use test_broker::server::Server;
use test_support::wire::Wire;

use super::commit_log::{PARTITIONS, ROUNDS, TOPIC, check, files, has_marker, produce};
use super::diverged_consumer::assert_detects_truncation;

type Acked = BTreeMap<i32, Vec<Vec<u8>>>;

/// A killed broker and its commit log. Only that file has the last record of each partition.
fn killed(name: &str) -> (Server, Acked, PathBuf) {
    let (mut server, mut acked) = (Server::start(name, &["--shards", "1"]), Acked::new());
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut acked);
    server.kill();
    for index in 0..PARTITIONS {
        // On a slow host, the segment may have received it too.
        let path = server.data().join(format!("{TOPIC}-{index}/00000000000000000000.log"));
        let segment = fs::read(&path).expect("a segment");
        let batches = protocol::records::batch::batches(&segment).map_while(Result::ok);
        let kept: usize = batches.take(ROUNDS - 1).map(|batch| batch.batch_len()).sum();
        fs::write(&path, &segment[..kept]).expect("the broker is stopped");
    }
    let file = server.data().join(files(&server).remove(0));
    (server, acked, file)
}

/// Runs a command with a path as its last argument, checks its exit code, and returns all that it printed.
fn run(arguments: &[&str], path: &Path, code: i32) -> String {
    let mut command = Command::new(binary());
    let done = command.args(arguments).arg(path).output().expect("the binary runs");
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert_eq!(done.status.code(), Some(code), "{arguments:?}: {output}");
    output
}

/// Corrupts the last record of partition 0, and removes it from `acked`. Returns the expected report.
fn corrupt_last_record(file: &Path, acked: &mut Acked) -> String {
    let dump = run(&["log", "dump"], file, 0);
    let last = dump.lines().rfind(|line| line.starts_with("Frame") && line.contains(" partition: 0 "));
    let position = last.and_then(|line| line.split("position: ").nth(1)?.split(' ').next()?.parse().ok());
    let (position, mut bytes): (usize, _) = (position.expect("a frame"), fs::read(file).expect("a file"));
    // More bytes than a sector's stamp has.
    bytes[position + 30..position + 35].iter_mut().for_each(|byte| *byte ^= 1);
    fs::write(file, bytes).expect("the broker is stopped");
    acked.get_mut(&0).expect("a partition").pop();
    format!("offsets {0} to {0}: the commit log", ROUNDS - 1)
}

#[test]
#[ignore = "slow"]
fn the_tools_list_the_loss_and_only_a_salvage_accepts_it() {
    let (mut server, mut acked, file) = killed("salvage");
    let data = server.data();
    assert!(run(&["log", "dump", "--print-data-log"], &file, 0).contains("| offset: 39 "));
    let loss = corrupt_last_record(&file, &mut acked);
    for tool in [&["check-data-dir"][..], &["log", "verify"], &["recover", "--data-dir"]] {
        let output = run(tool, &data, 1);
        let lines: Vec<_> = output.lines().filter(|line| line.contains(&loss)).collect();
        assert!(lines.len() == 1 && lines[0].contains(&format!("{TOPIC}-0")), "{output}");
    }
    assert!(run(&["log", "dump"], &file, 1).contains("isvalid: false"));
    assert!(file.exists() && has_marker(&server));
    assert!(run(&["recover", "--salvage", "--data-dir"], &data, 0).contains(&loss));
    assert!(!file.exists() && !has_marker(&server));
    assert!(run(&["log", "dump"], &data.join("millstream-corrupt-commit-0"), 1).contains("isvalid: false"));
    server.start_again();
    check(&server, &acked);
    produce(&server, 1, &mut acked);
    assert_detects_truncation(&server, TOPIC, 0, ROUNDS as i64, ROUNDS as i64 - 1);
}

#[test]
#[ignore = "slow"]
fn a_corrupt_frame_costs_only_its_partition_a_record() {
    let (mut server, mut acked, file) = killed("corrupt-frame");
    corrupt_last_record(&file, &mut acked);
    server.start_again();
    check(&server, &acked);
    let report = format!("partition={TOPIC}-0 first_offset={0} last_offset={0}", ROUNDS - 1);
    assert!(server.log().contains(&report), "{}", server.log());
    assert_eq!(server.log().matches("acknowledged records").count(), 1, "{}", server.log());
    produce(&server, 1, &mut acked);
    assert_detects_truncation(&server, TOPIC, 0, ROUNDS as i64, ROUNDS as i64 - 1);
}

#[test]
#[ignore = "slow"]
fn a_missing_commit_log_is_noticed_even_without_its_marker() {
    let (mut server, _, file) = killed("missing-commit-log");
    let data = server.data();
    fs::remove_file(file).expect("the broker is stopped");
    fs::remove_dir(data.join(storage::commit_log::MARKER)).expect("the broker is stopped");
    for tool in [&["check-data-dir"][..], &["log", "verify"], &["recover", "--data-dir"]] {
        assert_eq!(run(tool, &data, 1).matches("is missing or blank").count(), PARTITIONS as usize);
    }
    server.start_again();
    assert!(server.stop().success());
    assert_eq!(server.log().matches("acknowledged records may be lost").count(), PARTITIONS as usize);
}
