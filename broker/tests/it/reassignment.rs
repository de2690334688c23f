//! `millstream cluster reassign` on one broker with two log directories. The `cluster` interop suite covers
//! moves between brokers.

use std::fs;

use serde_json::{Value, json};
use test_broker::commands::fails;
use test_broker::server::Server;

#[test]
fn a_file_is_validated_executed_verified_and_rolled_back() {
    let mut broker = Server::start("reassign", &["--shards", "1"]);
    broker.kill();
    fs::remove_dir_all(broker.data()).unwrap();
    let [a, b, undo] =
        ["a", "b", "undo.json"].map(|it| broker.data().with_file_name(it).display().to_string());
    broker.set_arguments(&["--shards", "1", "--set", &format!("log.dirs={a},{b}")]);
    broker.start_again();
    broker.stdout_of(&["topic", "create", "t", "--partitions", "1"], "");
    broker.stdout_of(&["produce", "t"], "kept\n");
    let is_in = |dir: &str| fs::exists(format!("{dir}/t-0")).unwrap();
    let (from, to) = if is_in(&a) { (&a, &b) } else { (&b, &a) };
    let entry = |dir: &str| json!({"topic": "t", "partition": 0, "replicas": [1], "log_dirs": [dir]});
    let file = |entries: &[Value]| json!({"version": 1, "partitions": entries});
    let reassign = |options: &[&str], entries: &[Value]| {
        let arguments = [&["cluster", "reassign", "--file", "-"], options].concat();
        broker.run(&arguments, format!("\u{feff}{}", file(entries)).as_bytes())
    };
    let throttled = || {
        let settings = broker.stdout_of(&["config", "get", "topic", "t"], "");
        settings.contains("leader.replication.throttled.replicas\t0:1")
    };

    let other = |topic, partition| json!({"topic": topic, "partition": partition, "replicas": [1]});
    for (entries, code, why) in [
        (vec![entry(to), entry(to)], 2, "t:0 is listed twice"),
        (vec![entry(to), other("t", 1)], 1, "topic t has no partition 1"),
        (vec![entry(to), other("u", 0)], 1, "there is no topic u"),
        (vec![json!({"topic": "t", "partition": 0, "replicas": [1, 9]})], 1, "there is no broker 9"),
        (
            vec![json!({"topic": "t", "partition": 0, "replicas": [1], "log_dir": [to]})],
            2,
            "--ignore-unknown-keys",
        ),
        (vec![entry("/nowhere")], 1, "broker 1 has no online log directory"),
    ] {
        fails(&reassign(&["--yes", "--throttle", "1MB/s"], &entries), code, why);
    }
    fails(&reassign(&[], &[entry(to)]), 2, "add --yes");
    fails(&reassign(&["--verify"], &[entry(to)]), 1, "1 not as listed");
    let plan: Value = serde_json::from_str(&reassign(&["--json"], &[entry(to)]).out).unwrap();
    assert_eq!(plan["rollback"], file(&[entry(from)]));
    assert!(is_in(from) && !is_in(to) && !throttled());

    let moved =
        reassign(&["--execute", "--throttle", "1MB/s", "--rollback", &undo], &[entry(&format!("{to}/"))]);
    assert!(moved.out.ends_with(&format!("t:0 is on 1:{to}\n")), "{}", moved.out);
    assert!(is_in(to) && !throttled());
    let verified: Value = serde_json::from_str(&reassign(&["--verify", "--json"], &[entry(to)]).out).unwrap();
    assert_eq!(verified["partitions"][0]["state"], "complete");
    fails(&reassign(&["--yes", "--rollback", &undo], &[entry(from)]), 1, "nothing was changed");

    broker.stdout_of(&["cluster", "reassign", "--file", &undo, "--yes"], "");
    assert!(is_in(from));
    assert_eq!(broker.stdout_of(&["consume", "t", "-e"], ""), "kept\n");

    reassign(&["--yes", "--no-wait", "--throttle", "1MB/s"], &[entry(to)]);
    assert!(throttled());
    let cleared = broker.stdout_of(&["cluster", "reassign", "--clear-throttles"], "");
    assert_eq!(cleared, "Cleared the throttles of broker 1 and topic t.\n");
    assert!(!throttled());

    let exported = broker.stdout_of(&["cluster", "balance", "--export", "-"], "");
    assert_eq!(exported, "{\"version\":1,\"partitions\":[]}\n");
    let listed = broker.stdout_of(&["cluster", "reassign", "--list", "--json"], "");
    assert_eq!(listed, "{\"version\":1,\"reassignments\":[]}\n");
}
