//! A tiered topic's state in the API and in `topic describe`, for users with different permissions.

use std::fs;

use serde_json::{Value, json};
use test_broker::http::Http;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

use super::TIMEOUT;
use super::access::start_secured;

#[test]
fn the_backlog_and_the_last_error_are_shown_as_far_as_the_acls_allow() {
    let directory = TestDir::new("console-tier");
    let root = directory.join("unmounted");
    let settings = [
        "remote.log.storage.system.enable=true",
        &format!("rsm.config.storage.root={}", root.display()),
        "rlmm.config.remote.log.metadata.topic.num.partitions=1",
        "remote.log.manager.task.interval.ms=100",
        "remote.log.manager.task.retry.backoff.max.ms=500",
    ];
    let (broker, http) = start_secured("console-tiering", "SASL_PLAINTEXT", &settings);
    let (admin, bob) = (http.as_user("admin", "secret"), http.as_user("bob", "secret"));
    let run = |command: &str| broker.stdout_of(&command.split(' ').collect::<Vec<_>>(), "");
    let state = |user: &Http| user.json("/v1/topics/events/tiering")["items"][0].clone();
    run("topic create plain");
    run("topic create events --config remote.storage.enable=true --config internal.segment.bytes=100");
    (0..3).for_each(|_| _ = broker.stdout_of(&["produce", "events"], "record"));
    wait_until(TIMEOUT, "copies fail", || {
        let it = state(&admin);
        it["copy_backlog_segments"] == 2 && it["last_error"].to_string().contains("unmounted")
    });
    let failing = |topic| admin.json(&format!("/v1/topics/{topic}"))["failing_tiered_partitions"].clone();
    assert_eq!([failing("events"), failing("plain")], [json!(1), json!(null)]);
    let text = run("topic describe events");
    assert!(text.contains("failing") && text.contains("unmounted"), "{text}");
    assert!(!run("topic describe plain --json").contains("tiering"));

    run("acl add --allow-principal User:bob --operation describe --topic events");
    let before = state(&bob);
    assert!(before["is_failing"] == true && !before.to_string().contains("unmounted"), "{before}");
    run("acl add --allow-principal User:bob --operation describe-configs --cluster");
    assert!(state(&bob).to_string().contains("unmounted"));

    fs::create_dir(&root).unwrap();
    wait_until(TIMEOUT, "the backlog is copied", || {
        let it = state(&admin);
        it["remote_segments"] == 2 && it["copy_backlog_segments"] == 0 && it["is_failing"] == false
    });
    let described: Value = serde_json::from_str(&run("topic describe events --json")).unwrap();
    let after = &described["topics"][0]["partitions"][0]["tiering"];
    assert_eq!(after["remote_bytes"], before["copy_backlog_bytes"]);
    assert!(after["last_tiered_offset"] == 1 && after["last_error"].is_string(), "{after}");
}
