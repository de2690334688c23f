//! Hostile record batches. Nothing panics or uses more memory than the caller's limit allows.

use protocol::records::batch::{self, BatchHeader, BatchView, batches, stamp};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::{Codec, DecompressError, Decompressor, compress, decompress};
use protocol::records::control::ControlRecord;
use protocol::records::produced::{Rules, accept, only_batch};
use test_support::allocations::cost_of;
use test_vectors::mutations::{Rng, mutate};
use test_vectors::rows;

const MUTATIONS: usize = 100_000;
const SEED: u64 = 20_261_121;
const CAP_BYTES: usize = 256 * 1024;
/// Allowance for a codec's internal state; inflate's is the largest.
const STATE_BYTES: usize = 256 * 1024;

/// The memory bound: codec state, the uncompressed bytes twice while a buffer grows and once more in a
/// rewritten batch, and copies of the input.
fn bound(input: &[u8]) -> usize {
    STATE_BYTES + 3 * CAP_BYTES + 4 * input.len()
}

#[derive(Default)]
struct Reached {
    parsed: usize,
    iterated: usize,
    accepted: usize,
}

#[test]
#[ignore = "slow"]
fn mutated_batches_neither_panic_nor_exceed_the_memory_limit() {
    let rows: Vec<rows::Row> =
        rows::batches().into_iter().filter(|row| row.bytes.len() < 10_000 && row.magic == 2).collect();
    let mut rng = Rng::new(SEED);
    let mut reached = Reached::default();
    for at in 0..MUTATIONS {
        let mut bytes = rows[at % rows.len()].bytes.clone();
        mutate(&mut bytes, &mut rng);
        // Usually fix the checksum, as an attacker would; otherwise the checksum alone rejects a corrupt
        // batch.
        if rng.below(4) > 0 {
            reseal(&mut bytes, rng.below(2) == 0);
        }
        let ((), cost) = cost_of(|| exercise(&bytes, &mut reached));
        assert!(cost.peak <= bound(&bytes), "{} bytes for {bytes:02x?}", cost.peak);
    }
    assert!(
        reached.parsed > MUTATIONS / 3,
        "{} parsed: mutations no longer exercise the parser deeply",
        reached.parsed
    );
    assert!(
        reached.iterated > MUTATIONS / 10,
        "{} iterated: mutations no longer exercise the record decoder deeply",
        reached.iterated
    );
    assert!(
        reached.accepted > MUTATIONS / 50,
        "{} accepted: mutations no longer exercise validation deeply",
        reached.accepted
    );
}

/// Corrects the length and checksum, and optionally resets the base offset.
fn reseal(bytes: &mut [u8], with_offset: bool) {
    if bytes.len() < batch::HEADER_BYTES {
        return;
    }
    let length = (bytes.len() - batch::LENGTH_OVERHEAD_BYTES) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    if with_offset {
        bytes[..8].fill(0);
    }
    let crc = batch::crc(bytes);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Runs every operation that a broker performs on a batch.
fn exercise(bytes: &[u8], reached: &mut Reached) {
    let mut decompressor = Decompressor::new();
    for view in batches(bytes) {
        let Ok(view) = view else { break };
        reached.parsed += 1;
        let _ = (
            view.verify_crc(),
            view.last_offset(),
            view.next_offset(),
            view.last_sequence(),
            format!("{view:?}"),
        );
        let Ok(records) = view.records(&mut decompressor, CAP_BYTES) else { continue };
        let mut is_valid = true;
        for record in records {
            let Ok(record) = record else {
                is_valid = false;
                break;
            };
            let _ = (view.offset_of(&record), view.timestamp_of(&record), record.headers().count());
            if view.is_control() {
                let _ = ControlRecord::decode(&record);
            }
        }
        reached.iterated += usize::from(is_valid);
    }
    let rules = Rules {
        log_append_time: false,
        compacted: bytes.len().is_multiple_of(5),
        message_bytes_max: CAP_BYTES,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        codec: if bytes.len().is_multiple_of(3) { Some(Codec::Lz4) } else { None },
        level: None,
        record_bytes_max: usize::MAX,
        unpacked_bytes_max: CAP_BYTES,
    };
    let Ok(view) = only_batch(bytes, 9) else { return };
    let Ok(accepted) = accept(view, &rules, 1_700_000_000_000, &mut decompressor) else { return };
    reached.accepted += 1;
    let mut stamped = accepted.into_owned();
    stamp(&mut stamped, 1 << 40, 3, Some(1));
    let view = BatchView::parse(&stamped).unwrap();
    view.verify_crc().unwrap();
    assert!(view.records(&mut decompressor, CAP_BYTES).unwrap().all(|record| record.is_ok()));
}

#[test]
#[ignore = "slow"]
fn mutated_compressed_data_neither_panics_nor_exceeds_the_memory_limit() {
    let mut rng = Rng::new(SEED);
    let words: Vec<u8> = (0..3_000u32).flat_map(|i| format!("word {} ", i % 97).into_bytes()).collect();
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut compressed = Vec::new();
        compress(codec, None, &words, &mut compressed);
        let mut decompressor = Decompressor::new();
        for _ in 0..4_000 {
            let mut bytes = compressed.clone();
            mutate(&mut bytes, &mut rng);
            let (out, cost) = cost_of(|| decompressor.decompress(codec, &bytes, CAP_BYTES).map(<[u8]>::len));
            assert!(out.is_err() || out.is_ok_and(|len| len <= CAP_BYTES));
            assert!(cost.peak <= bound(&bytes), "{codec:?}: {} bytes", cost.peak);
        }
        for _ in 0..4_000 {
            let noise: Vec<u8> = (0..rng.below(200)).map(|_| rng.bits() as u8).collect();
            // Start with the codec's magic and header, or use only random bytes.
            let kept = if rng.below(3) == 0 { 0 } else { rng.below(20) };
            let bytes = [&compressed[..kept], &noise].concat();
            let (out, cost) = cost_of(|| decompressor.decompress(codec, &bytes, CAP_BYTES).map(<[u8]>::len));
            assert!(out.is_err() || out.is_ok_and(|len| len <= CAP_BYTES));
            assert!(cost.peak <= bound(&bytes), "{codec:?}: {} bytes", cost.peak);
        }
    }
}

#[test]
#[ignore = "slow"]
fn decompression_bombs_stop_at_the_limit() {
    const BOMB_BYTES: usize = 64 << 20;
    let cap_bytes = 1 << 20;
    let zeros = vec![0; BOMB_BYTES];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut bomb = Vec::new();
        compress(codec, None, &zeros, &mut bomb);
        let (out, cost) = cost_of(|| decompress(codec, &bomb, cap_bytes));
        assert_eq!(out, Err(DecompressError::TooLarge { cap_bytes }), "{codec:?}");
        let most = 2 * cap_bytes + STATE_BYTES;
        assert!(cost.peak <= most, "{codec:?}: {} bytes from {}", cost.peak, bomb.len());
    }
}

#[test]
fn produced_decompression_bombs_are_rejected() {
    let rules = Rules {
        log_append_time: false,
        compacted: false,
        message_bytes_max: 1 << 20,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        codec: None,
        level: None,
        record_bytes_max: usize::MAX,
        unpacked_bytes_max: 2 << 20,
    };
    let zeros = vec![0; 16 << 20];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut builder = BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() });
        builder.append(0, None, Some(&zeros), &[]).unwrap();
        let bomb = builder.build().unwrap();
        let mut decompressor = Decompressor::new();
        let (result, cost) =
            cost_of(|| accept(BatchView::parse(&bomb).unwrap(), &rules, 0, &mut decompressor).map(|_| ()));
        assert!(result.is_err(), "{codec:?}");
        assert!(cost.peak <= 4 * rules.unpacked_bytes_max, "{codec:?}: {} bytes", cost.peak);
    }
}

#[test]
fn declared_sizes_are_not_trusted() {
    let cap_bytes = 100 << 20;
    // A zstd frame with one empty block that declares 2^56 bytes, and one that declares exactly the limit.
    for size in [1u64 << 56, 100 << 20] {
        let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0xe0];
        frame.extend(size.to_le_bytes());
        frame.extend([1, 0, 0]);
        let (out, cost) = cost_of(|| decompress(Codec::Zstd, &frame, cap_bytes));
        assert!(out.is_err());
        assert!(cost.peak < 1 << 20, "{} bytes allocated for a declared size of {size}", cost.peak);
    }
    // A raw snappy block that declares 90 MiB.
    let (out, cost) = cost_of(|| decompress(Codec::Snappy, &[0x80, 0x80, 0x80, 0x2d, 0], cap_bytes));
    assert_eq!(out, Err(DecompressError::Corrupt(Codec::Snappy)));
    assert_eq!(cost.peak, 0);
    // A batch that declares two billion records and two billion headers.
    let empty = BatchBuilder::new(BatchHeader::default()).build().unwrap();
    let mut many = [&empty[..], &[20, 0, 0, 0, 1, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f]].concat();
    many[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    reseal(&mut many, true);
    let mut decompressor = Decompressor::new();
    let ((), cost) = cost_of(|| {
        let view = BatchView::parse(&many).unwrap();
        assert!(view.records(&mut decompressor, cap_bytes).unwrap().next().unwrap().is_err());
    });
    assert_eq!(cost.peak, 0);
}
