//! Nodes that start on a file or an id that was written for Apache Kafka.

use super::*;

const SASL_CLIENTS: &str = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
    sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
    sasl.jaas.config=PlainLoginModule required username=node password=x user_node=x;";
/// The same 16 bytes as `CLUSTER_ID`.
const OTHER_SPELLING: &str = "MkU3OEVBNTcwNTJENDM2Qk";

#[test]
fn sole_controller_keeps_its_listener_open_for_its_brokers_until_it_has_run_alone() {
    let nodes = [1, 2].map(|id| Node::new("sole-controller", id));
    let settings = format!("{SASL_CLIENTS}\ncluster_id={CLUSTER_ID}\n{}", bootstrap_servers(&nodes[..1]));
    let check =
        |flags: &[&str]| commands::run(&[&["config", "check", &nodes[0].file()], flags].concat(), b"");
    let mut first = nodes[0].configure(COMBINED, &settings);
    first.set_arguments(&["--set", "open_controller_listener=on"]);
    first.start_again();
    assert!(check(&[]).out.contains("listener CONTROLLER is not opened"));
    let mut broker = nodes[1].configure("broker", &settings).started();
    fails(
        &check(&["--set", "sasl.mechanism.inter.broker.protocol=GSSAPI"]),
        1,
        "controller of the nodes [2]",
    );
    broker.stop();

    let mut opens_after_restart = |arguments: &[&str]| {
        first.stop();
        first.set_arguments(arguments);
        first.start_again();
        first.listening().contains(&nodes[0].controller)
    };
    assert!(opens_after_restart(&[]));
    broker.start_again();
    broker.stop();
    assert!(opens_after_restart(&[]));
    assert!(!opens_after_restart(&["--set", "open_controller_listener=off"]));
    assert!(!opens_after_restart(&[]));
    let checked = check(&[]);
    assert!(checked.code == 0 && checked.out.contains("[2], but this node runs alone"), "{checked:?}");
}

#[test]
fn voters_that_only_the_metadata_names_are_checked() {
    let node = Node::new("stored-voters", 1);
    node.configure(COMBINED, "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let check = || commands::run(&["config", "check", &node.file()], b"").out;
    assert!(!check().contains("super"));
    let voters = format!("1@{}:{CLUSTER_ID},2@{}:IafTKGUCTOyelOMqok-1Pg", node.controller, free_address());
    assert_eq!(node.format(&["--cluster-id", CLUSTER_ID, "--initial-controllers", &voters]).code, 0);
    assert!(check().contains("has other voters, but controllers must be super users"));
}

#[test]
fn cluster_id_is_stored_as_typed_and_matches_in_any_spelling() {
    let nodes = [1, 2].map(|id| Node::new("spelling", id));
    let settings = format!("cluster_id={OTHER_SPELLING}\n{}", bootstrap_servers(&nodes[..1]));
    let mut servers = [nodes[0].configure(COMBINED, &settings), nodes[1].configure("broker", &settings)];
    for ((node, server), id) in nodes.iter().zip(&mut servers).zip([CLUSTER_ID, OTHER_SPELLING]) {
        assert_eq!(node.format(&["--cluster-id", id]).code, 0);
        assert_eq!(node.format(&["--ignore-formatted"]).code, 0);
        fails(&node.format(&["--cluster-id", "MkU3OEVBNTcwNTJENDM2Qw"]), 2, "but `cluster_id` is");
        server.start_again();
        assert!(fs::read_to_string(node.directory.data().join("meta.properties")).unwrap().contains(id));
    }
}

#[test]
fn kerberos_between_nodes_stops_only_a_start_in_a_cluster() {
    let node = Node::new("kerberos", 1);
    let settings = format!(
        "{}\nopen_controller_listener=on\ncluster_id=no-uuid\ncontroller.quorum.bootstrap.servers={}",
        SASL_CLIENTS.replace("protocol=PLAIN", "protocol=GSSAPI"),
        node.controller
    );
    let mut single = node.configure(COMBINED, &settings);
    let formatted = node.format(&["--standalone"]);
    assert!(formatted.code == 0 && formatted.out.contains("cluster no-uuid"), "{formatted:?}");
    single.start_again();
    assert!(!single.listening().contains(&node.controller));
    single.stop();

    node.configure(COMBINED, &format!("{settings},{}", free_address()));
    let run = |command| commands::run(&[command, "--config", &node.file()], b"");
    for outcome in [run("recover"), node.format(&["--ignore-formatted", "--no-initial-controllers"])] {
        assert_eq!(outcome.code, 0, "{outcome:?}");
    }
    let started = run("start");
    assert!(started.code == 1 && started.err.contains("`GSSAPI` is not supported"), "{started:?}");
}
