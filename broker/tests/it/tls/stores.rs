//! Key stores and trust stores from an operator's view: in `config check`, at startup and in the log.

use std::fs;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ClientConfig, NamedGroup};
use test_broker::commands::{Outcome, run};
use test_support::test_dir::TestDir;

use super::{TlsBroker, key, properties, requiring_certificates, session};

fn text(name: &str) -> String {
    fs::read_to_string(key(name)).expect("a file in the source tree")
}

fn config_check(name: &str, lines: &[&str]) -> Outcome {
    let directory = TestDir::new(name);
    let path = directory.join("server.properties");
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0";
    let common = format!("log.dirs={}\ncluster_id=a\n{listeners}\n", directory.data().display());
    fs::write(&path, format!("{common}{}\n", lines.join("\n"))).expect("a file of ours");
    run(&["config", "check", path.to_str().expect("a path of ours")], b"")
}

#[test]
fn config_check_opens_the_stores() {
    let location = |name: &str| format!("ssl.keystore.location={}", key(name));
    let valid = config_check("right", &[&location("server.jks"), "ssl.keystore.password=changeit"]);
    assert_eq!(valid.code, 0, "{valid:?}");
    let (own, http) = (location("server.pem"), "listener.name.http.ssl.keystore.location=/nonexistent");
    for (lines, expected) in [
        (&[&location("server.jks"), "ssl.keystore.password=other"][..], "is `ssl.keystore.password` right?"),
        (&[&*location("missing")], "No such file"),
        (&[&own, "ssl.client.auth=required", "ssl.truststore.location=/nonexistent"], "No such file"),
        (&[&own, "ssl.principal.mapping.rules=RULE:(/x/"], "ssl.principal.mapping.rules"),
        (&[&own, "http_listen=127.0.0.1:9644", "http_tls=true", http], "listener HTTP"),
    ] {
        let done = config_check("wrong", lines);
        assert!(done.code == 1 && done.err.contains(expected) && !done.out.contains("fine"), "{done:?}");
    }
}

#[test]
fn listener_between_brokers_is_never_left_closed() {
    let jceks = format!("ssl.keystore.location={}", key("formats/server.jceks"));
    let member = |between: &str| {
        let between = format!("inter.broker.listener.name={between}");
        let cluster = "process.roles=broker\nnode.id=2\ncontroller.listener.names=CONTROLLER\n\
                       controller.quorum.voters=1@127.0.0.1:9094\n\
                       listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT";
        config_check("member", &[cluster, &between, &jceks, "ssl.keystore.password=changeit"])
    };
    let (spare, needed) = (member("PLAINTEXT"), member("SSL"));
    assert!(spare.code == 0 && spare.out.contains("listener SSL is not opened"), "{spare:?}");
    assert!(needed.code == 1 && needed.err.contains("keytool -importkeystore"), "{needed:?}");
}

#[test]
fn per_listener_stores_override_the_general_ones() {
    let (stranger, general_ca) = (text("stranger.pem"), text("ca.pem"));
    let broker = TlsBroker::start(
        "tls-nearer",
        &[
            ("ssl.keystore.key", &stranger),
            ("ssl.keystore.certificate.chain", &stranger),
            ("ssl.truststore.certificates", &general_ca),
            ("ssl.client.auth", "required"),
            ("listener.name.ssl.ssl.keystore.location", &key("server.jks")),
            ("listener.name.ssl.ssl.keystore.password", "changeit"),
            ("listener.name.ssl.ssl.truststore.location", &key("formats/keytool_ec.jks")),
        ],
    );
    assert!(broker.served(&session::client(Some("alice.pem"))).is_none());
    let own = [
        ("ssl.truststore.location", &*key("server.jks")),
        ("ssl.keystore.location", &*key("formats/keytool_ec.jks")),
        ("ssl.keystore.password", "changeit"),
    ];
    let done = broker.command(&["topic", "list"], &properties(&broker.server, "own", &own), "");
    assert_eq!(done.code, 0, "{done:?}");
}

#[test]
fn each_cause_of_failed_handshakes_is_logged_but_not_each_failure() {
    const ATTEMPTS: usize = 20;
    let broker = requiring_certificates("tls-causes", &[("cores", "1")]);
    for certificate_file in ["stranger.pem", "chains/expired.pem"] {
        let client = session::client(Some(certificate_file));
        assert!((0..ATTEMPTS).all(|_| broker.served(&client).is_none()));
    }
    let log = broker.server.output();
    for cause in ["is not trusted", "\"CN=localhost\" expired on"] {
        let lines = log.lines().filter(|line| line.contains("WARN") && line.contains(cause)).count();
        assert!((1..ATTEMPTS / 2).contains(&lines), "{cause}: {log}");
    }
}

#[test]
fn client_that_offers_only_p384_is_served() {
    let broker = TlsBroker::start("tls-p384", &[("ssl.keystore.location", &key("server.pem"))]);
    let kx_groups = vec![aws_lc_rs::kx_group::SECP384R1];
    let provider = Arc::new(CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() });
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut client = builder.with_root_certificates(session::roots()).with_no_client_auth();
    // The ClientHello spans several records.
    client.max_fragment_size = Some(64);
    let stream = broker.served(&client.into()).unwrap();
    assert_eq!(stream.conn.negotiated_key_exchange_group().unwrap().name(), NamedGroup::secp384r1);
}
