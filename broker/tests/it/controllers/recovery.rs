//! `millstream recover-quorum`, as docs/operate/controllers.md describes it.

use std::path::PathBuf;
use std::process::Command;

use super::*;

impl Node {
    fn recover_quorum(&self, flags: &[&str]) -> Outcome {
        commands::run(&[&["recover-quorum", "--config", &self.file()], flags].concat(), b"")
    }

    fn metadata_log(&self) -> PathBuf {
        self.directory.data().join("__cluster_metadata-0")
    }
}

fn until_voters(server: &Server, count: usize) {
    wait_until(TIMEOUT, "the voters have joined", || {
        let described = quorum(server);
        described["replicas"].as_array().unwrap().iter().filter(|it| it["role"] != "observer").count()
            == count
    });
}

#[test]
fn a_corrupt_metadata_log_is_named_with_the_next_step() {
    let nodes = [Node::new("corrupt-metadata", 1)];
    let mut server = nodes[0].configure(COMBINED, &bootstrap_servers(&nodes));
    assert_eq!(nodes[0].format(&["--cluster-id", CLUSTER_ID, "--standalone"]).code, 0);
    server.start_again();
    server.stdout_of(&["topic", "create", "orders"], "");
    server.stdout_of(&["topic", "create", "later"], "");
    assert!(server.stop().success());
    assert!(!nodes[0].recover_quorum(&["--dry-run"]).err.contains("corrupt at"));
    let segment = nodes[0].metadata_log().join("00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    let position = bytes.windows(6).position(|it| it == b"orders").unwrap();
    bytes[position] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let outcome = nodes[0].recover_quorum(&["--dry-run"]);
    assert!(outcome.code == 0 && outcome.err.contains("is corrupt at byte"), "{outcome:?}");
    server.spawn();
    assert!(!server.until_exit().success());
    assert!(server.log().contains("If other controllers have a leader"), "{}", server.log());
}

#[test]
#[ignore = "slow"]
fn quorum_is_rebuilt_from_one_survivor_and_from_a_backup() {
    let nodes = [1, 2, 3].map(|id| Node::new("rebuilt", id));
    let settings = format!(
        "cluster_id={CLUSTER_ID}\ncontroller.quorum.auto.join.enable=true\nmin.insync.replicas=2\n\
         broker.session.timeout.ms=1500\n{}",
        bootstrap_servers(&nodes)
    );
    let mut servers = nodes.each_ref().map(|node| node.configure(COMBINED, &settings));
    fails(&nodes[0].recover_quorum(&["--yes"]), 1, "copy it from another node");
    assert_eq!(nodes[0].format(&["--standalone"]).code, 0);
    start_together(&mut servers);
    until_voters(&servers[0], 3);
    servers[1].stdout_of(&["topic", "create", "orders", "--replica-assignment", "2:1:3,2:3:1,2:1:3"], "");
    produce_round(&servers[1], "a");
    fails(&nodes[1].recover_quorum(&["--yes"]), 1, "stop the node first");

    servers.iter_mut().for_each(Server::kill);
    fs::remove_dir_all(nodes[0].directory.data()).unwrap();
    fs::remove_dir_all(nodes[2].directory.data()).unwrap();
    let backup = nodes[0].directory.join("backup");
    assert!(
        Command::new("cp").arg("-a").arg(nodes[1].metadata_log()).arg(&backup).status().unwrap().success()
    );
    let state = || fs::read(nodes[1].metadata_log().join("quorum-state")).unwrap();
    let before = state();
    assert!(nodes[1].recover_quorum(&["--dry-run"]).out.contains("topics: 1"));
    fails(&nodes[1].recover_quorum(&[]), 2, "add --yes");
    fails(&nodes[1].recover_quorum(&["--yes", "--set", "node.id=3"]), 2, "belongs to node 2");
    assert_eq!(state(), before);

    assert_eq!(nodes[1].recover_quorum(&["--yes"]).code, 0);
    servers[1].start_again();
    until_voters(&servers[1], 1);
    servers[0].start_again();
    servers[2].start_again();
    until_voters(&servers[1], 3);
    let elect = ["cluster", "elect-leaders", "--all", "--election-type", "unclean", "--yes"];
    servers[1].stdout_of(&elect, "");
    assert_eq!(consumed(&servers[0], "orders"), ["a0", "a1", "a2"]);

    // These records have leader epochs and producer ids that the backup knows nothing of.
    servers[0].stdout_of(&["cluster", "restart-check", "2", "--wait", "20s"], "");
    servers[1].kill();
    servers[1].start_again();
    servers[0].stdout_of(&["cluster", "restart-check", "3", "--wait", "20s"], "");
    produce_round(&servers[1], "b");

    // The backup is another node's, and older than the partitions.
    servers.iter_mut().for_each(Server::kill);
    nodes.iter().for_each(|node| fs::remove_dir_all(node.metadata_log()).unwrap());
    fails(&nodes[0].recover_quorum(&["--yes"]), 1, "copy it from another node");
    fs::rename(backup, nodes[0].metadata_log()).unwrap();
    assert_eq!(nodes[0].recover_quorum(&["--yes"]).code, 0);
    servers.iter_mut().for_each(Server::start_again);
    until_voters(&servers[0], 3);
    servers[0].stdout_of(&elect, "");
    produce_round(&servers[0], "c");
    assert_eq!(consumed(&servers[2], "orders"), ["a0", "a1", "a2", "b0", "b1", "b2", "c0", "c1", "c2"]);
}

#[test]
#[ignore = "slow"]
fn unclean_election_chooses_the_most_complete_replica() {
    let nodes = [1, 2, 3, 4].map(|id| Node::new("unclean", id));
    let settings = format!("cluster_id={CLUSTER_ID}\ncontroller.quorum.voters=1@{}", nodes[0].controller);
    let mut servers = nodes
        .each_ref()
        .map(|node| node.configure(if node.id == 1 { COMBINED } else { "broker" }, &settings));
    start_together(&mut servers);
    let [observer, stale, complete, lost] = &mut servers;
    let until_partition = |row: &str| {
        wait_until(TIMEOUT, row, || {
            let described = observer.run(&["topic", "describe", "orders"], b"").out;
            described.lines().any(|line| line.starts_with("0\t") && line.contains(row))
        });
    };
    observer.stdout_of(&["topic", "create", "orders", "--replica-assignment", "2:3:4"], "");
    observer.stdout_of(&["produce", "orders"], "a\n");
    stale.kill();
    until_partition("\t2,3,4\t3,4\t");
    observer.stdout_of(&["produce", "orders"], "b\n");
    complete.kill();
    until_partition("\t2,3,4\t4\t");
    lost.kill();
    until_partition("\t2,3,4\tnone\t");
    stale.start_again();
    complete.start_again();
    wait_until(TIMEOUT, "both brokers are unfenced", || {
        observer.run(&["cluster", "status"], b"").out.matches("\tup\t").count() == 3
    });

    observer.stdout_of(&["cluster", "elect-leaders", "orders", "--election-type", "unclean", "--yes"], "");
    assert_eq!(consumed(observer, "orders"), ["a", "b"]);
    until_partition("\t2,3,4\t");
}
