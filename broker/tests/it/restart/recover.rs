//! `millstream recover` on what this version leaves when it is killed.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Output};

use protocol::records::compression::Codec;
use storage::format::{LEADER_EPOCHS, METADATA_LOG};
use test_broker::commands::binary;
use test_broker::server::Server;
use test_support::wire::{Wire, batch_of};

use super::commit_log::{PARTITIONS, ROUNDS, TOPIC, check, copied, crashed, files, has_marker, produce};
use super::deletion::delete;
use super::diverged_consumer::assert_detects_truncation;
use super::lost_catalogue::remove_catalogues;

const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

fn recover(server: &Server) -> Output {
    let mut command = Command::new(binary());
    command.args(["recover", "--data-dir"]).arg(server.data()).output().expect("the binary runs")
}

/// Recovers a stopped broker's data, and returns the standard output.
pub(super) fn recovered(server: &Server) -> String {
    let done = recover(server);
    assert!(done.status.success(), "{done:?}");
    assert_eq!((files(server), has_marker(server)), (Vec::new(), false));
    String::from_utf8(done.stdout).expect("text")
}

#[test]
fn a_running_broker_is_refused_and_a_clean_stop_stays_clean() {
    let mut server = Server::start("recover-running", &["--shards", "1"]);
    let is_refused = |server: &Server| {
        let done = recover(server);
        done.status.code() == Some(1)
            && String::from_utf8_lossy(&done.stderr).contains("is in use by process")
    };
    assert!(is_refused(&server));
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut BTreeMap::new());
    assert!(is_refused(&server) && has_marker(&server));
    assert!(server.stop().success());
    assert!(recovered(&server).ends_with(": nothing to recover\n"));
    assert!(server.data().join(CLEAN_SHUTDOWN).exists());
}

#[test]
#[ignore = "slow"]
fn offsets_that_recover_gives_up_get_a_new_leader_epoch() {
    let (mut server, mut acked) = copied("recover-copied");
    let output = recovered(&server);
    assert!(output.contains("partitions that lost acknowledged records: "), "{output}");
    server.start_again();
    produce(&server, 8, &mut acked);
    check(&server, &acked);
    assert_detects_truncation(&server, TOPIC, PARTITIONS - 1, 2 * ROUNDS as i64, ROUNDS as i64);
}

#[test]
#[ignore = "slow"]
fn records_of_a_deleted_topic_do_not_come_back_in_its_successor() {
    let mut server = Server::start("recover-deleted", &["--shards", "1"]);
    let mut wire = Wire::connect(server.address());
    wire.create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut BTreeMap::new());
    delete(&mut wire, TOPIC);
    wire.create_topic(TOPIC, PARTITIONS);
    server.kill();
    assert!(recovered(&server).ends_with(": recovered; no commit log is left\n"));
    server.start_again();
    // `produce` checks that offsets start at 0.
    produce(&server, 1, &mut BTreeMap::new());
}

/// A stop that cannot close or replay every log leaves both.
#[test]
#[ignore = "slow"]
fn a_clean_shutdown_marker_beside_commit_logs_is_removed() {
    let (mut server, acked) = crashed("recover-clean-marker");
    let marker = server.data().join(CLEAN_SHUTDOWN);
    fs::write(&marker, "{\"version\":0,\"brokerEpoch\":7}").expect("the broker is stopped");
    recovered(&server);
    assert!(!marker.exists());
    server.start_again();
    check(&server, &acked);
}

/// A blank sector looks like a torn write, unless it is known to be below the recovery point.
#[test]
#[ignore = "slow"]
fn old_corruption_truncates_nothing_when_the_metadata_log_is_not_named() {
    let (mut server, mut acked) =
        (Server::start("recover-old-corruption", &["--shards", "1"]), BTreeMap::new());
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut acked);
    assert!(server.stop().success());
    server.start_again();
    produce(&server, 1, &mut acked);
    server.kill();
    assert!(has_marker(&server));
    let segment = server.data().join(format!("{TOPIC}-0/00000000000000000000.log"));
    let mut corrupt = fs::read(&segment).expect("a segment");
    corrupt[512..1024].fill(0);
    fs::write(&segment, &corrupt).expect("the broker is stopped");
    fs::remove_dir_all(server.data().join(METADATA_LOG)).expect("it is in the data directory");
    let done = recover(&server);
    assert!(fs::read(&segment).expect("a segment").starts_with(&corrupt[..2048]), "{done:?}");
}

/// The next start of a replica tells a missing segment from a deleted one by that file.
#[test]
#[ignore = "slow"]
fn the_leader_epochs_of_a_missing_first_segment_are_kept_without_a_catalogue() {
    let arguments = ["--shards", "1", "--set", "log.segment.bytes=1048576"];
    let mut server = Server::start("recover-missing-start", &arguments);
    let mut wire = Wire::connect(server.address());
    wire.create_topic(TOPIC, PARTITIONS);
    produce(&server, 0, &mut BTreeMap::new());
    for bytes in [600_000, 600_000, 1] {
        assert_eq!(wire.produce(TOPIC, 0, &batch_of(Codec::None, &vec![b'x'; bytes])).error_code, 0);
    }
    server.kill();
    remove_catalogues(&server.data());
    let directory = server.data().join(format!("{TOPIC}-0"));
    fs::remove_file(directory.join("00000000000000000000.log")).expect("a segment");
    recovered(&server);
    assert_eq!(fs::read_to_string(directory.join(LEADER_EPOCHS)).expect("a file"), "0\n1\n0 0\n");
}
