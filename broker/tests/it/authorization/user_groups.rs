//! ACLs for the groups that a bearer token lists, on each path that authorizes.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use protocol::error_code::ErrorCode;
use protocol::messages as m;
use serde_json::{Value, json};
use test_broker::commands::{binary, fails, run};
use test_broker::http::Http;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{self, Wire};

use super::{OPERATIONS, code};

const TIMEOUT: Duration = Duration::from_secs(60);
const DENIED: i16 = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
const CLAIM: &str = "oauth_groups_claim = 'groups'\n";
const LISTENER_CLAIM: &str = "'listener.name.sasl_plaintext.oauth_groups_claim' = 'groups'\n";
const EVERY_NODE: &str = "
cores = 1
'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
'super.users' = 'User:ANONYMOUS'
'delegation.token.secret.key' = 'secret'
";

/// Commands use a plaintext listener as a super user. `ops` may use all topics, and `guests` none that starts
/// with `pay`.
struct Setup {
    broker: Server,
    address: SocketAddr,
    key: Ed25519KeyPair,
}

impl Setup {
    fn single_node(name: &str, settings: &str) -> Self {
        Self::start(name, &format!("{settings}\nhttp_listen = '127.0.0.1:0'"), Server::with_config)
    }

    fn start(name: &str, settings: &str, launch: fn(&TestDir, &str) -> Server) -> Self {
        let (key, directory) = (Ed25519KeyPair::generate().unwrap(), TestDir::new(name));
        let public = json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.public_key())});
        let (keys, plaintext, address) = (directory.join("jwks.json"), free_address(), free_address());
        fs::write(&keys, json!({"keys": [public]}).to_string()).unwrap();
        let settings = format!(
            "{EVERY_NODE}{settings}
             listeners = 'PLAINTEXT://{plaintext},SASL_PLAINTEXT://{address}'
             'offsets.topic.num.partitions' = 1
             'sasl.enabled.mechanisms' = 'OAUTHBEARER,SCRAM-SHA-256'
             'sasl.oauthbearer.jwks.endpoint.url' = 'file:{}'
             'sasl.oauthbearer.expected.issuer' = 'issuer'
             'sasl.oauthbearer.expected.audience' = 'kafka'",
            keys.display()
        );
        let setup = Self { broker: launch(&directory, &settings), address, key };
        setup.run("topic create payments");
        setup.run("acl add --allow-principal Group:ops --topic * --group *");
        setup.run("acl add --deny-principal Group:guests --topic pay --resource-pattern-type prefixed --allow-unmatched-groups");
        setup
    }

    fn run(&self, command: &str) {
        self.broker.stdout_of(&command.split(' ').collect::<Vec<_>>(), "");
    }

    fn token(&self, groups: &[&str]) -> String {
        let claims = json!({
            "iss": "issuer", "aud": "kafka", "sub": "alice", "iat": 1, "exp": 1_u64 << 33, "groups": groups,
        });
        let signed =
            [json!({"alg": "EdDSA"}), claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes())))
    }

    fn authenticate(&self, wire: &mut Wire, groups: &[&str]) -> bool {
        let _: m::SaslHandshakeResponse =
            wire.call(1, &m::SaslHandshakeRequest { mechanism: "OAUTHBEARER".to_owned() });
        let auth_bytes = format!("n,,\x01auth=Bearer {}\x01\x01", self.token(groups)).into();
        let response: m::SaslAuthenticateResponse = wire.call(2, &m::SaslAuthenticateRequest { auth_bytes });
        response.session_lifetime_ms > 0
    }

    fn connect(&self, groups: &[&str]) -> Wire {
        let mut wire = Wire::connect(self.address);
        assert!(self.authenticate(&mut wire, groups), "{}", self.broker.log());
        wire
    }
}

fn fetch(wire: &mut Wire) -> i16 {
    wire.fetch("payments", 0, 0, 1000).error_code
}

#[test]
fn groups_mean_nothing_without_the_setting() {
    let setup = Setup::single_node("user-groups-unset", "");
    assert_eq!(fetch(&mut setup.connect(&["ops"])), DENIED);
    setup.run("acl add --allow-principal User:alice --topic payments");
    assert_eq!(fetch(&mut setup.connect(&["guests"; 300])), 0);
}

#[test]
fn the_commands_and_the_session_show_whether_groups_are_read() {
    let disabled = format!("{CLAIM}'listener.name.sasl_plaintext.oauth_groups_claim' = ''");
    for (name, settings, groups) in [
        ("user-groups-shown-unset", "", Value::Null),
        ("user-groups-shown-disabled", disabled.as_str(), Value::Null),
        ("user-groups-shown-listener", LISTENER_CLAIM, json!(["a,b", "ops"])),
    ] {
        let mut setup = Setup::single_node(name, settings);
        for command in [
            "acl add --deny-principal Group:guests --topic a",
            "acl test --principal User:alice --member-of ops --operation read --topic a",
        ] {
            let run = |line: &str| setup.broker.run(&line.split(' ').collect::<Vec<_>>(), b"");
            let outcome = run(command);
            assert_eq!(outcome.code, i32::from(groups.is_null()), "{outcome:?}");
            assert_eq!(outcome.err.contains("match nobody"), groups.is_null(), "{name}: {outcome:?}");
            assert_eq!(run(&format!("{command} --allow-unmatched-groups")).code, 0);
        }
        let authorization = format!("Bearer {}", setup.token(&["ops", "a,b"]));
        let http = Http::at(&mut setup.broker, "console").with("Authorization", &authorization);
        assert_eq!(http.json("/v1/session")["groups"], groups, "{name}");
    }
}

#[test]
fn a_json_path_finds_the_groups() {
    let setup = Setup::single_node("user-groups-path", "oauth_groups_claim = '$.groups'");
    setup.run("acl add --allow-principal User:* --topic payments");
    assert_eq!(["other", "guests"].map(|group| fetch(&mut setup.connect(&[group]))), [0, DENIED]);
}

#[test]
fn a_part_of_a_name_denies_but_grants_nothing() {
    let setup = Setup::single_node("user-groups-parts", CLAIM);
    setup.run("acl add --allow-principal Group:cn=ops,dc=example --topic payments");
    for (groups, expected) in [
        (["ops", "other, guests"], DENIED),
        (["other", "other,ops"], DENIED),
        (["ops", "[other, guests]"], DENIED),
        (["ops", r#"["guests"]"#], DENIED),
        (["other", "[ops]"], DENIED),
        (["cn=ops,dc=example", "cn=guests,dc=example"], 0),
    ] {
        assert_eq!(fetch(&mut setup.connect(&groups)), expected, "{groups:?}");
        let test = "acl test --principal User:alice --operation read --topic payments".split(' ');
        let arguments: Vec<_> = test.chain(groups.into_iter().flat_map(|it| ["--member-of", it])).collect();
        assert_eq!(setup.broker.run(&arguments, b"").code, i32::from(expected == DENIED), "{groups:?}");
    }
}

#[test]
fn a_fetch_has_the_groups_of_the_latest_token() {
    let setup = Setup::single_node("user-groups-fetch", CLAIM);
    let (mut plain, mut in_session) = (setup.connect(&["ops"]), setup.connect(&["ops"]));
    assert_eq!(fetch(&mut plain), 0);
    let opening = m::FetchRequest { session_epoch: 0, ..wire::fetch_request("payments", 0, 0, 1000) };
    let m::FetchResponse { session_id, .. } = in_session.call(12, &opening);
    for wire in [&mut plain, &mut in_session] {
        assert!(setup.authenticate(wire, &["ops", "guests"]));
    }
    assert_eq!(fetch(&mut plain), DENIED);
    let next = m::FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..opening };
    let response: m::FetchResponse = in_session.call(12, &next);
    assert_eq!(response.responses[0].partitions[0].error_code, DENIED);

    assert!(!setup.authenticate(&mut Wire::connect(setup.address), &["ops"; 300]));
    wait_until(TIMEOUT, "the cause is logged", || setup.broker.log().contains("more than 256 groups"));
}

#[test]
fn reported_permissions_include_those_of_groups() {
    let setup = Setup::single_node("user-groups-operations", CLAIM);
    setup.run("acl add --deny-principal Group:readers --topic * --operation write");
    for (group, may_write) in [("other", true), ("readers", false)] {
        let mut wire = setup.connect(&["ops", group]);
        let request = m::MetadataRequest {
            topics: None,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let metadata: m::MetadataResponse = wire.call(12, &request);
        let operations = metadata.topics.first().expect("a topic is visible").topic_authorized_operations;
        assert_eq!(operations >> code(&OPERATIONS, "WRITE") & 1 == 1, may_write);
        let request = m::InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let producer: m::InitProducerIdResponse = wire.call(1, &request);
        assert_eq!(producer.error_code != ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0, may_write);
        let test = "acl test --principal User:alice --operation write --topic a --member-of ops --member-of";
        let arguments: Vec<_> = test.split(' ').chain([group]).collect();
        assert_eq!(setup.broker.run(&arguments, b"").code, i32::from(!may_write));
    }
}

#[test]
fn a_regex_matches_only_the_topics_that_the_groups_permit() {
    let setup = Setup::single_node("user-groups-regex", CLAIM);
    Wire::connect(setup.broker.address()).create_topic("public", 3);
    setup.run("acl add --allow-principal User:alice --topic payments --group g");
    let mut wire = setup.connect(&["ops", "guests"]);
    let _: m::FindCoordinatorResponse =
        wire.call(1, &m::FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() });
    let join = m::ConsumerGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("p.*".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let mut assigned = Vec::new();
    wait_until(TIMEOUT, "partitions are assigned", || {
        let response: m::ConsumerGroupHeartbeatResponse = wire.call(1, &join);
        assigned.extend(
            response.assignment.iter().flat_map(|it| &it.topic_partitions).map(|it| it.partitions.len()),
        );
        !assigned.is_empty()
    });
    assert_eq!(assigned, [3], "only the partitions of `public`");
}

#[test]
fn the_http_ports_and_the_registry_apply_groups() {
    let ports = "schema_registry_listen = '127.0.0.1:0'\nrest_listen = '127.0.0.1:0'";
    let mut setup = Setup::single_node("user-groups-http", &[CLAIM, ports].concat());
    setup.run("acl add --deny-principal Group:guests --subject s");
    setup.run("acl add --deny-principal Group:remote --deny-host 192.0.2.7 --topic *");
    for (port, method, path, body) in [
        ("console", "GET", "/v1/topics/payments", Value::Null),
        ("rest", "GET", "/topics/payments", Value::Null),
        ("registry", "POST", "/subjects/s/versions", json!({"schema": "\"int\""})),
    ] {
        let http = Http::at(&mut setup.broker, port);
        let statuses = ["other", "guests", "remote", "a,guests", "a,remote"].map(|group| {
            let authorization = format!("Bearer {}", setup.token(&["ops", group]));
            http.with("Authorization", &authorization).send(method, path, &body).status
        });
        assert_eq!(statuses, [200, 403, 403, 403, 403], "{port}");
    }
}

#[test]
fn a_forwarded_poll_cannot_use_the_groups_of_its_consumer_instance() {
    let mut setup =
        Setup::single_node("user-groups-instance", &format!("{CLAIM}rest_listen = '127.0.0.1:0'"));
    setup.broker.stdout_of(&["produce", "payments"], "secret\n");
    let authorization = format!("Bearer {}", setup.token(&["ops", "other"]));
    let http = Http::at(&mut setup.broker, "rest").with("Authorization", &authorization);
    http.ok("POST", "/consumers/g", &json!({"name": "one", "auto.offset.reset": "earliest"}));
    let partitions = json!({"partitions": [{"topic": "payments", "partition": 0}]});
    assert_eq!(http.post("/consumers/g/instances/one/assignments", &partitions).status, 204);
    for (group, method, target, status) in [
        ("guests", "GET", "/records?", 403),
        ("other", "GET", "/records?", 200),
        ("guests", "DELETE", "/?", 204),
    ] {
        let request = m::RestConsumerRequest {
            group_id: "g".to_owned(),
            instance_id: "one".to_owned(),
            method: method.to_owned(),
            target: target.to_owned(),
            ..Default::default()
        };
        let response: m::RestConsumerResponse = setup.connect(&[group, "ops"]).call(0, &request);
        assert_eq!(response.status, status, "{response:?}");
    }
}

fn start_member(directory: &TestDir, id: &str, settings: &str) -> Server {
    let (data, file) = (directory.data().display().to_string(), directory.join("node.toml"));
    fs::write(&file, format!("{settings}\n'node.id' = {id}\n'log.dirs' = '{data}'")).unwrap();
    let formatted = run(&["format", &data, "--node-id", id, "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qg"], b"");
    assert_eq!(formatted.code, 0, "{formatted:?}");
    let mut server = Server::new(directory, [binary(), "start", "--config", file.to_str().unwrap()]);
    server.spawn();
    server.until_banner();
    server
}

#[test]
fn neither_forwarding_nor_a_delegation_token_escapes_a_denial() {
    let voter = free_address();
    let quorum = format!(
        "'controller.quorum.voters' = '1@{voter}'
         'controller.listener.names' = 'CONTROLLER'
         'listener.security.protocol.map' = 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\
         SASL_PLAINTEXT:SASL_PLAINTEXT'\n"
    );
    let settings =
        format!("{EVERY_NODE}{quorum}'process.roles' = 'controller'\nlisteners = 'CONTROLLER://{voter}'");
    let _controller = start_member(&TestDir::new("user-groups-controller"), "1", &settings);
    let settings = format!("{LISTENER_CLAIM}{quorum}'process.roles' = 'broker'");
    let setup =
        Setup::start("user-groups-broker", &settings, |directory, it| start_member(directory, "2", it));
    setup.run("acl add --allow-principal User:alice --topic p --resource-pattern-type prefixed");
    let mut wire = setup.connect(&["ops", "guests"]);
    assert_eq!(["orders", "payroll"].map(|name| wire.try_create_topic(name, 1)), [0, DENIED]);
    let mut wire = setup.connect(&["ops,guests"]);
    assert_eq!(["plans", "payroll", "other"].map(|name| wire.try_create_topic(name, 1)), [0, DENIED, DENIED]);

    // The token dates from before its owner joined a group.
    let token: m::CreateDelegationTokenResponse =
        setup.connect(&[]).call(3, &m::CreateDelegationTokenRequest::default());
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=ScramLoginModule \
         required username=\"{}\" password=\"{}\" tokenauth=\"true\";",
        token.token_id,
        STANDARD.encode(&token.hmac)
    );
    let (file, address) = (setup.broker.directory().join("token.properties"), setup.address.to_string());
    fs::write(&file, properties).unwrap();
    let topic = |verb, name| {
        run(&["topic", verb, name, "-b", &address, "--command-config", file.to_str().unwrap()], b"")
    };
    wait_until(TIMEOUT, "the broker knows the token", || topic("create", "public").code == 0);
    for (verb, name) in [("describe", "payments"), ("create", "payroll"), ("create", "other")] {
        fails(&topic(verb, name), 1, "TOPIC_AUTHORIZATION_FAILED");
    }
}
