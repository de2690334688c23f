//! Ten thousand clients with TLS. `-- --nocapture crowd` shows the figures.

use std::io;
use std::time::{Duration, Instant};

use rustls::client::Resumption;

use crate::healthy::Healthy;
use crate::session::{self, Client, Stream, hear, say};
use crate::{Encrypted, PATIENCE, key};

const CLIENTS: usize = 10_000;
const QUIET_BYTES_MAX: u64 = 20 << 10;

fn start(name: &str) -> (Encrypted, Client) {
    let settings = [("ssl.keystore.location", &*key("server.pem")), ("socket.listen.backlog.size", "4096")];
    let mut client = (*session::client(None)).clone();
    client.resumption = Resumption::disabled();
    (Encrypted::start(name, &settings), client.into())
}

/// Opens a connection and sends the ClientHello.
fn newcomer(broker: &Encrypted, client: &Client) -> Stream {
    let mut stream = Stream::new(session::begin(client), broker.socket());
    stream.conn.write_tls(&mut stream.sock).expect("the connection is open");
    stream
}

/// One test for both cases, so that only one set of connections holds file descriptors at a time.
#[test]
fn ten_thousand_come_at_once_and_take_little_room_while_quiet() {
    quiet();
    at_once();
}

fn quiet() {
    let (broker, client) = start("tls-quiet");
    let before = broker.server.resident_bytes();
    let mut all = Vec::new();
    while all.len() < CLIENTS {
        let mut some: Vec<Stream> = (0..100).map(|_| newcomer(&broker, &client)).collect();
        // Nearly the largest possible TLS record.
        some.iter_mut().for_each(|stream| say(stream, 16_000).expect("a handshake"));
        for mut stream in some {
            hear(&mut stream).expect("a response");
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
    let (healthy, began) = (Healthy::start(broker.address()), Instant::now());
    let mut all: Vec<Stream> = (0..CLIENTS).map(|_| newcomer(&broker, &client)).collect();
    let is_well = |step: io::Result<()>| {
        step.inspect_err(|error| assert!(began.elapsed() > IN_TIME, "{error}")).is_ok()
    };
    all.retain_mut(|stream| is_well(say(stream, 0)));
    all.retain_mut(|stream| is_well(hear(stream)));
    let late = CLIENTS - all.len();
    let (took, waited) = (began.elapsed(), healthy.stop(PATIENCE));
    println!("{CLIENTS} handshakes at once: {took:?}, {late} too late; another client: {waited:?}");
    assert!(waited.mean < Duration::from_secs(1), "{waited:?}");
    assert!(broker.served(&client).is_some());
}
