//! Malformed record batches and compression bombs.

use std::net::SocketAddr;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::ProduceResponse;
use protocol::records::batch::{BatchHeader, HEADER_BYTES, crc};
use protocol::records::compression::{Codec, compress};
use test_support::wire::{Received, Wire, batch_of, frame, produce_request};

use super::MIB;

const TOPIC: &str = "refuses";

const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const LAST_OFFSET_DELTA_AT: usize = 23;
const BASE_TIMESTAMP_AT: usize = 27;
const PRODUCER_ID_AT: usize = 43;
const COUNT_AT: usize = 57;

pub(crate) fn bad_batches(address: SocketAddr) {
    let mut wire = Wire::connect(address);
    wire.create_topic(TOPIC, 1);
    for (name, batch, expected) in cases() {
        let response = wire.produce(TOPIC, 0, &batch);
        let error = ErrorCode(response.error_code);
        assert_eq!(error, expected, "{name}: {:?}", response.error_message);
    }
    let null: ProduceResponse = wire.call(9, &produce_request(TOPIC, 0, None, -1));
    let error = ErrorCode(null.responses[0].partition_responses[0].error_code);
    assert_eq!(error, ErrorCode::INVALID_RECORD, "null records: Kafka never responds, but Millstream does");
    let acks: ProduceResponse = wire.call(9, &produce_request(TOPIC, 0, Some(&good()), 5));
    let error = ErrorCode(acks.responses[0].partition_responses[0].error_code);
    assert_eq!(error, ErrorCode::INVALID_REQUIRED_ACKS, "acks=5");
    let fetched = wire.fetch(TOPIC, 0, 0, 1 << 20);
    assert_eq!(fetched.high_watermark, 0, "no rejected batch was stored");

    wire.send(&frame(9, 1, &produce_request(TOPIC, 0, Some(&wrong_crc()), 0))).expect("sent");
    let received = wire.receive(Duration::from_secs(60));
    assert!(
        matches!(received, Received::Closed),
        "with acks=0 a rejected batch closes the connection: {received:?}"
    );
    assert_eq!(Wire::connect(address).produce(TOPIC, 0, &good()).base_offset, 0, "a valid batch is accepted");
}

fn good() -> Vec<u8> {
    batch_of(Codec::None, b"a good record")
}

fn wrong_crc() -> Vec<u8> {
    let mut batch = good();
    batch[CRC_AT] ^= 1;
    batch
}

/// A valid batch with some bytes replaced and the checksum recomputed.
fn changed(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut batch = good();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    with_crc(batch)
}

fn with_crc(mut batch: Vec<u8>) -> Vec<u8> {
    let crc = crc(&batch);
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// A batch with these bytes as its records.
fn raw(count: i32, codec: Codec, records: &[u8]) -> Vec<u8> {
    let mut batch = vec![0; HEADER_BYTES];
    batch.extend_from_slice(records);
    BatchHeader { count, last_offset_delta: count - 1, codec, ..BatchHeader::default() }.write(&mut batch);
    batch
}

fn cases() -> Vec<(&'static str, Vec<u8>, ErrorCode)> {
    let good = good();
    let truncated = |bytes: usize| good[..good.len() - bytes].to_vec();
    // Length, attributes, timestamp delta, offset delta, key, value, headers; zigzag varints.
    let null_record = [12, 0, 0, 0, 1, 1, 0];
    let bad = ErrorCode::INVALID_RECORD;
    let corrupt = ErrorCode::CORRUPT_MESSAGE;
    vec![
        ("wrong CRC", wrong_crc(), corrupt),
        ("magic 0", changed(MAGIC_AT, &[0]), bad),
        ("magic 1", changed(MAGIC_AT, &[1]), bad),
        ("magic 3", changed(MAGIC_AT, &[3]), corrupt),
        ("magic -1", changed(MAGIC_AT, &[0xff]), corrupt),
        ("no bytes", Vec::new(), bad),
        ("ten bytes", good[..10].to_vec(), bad),
        ("half a header", good[..40].to_vec(), bad),
        ("a byte too few", truncated(1), bad),
        ("length 0", changed(LENGTH_AT, &[0; 4]), corrupt),
        ("length -1", changed(LENGTH_AT, &[0xff; 4]), corrupt),
        ("length 2^31-1", changed(LENGTH_AT, &[0x7f, 0xff, 0xff, 0xff]), bad),
        ("a base offset", changed(7, &[5]), bad),
        ("two batches", [good.clone(), good.clone()].concat(), bad),
        ("count 0", changed(COUNT_AT, &[0; 4]), bad),
        ("count -1", changed(COUNT_AT, &[0xff; 4]), bad),
        ("count 2^31-1", changed(COUNT_AT, &[0x7f, 0xff, 0xff, 0xff]), bad),
        ("two counted, one there", raw(2, Codec::None, &null_record), bad),
        ("one counted, two there", raw(1, Codec::None, &[null_record, null_record].concat()), bad),
        ("last offset delta 7", changed(LAST_OFFSET_DELTA_AT, &[0, 0, 0, 7]), bad),
        ("last offset delta 2^31-1", changed(LAST_OFFSET_DELTA_AT, &[0x7f, 0xff, 0xff, 0xff]), bad),
        ("a control batch", changed(ATTRIBUTES_AT, &[0, 0x20]), bad),
        ("a producer without a sequence", changed(PRODUCER_ID_AT, &[0, 0, 0, 0, 0, 0, 0, 9, 0, 0]), bad),
        ("codec 5", changed(ATTRIBUTES_AT, &[0, 5]), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
        ("gzip that is none", changed(ATTRIBUTES_AT, &[0, 1]), bad),
        ("snappy that is none", changed(ATTRIBUTES_AT, &[0, 2]), bad),
        ("lz4 that is none", changed(ATTRIBUTES_AT, &[0, 3]), bad),
        ("zstd that is none", changed(ATTRIBUTES_AT, &[0, 4]), bad),
        ("the end of time", changed(BASE_TIMESTAMP_AT, &[0x7f; 8]), ErrorCode::INVALID_TIMESTAMP),
        ("one record of -1 bytes", raw(1, Codec::None, &[1]), bad),
        ("one record of 2^31-1 bytes", raw(1, Codec::None, &[0xfe, 0xff, 0xff, 0xff, 0x0f]), bad),
        ("a length without end", raw(1, Codec::None, &[0xff; 10]), bad),
        (
            "a key of 2^31-1 bytes",
            raw(1, Codec::None, &[20, 0, 0, 0, 0xfe, 0xff, 0xff, 0xff, 0x0f, 1, 0]),
            bad,
        ),
        ("2^31-1 headers", raw(1, Codec::None, &[20, 0, 0, 0, 1, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f]), bad),
        ("-1 headers", raw(1, Codec::None, &[12, 0, 0, 0, 1, 1, 1]), bad),
        ("a header without a name", raw(1, Codec::None, &[16, 0, 0, 0, 1, 1, 2, 1, 1]), bad),
        ("records after compressed nothing", raw(1, Codec::Gzip, &compressed(Codec::Gzip, &[])), bad),
        (
            "larger than max.message.bytes",
            batch_of(Codec::None, &vec![7; 1_048_588]),
            ErrorCode::MESSAGE_TOO_LARGE,
        ),
    ]
}

fn compressed(codec: Codec, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    compress(codec, None, bytes, &mut out);
    out
}

/// A few hundred kilobytes that decompress to a quarter of a gigabyte, as one record and as very many. Kafka
/// accepts both, and highly compressible data is legitimate. But a batch that must be rewritten needs memory,
/// so it has a limit.
pub(crate) fn bombs(address: SocketAddr) {
    let mut wire = Wire::connect(address);
    wire.create_topic(TOPIC, 1);
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        // As many zeros as each codec can compress into max.message.bytes.
        let bytes = match codec {
            Codec::Snappy => 18 * MIB,
            _ => 240 * MIB,
        } as usize;
        for (name, batch) in
            [("one record", one_record(codec, bytes)), ("many records", many_records(codec, bytes / 2))]
        {
            assert!(batch.len() < MIB as usize, "{codec:?} as {name}: {} bytes", batch.len());
            for _ in 0..3 {
                let response = wire.produce(TOPIC, 0, &batch);
                let error = ErrorCode(response.error_code);
                // Snappy fits so little that the batch may be decompressed; recompressed, it is larger than
                // before.
                let is_expected = match (codec, name) {
                    (Codec::Snappy, _) => [ErrorCode::NONE, ErrorCode::MESSAGE_TOO_LARGE].contains(&error),
                    (_, "one record") => error == ErrorCode::NONE,
                    _ => error == ErrorCode::MESSAGE_TOO_LARGE,
                };
                assert!(is_expected, "{codec:?} as {name}: {error:?}");
            }
        }
    }
}

fn one_record(codec: Codec, bytes: usize) -> Vec<u8> {
    batch_of(codec, &vec![0; bytes])
}

/// Identical records of the smallest size. Their offset deltas are wrong, which Kafka tolerates.
fn many_records(codec: Codec, bytes: usize) -> Vec<u8> {
    let record = [12, 0, 0, 0, 1, 1, 0];
    let count = bytes / record.len();
    raw(count as i32, codec, &compressed(codec, &record.repeat(count)))
}
