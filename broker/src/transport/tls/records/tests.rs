//! Tests each of our sides against a regular rustls connection, which shares no framing or counting code with
//! ours.

use std::io::{Read, Write};
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConnection, Connection, HandshakeKind, ServerConfig, ServerConnection};

use super::*;
use crate::transport::settings::SslSettings;
use crate::transport::sides;
use crate::transport::tls::handshake::Handshake;

const TLS13: &str = "TLS_AES_128_GCM_SHA256";
const TLS12: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
const SUITES: [&str; 6] = [
    TLS13,
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    TLS12,
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
];

fn settings(suite: &str, key: &str) -> SslSettings {
    let file = |name: &str| format!("{}/tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"));
    let said = |name: &str| match name {
        "ssl.keystore.location" => Some(file(key)),
        "ssl.truststore.location" => Some(file("ca.pem")),
        "ssl.cipher.suites" => Some(suite.to_owned()),
        _ => None,
    };
    SslSettings::of(said).unwrap()
}

fn server_config(settings: &SslSettings) -> Arc<ServerConfig> {
    sides::server(settings).unwrap().usual.clone()
}

fn name() -> ServerName<'static> {
    "localhost".try_into().unwrap()
}

struct Pair {
    ours: Records,
    theirs: Connection,
    /// Bytes that rustls has sent and our side has not decrypted yet.
    heard: BytesMut,
}

impl Pair {
    fn serving(suite: &str) -> Self {
        Self::served_by(server_config(&settings(suite, "server.pem")), suite, usize::MAX)
    }

    fn served_by(server: Arc<ServerConfig>, suite: &str, packet_bytes: usize) -> Self {
        let mut client = Arc::unwrap_or_clone(sides::client(&settings(suite, "alice.pem")).unwrap());
        client.max_fragment_size = (packet_bytes < 100).then_some(64);
        let theirs = ClientConnection::new(client.into(), name()).unwrap();
        Self::after(Handshake::server(server).unwrap(), theirs.into(), packet_bytes)
    }

    fn calling(suite: &str) -> Self {
        let ours = Handshake::client(sides::client(&settings(suite, "alice.pem")).unwrap(), name());
        let theirs = ServerConnection::new(server_config(&settings(suite, "server.pem")));
        Self::after(ours.unwrap(), theirs.unwrap().into(), usize::MAX)
    }

    fn after(mut ours: Handshake, mut theirs: Connection, packet_bytes: usize) -> Self {
        theirs.set_buffer_limit(None);
        let (mut heard, mut wire) = (BytesMut::new(), BytesMut::new());
        while !ours.is_over() {
            wire.extend(sent(&mut theirs));
            heard.extend(wire.split_to(packet_bytes.min(wire.len())));
            let mut said = Vec::new();
            ours.hear(&mut heard, &mut said).unwrap();
            receive(&mut theirs, &said).unwrap();
        }
        heard.extend(wire);
        Self { ours: ours.into_records().unwrap(), theirs, heard }
    }

    /// Has rustls encrypt `plain`, and returns the records.
    fn they_say(&mut self, plain: &[u8]) -> Vec<u8> {
        self.theirs.writer().write_all(plain).unwrap();
        sent(&mut self.theirs)
    }

    fn we_hear(&mut self, records: &[u8]) -> Vec<u8> {
        self.heard.extend(records);
        let mut all = Vec::new();
        while let Some((bytes, plain)) = self.ours.open(&mut self.heard) {
            all.extend(plain);
            self.heard.advance(bytes);
        }
        all
    }

    fn we_say(&mut self, parts: &[&[u8]]) -> Result<Vec<Bytes>, Fault> {
        let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let (mut slices, mut sealed) = (&mut slices[..], Vec::new());
        while !slices.is_empty() {
            self.ours.seal(&mut slices, &mut sealed)?;
        }
        Ok(sealed)
    }

    fn talk(&mut self) {
        let long: Vec<u8> = (0..70_000u32).map(|at| (at % 251) as u8).collect();
        for parts in [&[&b"a"[..]][..], &[&long[..9], &[], &long[..PLAIN_BYTES_MAX - 9], &long, &[0, 0]]] {
            let records = self.they_say(&parts.concat());
            assert!(self.we_hear(&records) == parts.concat());
            let records = self.we_say(parts).unwrap();
            assert!(receive(&mut self.theirs, &records.concat()).unwrap() == parts.concat());
        }
    }
}

fn sent(connection: &mut Connection) -> Vec<u8> {
    let mut records = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut records).unwrap();
    }
    records
}

fn receive(connection: &mut Connection, mut records: &[u8]) -> Result<Vec<u8>, Error> {
    let mut plain = Vec::new();
    while !records.is_empty() {
        connection.read_tls(&mut records).unwrap();
        connection.process_new_packets()?;
        // The read ends with `WouldBlock`.
        let _ = connection.reader().read_to_end(&mut plain);
    }
    Ok(plain)
}

#[test]
fn both_sides_speak_each_cipher_and_say_farewell() {
    for mut pair in SUITES.into_iter().flat_map(|suite| [Pair::serving(suite), Pair::calling(suite)]) {
        pair.talk();
        assert_eq!(pair.ours.has_ended(), Ok(false));
        pair.theirs.send_close_notify();
        let farewell = sent(&mut pair.theirs);
        assert_eq!(pair.we_hear(&[&farewell[..], &[0xff; 9]].concat()), b"");
        assert_eq!(pair.ours.has_ended(), Ok(true), "bytes after close_notify are ignored");
        receive(&mut pair.theirs, &pair.ours.farewell().unwrap()).unwrap();
        assert_eq!(pair.theirs.reader().read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn a_handshake_may_come_in_small_records_and_byte_by_byte() {
    for (suite, packet_bytes) in [(TLS13, 1), (TLS12, 1), (TLS13, 97), (TLS12, 97)] {
        let mut asking = settings(suite, "server.pem");
        asking.client_auth = crate::transport::settings::ClientAuth::Required;
        Pair::served_by(server_config(&asking), suite, packet_bytes).talk();
    }
}

#[test]
fn a_message_of_the_handshake_cannot_be_stretched_without_end() {
    let mut ours = Handshake::server(server_config(&settings(TLS13, "server.pem"))).unwrap();
    let mut heard = BytesMut::from(&[22, 3, 3, 0, 4, 1, 0, 0xff, 0][..]);
    heard.extend([22, 3, 3, 0, 1, 0].repeat(11_000));
    assert!(ours.hear(&mut heard, &mut Vec::new()).is_err());
}

#[test]
fn a_ticket_brings_a_client_back_without_certificates() {
    let server = server_config(&settings(TLS13, "server.pem"));
    let client = sides::client(&settings(TLS13, "alice.pem")).unwrap();
    for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let theirs = ServerConnection::new(server.clone()).unwrap().into();
        let mut pair = Pair::after(Handshake::client(client.clone(), name()).unwrap(), theirs, usize::MAX);
        pair.talk();
        assert_eq!(pair.theirs.handshake_kind(), Some(kind));
    }
}

#[test]
fn no_changed_bit_goes_unnoticed() {
    for suite in [TLS13, TLS12] {
        let server = server_config(&settings(suite, "server.pem"));
        let length = Pair::serving(suite).they_say(b"pay 1").len();
        for at in 0..length {
            let mut pair = Pair::served_by(server.clone(), suite, usize::MAX);
            let mut records = pair.they_say(b"pay 1");
            records[at] ^= 1 << (at % 8);
            // Supply enough bytes in case the flipped bit increased the length.
            records.extend(pair.they_say(&[7; 40_000]));
            assert_eq!(pair.we_hear(&records), b"", "byte {at} of {suite}");
            assert!(pair.ours.has_ended().is_err(), "byte {at} of {suite}");
        }
    }
}

#[test]
fn a_record_that_comes_twice_or_too_early_ends_the_connection_and_the_other_side_hears_why() {
    for suite in SUITES {
        for (order, taken) in [([0, 0, 1], &b"1"[..]), ([1, 0, 1], b"")] {
            let mut pair = Pair::serving(suite);
            let records = [pair.they_say(b"1"), pair.they_say(b"2")];
            assert_eq!(pair.we_hear(&order.map(|at| &records[at][..]).concat()), taken);
            assert_eq!((pair.we_hear(&[]), pair.ours.has_ended()), (vec![], Err(Fault::Forged)));
            let told = receive(&mut pair.theirs, &pair.ours.farewell().unwrap());
            assert_eq!(told, Err(Error::AlertReceived(AlertDescription::BadRecordMac)));
        }
    }
}

#[test]
fn nothing_is_believed_in_the_clear_and_no_large_record_is_waited_for() {
    for suite in [TLS13, TLS12] {
        for record in
            [&[21, 3, 3, 0, 2, 1, 0][..], &[23, 3, 3, 0, 0], &[20, 3, 3, 0, 1, 1], &[23, 3, 3, 0x48, 1]]
        {
            let mut pair = Pair::serving(suite);
            assert_eq!(pair.we_hear(record), b"");
            assert!(pair.ours.has_ended().is_err(), "{record:?} in {suite}");
        }
    }
}

#[test]
fn who_asks_for_a_new_key_gets_one_before_the_next_answer() {
    for mut pair in [Pair::serving(TLS13), Pair::calling(TLS13)] {
        pair.talk();
        pair.theirs.refresh_traffic_keys().unwrap();
        let records = pair.they_say(b"with my new key");
        assert_eq!(pair.we_hear(&records), b"with my new key");
        let records = pair.we_say(&[b"and mine"]).unwrap();
        assert_eq!((records.len(), pair.ours.sealed), (2, 1));
        assert_eq!(receive(&mut pair.theirs, &records.concat()).unwrap(), b"and mine");
        pair.talk();
    }
}

#[test]
fn a_key_that_is_used_up_is_replaced_or_ends_the_connection() {
    let three = [7; 3 * PLAIN_BYTES_MAX];
    let (mut newer, mut older) = (Pair::serving(TLS13), Pair::serving(TLS12));
    for pair in [&mut newer, &mut older] {
        assert!(pair.ours.sealed_max < 1 << 24, "AES-GCM's confidentiality limit");
        pair.ours.sealed_max = pair.ours.sealed + 2;
    }
    let records = newer.we_say(&[&three]).unwrap();
    assert_eq!((records.len(), newer.ours.sealed), (4, 1));
    assert!(receive(&mut newer.theirs, &records.concat()).unwrap() == three);
    assert_eq!(older.we_say(&[&three]), Err(Fault::Exhausted));
}
