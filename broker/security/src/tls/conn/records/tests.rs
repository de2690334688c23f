//! Tests each of our sides against a regular rustls connection, which shares no framing or counting code with
//! ours.

use std::io::{Read, Write};
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConnection, Connection, HandshakeKind, ServerConfig, ServerConnection};

use super::*;
use crate::tls::configs;
use crate::tls::conn::handshake::Handshake;
use crate::tls::settings::SslSettings;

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
    let file = |name: &str| format!("{}/../tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"));
    let get = |name: &str| match name {
        "ssl.keystore.location" => Some(file(key)),
        "ssl.truststore.location" => Some(file("ca.pem")),
        "ssl.cipher.suites" => Some(suite.to_owned()),
        _ => None,
    };
    SslSettings::from_settings(get).unwrap()
}

fn server_config(settings: &SslSettings) -> Arc<ServerConfig> {
    configs::server(settings).unwrap().usual.clone()
}

fn name() -> ServerName<'static> {
    "localhost".try_into().unwrap()
}

struct Pair {
    ours: RecordLayer,
    theirs: Connection,
    /// Bytes that rustls has sent and our side has not decrypted yet.
    received: BytesMut,
}

impl Pair {
    fn as_server(suite: &str) -> Self {
        Self::served_by(server_config(&settings(suite, "server.pem")), suite, usize::MAX)
    }

    fn served_by(server: Arc<ServerConfig>, suite: &str, packet_bytes: usize) -> Self {
        let mut client = Arc::unwrap_or_clone(configs::client(&settings(suite, "alice.pem")).unwrap());
        client.max_fragment_size = (packet_bytes < 100).then_some(64);
        let theirs = ClientConnection::new(client.into(), name()).unwrap();
        Self::after_handshake(Handshake::server(server).unwrap(), theirs.into(), packet_bytes)
    }

    fn as_client(suite: &str) -> Self {
        let ours = Handshake::client(configs::client(&settings(suite, "alice.pem")).unwrap(), name());
        let theirs = ServerConnection::new(server_config(&settings(suite, "server.pem")));
        Self::after_handshake(ours.unwrap(), theirs.unwrap().into(), usize::MAX)
    }

    fn after_handshake(mut ours: Handshake, mut theirs: Connection, packet_bytes: usize) -> Self {
        theirs.set_buffer_limit(None);
        let (mut received, mut wire) = (BytesMut::new(), BytesMut::new());
        while !ours.is_complete() {
            wire.extend(sent(&mut theirs));
            received.extend(wire.split_to(packet_bytes.min(wire.len())));
            let mut output = Vec::new();
            ours.process(&mut received, &mut output).unwrap();
            receive(&mut theirs, &output).unwrap();
        }
        received.extend(wire);
        Self { ours: ours.into_records().unwrap(), theirs, received }
    }

    /// Has rustls encrypt `plain`, and returns the records.
    fn peer_sends(&mut self, plain: &[u8]) -> Vec<u8> {
        self.theirs.writer().write_all(plain).unwrap();
        sent(&mut self.theirs)
    }

    fn receive_records(&mut self, records: &[u8]) -> Vec<u8> {
        self.received.extend(records);
        let mut all = Vec::new();
        while let Some((bytes, plain)) = self.ours.open(&mut self.received) {
            all.extend(plain);
            self.received.advance(bytes);
        }
        all
    }

    fn send_records(&mut self, parts: &[&[u8]]) -> Result<Vec<Bytes>, TlsError> {
        let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let (mut slices, mut sealed) = (&mut slices[..], Vec::new());
        while !slices.is_empty() {
            self.ours.seal(&mut slices, &mut sealed)?;
        }
        Ok(sealed)
    }

    fn exchange_data(&mut self) {
        let long: Vec<u8> = (0..70_000u32).map(|at| (at % 251) as u8).collect();
        for parts in [&[&b"a"[..]][..], &[&long[..9], &[], &long[..PLAIN_BYTES_MAX - 9], &long, &[0, 0]]] {
            let records = self.peer_sends(&parts.concat());
            assert!(self.receive_records(&records) == parts.concat());
            let records = self.send_records(parts).unwrap();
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
fn every_cipher_works_on_both_sides_and_closes_cleanly() {
    for mut pair in SUITES.into_iter().flat_map(|suite| [Pair::as_server(suite), Pair::as_client(suite)]) {
        pair.exchange_data();
        assert_eq!(pair.ours.has_ended(), Ok(false));
        pair.theirs.send_close_notify();
        let alert = sent(&mut pair.theirs);
        assert_eq!(pair.receive_records(&[&alert[..], &[0xff; 9]].concat()), b"");
        assert_eq!(pair.ours.has_ended(), Ok(true), "bytes after close_notify are ignored");
        receive(&mut pair.theirs, &pair.ours.into_closing_alert().unwrap()).unwrap();
        assert_eq!(pair.theirs.reader().read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn a_handshake_may_come_in_small_records_and_byte_by_byte() {
    for (suite, packet_bytes) in [(TLS13, 1), (TLS12, 1), (TLS13, 97), (TLS12, 97)] {
        let mut requiring = settings(suite, "server.pem");
        requiring.client_auth = crate::tls::settings::ClientAuth::Required;
        Pair::served_by(server_config(&requiring), suite, packet_bytes).exchange_data();
    }
}

#[test]
fn handshake_message_size_is_limited() {
    let mut ours = Handshake::server(server_config(&settings(TLS13, "server.pem"))).unwrap();
    let mut received = BytesMut::from(&[22, 3, 3, 0, 4, 1, 0, 0xff, 0][..]);
    received.extend([22, 3, 3, 0, 1, 0].repeat(11_000));
    assert!(ours.process(&mut received, &mut Vec::new()).is_err());
}

#[test]
fn a_ticket_resumes_a_session() {
    let server = server_config(&settings(TLS13, "server.pem"));
    let client = configs::client(&settings(TLS13, "alice.pem")).unwrap();
    for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let theirs = ServerConnection::new(server.clone()).unwrap().into();
        let mut pair =
            Pair::after_handshake(Handshake::client(client.clone(), name()).unwrap(), theirs, usize::MAX);
        pair.exchange_data();
        assert_eq!(pair.theirs.handshake_kind(), Some(kind));
    }
}

#[test]
fn no_changed_bit_goes_unnoticed() {
    for suite in [TLS13, TLS12] {
        let server = server_config(&settings(suite, "server.pem"));
        let length = Pair::as_server(suite).peer_sends(b"pay 1").len();
        for at in 0..length {
            let mut pair = Pair::served_by(server.clone(), suite, usize::MAX);
            let mut records = pair.peer_sends(b"pay 1");
            records[at] ^= 1 << (at % 8);
            // Supply enough bytes in case the flipped bit increased the length.
            records.extend(pair.peer_sends(&[7; 40_000]));
            assert_eq!(pair.receive_records(&records), b"", "byte {at} of {suite}");
            assert!(pair.ours.has_ended().is_err(), "byte {at} of {suite}");
        }
    }
}

#[test]
fn replayed_or_reordered_record_closes_with_an_alert() {
    for suite in SUITES {
        for (order, taken) in [([0, 0, 1], &b"1"[..]), ([1, 0, 1], b"")] {
            let mut pair = Pair::as_server(suite);
            let records = [pair.peer_sends(b"1"), pair.peer_sends(b"2")];
            assert_eq!(pair.receive_records(&order.map(|at| &records[at][..]).concat()), taken);
            assert_eq!(
                (pair.receive_records(&[]), pair.ours.has_ended()),
                (vec![], Err(TlsError::DecryptFailed))
            );
            let result = receive(&mut pair.theirs, &pair.ours.into_closing_alert().unwrap());
            assert_eq!(result, Err(Error::AlertReceived(AlertDescription::BadRecordMac)));
        }
    }
}

#[test]
fn plaintext_and_oversized_records_are_rejected() {
    for suite in [TLS13, TLS12] {
        for record in
            [&[21, 3, 3, 0, 2, 1, 0][..], &[23, 3, 3, 0, 0], &[20, 3, 3, 0, 1, 1], &[23, 3, 3, 0x48, 1]]
        {
            let mut pair = Pair::as_server(suite);
            assert_eq!(pair.receive_records(record), b"");
            assert!(pair.ours.has_ended().is_err(), "{record:?} in {suite}");
        }
    }
}

#[test]
fn requested_key_update_precedes_the_next_record() {
    for mut pair in [Pair::as_server(TLS13), Pair::as_client(TLS13)] {
        pair.exchange_data();
        pair.theirs.refresh_traffic_keys().unwrap();
        let records = pair.peer_sends(b"with my new key");
        assert_eq!(pair.receive_records(&records), b"with my new key");
        let records = pair.send_records(&[b"and mine"]).unwrap();
        assert_eq!((records.len(), pair.ours.sealed), (2, 1));
        assert_eq!(receive(&mut pair.theirs, &records.concat()).unwrap(), b"and mine");
        pair.exchange_data();
    }
}

#[test]
fn a_key_that_is_used_up_is_replaced_or_ends_the_connection() {
    let three = [7; 3 * PLAIN_BYTES_MAX];
    let (mut newer, mut older) = (Pair::as_server(TLS13), Pair::as_server(TLS12));
    for pair in [&mut newer, &mut older] {
        assert!(pair.ours.sealed_max < 1 << 24, "AES-GCM's confidentiality limit");
        pair.ours.sealed_max = pair.ours.sealed + 2;
    }
    let records = newer.send_records(&[&three]).unwrap();
    assert_eq!((records.len(), newer.ours.sealed), (4, 1));
    assert!(receive(&mut newer.theirs, &records.concat()).unwrap() == three);
    assert_eq!(older.send_records(&[&three]), Err(TlsError::Exhausted));
}
