//! Key and trust store rotation: on connections to other nodes, and across a restart.

use std::fs::{self, File};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::crypto::aws_lc_rs;
use rustls::server::WebPkiClientVerifier;
use rustls::{ServerConfig, ServerConnection};
use test_broker::commands::run;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

use super::session::{certificate, client, private_key, roots, round_trip};
use super::{TIMEOUT, TlsBroker, key};

fn trusting(name: &str, store: &str) -> TlsBroker {
    let own = key("server.pem");
    TlsBroker::start(
        name,
        &[
            ("ssl.keystore.location", &own),
            ("ssl.truststore.location", store),
            ("ssl.client.auth", "required"),
        ],
    )
}

#[test]
fn revoked_trust_stays_revoked_after_a_restart() {
    let mut broker = trusting("tls-restart", &key("ca.pem"));
    let alice = client(Some("alice.pem"));
    assert!(broker.served(&alice).is_some());
    let other = format!("listener.name.ssl.ssl.truststore.location={}", key("stranger.pem"));
    let set = run(&["config", "set", "broker", "1", &other, "-b", &broker.server.bootstrap()], b"");
    assert_eq!(set.code, 0, "{set:?}");
    broker.server.stop();
    broker.server.start_again();
    assert!(broker.served(&alice).is_none());
}

#[test]
fn a_store_with_the_same_size_and_date_is_reloaded_without_closing_connections() {
    let directory = TestDir::new("tls-same");
    let (path, next) = (directory.join("trusted.pem"), directory.join("next.pem"));
    let put = |name: &str| {
        fs::write(&next, format!("{:8000}", fs::read_to_string(key(name)).unwrap())).unwrap();
        File::open(&next).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::rename(&next, &path).unwrap();
    };
    put("ca.pem");
    let broker = trusting("tls-same-broker", path.to_str().unwrap());
    let alice = client(Some("alice.pem"));
    let mut open = broker.served(&alice).unwrap();
    put("stranger.pem");
    wait_until(TIMEOUT, "alice is rejected", || broker.served(&alice).is_none());
    round_trip(&mut open).unwrap();
}

#[test]
fn other_nodes_are_shown_a_renewed_certificate() {
    let directory = TestDir::new("tls-peers");
    let path = directory.join("own.pem");
    fs::copy(key("stranger.pem"), &path).unwrap();
    let controller = TcpListener::bind("127.0.0.1:0").unwrap();
    controller.set_nonblocking(true).unwrap();
    let settings = [
        "process.roles=broker",
        "node.id=1",
        "controller.listener.names=CONTROLLER",
        "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT",
        &format!("controller.quorum.bootstrap.servers={}", controller.local_addr().unwrap()),
        &format!("ssl.keystore.location={}", path.display()),
        &format!("ssl.truststore.location={}", key("ca.pem")),
    ];
    assert_eq!(run(&["format", directory.data().to_str().unwrap()], b"").code, 0);
    let arguments: Vec<&str> = settings.iter().flat_map(|it| ["--set", it]).collect();
    let mut member = Server::on_data("tls-member", &directory.data(), &arguments);
    member.spawn();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(), provider.clone()).build().unwrap();
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let builder = builder.with_client_cert_verifier(verifier);
    let server_config = Arc::new(
        builder.with_single_cert(vec![certificate("server.pem")], private_key("server.pem")).unwrap(),
    );
    let mut is_trusted = || {
        member.assert_alive();
        let (mut socket, _) = controller.accept().ok()?;
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Some(ServerConnection::new(server_config.clone()).unwrap().complete_io(&mut socket).is_ok())
    };
    wait_until(TIMEOUT, "the broker presents the untrusted certificate", || is_trusted() == Some(false));
    fs::copy(key("alice.pem"), &path).unwrap();
    wait_until(TIMEOUT, "the broker presents the renewed certificate", || is_trusted() == Some(true));
}
