//! Quorums of three controllers with secured listeners.

use std::fs;
use std::net::SocketAddr;

use protocol::error_code::ErrorCode;
use protocol::messages as m;
use test_broker::commands::{binary, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

use super::requests::{self, Client, acl, create_topic, errors, forward, log_in, probe};
use super::{ALTER, SECURITY, TIMEOUT};

const SHORT_TIMEOUTS: &str = "
'controller.quorum.election.timeout.ms' = 300
'controller.quorum.election.backoff.max.ms' = 100
'broker.heartbeat.interval.ms' = 100
";

/// A formatted node that has not been started.
struct Node {
    server: Server,
    clients: SocketAddr,
    controller: SocketAddr,
}

/// Prepares three voters with the ids 1 to 3. `protocol` is that of the controller listener.
fn voters(name: &str, roles: &str, protocol: &str, settings: &str) -> [Node; 3] {
    let controllers = [(); 3].map(|()| free_address());
    let voters = [0, 1, 2].map(|at| format!("{}@{}", at + 1, controllers[at])).join(",");
    [0, 1, 2].map(|at| {
        let (directory, id) = (TestDir::new(&format!("{name}-{at}")), (at + 1).to_string());
        let (data, file) = (directory.data().display().to_string(), directory.join("node.toml"));
        let (clients, controller) = (free_address(), controllers[at]);
        let for_clients =
            if roles.contains("broker") { format!("CLIENTS://{clients},") } else { String::new() };
        let own = format!(
            "'process.roles' = '{roles}'
             'node.id' = {id}
             'log.dirs' = '{data}'
             'controller.quorum.voters' = '{voters}'
             listeners = '{for_clients}CONTROLLER://{controller}'
             'listener.security.protocol.map' = 'CLIENTS:SASL_PLAINTEXT,CONTROLLER:{protocol}'"
        );
        fs::write(&file, [&own, SHORT_TIMEOUTS, settings].join("\n")).unwrap();
        let formatted =
            run(&["format", &data, "--node-id", &id, "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qg"], b"");
        assert_eq!(formatted.code, 0, "{formatted:?}");
        let server = Server::new(&directory, [binary(), "start", "--config", file.to_str().unwrap()]);
        Node { server, clients, controller }
    })
}

fn start_listening(node: &mut Node) {
    node.server.spawn();
    wait_until(TIMEOUT, "the controller listens", || {
        node.server.assert_alive();
        Wire::try_connect(node.controller).is_ok()
    });
}

/// Returns the index of the active controller, once `node` knows it and `count` controllers have registered.
fn active(node: &Node, count: usize) -> usize {
    let (mut wire, mut active) = (log_in(node.controller, "node"), -1);
    wait_until(TIMEOUT, "a controller is active", || {
        let response: m::DescribeClusterResponse = wire.call(2, &requests::describe_controllers());
        active = response.controller_id;
        active > 0 && response.brokers.len() == count
    });
    active as usize - 1
}

#[test]
fn only_super_users_are_served_until_the_acls_are_loaded() {
    let settings = format!("{SECURITY}'allow.everyone.if.no.acl.found' = true");
    let mut nodes = voters("controller-early", "controller", "SASL_PLAINTEXT", &settings);
    start_listening(&mut nodes[0]);
    let address = nodes[0].controller;
    let describe = |user| {
        log_in(address, user).try_call::<_, m::DescribeQuorumResponse>(2, &requests::describe_quorum())
    };
    let scram = || {
        let request = m::SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".to_owned() };
        Wire::connect(address).try_call::<_, m::SaslHandshakeResponse>(1, &request)
    };
    assert_eq!(errors(&describe("node").unwrap(), 2), [ErrorCode::NOT_LEADER_OR_FOLLOWER]);
    assert!(describe("bob").is_err() && scram().is_err());
    let log = nodes[0].server.log();
    assert!(log.contains("User:bob cannot be authorized until this controller has caught up"), "{log}");
    assert!(log_in(address, "bob").try_call::<_, m::VoteResponse>(2, &m::VoteRequest::default()).is_err());
    let log = nodes[0].server.log();
    assert!(log.lines().any(|it| it.contains("WARN") && it.contains("add User:bob to `super")), "{log}");

    start_listening(&mut nodes[1]);
    let leader = active(&nodes[0], 2);
    assert!(!errors(&describe("bob").unwrap(), 2).contains(&ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    assert_eq!(scram().unwrap().error_code, 0);

    check_standby(&mut log_in(nodes[1 - leader].controller, "node"), 2 - leader);
    check_older_versions(&mut log_in(nodes[leader].controller, "node"));
}

/// The responses of a controller that is not active, as recorded from Apache Kafka.
fn check_standby(wire: &mut Wire, id: usize) {
    let acls = m::CreateAclsRequest { creations: vec![acl("bob", "*", ALTER, None)] };
    let delete = m::DeleteTopicsRequest {
        topics: vec![m::delete_topics_request::DeleteTopicState {
            name: Some("t".to_owned()),
            ..Default::default()
        }],
        ..Default::default()
    };
    for probe in [
        probe::<_, m::CreateTopicsResponse>(create_topic("t", 1)),
        probe::<_, m::DeleteTopicsResponse>(delete),
        probe::<_, m::CreateAclsResponse>(acls),
        probe::<_, m::IncrementalAlterConfigsResponse>(requests::set_config(2, "t", "retention.ms", "1")),
        probe::<_, m::AlterClientQuotasResponse>(requests::mutation_quota("bob")),
        probe::<_, m::ElectLeadersResponse>(m::ElectLeadersRequest::default()),
        probe::<_, m::UpdateFeaturesResponse>(m::UpdateFeaturesRequest::default()),
        probe::<_, m::UnregisterBrokerResponse>(m::UnregisterBrokerRequest::default()),
        probe::<_, m::BrokerRegistrationResponse>(m::BrokerRegistrationRequest::default()),
        probe::<_, m::BrokerHeartbeatResponse>(m::BrokerHeartbeatRequest::default()),
        probe::<_, m::ControllerRegistrationResponse>(m::ControllerRegistrationRequest::default()),
        probe::<_, m::AlterPartitionResponse>(m::AlterPartitionRequest::default()),
        probe::<_, m::AllocateProducerIdsResponse>(m::AllocateProducerIdsRequest::default()),
        probe::<_, m::AssignReplicasToDirsResponse>(m::AssignReplicasToDirsRequest::default()),
        probe::<_, m::ReportLogsResponse>(m::ReportLogsRequest::default()),
        probe::<_, m::ReportLoadResponse>(m::ReportLoadRequest::default()),
        probe::<_, m::PollHandoversResponse>(m::PollHandoversRequest::default()),
        probe::<_, m::PeerHealthResponse>(m::PeerHealthRequest::default()),
    ] {
        assert_eq!(
            (probe.send)(wire, probe.key.versions().1).unwrap(),
            [ErrorCode::NOT_CONTROLLER],
            "{:?}",
            probe.key
        );
    }
    let client = Client { user: "node", address: &[127, 0, 0, 1], by_token: false };
    let forwarded = forward::<m::DescribeQuorumResponse>(wire, client, 2, &requests::describe_quorum());
    assert_eq!(forwarded, Err(ErrorCode::NOT_CONTROLLER));
    let logger = requests::set_config(8, &id.to_string(), "millstream::net", "DEBUG");
    assert_eq!(errors(&wire.call::<_, m::IncrementalAlterConfigsResponse>(1, &logger), 1), []);
}

/// Responses that name the leader or directory ids must encode in the versions that lack those fields.
fn check_older_versions(wire: &mut Wire) {
    let fenced = [ErrorCode::FENCED_LEADER_EPOCH];
    for (probe, versions, expected) in [
        (probe::<_, m::VoteResponse>(requests::invalid_vote()), 0..=2, &[ErrorCode::INVALID_REQUEST][..]),
        (probe::<_, m::FetchResponse>(requests::metadata_fetch()), 13..=18, &fenced),
        (probe::<_, m::FetchResponse>(requests::metadata_fetch()), 12..=12, &[ErrorCode::INVALID_REQUEST]),
        (probe::<_, m::DescribeQuorumResponse>(requests::describe_quorum()), 0..=2, &[]),
        (probe::<_, m::DescribeClusterResponse>(requests::describe_controllers()), 1..=2, &[]),
        (
            probe::<_, m::DescribeClusterResponse>(m::DescribeClusterRequest::default()),
            0..=0,
            &[ErrorCode::INVALID_REQUEST],
        ),
    ] {
        for version in versions {
            assert_eq!((probe.send)(wire, version).as_deref(), Some(expected), "{:?} {version}", probe.key);
        }
    }
}

#[test]
#[ignore = "slow"]
fn acls_hold_in_a_cluster_whose_controllers_use_tls_and_sasl() {
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls");
    let settings = format!(
        "{SECURITY}'ssl.keystore.location' = '{keys}/server.pem'\n'ssl.truststore.location' = '{keys}/ca.pem'"
    );
    let mut nodes = voters("controller-tls", "broker,controller", "SASL_SSL", &settings);
    nodes.iter_mut().for_each(|node| node.server.spawn());
    nodes.iter_mut().for_each(|node| node.server.until_banner());
    const CREATE: i8 = 5;
    let request = m::CreateAclsRequest { creations: vec![acl("bob", "127.0.0.1", CREATE, Some("allowed"))] };
    assert_eq!(
        errors(&log_in(nodes[0].clients, "node").call::<_, m::CreateAclsResponse>(3, &request), 3),
        []
    );

    // After this, no node knows that the ACL is committed until they have elected a leader.
    nodes.iter_mut().for_each(|node| node.server.kill());
    nodes.iter_mut().for_each(|node| node.server.spawn());
    nodes.iter_mut().for_each(|node| node.server.until_banner());
    for node in &nodes {
        let error = log_in(node.clients, "bob").try_create_topic("other", 1);
        assert_eq!(ErrorCode(error), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    log_in(nodes[1].clients, "bob").create_topic("allowed", 1);
}

#[test]
fn a_quorum_that_could_not_elect_a_leader_is_refused() {
    let scram = SECURITY.replace("controller.protocol' = 'PLAIN'", "controller.protocol' = 'SCRAM-SHA-256'");
    for (protocol, settings, expected) in [
        ("SASL_PLAINTEXT", scram, "controllers cannot use SCRAM-SHA-256 with each other"),
        (
            "SASL_PLAINTEXT",
            SECURITY.replace("'super.users' = 'User:node'", ""),
            "add their principals to `super.users`",
        ),
        ("PLAINTEXT", SECURITY.to_owned(), "or add User:ANONYMOUS"),
    ] {
        let [mut node, ..] = voters("controller-refused", "controller", protocol, &settings);
        let log = node.server.expect_refusal();
        assert!(log.contains(expected), "{log}");
    }
}
