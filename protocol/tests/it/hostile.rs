//! Hostile input. No decoder panics or allocates more than the budget of `Reader::new`: 64 KiB plus 16 bytes
//! per input byte. The bound is exact, because every allocation is charged before it is made.

use protocol::messages::{
    CreateTopicsRequest, DescribeConfigsRequest, FetchRequest, FindCoordinatorRequest, Message,
    MetadataRequest, OffsetFetchResponse, ProduceRequest, create_topics_request, offset_fetch_response,
};
use protocol::primitives::{DecodeError, Reader, Writer};
use test_support::allocations::cost_of;
use test_vectors::codec;
use test_vectors::mutations::{Rng, mutate};
use test_vectors::vectors;

const MUTATIONS: usize = 100_000;
const SEED: u64 = 20_261_121;

/// Runs `work` and returns its peak allocation, above the level at its start.
fn peak_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let (result, cost) = cost_of(work);
    (result, cost.peak)
}

fn bound(input: &[u8]) -> usize {
    64 * 1024 + 16 * input.len()
}

fn decode_within_bounds<M: Message>(input: &[u8], version: i16) -> Result<M, DecodeError> {
    let (result, peak) = peak_of(|| M::from_bytes(input, version));
    assert!(peak <= bound(input), "{} {version} took {peak} bytes for {}", M::NAME, input.len());
    result
}

#[test]
#[ignore = "slow"]
fn mutated_messages_neither_panic_nor_exceed_the_budget() {
    let vectors = vectors::all();
    let mut rng = Rng::new(SEED);
    let (mut accepted, mut worst) = (0, 0);
    for at in 0..MUTATIONS {
        let vector = &vectors[at % vectors.len()];
        let codec = codec::find(&vector.message);
        let mut bytes = vector.bytes.clone();
        mutate(&mut bytes, &mut rng);
        // Sometimes decode as another version, since a peer may send the wrong one.
        let versions = (codec.last - codec.first + 1) as usize;
        let other = codec.first + rng.below(versions) as i16;
        let version = if rng.below(8) == 0 { other } else { vector.version };
        let (result, peak) = peak_of(|| (codec.accepts)(&mut Reader::new(&bytes), version));
        accepted += usize::from(result.is_ok());
        worst = worst.max(peak);
        assert!(peak <= bound(&bytes), "{} {version}: {peak} bytes for {bytes:02x?}", codec.name);
    }
    assert!(
        accepted > MUTATIONS / 10,
        "only {accepted} mutations were accepted: they no longer exercise the decoders deeply"
    );
    assert!(worst > 1000, "allocation accounting is not working");
}

#[test]
fn random_bytes_do_not_panic_any_decoder() {
    let mut rng = Rng::new(SEED);
    for codec in codec::MESSAGES {
        for version in codec.first..=codec.last {
            for _ in 0..20 {
                let len = rng.below(200);
                // Small byte values encode small lengths, which let decoding get further.
                let limit = [3, 40, 256][rng.below(3)];
                let bytes: Vec<u8> = (0..len).map(|_| rng.below(limit) as u8).collect();
                let (_, peak) = peak_of(|| (codec.accepts)(&mut Reader::new(&bytes), version));
                assert!(peak <= bound(&bytes), "{} {version}: {peak} bytes for {bytes:02x?}", codec.name);
            }
        }
    }
}

#[test]
fn no_mutation_of_a_request_frame_panics() {
    let mut rng = Rng::new(SEED);
    let requests: Vec<_> =
        vectors::all().into_iter().filter(|vector| vector.message.ends_with("Request")).collect();
    for at in 0..MUTATIONS / 10 {
        let vector = &requests[at % requests.len()];
        let key = codec::find(&vector.message).key.expect("a request has a key");
        let mut frame = [key.to_be_bytes(), vector.version.to_be_bytes()].concat();
        frame.extend(b"\0\0\0\x07\0\x08client-1");
        let key = protocol::api_key::ApiKey::from_i16(key).expect("a known API key");
        if key.request_header_version(vector.version) == 2 {
            frame.push(0);
        }
        frame.extend(&vector.bytes);
        mutate(&mut frame, &mut rng);
        codec::decode_request(&frame);
    }
}

#[test]
fn oversized_lengths_allocate_nothing() {
    let assert_rejected = |result: Result<(), DecodeError>, peak: usize| {
        assert_eq!(result, Err(DecodeError::Short));
        assert_eq!(peak, 0);
    };
    for bogus_len in [0x7fff_ffff_u32, 0x7fff_fffe, 0x00ff_ffff, 1000] {
        // The topic count, first in the classic and then in the compact encoding.
        let classic = bogus_len.to_be_bytes();
        let (result, peak) = peak_of(|| MetadataRequest::from_bytes(&classic, 1).map(drop));
        assert_rejected(result, peak);
        let mut w = Writer::new();
        w.unsigned_varint(bogus_len);
        w.raw(&[0; 30]);
        let compact = w.into_vec();
        let (result, peak) = peak_of(|| MetadataRequest::from_bytes(&compact, 12).map(drop));
        assert_rejected(result, peak);
    }
    // A declared topic name of 32,767 bytes, and declared records of 2 GiB.
    let name = [0, 0, 0, 1, 0x7f, 0xff, b'x'];
    assert_eq!(decode_within_bounds::<MetadataRequest>(&name, 1).unwrap_err(), DecodeError::Short);
    let mut w = Writer::new();
    for byte in [0, 0xff, 0xff, 0, 0, 0, 0, 2, 2, b't', 2, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x07] {
        w.u8(byte);
    }
    assert_eq!(decode_within_bounds::<ProduceRequest>(w.written(), 9).unwrap_err(), DecodeError::Short);
}

#[test]
fn tagged_fields_are_bounded_by_the_message() {
    let request = MetadataRequest::default().to_bytes(12).unwrap();
    let with_tags = |tags: &[u8]| [&request[..request.len() - 1], tags].concat();
    let huge_count = with_tags(&[0xff, 0xff, 0xff, 0xff, 0x07]);
    assert_eq!(decode_within_bounds::<MetadataRequest>(&huge_count, 12), Err(DecodeError::Short));
    let long = with_tags(&[1, 9, 0xff, 0xff, 0xff, 0xff, 0x0f, 1]);
    assert_eq!(decode_within_bounds::<MetadataRequest>(&long, 12), Err(DecodeError::Short));
    let negative = with_tags(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
    assert_eq!(decode_within_bounds::<MetadataRequest>(&negative, 12), Ok(MetadataRequest::default()));

    // Repeating a tag a thousand times, out of order with others, is valid; the last value wins.
    let request = FetchRequest::default().to_bytes(12).unwrap();
    let mut w = Writer::append_to(request[..request.len() - 1].to_vec());
    w.unsigned_varint(3000);
    for round in 0..1000 {
        for tag in [7, 0, 3] {
            let start = w.begin_tag(tag);
            w.string(&format!("cluster-{round}"), true).unwrap();
            w.end_tag(start).unwrap();
        }
    }
    let request = decode_within_bounds::<FetchRequest>(w.written(), 12).unwrap();
    assert_eq!(request.cluster_id.as_deref(), Some("cluster-999"));
}

#[test]
fn many_tiny_elements_exceed_the_budget() {
    // An empty string is 1 byte on the wire and 24 in memory.
    let keys = 1_000_000;
    let mut w = Writer::new();
    w.i8(0);
    w.array_len(Some(keys), true).unwrap();
    w.raw(&vec![1; keys]);
    w.no_tags();
    let result = decode_within_bounds::<FindCoordinatorRequest>(w.written(), 4);
    assert_eq!(result.unwrap_err(), DecodeError::TooHeavy);

    // The same with many small arrays, each of which fits the budget on its own.
    let mut w = Writer::new();
    let resources = 20_000;
    w.array_len(Some(resources), true).unwrap();
    for _ in 0..resources {
        w.i8(2);
        w.string("", true).unwrap();
        w.array_len(Some(8), true).unwrap();
        w.raw(&[1; 8]);
        w.no_tags();
    }
    w.raw(&[0, 0, 0]);
    let result = decode_within_bounds::<DescribeConfigsRequest>(w.written(), 4);
    assert_eq!(result.unwrap_err(), DecodeError::TooHeavy);
}

#[test]
#[ignore = "slow"]
fn large_valid_messages_fit_the_budget() {
    let mut request = CreateTopicsRequest::default();
    request.topics.resize_with(10_000, || create_topics_request::CreatableTopic {
        name: "orders".to_owned(),
        num_partitions: 3,
        replication_factor: -1,
        ..Default::default()
    });
    let bytes = request.to_bytes(7).unwrap();
    assert_eq!(decode_within_bounds::<CreateTopicsRequest>(&bytes, 7), Ok(request));

    let mut response = OffsetFetchResponse::default();
    response.topics.resize_with(100, || offset_fetch_response::OffsetFetchResponseTopic {
        name: "t".to_owned(),
        partitions: vec![Default::default(); 1000],
    });
    for version in 1..=7 {
        let bytes = response.to_bytes(version).unwrap();
        assert!(decode_within_bounds::<OffsetFetchResponse>(&bytes, version).is_ok());
    }
}
