//! TLS listeners: which clients are accepted, the errors that others get, and key rotation at run time.

mod http;
mod many_connections;
mod renewal;
pub(crate) mod session;
mod stores;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use test_broker::commands::{self, fails, run};
use test_broker::healthy_client::HealthyClient;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

/// The timeout for background work. Generous, because the host may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn key(name: &str) -> String {
    format!("{}/tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A broker with a plaintext listener and a TLS listener.
struct TlsBroker {
    server: Server,
    address: String,
}

impl TlsBroker {
    fn start(name: &str, settings: &[(&str, &str)]) -> Self {
        let mut server = Server::start(name, &[]);
        server.stop();
        let address = free_address().to_string();
        let listeners = format!("listeners=PLAINTEXT://{},SSL://{address}", server.address());
        let settings = settings.iter().map(|(name, value)| format!("{name}={value}"));
        let settings: Vec<String> = settings.chain([listeners]).collect();
        let arguments: Vec<&str> = settings.iter().flat_map(|it| ["--set", it.as_str()]).collect();
        server.set_arguments(&arguments);
        server.start_again();
        Self { server, address }
    }

    fn command(&self, arguments: &[&str], properties: &Path, input: &str) -> commands::Outcome {
        let properties = properties.to_str().expect("a path of ours");
        let all_arguments =
            [arguments, &["-b", &self.address, "--timeout", "5", "--command-config", properties]];
        run(&all_arguments.concat(), input.as_bytes())
    }

    fn socket(&self) -> TcpStream {
        let socket = TcpStream::connect(&self.address).expect("the broker accepts connections");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a socket of ours");
        socket
    }

    /// Opens a connection and returns it if the broker responds to a request on it.
    fn served(&self, client: &session::Client) -> Option<session::Stream> {
        let mut stream = session::Stream::new(session::new_connection(client), self.socket());
        session::round_trip(&mut stream).ok().map(|()| stream)
    }

    fn address(&self) -> SocketAddr {
        self.server.address()
    }
}

/// Writes a client properties file.
fn properties(server: &Server, name: &str, settings: &[(&str, &str)]) -> PathBuf {
    let path = server.data().with_file_name(name);
    let lines: String = settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    fs::write(&path, format!("security.protocol=SSL\n{lines}")).expect("a file of ours");
    path
}

#[test]
#[ignore = "slow"]
fn only_clients_with_a_trusted_certificate_are_served() {
    let broker = TlsBroker::start(
        "tls",
        &[
            ("ssl.keystore.location", &key("server.p12")),
            ("ssl.keystore.password", "changeit"),
            ("ssl.truststore.location", &key("ca.pem")),
            ("ssl.client.auth", "required"),
        ],
    );
    let trust = ("ssl.truststore.location", key("trust.p12"));
    let file = |name: &str, certificate: Option<&str>, trust: &(&str, String)| {
        let mut settings = vec![(trust.0, trust.1.as_str()), ("ssl.truststore.password", "changeit")];
        settings.extend(certificate.map(|certificate| ("ssl.keystore.location", certificate)));
        properties(&broker.server, name, &settings)
    };
    let alice = file("alice", Some(&key("alice.pem")), &trust);
    let record = "x".repeat(100_000);
    let done = broker.command(&["produce", "t"], &alice, &record);
    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(broker.command(&["consume", "t", "-e"], &alice, "").out, record + "\n");

    let list = ["topic", "list"];
    fails(&broker.command(&list, &file("nobody", None, &trust), ""), 4, "CertificateRequired");
    let stranger = file("stranger", Some(&key("stranger.pem")), &trust);
    fails(&broker.command(&list, &stranger, ""), 4, "fatal alert");
    let suspicious = ("ssl.truststore.location", key("stranger.pem"));
    fails(
        &broker.command(&list, &file("suspicious", Some(&key("alice.pem")), &suspicious), ""),
        4,
        "invalid peer certificate",
    );
}

#[test]
#[ignore = "slow"]
fn keys_are_reloaded_and_invalid_ones_are_ignored() {
    let directory = TestDir::new("tls-key-file");
    let path = directory.join("keys.pem");
    let put = |name: &str| fs::copy(key(name), &path).expect("a file of ours");
    put("server_encrypted.pem");
    let location = path.to_str().expect("a path of ours");
    let broker =
        TlsBroker::start("tls-keys", &[("ssl.keystore.location", location), ("ssl.key.password", "geheim")]);
    let trust = |name: &str| properties(&broker.server, name, &[("ssl.truststore.location", &key(name))]);
    let (ca, stranger) = (trust("ca.pem"), trust("stranger.pem"));
    let is_served = |properties: &Path| broker.command(&["topic", "list"], properties, "").code == 0;
    let until = |what: &dyn Fn() -> bool| {
        wait_until(TIMEOUT, "the new keys are used", what);
    };
    assert!(is_served(&ca) && !is_served(&stranger));
    fs::write(&path, "no key at all").expect("a file of ours");
    thread::sleep(Duration::from_secs(7));
    assert!(is_served(&ca), "the old key stays");
    // A directly trusted certificate needs no CA, but this one's name does not match the host.
    put("stranger.pem");
    let careless = properties(
        &broker.server,
        "careless",
        &[("ssl.truststore.location", &key("stranger.pem")), ("ssl.endpoint.identification.algorithm", "")],
    );
    until(&|| is_served(&careless));
    assert!(!is_served(&stranger), "the certificate is for another host");
    let bootstrap = broker.server.bootstrap();
    let other = format!("listener.name.ssl.ssl.keystore.location={}", key("server.pem"));
    let set = run(&["config", "set", "broker", "1", &other, "-b", &bootstrap], b"");
    assert_eq!(set.code, 0, "{set:?}");
    until(&|| is_served(&ca));
}

#[test]
fn invalid_handshakes_are_closed_and_delay_no_other_client() {
    let broker = TlsBroker::start("tls-noise", &[("ssl.keystore.location", &key("server.pem"))]);
    let healthy = HealthyClient::start(broker.address());
    let hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    let half: Vec<TcpStream> = (0..200)
        .map(|_| {
            let mut socket = broker.socket();
            socket.write_all(&hello).expect("the connection is open");
            socket
        })
        .collect();
    for noise in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 9, 0, 18, 0, 0, 0, 0, 0, 1, 0], &[0x16; 70_000]]
    {
        let mut socket = broker.socket();
        // The broker may close the connection before everything is written.
        let _ = socket.write_all(noise);
        let mut reply = Vec::new();
        let _ = socket.read_to_end(&mut reply);
        assert!(reply.len() < 10, "at most an alert precedes the close");
    }
    let plain = TcpStream::connect(broker.address()).expect("the broker accepts connections");
    plain.set_read_timeout(Some(TIMEOUT)).expect("a socket of ours");
    (&plain).write_all(&hello).expect("the connection is open");
    assert_eq!((&plain).read(&mut [0; 9]).unwrap_or(0), 0, "a plaintext listener closes the connection");
    healthy.stop();
    // The healthy client did not have to wait for these handshakes to time out.
    for socket in half {
        socket.set_nonblocking(true).expect("a socket of ours");
        assert_eq!(socket.peek(&mut [0]).map_err(|error| error.kind()), Err(std::io::ErrorKind::WouldBlock));
    }
}

/// A client may send its first requests together with the end of the handshake.
#[test]
#[ignore = "slow"]
fn requests_sent_with_the_end_of_the_handshake_are_served() {
    const REQUESTS: usize = 3000;
    let broker = TlsBroker::start("tls-early", &[("ssl.keystore.location", &key("server.pem"))]);
    let mut session = session::new_connection(&session::client(None));
    let mut socket = broker.socket();
    // ApiVersions 0, with a null client id.
    let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff];
    session.set_buffer_limit(None);
    session.writer().write_all(&request.repeat(REQUESTS)).expect("a buffer without a limit");
    let mut all = Vec::new();
    while session.is_handshaking() {
        session.write_tls(&mut socket).expect("the connection is open");
        session.read_tls(&mut socket).expect("the broker responds");
        session.process_new_packets().expect("a handshake");
    }
    while session.wants_write() {
        session.write_tls(&mut all).expect("a buffer");
    }
    assert!(all.len() > request.len() * REQUESTS);
    socket.write_all(&all).expect("the connection is open");
    let mut stream = rustls::Stream::new(&mut session, &mut socket);
    for _ in 0..REQUESTS {
        assert_eq!(session::read_response(&mut stream).expect("a response")[..4], [0, 0, 0, 7]);
    }
}

/// TLS records and Kafka frames have different boundaries, and each frame's buffer fits only that frame.
#[test]
fn requests_are_served_across_any_record_and_packet_boundaries() {
    let broker = TlsBroker::start("tls-pieces", &[("ssl.keystore.location", &key("server.pem"))]);
    let mut stream = broker.served(&session::client(None)).expect("it is served");
    // ApiVersions 3, whose header has an unknown tagged field of the given length.
    let request = |(number, bytes): (u32, u32)| {
        let varint = [bytes as u8 | 0x80, (bytes >> 7) as u8 | 0x80, (bytes >> 14) as u8];
        let head = [&[0, 18, 0, 3][..], &number.to_be_bytes(), &[0xff, 0xff, 1, 9], &varint].concat();
        let frame = [&head[..], &vec![7; bytes as usize], b"\x02a\x021\x00"].concat();
        [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
    };
    let sizes = [0, 1_000_000, 3, 16_360, 70_000, 70_001, 1, 300_000, 40_000, 0];
    let all: Vec<u8> = (0..).zip(sizes).flat_map(request).collect();
    for piece in [all.len(), 100_003, 16_384, 1_001] {
        for (at, part) in all.chunks(piece).enumerate() {
            stream.write_all(part).expect("the connection is open");
            if at % 7 == 3 {
                stream.conn.refresh_traffic_keys().expect("TLS 1.3");
                thread::sleep(Duration::from_millis(7));
            }
        }
        for number in 0..sizes.len() as u32 {
            let response = session::read_response(&mut stream).expect("a response");
            assert_eq!(response[..6], [&number.to_be_bytes()[..], &[0, 0]].concat(), "in pieces of {piece}");
        }
    }
}

fn requiring_certificates(name: &str, more: &[(&str, &str)]) -> TlsBroker {
    let (own, ca) = (key("server.pem"), key("ca.pem"));
    let settings = [
        ("ssl.keystore.location", &*own),
        ("ssl.truststore.location", &*ca),
        ("ssl.client.auth", "required"),
    ];
    TlsBroker::start(name, &[&settings, more].concat())
}

#[test]
fn a_certificate_that_matches_no_mapping_rule_is_rejected() {
    let broker = requiring_certificates(
        "tls-rules",
        &[("ssl.principal.mapping.rules", "RULE:^CN=(.*),OU=Staff$/$1/")],
    );
    assert!(broker.served(&session::client(Some("alice.pem"))).is_none());
    assert!(broker.server.output().contains("none of `ssl.principal.mapping.rules` fits"));
}

#[test]
fn a_certificate_is_verified_on_every_connection() {
    let broker = requiring_certificates("tls-resumed", &[]);
    let alice = session::client(Some("alice.pem"));
    for _ in 0..3 {
        assert_eq!(broker.served(&alice).unwrap().conn.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[test]
fn sasl_ssl_requires_a_certificate_only_with_a_listener_setting() {
    let settings = [
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SASL_SSL"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("listener.name.ssl.ssl.client.auth", "required"),
    ];
    let anonymous = session::client(None);
    assert!(requiring_certificates("tls-sasl", &settings[..2]).served(&anonymous).is_some());
    assert!(requiring_certificates("tls-both", &settings).served(&anonymous).is_none());
}

#[test]
fn a_certificate_chain_may_be_in_any_order() {
    let [ca, own] = ["ca.pem", "server.pem"].map(|name| fs::read_to_string(key(name)).unwrap());
    let broker = TlsBroker::start(
        "tls-order",
        &[("ssl.keystore.key", &own), ("ssl.keystore.certificate.chain", &(ca + &own))],
    );
    assert!(broker.served(&session::client(None)).is_some());
}
