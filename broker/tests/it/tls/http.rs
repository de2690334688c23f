//! The HTTP port for metrics and health with TLS and authentication, and its abuse by unauthenticated
//! clients.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use test_broker::commands::run;
use test_broker::http::Http;
use test_broker::ports::free_address;
use test_broker::server::Server;

use super::{TIMEOUT, key, session};

/// HTTP opens after the other listeners.
fn connect(address: &str) -> TcpStream {
    let started = Instant::now();
    loop {
        if let Ok(socket) = TcpStream::connect(address) {
            socket.set_read_timeout(Some(TIMEOUT)).expect("a socket of ours");
            return socket;
        }
        assert!(started.elapsed() < TIMEOUT, "no HTTP");
        thread::sleep(Duration::from_millis(20));
    }
}

fn status(mut stream: impl Read + Write, path: &str, credentials: &str) -> String {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: a\r\nAuthorization: Basic {}\r\n\r\n",
        STANDARD.encode(credentials)
    );
    stream.write_all(request.as_bytes()).expect("the connection is open");
    let mut line = *b"HTTP/1.1 ...";
    stream.read_exact(&mut line).expect("a response");
    String::from_utf8_lossy(&line[9..]).into_owned()
}

#[test]
fn metrics_require_permission_to_describe_the_cluster() {
    let address = free_address().to_string();
    let settings = [
        &format!("http_listen={address}"),
        "http_tls=true",
        "http_login=true",
        &format!("listener.name.http.ssl.keystore.location={}", key("server.pem")),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS;User:alice",
    ];
    let server = Server::start(
        "http-authentication",
        &settings.iter().flat_map(|it| ["--set", it]).collect::<Vec<_>>(),
    );
    for user in ["alice", "eve"] {
        assert_eq!(run(&["user", "add", user, "-b", &server.bootstrap()], b"x").code, 0);
    }
    for (path, credentials, wanted) in [
        ("/metrics", "alice:x", "200"),
        ("/metrics", "alice:y", "401"),
        ("/metrics", "ANONYMOUS:", "401"),
        ("/metrics", "", "401"),
        ("/metrics", "eve:x", "403"),
        ("/livez", "", "200"),
    ] {
        let stream = session::Stream::new(session::new_connection(&session::client(None)), connect(&address));
        assert_eq!(status(stream, path, credentials), wanted, "{path} as {credentials}");
    }
}

#[test]
fn a_client_certificate_reveals_the_names_that_its_user_may_describe() {
    let settings = [
        "http_listen=127.0.0.1:0",
        "http_tls=true",
        &format!("listener.name.http.ssl.keystore.location={}", key("server.pem")),
        &format!("listener.name.http.ssl.truststore.location={}", key("ca.pem")),
        "listener.name.http.ssl.client.auth=requested",
        "ssl.principal.mapping.rules=RULE:.*CN=([a-z]+),.*/$1/",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ];
    let arguments = Vec::from_iter(settings.iter().flat_map(|it| ["--set", it]));
    let mut server = Server::start("http-certificate", &arguments);
    let grant = "acl add --allow-principal User:alice --operation describe --topic payroll";
    for line in ["topic create payroll mergers", grant] {
        server.stdout_of(&Vec::from_iter(line.split(' ')), "");
    }
    let http = Http::at(&mut server, "metrics");
    for (certificate, expected) in [(Some("alice.pem"), [true, false]), (None, [false, false])] {
        let stream =
            session::Stream::new(session::new_connection(&session::client(certificate)), http.connect());
        let page = http.send_on(stream, "GET", "/metrics", &serde_json::Value::Null).text();
        assert!(page.contains("millstream_ready "), "{page}");
        assert_eq!(["payroll", "mergers"].map(|it| page.contains(it)), expected, "{certificate:?}");
    }
}

#[test]
fn unfinished_requests_hold_up_neither_descriptors_nor_health_nor_a_stop() {
    let address = free_address().to_string();
    let mut server = Server::start("http-limited", &["--http", &address]);
    let start_request = |_| {
        let mut socket = connect(&address);
        socket.write_all(b"GET /livez HTTP/1.1\r\n").unwrap();
        socket
    };
    let mut unfinished: Vec<TcpStream> = (0..100).map(start_request).collect();
    assert_eq!(status(connect(&address), "/livez", ""), "200");
    let received = unfinished[0].read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(received, Ok(0) | Err(ErrorKind::ConnectionReset)), "{received:?}");
    assert!(server.stop().success());
}
