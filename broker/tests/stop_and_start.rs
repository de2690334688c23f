//! How a broker stops and what the next start finds: after one SIGTERM or two, a kill during a deletion, or a
//! full disk.
#![allow(clippy::disallowed_methods, reason = "real processes, files, threads and time")]

#[path = "stop_and_start/commit_log.rs"]
mod commit_log;
#[path = "stop_and_start/deletion.rs"]
mod deletion;
#[path = "stop_and_start/full_disk.rs"]
mod full_disk;
#[path = "stop_and_start/graceful.rs"]
mod graceful;
#[path = "stop_and_start/lost_catalogue.rs"]
mod lost_catalogue;
#[path = "server/process.rs"]
mod process;
#[path = "stop_and_start/reader.rs"]
mod reader;
#[path = "stop_and_start/recover.rs"]
mod recover;
#[path = "server/wire.rs"]
mod wire;

/// Runs a check on both reactors, if the host supports both.
fn on_each_reactor(name: &str, check: fn(process::Server)) {
    let start = |kind: &str| {
        let reactor = format!("reactor={kind}");
        process::Server::start(&format!("{name}-{kind}"), &["--shards", "2", "--set", &reactor])
    };
    let server = start("auto");
    if !server.said().contains("portable") {
        check(start("portable"));
    }
    check(server);
}

#[test]
fn a_stop_answers_what_is_under_way_and_leaves_all_in_order() {
    on_each_reactor("stop", graceful::under_load);
}

#[test]
fn who_waits_for_new_records_does_not_hold_up_a_stop() {
    on_each_reactor("stop-waiting", graceful::with_a_waiting_consumer);
}

#[test]
fn a_second_signal_stops_at_once() {
    on_each_reactor("stop-twice", graceful::twice);
}

#[test]
fn what_a_crash_left_of_a_deleted_topic_is_removed_and_in_nobodys_way() {
    on_each_reactor("deletion-left", deletion::leftovers);
}

#[test]
fn a_topic_deleted_and_made_again_keeps_what_is_acknowledged() {
    on_each_reactor("deletion-again", deletion::made_again);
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
fn files_older_than_the_commit_log_are_served_as_far_as_they_go() {
    commit_log::older_files();
}

#[test]
fn without_deferred_writes_a_kill_leaves_complete_segments_and_no_marker() {
    commit_log::switched_off();
}

#[test]
fn a_stop_right_after_a_crash_leaves_no_commit_log() {
    commit_log::stopped_during_the_replay();
}

#[test]
fn a_topic_is_deleted_while_its_logs_wait_for_new_epochs() {
    commit_log::older_files_of_a_deleted_topic();
}

#[test]
fn kills_during_deletions_leave_nothing_of_them() {
    on_each_reactor("deletion-killed", deletion::killed);
}

#[test]
fn a_full_disk_refuses_produce_alone_and_heals() {
    full_disk::check();
}

#[test]
fn a_full_disk_refuses_changes_of_metadata_and_heals() {
    full_disk::without_room_for_metadata();
}

fn one_core(name: &str, more: &[&str]) -> process::Server {
    process::Server::start(name, &[&["--shards", "1"], more].concat())
}

#[test]
fn deleted_records_stay_deleted_without_a_catalogue() {
    lost_catalogue::deleted_records(one_core("deleted-records", &[]));
}

#[test]
fn a_cut_of_what_was_acknowledged_is_said() {
    lost_catalogue::changed_byte(one_core("changed-byte", &[]));
}

#[test]
fn who_had_read_what_is_cut_hears_of_it() {
    let settings = ["--set", "commit_log_bytes=0"];
    lost_catalogue::cut_with_batches_behind(one_core("batches-behind", &settings));
}

#[test]
fn a_copy_of_a_running_broker_is_served_as_far_as_it_goes() {
    lost_catalogue::copied_while_running(one_core("copied-while-running", &[]));
}

#[test]
fn segments_that_apache_kafka_merged_are_taken_as_they_are() {
    let settings = ["--set", "log.segment.bytes=1048576"];
    lost_catalogue::merged_by_somebody_else(one_core("merged", &settings));
}

#[test]
fn a_stop_soon_after_a_crash_leaves_all_logs_in_order() {
    lost_catalogue::stopped_soon_after_a_crash(one_core("stopped-soon", &[]));
}

#[test]
fn notes_of_a_running_broker_do_not_replace_those_of_its_stop() {
    on_each_reactor("many-stopped-soon", lost_catalogue::many_stopped_soon_after_a_crash);
}
