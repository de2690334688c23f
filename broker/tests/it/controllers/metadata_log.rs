//! What happens to a voter's metadata log: snapshots, truncation and the upgrade of a static quorum.

use std::fs;
use std::path::PathBuf;

use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::wire::Wire;

use super::{CLUSTER_ID, COMBINED, Node, TIMEOUT, quorum, start_together};

/// Starts three combined nodes with a static quorum. Returns them with the leader first.
fn start_quorum(name: &str, more: &str) -> [Server; 3] {
    let nodes = [1, 2, 3].map(|id| Node::new(name, id));
    let voters = nodes.each_ref().map(|it| format!("{}@{}", it.id, it.controller)).join(",");
    let settings = format!("cluster_id={CLUSTER_ID}\ncontroller.quorum.voters={voters}\n{more}");
    let mut servers = nodes.each_ref().map(|node| node.configure(COMBINED, &settings));
    start_together(&mut servers);
    let leader = quorum(&servers[0])["leader"].as_u64().unwrap() as usize - 1;
    servers.swap(0, leader);
    servers
}

fn metadata_dir(server: &Server) -> PathBuf {
    server.data().join("__cluster_metadata-0")
}

/// The base offset of the metadata log's first segment.
fn log_start_offset(server: &Server) -> u64 {
    let names = fs::read_dir(metadata_dir(server)).unwrap().map(|it| it.unwrap().file_name());
    names.filter_map(|name| name.to_str()?.strip_suffix(".log")?.parse().ok()).min().unwrap()
}

fn topics(server: &Server) -> Vec<String> {
    let listed = server.stdout_of(&["topic", "list"], "");
    let names = listed.lines().filter_map(|line| line.split_whitespace().next());
    names.filter(|name| name.starts_with("t-")).map(str::to_owned).collect()
}

#[test]
#[ignore = "slow"]
fn a_voter_behind_the_log_start_fetches_a_snapshot_of_an_upgraded_quorum() {
    let small = "metadata.log.max.record.bytes.between.snapshots=1000\n\
                 internal.metadata.log.segment.bytes=1000\nmetadata.max.retention.bytes=1\n\
                 controller.quorum.fetch.max.bytes=700\ncontroller.quorum.fetch.snapshot.max.bytes=700";
    let [mut leader, other, mut behind] = start_quorum("snapshot", small);
    let upgrade = ["cluster", "features", "upgrade", "--feature", "kraft.version=1"];
    wait_until(TIMEOUT, "every voter has reported its directory", || leader.run(&upgrade, b"").code == 0);
    leader.stdout_of(&["topic", "create", "t-deleted", "--replication-factor", "3"], "");
    behind.kill();
    let end_offset = quorum(&leader)["high_watermark"].as_u64().unwrap();
    leader.stdout_of(&["topic", "delete", "t-deleted", "--yes"], "");
    let (mut wire, mut expected) = (Wire::connect(leader.listening()[0]), Vec::new());
    wait_until(TIMEOUT, "the leader has trimmed its log", || {
        expected.push(format!("t-{:04}", expected.len()));
        wire.create_topic(&expected[expected.len() - 1], 1);
        log_start_offset(&leader) > end_offset
    });
    behind.start_again();
    assert!(behind.log().contains("fetching a metadata snapshot"), "{}", behind.log());
    assert_eq!(topics(&behind), expected);

    // The remaining majority needs the restored voter.
    leader.kill();
    other.stdout_of(&["topic", "create", "t-last", "--replication-factor", "1"], "");
    expected.push("t-last".to_owned());
    wait_until(TIMEOUT, "the restored voter has the new topic", || topics(&behind) == expected);
    let stored = fs::read_to_string(metadata_dir(&behind).join("quorum-state")).unwrap();
    assert!(stored.contains(r#""data_version":1"#), "the snapshot has the upgrade: {stored}");
}

#[test]
#[ignore = "slow"]
fn records_that_only_a_deposed_leader_has_are_never_applied() {
    // The leader must not be busy committing a fencing or a no-op when the topic is created.
    let [mut leader, mut first, mut second] =
        start_quorum("truncation", "fast_failover=false\nmetadata.max.idle.interval.ms=0");
    first.kill();
    second.kill();
    let mut creating = leader.spawn_command(&["topic", "create", "t-lost", "--replication-factor", "1"]);
    let segment = metadata_dir(&leader).join("00000000000000000000.log");
    let has_record = || fs::read(&segment).unwrap().windows(6).any(|bytes| bytes == b"t-lost");
    wait_until(TIMEOUT, "the leader has appended the topic", has_record);
    creating.kill().unwrap();
    creating.wait().unwrap();
    leader.kill();

    let mut others = [first, second];
    others.iter_mut().for_each(|it| it.set_arguments(&["--set", "fast_failover=true"]));
    start_together(&mut others);
    let quorum_state = metadata_dir(&leader).join("quorum-state");
    let stored = fs::read(&quorum_state).unwrap();
    fs::write(&quorum_state, b"{").unwrap();
    assert!(leader.expect_refusal().contains("does not know whom it has voted for"));
    fs::write(&quorum_state, stored).unwrap();
    leader.start_again();
    assert!(!has_record(), "{}", leader.log());
    assert_eq!(topics(&leader), Vec::<String>::new());
}
