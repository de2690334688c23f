//! How a broker stops and what the next start finds: after one SIGTERM or two, a kill during a deletion, or a
//! full disk.

mod commit_log;
mod corrupt_commit_log;
mod deletion;
mod diverged_consumer;
mod full_disk;
mod graceful;
mod lost_catalogue;
mod recover;

use test_broker::server::Server;
use test_support::prerequisites::skip;

/// Runs a check on both reactors, if the host supports both.
fn on_each_reactor(name: &str, check: fn(Server)) {
    let start = |kind: &str| {
        let reactor = format!("reactor={kind}");
        Server::start(
            &format!("{name}-{kind}"),
            &["--shards", "2", "--http", "127.0.0.1:0", "--set", &reactor],
        )
    };
    let server = start("auto");
    if server.output().contains("portable") {
        skip("io_uring is not available");
    } else {
        check(start("portable"));
    }
    check(server);
}

#[test]
fn a_shutdown_under_load_completes_requests_in_flight_and_is_clean() {
    on_each_reactor("stop", graceful::under_load);
}

#[test]
fn a_waiting_fetch_does_not_delay_shutdown() {
    on_each_reactor("stop-waiting", graceful::with_a_waiting_consumer);
}

#[test]
#[ignore = "slow"]
fn a_second_signal_stops_at_once() {
    on_each_reactor("stop-twice", graceful::twice);
}

#[test]
#[ignore = "slow"]
fn leftovers_of_a_deleted_topic_are_removed_after_a_crash() {
    on_each_reactor("deletion-left", deletion::leftovers);
}

#[test]
#[ignore = "slow"]
fn a_recreated_topic_keeps_its_acknowledged_records() {
    on_each_reactor("deletion-again", deletion::recreated);
}

#[test]
fn topics_deleted_before_they_were_opened_leave_nothing() {
    on_each_reactor("deletion-closed", deletion::never_opened);
}

#[test]
fn small_appends_survive_kills_and_leave_no_commit_log_after_a_stop() {
    on_each_reactor("commit-log", commit_log::killed);
}

#[test]
#[ignore = "slow"]
fn files_older_than_the_commit_log_are_served_as_far_as_they_go() {
    commit_log::older_files();
}

#[test]
#[ignore = "slow"]
fn without_deferred_writes_a_kill_leaves_complete_segments_and_no_marker() {
    commit_log::switched_off();
}

#[test]
#[ignore = "slow"]
fn a_stop_right_after_a_crash_leaves_no_commit_log() {
    commit_log::stopped_during_the_replay();
}

#[test]
#[ignore = "slow"]
fn a_topic_is_deleted_while_its_logs_wait_for_new_epochs() {
    commit_log::older_files_of_a_deleted_topic();
}

#[test]
#[ignore = "slow"]
fn kills_during_deletions_leave_nothing_of_them() {
    on_each_reactor("deletion-killed", deletion::killed);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_rejects_only_produce_and_recovers() {
    full_disk::check();
}

#[test]
fn a_full_disk_rejects_metadata_changes_and_recovers() {
    full_disk::without_space_for_metadata();
}

fn one_core(name: &str, more: &[&str]) -> Server {
    Server::start(name, &[&["--shards", "1"], more].concat())
}

#[test]
fn deleted_records_stay_deleted_without_a_catalogue() {
    lost_catalogue::deleted_records(one_core("deleted-records", &[]));
}

#[test]
fn a_loss_of_acknowledged_records_is_logged() {
    lost_catalogue::changed_byte(one_core("changed-byte", &[]));
}

#[test]
fn a_consumer_detects_the_truncation_of_records_it_has_read() {
    let settings = ["--set", "commit_log_bytes=0"];
    lost_catalogue::lost_sector_before_intact_batches(one_core("batches-behind", &settings));
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_running_broker_is_served_as_far_as_it_goes() {
    lost_catalogue::copied_while_running(one_core("copied-while-running", &[]));
}

#[test]
#[ignore = "slow"]
fn segments_that_apache_kafka_merged_are_accepted() {
    let settings = ["--set", "log.segment.bytes=1048576"];
    lost_catalogue::merged_by_kafka(one_core("merged", &settings));
}

#[test]
fn a_stop_soon_after_a_crash_closes_all_logs_cleanly() {
    lost_catalogue::stopped_soon_after_a_crash(one_core("stopped-soon", &[]));
}

#[test]
#[ignore = "slow"]
fn periodic_checkpoints_do_not_overwrite_those_of_the_shutdown() {
    on_each_reactor("many-stopped-soon", lost_catalogue::many_stopped_soon_after_a_crash);
}
