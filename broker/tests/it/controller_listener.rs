//! The controller listener: which APIs it serves and to whom, and how a standby controller responds.

mod priority;
mod quorum;
pub(crate) mod requests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages as m;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

use requests::{Client, acl, create_topic, errors, forward, log_in};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Users log in with PLAIN on all listeners. Each password is the user's name.
const SECURITY: &str = r#"
'controller.listener.names' = 'CONTROLLER'
'inter.broker.listener.name' = 'CLIENTS'
'sasl.enabled.mechanisms' = 'PLAIN,SCRAM-SHA-256'
'sasl.mechanism.controller.protocol' = 'PLAIN'
'sasl.mechanism.inter.broker.protocol' = 'PLAIN'
'sasl.jaas.config' = '''org.apache.kafka.common.security.plain.PlainLoginModule required username="node"
  password="node" user_node="node" user_alter="alter"
  user_cluster_action="cluster_action" user_bob="bob";'''
'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
'super.users' = 'User:node'
'delegation.token.secret.key' = 'secret'
cores = 1
"#;

const ALTER: i8 = 7;
const CLUSTER_ACTION: i8 = 9;

struct SingleNode {
    server: Server,
    clients: SocketAddr,
    controller: SocketAddr,
}

impl SingleNode {
    fn start(name: &str, settings: &str) -> Self {
        let (clients, controller) = (free_address(), free_address());
        let listeners = format!(
            "listeners = 'CLIENTS://{clients},CONTROLLER://{controller}'
             'listener.security.protocol.map' = 'CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT'"
        );
        let server = Server::with_config(&TestDir::new(name), &[SECURITY, &listeners, settings].join("\n"));
        Self { server, clients, controller }
    }

    fn allow(&self, creations: Vec<m::create_acls_request::AclCreation>) {
        let response: m::CreateAclsResponse =
            log_in(self.controller, "node").call(3, &m::CreateAclsRequest { creations });
        assert_eq!(errors(&response, 3), []);
    }
}

fn advertised(wire: &mut Wire) -> Vec<i16> {
    let response: m::ApiVersionsResponse = wire.call(2, &m::ApiVersionsRequest::default());
    response.api_keys.iter().map(|api| api.api_key).collect()
}

#[test]
fn each_listener_serves_only_its_own_apis() {
    let node = SingleNode::start("controller-apis", "");
    // What Apache Kafka 4.4 advertises.
    let expected = [
        1, 17, 18, 19, 20, 29, 30, 31, 32, 33, 36, 37, 38, 39, 40, 41, 43, 44, 45, 46, 49, 50, 51, 52, 53,
        54, 55, 56, 57, 58, 59, 60, 62, 63, 64, 67, 70, 73, 80, 81, 82, 94,
    ];
    assert_eq!(advertised(&mut log_in(node.controller, "bob")), expected);
    let metadata = log_in(node.controller, "node")
        .try_call::<_, m::MetadataResponse>(12, &m::MetadataRequest::default());
    assert!(metadata.is_err(), "{metadata:?}");
    let of_broker = advertised(&mut log_in(node.clients, "bob"));
    assert!(of_broker.contains(&80) && of_broker.contains(&81), "the node can grow");
    for probe in requests::controller_probes().iter().filter(|probe| !probe.key.is_for_broker()) {
        assert!(!of_broker.contains(&probe.key.as_i16()));
        assert_eq!(
            (probe.send)(&mut log_in(node.clients, "node"), probe.key.versions().1),
            None,
            "{:?}",
            probe.key
        );
    }
}

#[test]
fn every_documented_controller_permission_is_enforced() {
    let node = SingleNode::start("controller-permissions", "");
    node.allow(vec![acl("alter", "*", ALTER, None), acl("cluster_action", "*", CLUSTER_ACTION, None)]);
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/permissions.md"))
            .unwrap();
    let rows =
        page.split_once("## Controllers").unwrap().1.lines().skip_while(|it| !it.starts_with("|--")).skip(1);
    let mut required = BTreeSet::new();
    for user in ["bob", "alter", "cluster_action"] {
        let mut wire = log_in(node.controller, user);
        for probe in requests::controller_probes() {
            let errors = (probe.send)(&mut wire, probe.key.versions().1).expect("a response");
            if !errors.contains(&ErrorCode::CLUSTER_AUTHORIZATION_FAILED) {
                required.insert(format!("| {} | {} | CLUSTER |", probe.key.name(), user.to_uppercase()));
            }
        }
    }
    assert_eq!(required, rows.map(str::to_owned).collect());
}

#[test]
fn a_forwarded_request_is_authorized_and_metered_as_its_client() {
    const CREATE: i8 = 5;
    let node = SingleNode::start("controller-envelope", "");
    node.allow(vec![
        acl("cluster_action", "*", CLUSTER_ACTION, None),
        acl("bob", "192.0.2.7", CREATE, Some("*")),
    ]);
    let mut broker = log_in(node.controller, "cluster_action");
    let bob = Client { user: "bob", address: &[192, 0, 2, 7], by_token: false };
    let mut create = |client: Client<'_>, name: &str, partitions| {
        let request = create_topic(name, partitions);
        let response: m::CreateTopicsResponse = forward(&mut broker, client, 7, &request).unwrap();
        ErrorCode(response.topics[0].error_code)
    };
    assert_eq!(create(bob, "a", 1), ErrorCode::NONE);
    assert_eq!(
        create(Client { address: &[192, 0, 2, 8], ..bob }, "b", 1),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    assert_eq!(create(Client { user: "eve", ..bob }, "b", 1), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let denial = "User:eve is Denied operation = CREATE from host = 192.0.2.7 on resource = \
                  Topic:LITERAL:b for request = CreateTopics";
    wait_until(TIMEOUT, "the denial is logged", || node.server.log().contains(denial));

    let quota: m::AlterClientQuotasResponse =
        log_in(node.controller, "node").call(1, &requests::mutation_quota("bob"));
    assert_eq!(errors(&quota, 1), []);
    assert_eq!(create(bob, "c", 3), ErrorCode::NONE, "the request that exceeds the quota still passes");
    assert_eq!(create(bob, "d", 1), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert_eq!(create(Client { user: "node", ..bob }, "d", 1), ErrorCode::NONE);

    let mut token = |client| {
        let request = m::CreateDelegationTokenRequest::default();
        let response: m::CreateDelegationTokenResponse = forward(&mut broker, client, 3, &request).unwrap();
        (ErrorCode(response.error_code), response.principal_name)
    };
    assert_eq!(token(bob), (ErrorCode::NONE, "bob".to_owned()));
    assert_eq!(token(Client { by_token: true, ..bob }).0, ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
}

#[test]
fn malformed_envelopes_get_the_errors_of_kafka() {
    let node = SingleNode::start("controller-malformed", "");
    let client = Client { user: "node", address: &[127, 0, 0, 1], by_token: false };
    let good = requests::envelope(client, 7, &create_topic("t", 1));
    let with_data = |data: &[u8]| m::EnvelopeRequest { request_data: data.to_vec().into(), ..good.clone() };
    let cases = [
        (good.clone(), ErrorCode::NONE),
        (
            m::EnvelopeRequest { request_principal: None, ..good.clone() },
            ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE,
        ),
        (
            m::EnvelopeRequest { client_host_address: vec![127, 0, 0].into(), ..good.clone() },
            ErrorCode::INVALID_REQUEST,
        ),
        (requests::envelope(client, 12, &m::MetadataRequest::default()), ErrorCode::INVALID_REQUEST),
        (requests::envelope(client, 0, &good), ErrorCode::INVALID_REQUEST),
        (with_data(b"\0\x13\0\x63\0\0\0\x07\0\x01c\0"), ErrorCode::UNSUPPORTED_VERSION),
        (with_data(&good.request_data[..good.request_data.len() - 5]), ErrorCode::UNSUPPORTED_VERSION),
        (with_data(b""), ErrorCode::UNSUPPORTED_VERSION),
    ];
    let mut wire = log_in(node.controller, "node");
    for (request, expected) in cases {
        let response: m::EnvelopeResponse = wire.call(0, &request);
        assert_eq!(ErrorCode(response.error_code), expected, "{request:?}");
    }
}

#[test]
fn client_connection_limits_do_not_apply() {
    let settings = "'max.connections' = 1\n'max.connections.per.ip' = 1\nhttp_listen = '127.0.0.1:0'";
    let node = SingleNode::start("controller-limits", settings);
    let mut wires = vec![log_in(node.controller, "node"), log_in(node.clients, "bob")];
    wires.extend((0..3).map(|_| log_in(node.controller, "node")));
    assert!(wires.iter_mut().all(|wire| advertised(wire).contains(&ApiKey::Fetch.as_i16())));
    assert_eq!(node.server.connections(), [1]);
}
