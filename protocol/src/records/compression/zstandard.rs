//! Zstandard frames. They are decompressed in one call directly into the output, so no separate window is
//! allocated.

use zstd::stream::read::Decoder;
use zstd::zstd_safe::{self, DCtx, zstd_sys::ZSTD_ErrorCode};

use super::{Codec, DecompressError};

const DEFAULT_LEVEL: i32 = 3;
/// The default window limit of streaming decoders, including those in Kafka's clients: 128 MiB.
const WINDOW_LOG_MAX: u8 = 27;
const MAGIC: [u8; 4] = 0xfd2f_b528u32.to_le_bytes();
const SINGLE_SEGMENT: u8 = 0x20;
/// The first attempt's output capacity, as a multiple of the input and as a minimum. The rare frame that
/// needs more is retried with a larger buffer.
const FIRST_TRY_EXPANSION: usize = 8;
const FIRST_TRY_BYTES: usize = 16 * 1024;
const NEXT_TRY_EXPANSION: usize = 4;

const CORRUPT: DecompressError = DecompressError::Corrupt(Codec::Zstd);

pub(super) struct Context(DCtx<'static>);

impl Default for Context {
    fn default() -> Self {
        Self(DCtx::create())
    }
}

pub(super) fn compress(level: Option<i32>, input: &[u8], out: &mut Vec<u8>) {
    let at = out.len();
    out.resize(at + zstd::compress_bound(input.len()), 0);
    let level = level.unwrap_or(DEFAULT_LEVEL);
    let compressed = zstd::bulk::compress_to_buffer(input, &mut out[at..], level)
        .expect("the buffer has the worst-case size, and any level is accepted");
    out.truncate(at + compressed);
}

pub(super) fn decompress(
    context: &mut Context,
    input: &[u8],
    cap_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<(), DecompressError> {
    check_frames(input)?;
    let first_try = input.len().saturating_mul(FIRST_TRY_EXPANSION).max(FIRST_TRY_BYTES);
    let mut capacity = first_try.max(out.capacity()).min(cap_bytes);
    loop {
        out.clear();
        out.reserve(capacity);
        match context.0.decompress(out, input) {
            // The buffer's capacity may have been larger than requested.
            Ok(_) if out.len() > cap_bytes => return Err(DecompressError::TooLarge { cap_bytes }),
            Ok(_) => return Ok(()),
            Err(code) if !is_too_small(code) => return Err(CORRUPT),
            Err(_) if capacity >= cap_bytes => return Err(DecompressError::TooLarge { cap_bytes }),
            Err(_) => capacity = capacity.saturating_mul(NEXT_TRY_EXPANSION).min(cap_bytes),
        }
    }
}

/// Returns a streaming decoder, which allocates memory for the frame's window.
pub(super) fn reader(input: &[u8]) -> Result<Decoder<'static, &[u8]>, DecompressError> {
    check_frames(input)?;
    let mut decoder = Decoder::with_buffer(input).map_err(|_| CORRUPT)?;
    decoder.window_log_max(WINDOW_LOG_MAX.into()).map_err(|_| CORRUPT)?;
    Ok(decoder)
}

fn is_too_small(code: zstd_safe::ErrorCode) -> bool {
    code.wrapping_neg() == ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize
}

/// Checks, without decompressing, that all frames are complete and within the default window limit.
fn check_frames(mut input: &[u8]) -> Result<(), DecompressError> {
    if input.is_empty() {
        return Err(CORRUPT);
    }
    while !input.is_empty() {
        if is_before_version_1(input) {
            return Err(CORRUPT);
        }
        if let Some([descriptor, window, ..]) = input.strip_prefix(&MAGIC) {
            let window_log = 10 + (window >> 3) + u8::from(window & 7 != 0);
            if descriptor & SINGLE_SEGMENT == 0 && window_log > WINDOW_LOG_MAX {
                return Err(DecompressError::WindowTooLarge);
            }
        }
        let bytes = zstd_safe::find_frame_compressed_size(input).map_err(|_| CORRUPT)?;
        input = input.get(bytes.max(1)..).ok_or(CORRUPT)?;
    }
    Ok(())
}

/// Whether a frame has one of the formats from before zstd 1.0. The library is built with their decoders,
/// because the tests' Kafka clients enable them, but they obey no window limit, and most consumers lack them.
fn is_before_version_1(frame: &[u8]) -> bool {
    matches!(frame, [0x22..=0x27, 0xb5, 0x2f, 0xfd, ..] | [0xfd, 0x2f, 0xb5, 0x1e, ..])
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::super::tests::sample;
    use super::*;

    fn decode(input: &[u8]) -> Result<Vec<u8>, DecompressError> {
        super::super::decompress(Codec::Zstd, input, 8 << 20)
    }

    fn stream(level: i32, window_log: Option<u32>, input: &[u8]) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), level).unwrap();
        if let Some(log) = window_log {
            encoder.window_log(log).unwrap();
        }
        encoder.write_all(input).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn frames_from_before_version_1_are_refused() {
        // Version 0.7: a header with the content's size, a raw block, and the end mark.
        let old = b"\x27\xb5\x2f\xfd\x20\x02\x40\x00\x02hi\xc0\x00\x00";
        assert_eq!(decode(old), Err(CORRUPT));
        assert_eq!(decode(&[&stream(3, None, b"new")[..], old].concat()), Err(CORRUPT));
    }

    #[test]
    fn streams_without_a_size_and_joined_frames_are_read() {
        let input = sample(700_000);
        let frame = stream(3, None, &input);
        assert!(decode(&frame).as_deref() == Ok(&input));
        let both = [frame, stream(1, None, b"tail")].concat();
        assert!(decode(&both).as_deref() == Ok(&[&input[..], b"tail"].concat()));
        let zeros = vec![0; 5_000_000];
        assert!(decode(&stream(3, None, &zeros)).as_deref() == Ok(&zeros), "needs several attempts");
    }

    #[test]
    fn oversized_window_is_rejected() {
        assert!(decode(&stream(1, Some(27), &sample(1_000))).is_ok());
        assert_eq!(decode(&stream(1, Some(28), &sample(1_000))), Err(DecompressError::WindowTooLarge));
    }
}
