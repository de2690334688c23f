//! Ten thousand clients with TLS. `-- --nocapture tls::many_connections` shows the figures.

use std::io::{self, Read};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use rustls::client::Resumption;
use test_broker::healthy_client::HealthyClient;
use test_support::isolation::run_alone;

use super::session::{self, Client, Stream, send_request, skip_response};
use super::{TlsBroker, key};

const CLIENTS: usize = 10_000;
const QUIET_BYTES_MAX: u64 = 20 << 10;

fn start(name: &str) -> (TlsBroker, Client) {
    let settings = [("ssl.keystore.location", &*key("server.pem")), ("socket.listen.backlog.size", "4096")];
    let mut client = (*session::client(None)).clone();
    client.resumption = Resumption::disabled();
    (TlsBroker::start(name, &settings), client.into())
}

/// Opens a connection and sends the ClientHello.
fn start_handshake(broker: &TlsBroker, client: &Client) -> Stream {
    let mut stream = Stream::new(session::new_connection(client), broker.socket());
    stream.conn.write_tls(&mut stream.sock).expect("the connection is open");
    stream
}

#[test]
fn clients_that_have_left_cost_no_handshake_and_silent_ones_hold_no_place() {
    let (broker, client) = start("tls-left");
    let start_some = || -> Vec<Stream> { (0..40).map(|_| start_handshake(&broker, &client)).collect() };
    let (left, silent) = broker.server.while_frozen(|| {
        let left = start_some();
        left.iter().for_each(|it| it.sock.shutdown(Shutdown::Write).expect("the connection is open"));
        (left, start_some())
    });
    let answered =
        |all: &[Stream]| all.iter().filter(|it| matches!((&it.sock).read(&mut [0]), Ok(1))).count();
    assert_eq!((answered(&left), answered(&silent)), (0, 40));
    assert!(broker.served(&client).is_some());
}

/// One test for both cases, so that only one set of connections holds file descriptors at a time.
#[test]
#[ignore = "slow"]
fn ten_thousand_clients_connect_at_once_and_use_little_memory_when_idle() {
    run_alone();
    quiet();
    at_once();
}

fn quiet() {
    let (broker, client) = start("tls-quiet");
    let before = broker.server.resident_bytes();
    let mut all = Vec::new();
    while all.len() < CLIENTS {
        let mut some: Vec<Stream> = (0..100).map(|_| start_handshake(&broker, &client)).collect();
        // Nearly the largest possible TLS record.
        some.iter_mut().for_each(|stream| send_request(stream, 16_000).expect("a handshake"));
        for mut stream in some {
            skip_response(&mut stream).expect("a response");
            all.push(stream.sock);
        }
    }
    let each = broker.server.resident_bytes().saturating_sub(before) / CLIENTS as u64;
    println!("{CLIENTS} quiet connections with TLS: {each} bytes each");
    assert!(each <= QUIET_BYTES_MAX, "{each} bytes each");
}

fn at_once() {
    /// Well within the broker's handshake timeout. On a busy host some handshakes take longer and may fail.
    const IN_TIME: Duration = Duration::from_secs(25);
    let (broker, client) = start("tls-crowd");
    let (healthy, started) = (HealthyClient::start(broker.address()), Instant::now());
    let mut all: Vec<Stream> = (0..CLIENTS).map(|_| start_handshake(&broker, &client)).collect();
    let succeeded = |step: io::Result<()>| {
        step.inspect_err(|error| assert!(started.elapsed() > IN_TIME, "{error}")).is_ok()
    };
    all.retain_mut(|stream| succeeded(send_request(stream, 0)));
    all.retain_mut(|stream| succeeded(skip_response(stream)));
    let late = CLIENTS - all.len();
    println!("{CLIENTS} handshakes at once: {:?}, {late} too late", started.elapsed());
    healthy.stop();
    assert!(broker.served(&client).is_some());
}
