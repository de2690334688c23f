//! `millstream cluster status` names the software of brokers and of dedicated controllers.

use serde_json::{Value, json};
use test_broker::commands;
use test_support::polling::wait_until;

use super::{CLUSTER_ID, Node, TIMEOUT, start_together};

fn check(name: &str, security: &str, reveals_version: bool) {
    let nodes = [1, 2].map(|id| Node::new(name, id));
    let settings =
        format!("cluster_id={CLUSTER_ID}\ncontroller.quorum.voters=1@{}\n{security}", nodes[0].controller);
    let mut servers = [nodes[0].configure("controller", &settings), nodes[1].configure("broker", &settings)];
    start_together(&mut servers);
    let printed = commands::run(&["--version"], b"").out;
    let version = printed.trim().strip_prefix("millstream ").unwrap();
    let table = servers[1].stdout_of(&["cluster", "status", "--wait", "1m"], "");
    let rows = table.lines().filter(|row| row.starts_with("2\t"));
    assert_eq!(rows.filter(|row| row.ends_with(&format!("\tMillstream\t{version}"))).count(), 2, "{table}");

    // The command does not wait long for a controller.
    wait_until(TIMEOUT, "the controller is identified", || {
        let printed = servers[1].run(&["cluster", "status", "--json"], b"").out;
        let status: Value = serde_json::from_str(&printed).unwrap();
        let found = [&status["brokers"][0], &status["controllers"]["voters"][0]];
        json!(found.map(|it| [&it["software"], &it["software_version"]]))
            == json!([["Millstream", version], ["Millstream", reveals_version.then_some(version)]])
    });
    assert!(!servers[0].log().contains("authentication failed"), "{}", servers[0].log());
}

#[test]
fn each_node_is_listed_with_its_software() {
    check("software", "", true);
}

#[test]
fn a_controller_that_requires_a_login_reveals_no_version() {
    let security = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
         required username=\"node\" password=\"secret\" user_node=\"secret\";";
    check("software-sasl", security, false);
}
