//! SASL listeners: mechanisms, tokens and secrets, and clients that violate the protocol's order.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use protocol::messages::create_delegation_token_request::CreatableRenewers;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DescribeActivityRequest, DescribeActivityResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    MetadataRequest, MetadataResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use test_broker::commands::{self, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{self, Received, Wire};

const TIMEOUT: Duration = Duration::from_secs(20);
const USERS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
                     required user_carol=\"c\" user_dave=\"d\";";

/// A broker with one SASL listener and one plaintext listener.
struct SaslBroker {
    server: Server,
    address: SocketAddr,
}

impl SaslBroker {
    fn start(name: &str, settings: &[&str]) -> Self {
        let mut server = Server::prepare(&TestDir::new(name), &[], &[]);
        let address = free_address();
        let listeners = format!("listeners=PLAINTEXT://{},SASL_PLAINTEXT://{address}", server.address());
        let mechanisms = "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
        let all = [&[listeners.as_str(), mechanisms, USERS], settings].concat();
        let arguments: Vec<&str> = all.iter().flat_map(|it| ["--set", it]).collect();
        server.set_arguments(&[&["--shards", "2"], &arguments[..]].concat());
        server.start_again();
        Self { server, address }
    }

    fn add_user(&self, name: &str, password: &str) {
        let done = run(&["user", "add", name, "-b", &self.server.bootstrap()], password.as_bytes());
        assert_eq!(done.code, 0, "{done:?}");
    }

    /// A connection that has completed the handshake for PLAIN.
    fn after_handshake(&self) -> Wire {
        let mut wire = Wire::connect(self.address);
        let response = handshake(&mut wire, 1, "PLAIN");
        assert_eq!((response.error_code, response.mechanisms.len()), (0, 3));
        wire
    }

    fn authenticated(&self, user: &str, password: &str) -> Wire {
        let mut wire = self.after_handshake();
        assert_eq!(authenticate(&mut wire, user, password).error_code, 0);
        wire
    }
}

fn handshake(wire: &mut Wire, version: i16, mechanism: &str) -> SaslHandshakeResponse {
    wire.call(version, &SaslHandshakeRequest { mechanism: mechanism.to_owned() })
}

fn authenticate(wire: &mut Wire, user: &str, password: &str) -> SaslAuthenticateResponse {
    let auth_bytes = format!("\0{user}\0{password}").into_bytes().into();
    wire.call(2, &SaslAuthenticateRequest { auth_bytes })
}

fn is_served(wire: &mut Wire) -> bool {
    wire.try_call::<_, MetadataResponse>(9, &MetadataRequest::default()).is_ok()
}

fn is_closed(wire: &mut Wire) -> bool {
    matches!(wire.receive(TIMEOUT), Received::Closed)
}

#[test]
fn requests_out_of_sasl_order_are_rejected() {
    let broker = SaslBroker::start("sasl-order", &[]);
    let mut eager = Wire::connect(broker.address);
    assert!(!is_served(&mut eager), "no request is served before the handshake");

    let mut wire = Wire::connect(broker.address);
    let versions: ApiVersionsResponse = wire.call(0, &ApiVersionsRequest::default());
    assert_eq!(versions.error_code, 0);
    let response = handshake(&mut wire, 1, "GUESS");
    assert_eq!((response.error_code, response.mechanisms.len()), (33, 3));
    assert!(is_closed(&mut wire));

    assert!(!is_served(&mut broker.after_handshake()), "no request is served before authentication");
    let mut wire = broker.after_handshake();
    let started = Instant::now();
    let rejected = authenticate(&mut wire, "carol", "x");
    assert_eq!(rejected.error_code, 58);
    assert_eq!(
        rejected.error_message.as_deref(),
        Some("Authentication failed: Invalid username or password")
    );
    assert!(started.elapsed() >= Duration::from_millis(100) && is_closed(&mut wire));

    let mut wire = broker.authenticated("carol", "c");
    assert!(is_served(&mut wire));
    assert_eq!(authenticate(&mut wire, "carol", "c").error_code, 34);
    assert!(is_served(&mut wire));
    let mut plain = Wire::connect(broker.server.address());
    assert_eq!(handshake(&mut plain, 1, "PLAIN").error_code, 34);
    assert!(is_served(&mut plain), "a listener without SASL keeps the connection");
}

#[test]
fn activity_names_the_user_and_never_shows_a_raw_token() {
    // In a request, the bytes from the ninth on would be a client id of length 0x0101.
    let token = [b"\0carol\0c\x01\x01", &[b's'; 300][..]].concat();
    let broker = SaslBroker::start("sasl-activity", &[]);
    let mut console = Wire::connect(broker.server.address());
    let request = DescribeActivityRequest { max_clients: 10, ..Default::default() };
    wait_until(TIMEOUT, "both clients to be listed", || {
        let mut rejected = Wire::connect(broker.address);
        handshake(&mut rejected, 0, "PLAIN");
        rejected.send_frame(&token).expect("the connection is open");
        assert!(is_served(&mut broker.authenticated("dave", "d")) && is_closed(&mut rejected));
        let activity: DescribeActivityResponse = console.call(0, &request);
        assert!(activity.clients.iter().all(|it| !it.client_id.contains("sss")), "{activity:?}");
        let has = |id, user| activity.clients.iter().any(|it| it.client_id == id && it.principal == user);
        has("hostile", "User:dave") && has("", "User:ANONYMOUS")
    });
}

#[test]
fn old_clients_authenticate_with_raw_sasl_frames() {
    let broker = SaslBroker::start("sasl-old", &["sasl.server.max.receive.size=1000"]);
    let mut wire = Wire::connect(broker.address);
    assert_eq!(handshake(&mut wire, 0, "PLAIN").error_code, 0);
    wire.send_frame(b"\0carol\0c").expect("the connection is open");
    assert!(matches!(wire.receive(TIMEOUT), Received::Frame(response) if response.is_empty()));
    assert!(is_served(&mut wire));

    let mut wire = Wire::connect(broker.address);
    handshake(&mut wire, 0, "PLAIN");
    wire.send_frame(b"\0carol\0x").expect("the connection is open");
    assert!(is_closed(&mut wire));
    let mut wire = broker.after_handshake();
    wire.send(&1001_i32.to_be_bytes()).expect("the connection is open");
    assert!(is_closed(&mut wire), "an oversized SASL message closes the connection");
}

#[test]
fn a_delegation_token_authenticates_until_it_expires() {
    let broker = SaslBroker::start("sasl-tokens", &["delegation.token.secret.key=geheim"]);
    let mut carol = broker.authenticated("carol", "c");
    let renewers = vec![CreatableRenewers { principal_type: "User".into(), principal_name: "dave".into() }];
    let request = CreateDelegationTokenRequest { renewers, max_lifetime_ms: -1, ..Default::default() };
    let token: CreateDelegationTokenResponse = carol.call(3, &request);
    assert_eq!((token.error_code, token.principal_name.as_str(), token.hmac.len()), (0, "carol", 64));
    let mut plain = Wire::connect(broker.server.address());
    let rejected: CreateDelegationTokenResponse = plain.call(3, &request);
    assert_eq!(rejected.error_code, 64, "an unauthenticated client cannot create tokens");

    let properties = broker.server.data().with_file_name("token.properties");
    let password = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &token.hmac);
    let write = |by_token: &str| {
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" password=\"{password}\" \
             tokenauth=\"{by_token}\";\n",
            token.token_id
        );
        std::fs::write(&properties, text).expect("a file of ours");
    };
    let can_authenticate = || {
        let (address, path) = (broker.address.to_string(), properties.to_str().expect("a path of ours"));
        run(&["topic", "list", "-b", &address, "--timeout", "3", "--command-config", path], b"").code == 0
    };
    write("true");
    assert!(can_authenticate());
    write("false");
    assert!(!can_authenticate(), "there is no user of that name");
    write("true");

    let all = DescribeDelegationTokenRequest { owners: None };
    let mut dave = broker.authenticated("dave", "d");
    let seen: DescribeDelegationTokenResponse = dave.call(3, &all);
    assert_eq!((seen.tokens.len(), &seen.tokens[0].hmac), (1, &token.hmac), "a renewer can see the token");
    let expire = ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms: -1 };
    let gone: ExpireDelegationTokenResponse = dave.call(2, &expire);
    assert_eq!(gone.error_code, 0);
    let gone: ExpireDelegationTokenResponse = dave.call(2, &expire);
    assert_eq!(gone.error_code, 62);
    assert!(!can_authenticate());
}

#[test]
fn a_token_of_another_principal_type_is_not_the_user_of_that_name() {
    let broker = SaslBroker::start("sasl-token-types", &["delegation.token.secret.key=geheim"]);
    let can_authenticate = |owner_type: &str| {
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some(owner_type.into()),
            owner_principal_name: Some("dave".into()),
            ..Default::default()
        };
        let token: CreateDelegationTokenResponse = broker.authenticated("carol", "c").call(3, &request);
        let password = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &token.hmac);
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" \
             password=\"{password}\" tokenauth=\"true\";\n",
            token.token_id
        );
        let properties = broker.server.data().with_file_name("token.properties");
        std::fs::write(&properties, text).expect("a file of ours");
        let (address, path) = (broker.address.to_string(), properties.to_str().expect("a path of ours"));
        run(&["topic", "list", "-b", &address, "--timeout", "3", "--command-config", path], b"").code == 0
    };
    assert_eq!(["User", "Group"].map(can_authenticate), [true, false]);
}

#[test]
fn tokens_of_other_users_require_permission() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = ["delegation.token.secret.key=geheim", authorizer, "super.users=User:ANONYMOUS"];
    let broker = SaslBroker::start("sasl-tokens-of-others", &settings);
    let (mut carol, mut dave) = (broker.authenticated("carol", "c"), broker.authenticated("dave", "d"));
    let of_carol = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("carol".into()),
        max_lifetime_ms: -1,
        ..Default::default()
    };
    let create_token = |wire: &mut Wire| {
        let response: CreateDelegationTokenResponse = wire.call(3, &of_carol);
        (response.error_code, response.hmac.len())
    };
    assert_eq!(create_token(&mut carol), (0, 64));
    assert_eq!(create_token(&mut dave), (65, 0));
    let count_tokens = |wire: &mut Wire| {
        let response: DescribeDelegationTokenResponse =
            wire.call(3, &DescribeDelegationTokenRequest { owners: None });
        response.tokens.len()
    };
    assert_eq!((count_tokens(&mut carol), count_tokens(&mut dave)), (1, 0));
    let bootstrap = broker.server.bootstrap();
    // Dave first sees the token that he requested himself, then all of Carol's.
    for (operation, tokens) in [("create-tokens", 1), ("describe-tokens", 3)] {
        let words = ["acl", "add", "--allow-principal", "User:dave", "--operation", operation];
        let done = run(&[&words[..], &["--user-principal", "User:carol", "-b", &bootstrap]].concat(), b"");
        assert_eq!(done.code, 0, "{done:?}");
        assert_eq!((create_token(&mut dave), count_tokens(&mut dave)), ((0, 64), tokens));
    }
}

#[test]
fn an_unfinished_authentication_times_out() {
    let broker = SaslBroker::start("sasl-slow", &["connections.max.idle.ms=3000"]);
    let (mut wire, started) = (Wire::connect(broker.address), Instant::now());
    wire.send(&100_000_i32.to_be_bytes()).unwrap();
    while wire.send(&[0]).is_ok() && !matches!(wire.receive(Duration::from_millis(200)), Received::Closed) {
        assert!(started.elapsed() < TIMEOUT, "a trickle of bytes kept an unauthenticated connection open");
    }
}

#[test]
fn an_unauthenticated_client_uses_no_quota() {
    let broker = SaslBroker::start("sasl-quota", &[]);
    let set = run(
        &[
            "quota",
            "set",
            "--client",
            "hostile",
            "producer_byte_rate=10000",
            "-b",
            &broker.server.bootstrap(),
        ],
        b"",
    );
    assert_eq!(set.code, 0, "{set:?}");
    let produce = |wire: &mut Wire, bytes| {
        let request = wire::produce_request("t", 0, Some(&vec![0; bytes]), 1);
        wire.try_call::<_, protocol::messages::ProduceResponse>(9, &request)
    };
    assert!(produce(&mut Wire::connect(broker.address), 400_000).is_err());
    assert_eq!(produce(&mut broker.authenticated("carol", "c"), 10).unwrap().throttle_time_ms, 0);
}

fn start_scram(broker: &SaslBroker, user: &str, nonce: &str) -> SaslAuthenticateResponse {
    let mut wire = Wire::connect(broker.address);
    handshake(&mut wire, 1, "SCRAM-SHA-512");
    wire.call(2, &SaslAuthenticateRequest { auth_bytes: format!("n,,n={user},r={nonce}").into() })
}

#[test]
fn an_oversized_scram_nonce_is_rejected() {
    let broker = SaslBroker::start("sasl-large", &[]);
    assert_eq!(start_scram(&broker, "alice", &"x".repeat(500_000)).error_code, 58);
}

#[test]
fn salts_look_like_those_of_kafkas_tools_whether_a_user_exists_or_not() {
    let broker = SaslBroker::start("sasl-salts", &[]);
    broker.add_user("alice", "x");
    for user in ["alice", "nobody"] {
        let challenge = String::from_utf8(start_scram(&broker, user, "abc").auth_bytes.to_vec()).unwrap();
        let salt = challenge.split(',').find_map(|part| part.strip_prefix("s=")).unwrap();
        let salt = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, salt).unwrap();
        assert!((18..=26).contains(&salt.len()) && salt.iter().all(u8::is_ascii_alphanumeric), "{challenge}");
    }
}

#[test]
fn oauth_tokens_are_verified_with_keys_loaded_at_startup() {
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/jwt");
    for (file, has_keys) in [("jwks.json", true), ("missing.json", false)] {
        let settings = [
            "sasl.enabled.mechanisms=OAUTHBEARER",
            &format!("sasl.oauthbearer.jwks.endpoint.url=file:{fixtures}/{file}"),
            "sasl.oauthbearer.expected.issuer=https://issuer.example",
            "sasl.oauthbearer.expected.audience=kafka",
        ];
        let broker = SaslBroker::start("sasl-bearer", &settings);
        let token = include_str!("../fixtures/jwt/tokens.tsv").split_whitespace().nth(1).unwrap();
        let mut wire = Wire::connect(broker.address);
        handshake(&mut wire, 1, "OAUTHBEARER");
        let auth_bytes = format!("n,,\x01auth=Bearer {token}\x01\x01").into();
        let _: SaslAuthenticateResponse = wire.call(2, &SaslAuthenticateRequest { auth_bytes });
        assert!(!is_served(&mut wire));
        // The token expired in 1970, which is checked only after its signature is verified.
        assert_eq!(broker.server.output().contains("the token has expired"), has_keys);
    }
}

#[test]
fn withdrawn_jwks_keys_are_no_longer_accepted() {
    let directory = TestDir::new("sasl-withdrawn-keys");
    let file = directory.join("jwks.json");
    std::fs::write(&file, include_str!("../fixtures/jwt/jwks.json")).unwrap();
    let settings = [
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", file.display()),
        "sasl.oauthbearer.jwks.endpoint.refresh.ms=1",
        "sasl.oauthbearer.expected.issuer=https://issuer.example",
        "sasl.oauthbearer.expected.audience=kafka",
        // The token expired in 1970.
        "sasl.oauthbearer.clock.skew.seconds=2147483647",
    ];
    let broker = SaslBroker::start("sasl-withdrawn", &settings);
    let is_accepted = || {
        let token = include_str!("../fixtures/jwt/tokens.tsv").split_whitespace().nth(1).unwrap();
        let mut wire = Wire::connect(broker.address);
        handshake(&mut wire, 1, "OAUTHBEARER");
        let auth_bytes = format!("n,,\x01auth=Bearer {token}\x01\x01").into();
        let response: SaslAuthenticateResponse = wire.call(2, &SaslAuthenticateRequest { auth_bytes });
        response.error_code == 0 && response.auth_bytes.is_empty()
    };
    assert!(is_accepted());
    std::fs::write(&file, r#"{"keys":[]}"#).unwrap();
    wait_until(TIMEOUT, "the token to be rejected", || !is_accepted());
}

#[test]
fn unreadable_trust_store_for_the_identity_provider_fails_the_configuration_check() {
    let directory = TestDir::new("sasl-provider-store");
    let file = directory.join("server.properties");
    for (store, is_valid) in [("ca.pem", true), ("missing.pem", false)] {
        let settings = format!(
            "listeners=SASL_PLAINTEXT://localhost:9092\nsasl.enabled.mechanisms=OAUTHBEARER\n\
             sasl.oauthbearer.jwks.endpoint.url=https://localhost/keys\n\
             sasl.oauthbearer.expected.issuer=issuer\nsasl.oauthbearer.expected.audience=kafka\n\
             sasl.jaas.config=OAuthBearerLoginModule required ssl.truststore.location=\"{}/tests/fixtures/tls/{store}\";",
            env!("CARGO_MANIFEST_DIR")
        );
        std::fs::write(&file, settings).unwrap();
        let done =
            commands::offline(&["config", "check", "--data-dir", directory.data().to_str().unwrap()], &file);
        assert_eq!(done.code == 0, is_valid, "{done:?}");
    }
}

#[test]
fn failed_authentications_are_all_counted_and_logged_once_per_cause() {
    let http = free_address().to_string();
    let broker = SaslBroker::start("sasl-refused", &["cores=1", &format!("http_listen={http}")]);
    for _ in 0..2 {
        authenticate(&mut broker.after_handshake(), "carol", "x");
        authenticate(&mut broker.after_handshake(), "geheim", "x");
        handshake(&mut Wire::connect(broker.address), 1, "GSSAPI");
        assert!(!is_served(&mut Wire::connect(broker.address)));
    }
    wait_until(TIMEOUT, "the metrics", || TcpStream::connect(&http).is_ok());
    let (mut stream, mut metrics) = (TcpStream::connect(&http).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut metrics).unwrap();
    let counted = metrics.lines().find(|line| line.starts_with("millstream_logins_refused"));
    assert!(counted.is_some_and(|line| line.ends_with(" 8")), "{counted:?}");
    let log = broker.server.output();
    for cause in
        ["wrong password for carol", "no such user", "mechanism GSSAPI", "request before authentication"]
    {
        assert_eq!(log.matches(cause).count(), 1, "{cause}: {log}");
    }
    assert!(!log.contains("geheim"), "{log}");
}

#[test]
fn users_of_the_jaas_file_in_kafka_opts_can_authenticate() {
    let directory = TestDir::new("sasl-jaas-file");
    let file = directory.join("jaas.conf");
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    std::fs::write(&file, format!("KafkaServer {{\n {module} required user_erin=\"e\";\n}};\n")).unwrap();
    let options = format!("KAFKA_OPTS=-Djava.security.auth.login.config={}", file.display());
    let wrapper = ["env", &options, "sh", "-c", "exec \"$@\""].map(str::to_owned);
    let mut server = Server::start_wrapped("sasl-jaas", &wrapper, &["--shards", "1"]);
    server.stop();
    let address = free_address().to_string();
    let listeners = format!("listeners=PLAINTEXT://{},SASL_PLAINTEXT://{address}", server.address());
    server.set_arguments(&["--shards", "1", "--set", &listeners, "--set", "sasl.enabled.mechanisms=PLAIN"]);
    server.start_again();
    let mut wire = Wire::connect(address.parse().unwrap());
    handshake(&mut wire, 1, "PLAIN");
    assert_eq!(authenticate(&mut wire, "erin", "e").error_code, 0);
}

#[test]
fn authentication_plugins_are_never_silently_ignored() {
    let directory = TestDir::new("sasl-plug-ins");
    let file = directory.join("server.properties");
    for setting in [
        "principal.builder.class",
        "listener.name.sasl_plaintext.principal.builder.class",
        "listener.name.sasl_plaintext.plain.sasl.server.callback.handler.class",
    ] {
        for (protocol, is_accepted) in [("PLAINTEXT", true), ("SASL_PLAINTEXT", false)] {
            let listener = format!("listeners={protocol}://localhost:9092\nsasl.enabled.mechanisms=PLAIN");
            std::fs::write(&file, format!("{listener}\n{USERS}\n{setting}=com.example.Own\n")).unwrap();
            let done = commands::offline(
                &["config", "check", "--data-dir", directory.data().to_str().unwrap()],
                &file,
            );
            assert_eq!(done.code == 0, is_accepted, "{setting}: {done:?}");
        }
    }
}

#[test]
fn no_secret_is_in_an_error() {
    let mut server = Server::start("sasl-errors", &[]);
    server.stop();
    let key =
        format!("ssl.keystore.key=-----BEGIN PRIVATE KEY {} -----END PRIVATE KEY-----", "geheim".repeat(30));
    for (protocol, setting) in [
        ("SSL", &*key),
        ("SASL_PLAINTEXT", "sasl.jaas.config=Module required user_a=geheim"),
        ("PLAINTEXT", "ssl.keystore.pasword=geheim"),
        ("PLAINTEXT", "ssl.keystore.password:geheim"),
    ] {
        let listeners = format!("listeners={protocol}://{}", server.address());
        server.set_arguments(&["--set", &listeners, "--set", setting]);
        assert!(!server.expect_refusal().contains("geheim"), "{setting}");
    }
}

#[test]
fn no_secret_is_in_the_log_or_among_the_settings_shown() {
    let broker =
        SaslBroker::start("sasl-secrets", &["delegation.token.secret.key=geheim", "ssl.key.password=geheim"]);
    let config = |words: &[&str]| {
        let done = run(&[&["config"], words, &["-b", &broker.server.bootstrap()]].concat(), b"");
        assert!(done.code == 0 && !format!("{done:?}").contains("geheim"), "{done:?}");
    };
    config(&["set", "broker-loggers", "1", "root=TRACE"]);
    config(&["set", "broker", "1", "listener.name.ssl.ssl.keystore.password=geheim"]);
    config(&["get", "broker", "1"]);
    broker.add_user("alice", "geheim");
    authenticate(&mut broker.after_handshake(), "carol", "geheim");
    assert!(!broker.server.output().contains("geheim"));
}

#[test]
#[ignore = "slow"]
fn a_flood_of_client_ids_does_not_disable_user_quotas() {
    let broker = SaslBroker::start("sasl-ids", &["cores=1", "quota.window.size.seconds=60"]);
    let bootstrap = broker.server.bootstrap();
    for [entity, limit] in
        [["--client-defaults", "request_percentage=1000"], ["--user=carol", "producer_byte_rate=10"]]
    {
        assert_eq!(run(&["quota", "set", entity, limit, "-b", &bootstrap], b"").code, 0);
    }
    let mut dave = broker.authenticated("dave", "d");
    for round in 0..201 {
        for at in 0..100 {
            // ApiVersions 0.
            dave.send_frame(format!("\0\x12\0\0\0\0\0\x07\0\x05{round:03}{at:02}").as_bytes()).unwrap();
        }
        assert!((0..100).all(|_| matches!(dave.receive(TIMEOUT), Received::Frame(_))));
    }
    let request = wire::produce_request("t", 0, Some(&vec![0; 100_000]), 1);
    let response: protocol::messages::ProduceResponse = broker.authenticated("carol", "c").call(9, &request);
    assert!(response.throttle_time_ms > 0);
}
