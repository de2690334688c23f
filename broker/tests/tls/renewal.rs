//! Key and trust store rotation: on connections to other nodes, and across a restart.

use std::fs::{self, File};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustls::crypto::aws_lc_rs;
use rustls::server::WebPkiClientVerifier;
use rustls::{ServerConfig, ServerConnection};

use crate::commands::{Folder, run};
use crate::process::Server;
use crate::session::{ask, certificate, client, private_key, roots};
use crate::{Encrypted, PATIENCE, key};

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

fn trusting(name: &str, store: &str) -> Encrypted {
    let own = key("server.pem");
    Encrypted::start(
        name,
        &[
            ("ssl.keystore.location", &own),
            ("ssl.truststore.location", store),
            ("ssl.client.auth", "required"),
        ],
    )
}

#[test]
fn trust_that_was_taken_away_is_not_back_after_a_restart() {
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
fn a_file_of_the_same_size_and_date_is_read_anew_and_no_connection_is_lost() {
    let folder = Folder::new("tls-same");
    let (place, next) = (folder.path().join("trusted.pem"), folder.path().join("next.pem"));
    let put = |name: &str| {
        fs::write(&next, format!("{:8000}", fs::read_to_string(key(name)).unwrap())).unwrap();
        File::open(&next).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::rename(&next, &place).unwrap();
    };
    put("ca.pem");
    let broker = trusting("tls-same-broker", place.to_str().unwrap());
    let alice = client(Some("alice.pem"));
    let mut open = broker.served(&alice).unwrap();
    put("stranger.pem");
    until("alice is rejected", || broker.served(&alice).is_none());
    ask(&mut open).unwrap();
}

#[test]
fn other_nodes_are_shown_a_renewed_certificate() {
    let folder = Folder::new("tls-peers");
    let place = folder.path().join("own.pem");
    fs::copy(key("stranger.pem"), &place).unwrap();
    let controller = TcpListener::bind("127.0.0.1:0").unwrap();
    controller.set_nonblocking(true).unwrap();
    let settings = [
        "process.roles=broker",
        "node.id=1",
        "controller.listener.names=CONTROLLER",
        "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT",
        &format!("controller.quorum.bootstrap.servers={}", controller.local_addr().unwrap()),
        &format!("ssl.keystore.location={}", place.display()),
        &format!("ssl.truststore.location={}", key("ca.pem")),
    ];
    assert_eq!(run(&["format", folder.data().to_str().unwrap()], b"").code, 0);
    let arguments: Vec<&str> = settings.iter().flat_map(|it| ["--set", it]).collect();
    let mut member = Server::on_data("tls-member", &folder.data(), &arguments);
    member.spawn();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(), provider.clone()).build().unwrap();
    let asking = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let asking = asking.with_client_cert_verifier(verifier);
    let side = Arc::new(
        asking.with_single_cert(vec![certificate("server.pem")], private_key("server.pem")).unwrap(),
    );
    let mut is_trusted = || {
        member.assert_alive();
        let (mut socket, _) = controller.accept().ok()?;
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Some(ServerConnection::new(side.clone()).unwrap().complete_io(&mut socket).is_ok())
    };
    until("the broker presents the untrusted certificate", || is_trusted() == Some(false));
    fs::copy(key("alice.pem"), &place).unwrap();
    until("the broker presents the renewed certificate", || is_trusted() == Some(true));
}
