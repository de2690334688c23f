//! Invalid request bodies for every advertised API and version: random bytes, and valid requests with
//! falsified lengths and counts.

use std::net::SocketAddr;
use std::time::Duration;

use protocol::api_key::ApiKey;
use protocol::frame::RequestHead;
use protocol::messages::*;
use protocol::primitives::Writer;
use test_broker::server::Server;
use test_support::wire::{Received, Wire, fetch_request, produce_request};

/// Every request gets a response or a disconnect within this time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How many byte positions at the start of a request are overwritten.
const POSITIONS: usize = 48;

pub(crate) fn check(server: &mut Server) {
    let address = server.address();
    let advertised: ApiVersionsResponse = Wire::connect(address).call(0, &ApiVersionsRequest::default());
    assert!(advertised.api_keys.len() > 5, "the broker advertises its APIs");
    let (mut sent, mut responded) = (0, 0);
    for range in advertised.api_keys {
        let key = ApiKey::from_i16(range.api_key).expect("an advertised API key is known");
        for version in range.min_version..=range.max_version {
            let mut last = Vec::new();
            for body in bodies(key, version) {
                sent += 1;
                responded += usize::from(gets_response(address, key, version, &body));
                last = body;
            }
            if server.exit_status().is_some() {
                panic!("{} {version} crashed the broker, perhaps with {last:?}", key.name());
            }
        }
    }
    println!("{sent} bodies, {responded} responses");
}

/// # Panics
/// If there is neither a response nor a disconnect.
fn gets_response(address: SocketAddr, key: ApiKey, version: i16, body: &[u8]) -> bool {
    let mut head = Writer::new();
    let header = RequestHead { key, version, correlation_id: 1, client_id: Some("hostile".into()) };
    header.encode(&mut head).expect("a header");
    let mut wire = Wire::connect(address);
    wire.send_frame(&[head.written(), body].concat()).expect("sent");
    // Produce with acks=0 has no response, so shut down writing to make the broker close the connection.
    wire.finish();
    match wire.receive(TIMEOUT) {
        Received::Frame(_) => true,
        Received::Closed => false,
        Received::TimedOut => {
            panic!("{} {version} got neither a response nor a disconnect: {body:?}", key.name())
        }
    }
}

fn bodies(key: ApiKey, version: i16) -> Vec<Vec<u8>> {
    let mut bodies = Vec::new();
    for bytes in [0, 1, 2, 7, 64, 4096, 65_536] {
        bodies.extend([0, 1, 0x7f, 0x80, 0xff].map(|fill| vec![fill; bytes]));
        bodies.push(noise(bytes, key as u64 * 100 + version as u64));
    }
    if let Some(good) = good(key, version) {
        for at in 0..good.len().min(POSITIONS) {
            for patch in [&[0x7f, 0xff, 0xff, 0xff][..], &[0xff, 0xff, 0xff, 0xff, 0x07], &[0xff], &[0]] {
                let mut body = good.clone();
                body.resize(body.len().max(at + patch.len()), 0);
                body[at..at + patch.len()].copy_from_slice(patch);
                bodies.push(body);
            }
            bodies.push(good[..at].to_vec());
        }
    }
    bodies
}

fn noise(bytes: usize, seed: u64) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    fastrand::Rng::with_seed(seed).fill(&mut noise);
    noise
}

/// A minimal valid request body, or `None` for APIs that are not listed here.
fn good(key: ApiKey, version: i16) -> Option<Vec<u8>> {
    fn encode<M: Message>(message: &M, version: i16) -> Option<Vec<u8>> {
        message.to_bytes(version).ok().map(|bytes| bytes.to_vec())
    }
    match key {
        ApiKey::Produce => encode(&produce_request("none", 0, Some(b"none"), -1), version),
        ApiKey::Fetch => encode(&fetch_request("none", 0, 0, 1), version),
        ApiKey::ListOffsets => encode(&ListOffsetsRequest::default(), version),
        ApiKey::Metadata => {
            encode(&MetadataRequest { topics: Some(Vec::new()), ..Default::default() }, version)
        }
        ApiKey::ApiVersions => encode(&ApiVersionsRequest::default(), version),
        ApiKey::CreateTopics => encode(&CreateTopicsRequest::default(), version),
        ApiKey::DeleteTopics => encode(&DeleteTopicsRequest::default(), version),
        ApiKey::DeleteRecords => encode(&DeleteRecordsRequest::default(), version),
        ApiKey::InitProducerId => encode(&InitProducerIdRequest::default(), version),
        ApiKey::OffsetForLeaderEpoch => encode(&OffsetForLeaderEpochRequest::default(), version),
        ApiKey::CreatePartitions => encode(&CreatePartitionsRequest::default(), version),
        ApiKey::DescribeConfigs => encode(&DescribeConfigsRequest::default(), version),
        ApiKey::DescribeCluster => encode(&DescribeClusterRequest::default(), version),
        ApiKey::DescribeTopicPartitions => encode(&DescribeTopicPartitionsRequest::default(), version),
        _ => None,
    }
}
