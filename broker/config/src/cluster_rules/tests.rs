use crate::deployment::StoredNodes;
use crate::{CommandLine, Config, Sources};

/// A combined node with authenticated clients and a plaintext controller listener.
const NODE: &str = "node.id=1
listeners=IN://:1,CONTROLLER://:2
inter.broker.listener.name=IN
listener.security.protocol.map=IN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256
listener.name.in.scram-sha-256.sasl.jaas.config=ScramLoginModule required username=node password=x;
config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
const KERBEROS: &str = "sasl.mechanism.inter.broker.protocol=GSSAPI";
const SCRAM: &str = "listener.security.protocol.map=IN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT \
    sasl.mechanism.controller.protocol=SCRAM-SHA-256 open_controller_listener=on";

/// Checks the verdict and the warnings. Without `stored`, the check is offline.
#[track_caller]
fn check(settings: &str, stored: Option<&StoredNodes>, verdict: &str, warnings: &[&str]) {
    let settings = settings.split_whitespace().map(str::to_owned).collect();
    let sources = Sources {
        file: Some(("node.properties", NODE.as_bytes())),
        environment: Vec::new(),
        command_line: &CommandLine { settings, is_offline: stored.is_none(), ..CommandLine::default() },
        cpus: 1,
        host_name: "here",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    };
    let (outcome, found) = match Config::load_with(&sources, &|_, _| stored.cloned()) {
        Ok(Config { start_obstacle: Some(error), .. }) | Err(error) => (error.to_string(), Vec::new()),
        Ok(config) if config.listeners.iter().any(|it| it.is_controller) => {
            ("OPEN".to_owned(), config.warnings)
        }
        Ok(config) => ("CLOSED".to_owned(), config.warnings),
    };
    assert!(outcome.contains(verdict), "{outcome} {found:?}");
    assert!(
        found.len() == warnings.len() && found.iter().zip(warnings).all(|(a, b)| a.contains(b)),
        "{found:?}"
    );
}

fn alone() -> StoredNodes {
    StoredNodes { has_registrations: true, ..StoredNodes::default() }
}

fn with_broker(has_running_broker: bool) -> StoredNodes {
    StoredNodes { other_brokers: [2].into(), has_running_broker, ..alone() }
}

#[test]
fn exposed_controller_listener_is_opened_only_for_nodes_that_used_it() {
    check("", Some(&StoredNodes::default()), "CLOSED", &[]);
    check("", Some(&alone()), "CLOSED", &[]);
    check("", None, "CLOSED", &[]);
    check("controller.quorum.bootstrap.servers=other:9", Some(&alone()), "CLOSED", &[]);
    for stored in [true, false].map(with_broker) {
        check("default.replication.factor=2", Some(&stored), "OPEN", &["opened for the nodes [2]"]);
        check("open_controller_listener=on", Some(&stored), "OPEN", &[]);
        check("open_controller_listener=off", Some(&stored), "CLOSED", &["[2], but this node runs alone"]);
        check("", Some(&StoredNodes { is_detached: true, ..stored }), "CLOSED", &["runs alone"]);
    }
}

#[test]
fn kerberos_between_nodes_is_an_error_if_others_depend_on_this_one() {
    let broker = "process.roles=broker controller.listener.names=CONTROLLER controller.quorum.voters=9@a:1";
    check(KERBEROS, Some(&alone()), "CLOSED", &[]);
    check(KERBEROS, None, "CLOSED", &["if this node is part of a cluster"]);
    check(KERBEROS, Some(&with_broker(false)), "CLOSED", &["GSSAPI"]);
    check(KERBEROS, Some(&with_broker(true)), "controller of the nodes [2]", &[]);
    check(&format!("{broker} {KERBEROS}"), None, "`GSSAPI` is not supported", &[]);
    let provided = "security.inter.broker.protocol=SASL_PLAINTEXT sasl.mechanism.controller.protocol=${env:A} \
                    listener.security.protocol.map=IN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
    check(&format!("{broker} {provided}"), None, "CLOSED", &[]);
}

#[test]
fn scram_between_controllers_is_named_unless_there_is_only_one() {
    let joining = format!("{SCRAM} controller.quorum.bootstrap.servers=other:2");
    check(SCRAM, Some(&with_broker(true)), "OPEN", &[]);
    check(&format!("{SCRAM} controller.quorum.voters=1@here:2"), None, "OPEN", &[]);
    check(&joining, None, "OPEN", &["if the quorum has other voters"]);
    check(&joining, Some(&StoredNodes::default()), "OPEN", &["if the quorum has other voters"]);
    let voter = StoredNodes { other_voters: [2].into(), ..alone() };
    check(SCRAM, Some(&voter), "OPEN", &["other voters, but controllers cannot use SCRAM"]);
    check(&format!("{joining},third:2"), None, "controllers cannot use SCRAM", &[]);
}

#[test]
fn node_of_a_cluster_that_is_no_super_user_is_warned_of() {
    let with = |users| {
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        format!(
            "authorizer.class.name={class} super.users={users} open_controller_listener=on controller.quorum.voters=1@a:2"
        )
    };
    let both = ["User:node on listener IN", "User:ANONYMOUS on listener CONTROLLER"];
    check(&with("User:admin"), Some(&alone()), "OPEN", &[]);
    check(&with("User:admin"), Some(&with_broker(true)), "OPEN", &both);
    check(&with("User:admin"), None, "OPEN", &both);
    check(&with("User:${env:A}"), None, "OPEN", &[]);
    check(&with("User:node;User:ANONYMOUS"), Some(&with_broker(true)), "OPEN", &[]);
}
