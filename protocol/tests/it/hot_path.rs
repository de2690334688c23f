//! The hand-written Produce and Fetch codecs match the generated messages in every version, and allocate
//! nothing per topic or partition.

mod generate;
mod oracle;

use std::ops::RangeInclusive;

use bytes::Bytes;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::fetch::{
    self, FetchPartitionResponse, FetchRequestView, FetchResponseView, FetchResponseWriter,
};
use protocol::frame::response_frame;
use protocol::messages::{FetchRequest, FetchResponse, Message, ProduceRequest, ProduceResponse};
use protocol::primitives::{DecodeError, Writer};
use protocol::produce::{self, ProducePartitionResponse, ProduceRequestView, ProduceResponseWriter};
use test_support::allocations::cost_of;
use test_vectors::mutations::{Rng, mutate};
use test_vectors::vectors;

const SEED: u64 = 20_261_121;

#[test]
fn kafka_vectors_decode_like_the_generated_messages() {
    let mut seen = 0;
    for vector in vectors::all() {
        match vector.message.as_str() {
            "ProduceRequest" => check_produce_request(&vector.bytes, vector.version),
            "FetchRequest" => check_fetch_request(&vector.bytes, vector.version),
            "FetchResponse" => check_fetch_response(&vector.bytes, vector.version),
            _ => continue,
        }
        seen += 1;
    }
    assert!(seen >= 8, "only {seen} vectors");
}

#[test]
fn responses_encode_like_kafka_vectors() {
    let mut seen = 0;
    for vector in vectors::all() {
        // We never write unknown tags, and no broker writes null records.
        if vector.variant == "unknowntags" || vector.variant.ends_with("null") {
            continue;
        }
        match vector.message.as_str() {
            "ProduceResponse" => {
                let response = ProduceResponse::from_bytes(&vector.bytes, vector.version).unwrap();
                let mut w = Writer::new();
                oracle::write_produce_response(&mut w, &response, vector.version).unwrap();
                assert_eq!(w.written(), vector.bytes, "{} {}", vector.version, vector.variant);
            }
            "FetchResponse" => {
                let response = FetchResponse::from_bytes(&vector.bytes, vector.version).unwrap();
                let mut writer = FetchResponseWriter::new();
                let slices =
                    oracle::gather_fetch_response(&mut writer, &response, vector.version, 3).unwrap();
                let head_bytes = if vector.version >= 12 { 9 } else { 8 };
                assert_eq!(
                    slices.concat()[head_bytes..],
                    vector.bytes,
                    "{} {}",
                    vector.version,
                    vector.variant
                );
            }
            _ => continue,
        }
        seen += 1;
    }
    assert!(seen >= 6, "only {seen} vectors");
}

#[test]
#[ignore = "slow"]
fn random_messages_decode_like_the_generated_messages() {
    let mut rng = Rng::new(SEED);
    for round in 0..3_000 {
        let version = version_of(produce::VERSIONS, round);
        check_produce_request(
            &generate::produce_request(&mut rng, version).to_bytes(version).unwrap(),
            version,
        );
        let version = version_of(fetch::VERSIONS, round);
        check_fetch_request(&generate::fetch_request(&mut rng, version).to_bytes(version).unwrap(), version);
        check_fetch_response(
            &generate::fetch_response(&mut rng, version).to_bytes(version).unwrap(),
            version,
        );
    }
}

#[test]
#[ignore = "slow"]
fn random_responses_encode_like_the_generated_messages() {
    let mut rng = Rng::new(SEED);
    let mut writer = FetchResponseWriter::new();
    for round in 0..3_000 {
        let version = version_of(produce::VERSIONS, round);
        let response = generate::produce_response(&mut rng, version);
        let mut w = Writer::new();
        oracle::write_produce_response(&mut w, &response, version).unwrap();
        assert_eq!(w.into_bytes(), response.to_bytes(version).unwrap(), "version {version}");

        let version = version_of(fetch::VERSIONS, round);
        let response = generate::fetch_response(&mut rng, version);
        let piece_bytes = [1_000_000, 50][round % 2];
        let slices = oracle::gather_fetch_response(&mut writer, &response, version, piece_bytes).unwrap();
        let frame = response_frame(ApiKey::Fetch, version, 77, &response).unwrap();
        assert!(slices.concat() == frame, "version {version}");
    }
}

#[test]
fn unknown_versions_are_rejected() {
    for version in [2, 14] {
        assert_eq!(ProduceRequestView::parse(&[0; 64], version).err(), Some(DecodeError::Version));
        assert!(ProduceResponseWriter::begin(&mut Writer::new(), version, 0).is_err());
    }
    for version in [3, 19] {
        assert_eq!(FetchRequestView::parse(&[0; 64], version).err(), Some(DecodeError::Version));
        assert!(FetchResponseWriter::new().begin(version, 0, 0, ErrorCode::NONE, 0, 0).is_err());
    }
}

#[test]
#[ignore = "slow"]
fn corrupt_bytes_are_handled_like_the_generated_messages() {
    let mut rng = Rng::new(SEED);
    let (mut accepted, mut rejected) = (0, 0);
    for round in 0..50_000 {
        let version = version_of(produce::VERSIONS, round);
        let mut body = generate::produce_request(&mut rng, version).to_bytes(version).unwrap().to_vec();
        mutate(&mut body, &mut rng);
        let produce_is_good = check_corrupt_produce_request(&body, version);
        let version = version_of(fetch::VERSIONS, round);
        let mut body = generate::fetch_request(&mut rng, version).to_bytes(version).unwrap().to_vec();
        mutate(&mut body, &mut rng);
        let fetch_is_good = check_corrupt_fetch_request(&body, version);
        let mut body = generate::fetch_response(&mut rng, version).to_bytes(version).unwrap().to_vec();
        mutate(&mut body, &mut rng);
        for is_good in [produce_is_good, fetch_is_good, check_corrupt_fetch_response(&body, version)] {
            accepted += usize::from(is_good);
            rejected += usize::from(!is_good);
        }
    }
    assert!(accepted > 10_000 && rejected > 10_000, "{accepted} accepted, {rejected} rejected");
}

/// Cycles through the versions.
fn version_of(mut versions: RangeInclusive<i16>, round: usize) -> i16 {
    versions.nth(round % versions.clone().count()).unwrap()
}

fn check_produce_request(body: &[u8], version: i16) {
    let view = ProduceRequestView::parse(body, version).unwrap();
    let generated = ProduceRequest::from_bytes(body, version).unwrap();
    assert_eq!(oracle::produce_request(&view, body), generated, "version {version}");
}

fn check_fetch_request(body: &[u8], version: i16) {
    let view = FetchRequestView::parse(body, version).unwrap();
    let generated = FetchRequest::from_bytes(body, version).unwrap();
    assert_eq!(oracle::fetch_request(&view, version), generated, "version {version}");
}

fn check_fetch_response(body: &[u8], version: i16) {
    let view = FetchResponseView::parse(body, version).unwrap();
    let generated = FetchResponse::from_bytes(body, version).unwrap();
    assert_eq!(oracle::fetch_response(&view, body), generated, "version {version}");
}

fn check_corrupt_produce_request(body: &[u8], version: i16) -> bool {
    let (view, cost) = cost_of(|| ProduceRequestView::parse(body, version));
    assert_eq!(cost.allocations, 0);
    match (view, ProduceRequest::from_bytes(body, version)) {
        (Ok(view), Ok(generated)) => assert_eq!(oracle::produce_request(&view, body), generated),
        (Ok(_), Err(DecodeError::TooHeavy)) => {}
        (view, generated) => {
            assert_eq!(view.err(), generated.err(), "version {version}: {body:02x?}");
            return false;
        }
    }
    true
}

fn check_corrupt_fetch_request(body: &[u8], version: i16) -> bool {
    let (view, cost) = cost_of(|| FetchRequestView::parse(body, version));
    assert_eq!(cost.allocations, 0);
    match (view, FetchRequest::from_bytes(body, version)) {
        (Ok(view), Ok(generated)) => assert_eq!(oracle::fetch_request(&view, version), generated),
        (Ok(_), Err(DecodeError::TooHeavy)) => {}
        (view, generated) => {
            assert_eq!(view.err(), generated.err(), "version {version}: {body:02x?}");
            return false;
        }
    }
    true
}

fn check_corrupt_fetch_response(body: &[u8], version: i16) -> bool {
    let view = FetchResponseView::parse(body, version);
    match (view, FetchResponse::from_bytes(body, version)) {
        (Ok(view), Ok(generated)) => assert_eq!(oracle::fetch_response(&view, body), generated),
        (Ok(_), Err(DecodeError::TooHeavy)) => {}
        (view, generated) => {
            assert_eq!(view.err(), generated.err(), "version {version}: {body:02x?}");
            return false;
        }
    }
    true
}

const TOPICS: usize = 10;
const PARTITIONS: usize = 100;

#[test]
fn iterating_a_request_allocates_nothing() {
    let mut rng = Rng::new(SEED);
    let mut wide = generate::produce_request(&mut rng, 9);
    wide.topic_data.resize_with(TOPICS, Default::default);
    wide.topic_data
        .iter_mut()
        .for_each(|topic| topic.partition_data.resize_with(PARTITIONS, Default::default));
    let body = wide.to_bytes(9).unwrap();
    let (walked, cost) = cost_of(|| {
        let view = ProduceRequestView::parse(&body, 9).unwrap();
        view.topics().flat_map(|topic| topic.partitions).count()
    });
    assert_eq!((walked, cost.allocations), (TOPICS * PARTITIONS, 0));

    let mut wide = generate::fetch_request(&mut rng, 18);
    wide.topics.resize_with(TOPICS, Default::default);
    wide.topics.iter_mut().for_each(|topic| topic.partitions.resize_with(PARTITIONS, Default::default));
    let body = wide.to_bytes(18).unwrap();
    let (walked, cost) = cost_of(|| {
        let view = FetchRequestView::parse(&body, 18).unwrap();
        let forgotten = view.forgotten_topics().map(|topic| topic.partitions.len()).sum::<usize>();
        assert_eq!(forgotten, view.forgotten_partition_count);
        view.topics().flat_map(|topic| topic.partitions).count()
    });
    assert_eq!((walked, cost.allocations), (TOPICS * PARTITIONS, 0));
}

#[test]
fn a_response_allocates_no_more_for_more_partitions() {
    let records = Bytes::from(vec![7; 1_000]);
    let mut writer = FetchResponseWriter::new();
    let mut slices = Vec::new();
    for round in 0..3 {
        slices.clear();
        let ((), cost) = cost_of(|| fetch_response(&mut writer, &records, &mut slices));
        // After warm-up, two allocations remain: the encoded bytes and their reference count.
        assert!(round == 0 || cost.allocations <= 2, "{} allocations in round {round}", cost.allocations);
    }
    assert_eq!(slices.len(), 2 * TOPICS * PARTITIONS + 1);
    assert!(slices.iter().any(|slice| slice.as_ptr() == records.as_ptr()), "records are not copied");

    let mut w = Writer::new();
    for round in 0..3 {
        w.clear();
        let ((), cost) = cost_of(|| produce_response(&mut w));
        assert!(round == 0 || cost.allocations == 0, "{} allocations in round {round}", cost.allocations);
    }
}

fn fetch_response(writer: &mut FetchResponseWriter, records: &Bytes, slices: &mut Vec<Bytes>) {
    writer.begin(12, 1, 0, ErrorCode::NONE, 0, TOPICS).unwrap();
    for _ in 0..TOPICS {
        writer.topic("topic".into(), PARTITIONS).unwrap();
        for index in 0..PARTITIONS as i32 {
            writer
                .partition(&FetchPartitionResponse::error(index, ErrorCode::NONE), [records.clone()])
                .unwrap();
        }
    }
    writer.finish(&[], slices).unwrap();
}

fn produce_response(w: &mut Writer) {
    let mut writer = ProduceResponseWriter::begin(w, 9, TOPICS).unwrap();
    for _ in 0..TOPICS {
        writer.topic("topic".into(), PARTITIONS).unwrap();
        for index in 0..PARTITIONS as i32 {
            writer.partition(&ProducePartitionResponse::error(index, ErrorCode::NONE)).unwrap();
        }
    }
    writer.finish(0, &[]).unwrap();
}
