//! The compression codecs of record batches. Decompression handles untrusted input: it stops at the caller's
//! limit, and never allocates more than the input could fill.

mod lz4;
mod snappy;
mod zstandard;

pub(super) use lz4::repair_header as repair_lz4_header;

use std::fmt;
use std::io::{self, Read, Write};

/// A compression codec. The discriminant is its id in a batch's attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum Codec {
    #[default]
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Codec {
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    pub const fn from_attributes(bits: i16) -> Option<Self> {
        match bits {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// The name used in `compression.type`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecompressError {
    /// The input is invalid for the codec, or truncated.
    Corrupt(Codec),
    /// The output would exceed `cap_bytes`.
    TooLarge { cap_bytes: usize },
    /// The zstd window is larger than consumers accept.
    WindowTooLarge,
}

impl fmt::Display for DecompressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Corrupt(codec) => write!(f, "invalid {} data", codec.name()),
            Self::TooLarge { cap_bytes } => write!(f, "the decompressed size exceeds {cap_bytes} bytes"),
            Self::WindowTooLarge => f.write_str("the zstd window is larger than consumers accept"),
        }
    }
}

impl std::error::Error for DecompressError {}

/// Compresses `input` and appends it to `out`. `None` selects Kafka's default level, which is -1 for gzip, 9
/// for lz4 and 3 for zstd. The lz4 level is accepted but ignored, since the encoder has only a fast mode.
pub fn compress(codec: Codec, level: Option<i32>, input: &[u8], out: &mut Vec<u8>) {
    match codec {
        Codec::None => out.extend_from_slice(input),
        Codec::Gzip => gzip_compress(level, input, out),
        Codec::Snappy => snappy::compress(input, out),
        Codec::Lz4 => lz4::compress(input, out),
        Codec::Zstd => zstandard::compress(level, input, out),
    }
}

/// Decompresses `input`. Fails if the output would exceed `cap_bytes`.
pub fn decompress(codec: Codec, input: &[u8], cap_bytes: usize) -> Result<Vec<u8>, DecompressError> {
    let mut decompressor = Decompressor::new();
    decompressor.fill(codec, input, cap_bytes)?;
    let Output { mut buffer, len } = decompressor.out;
    buffer.truncate(len);
    Ok(buffer)
}

/// Returns a streaming decompressor. Snappy is decompressed all at once, since its output is at most a small
/// multiple of its input.
pub(super) fn stream_decoder(codec: Codec, input: &[u8]) -> Result<Box<dyn Read + '_>, DecompressError> {
    Ok(match codec {
        Codec::None => Box::new(input),
        Codec::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
        Codec::Snappy => Box::new(io::Cursor::new(decompress(codec, input, usize::MAX)?)),
        Codec::Lz4 => Box::new(lz4::reader(input)?),
        Codec::Zstd => Box::new(zstandard::reader(input)?),
    })
}

/// A decompressor that reuses its memory across inputs. One per core is enough.
#[derive(Default)]
pub struct Decompressor {
    out: Output,
    zstandard: Option<zstandard::Context>,
}

/// The buffer keeps its length across inputs, so that decoders which write to a slice need not zero it first.
#[derive(Default)]
struct Output {
    buffer: Vec<u8>,
    len: usize,
}

impl Output {
    /// The next `bytes` after the output, with arbitrary content.
    fn spare(&mut self, bytes: usize) -> &mut [u8] {
        self.buffer.resize(self.buffer.len().max(self.len + bytes), 0);
        &mut self.buffer[self.len..][..bytes]
    }

    fn extend(&mut self, bytes: &[u8]) {
        self.spare(bytes.len()).copy_from_slice(bytes);
        self.len += bytes.len();
    }
}

/// A larger output buffer is shrunk to this size before the next input.
const OUT_BYTES_KEPT: usize = 4 * 1024 * 1024;
/// The initial estimate of gzip's expansion ratio.
const GZIP_EXPANSION: usize = 4;
/// Limits how much more memory is touched than the output needs.
const GZIP_STEP_BYTES: usize = 256 * 1024;

impl Decompressor {
    pub fn new() -> Self {
        Self::default()
    }

    /// Decompresses `input`. Fails if the output would exceed `cap_bytes`, except that uncompressed input of
    /// any size is returned as is.
    pub fn decompress<'d>(
        &'d mut self,
        codec: Codec,
        input: &'d [u8],
        cap_bytes: usize,
    ) -> Result<&'d [u8], DecompressError> {
        if codec == Codec::None {
            return Ok(input);
        }
        self.fill(codec, input, cap_bytes)?;
        Ok(&self.out.buffer[..self.out.len])
    }

    fn fill(&mut self, codec: Codec, input: &[u8], cap_bytes: usize) -> Result<(), DecompressError> {
        self.out.len = 0;
        self.out.buffer.truncate(OUT_BYTES_KEPT);
        self.out.buffer.shrink_to(OUT_BYTES_KEPT);
        match codec {
            Codec::None if input.len() > cap_bytes => Err(DecompressError::TooLarge { cap_bytes }),
            Codec::None => {
                self.out.extend(input);
                Ok(())
            }
            Codec::Gzip => gzip_decompress(input, cap_bytes, &mut self.out),
            Codec::Snappy => snappy::decompress(input, cap_bytes, &mut self.out),
            Codec::Lz4 => lz4::decompress(input, cap_bytes, &mut self.out),
            Codec::Zstd => {
                let context = self.zstandard.get_or_insert_default();
                zstandard::decompress(context, input, cap_bytes, &mut self.out.buffer)?;
                self.out.len = self.out.buffer.len();
                Ok(())
            }
        }
    }
}

impl fmt::Debug for Decompressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decompressor").field("capacity", &self.out.buffer.capacity()).finish_non_exhaustive()
    }
}

fn gzip_compress(level: Option<i32>, input: &[u8], out: &mut Vec<u8>) {
    let level = match level {
        Some(level @ 1..=9) => flate2::Compression::new(level as u32),
        _ => flate2::Compression::default(),
    };
    let mut encoder = flate2::write::GzEncoder::new(out, level);
    encoder.write_all(input).and_then(|()| encoder.try_finish()).expect("writing to a Vec cannot fail");
}

fn gzip_decompress(input: &[u8], cap_bytes: usize, out: &mut Output) -> Result<(), DecompressError> {
    let mut decoder = flate2::bufread::MultiGzDecoder::new(input);
    let expected = input.len().saturating_mul(GZIP_EXPANSION).max(1);
    loop {
        // Read up to one byte past the limit, to detect output that exceeds it.
        let bytes_left = cap_bytes.saturating_add(1) - out.len;
        if out.len == out.buffer.capacity() {
            out.buffer.reserve_exact(out.len.max(expected).min(bytes_left));
        }
        let step = (out.buffer.capacity() - out.len).min(bytes_left).min(GZIP_STEP_BYTES);
        match decoder.read(out.spare(step)).map_err(|_| DecompressError::Corrupt(Codec::Gzip))? {
            0 => return Ok(()),
            bytes => out.len += bytes,
        }
        if out.len > cap_bytes {
            return Err(DecompressError::TooLarge { cap_bytes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns partly compressible data: repeated text mixed with random bytes.
    pub(super) fn sample(bytes: usize) -> Vec<u8> {
        let mut rng = fastrand::Rng::with_seed(42);
        let mut out = Vec::new();
        while out.len() < bytes {
            out.extend_from_slice(if rng.bool() { b"the same words " } else { &[0; 8] });
            out.extend_from_slice(&rng.u32(..).to_be_bytes());
        }
        out.truncate(bytes);
        out
    }

    #[test]
    fn every_codec_round_trips() {
        let mut decompressor = Decompressor::new();
        for codec in Codec::ALL {
            for size in [0, 1, 100, 32 * 1024, 32 * 1024 + 1, 64 * 1024, 64 * 1024 + 1, 1_000_000] {
                for level in [None, Some(1), Some(9)] {
                    let input = sample(size);
                    let mut compressed = b"before".to_vec();
                    compress(codec, level, &input, &mut compressed);
                    let compressed = &compressed[6..];
                    assert!(
                        decompressor.decompress(codec, compressed, size) == Ok(&input),
                        "{codec:?} {size} {level:?}"
                    );
                    assert_eq!(decompress(codec, compressed, size).as_deref(), Ok(&input[..]));
                    if size > 0 {
                        let cap_bytes = size - 1;
                        assert_eq!(
                            decompress(codec, compressed, cap_bytes),
                            Err(DecompressError::TooLarge { cap_bytes })
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn truncated_input_is_an_error() {
        let input = sample(100_000);
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let mut compressed = Vec::new();
            compress(codec, None, &input, &mut compressed);
            for missing in [1, 2, 3, 5, 10, 100, compressed.len() / 2, compressed.len() - 1] {
                let out = decompress(codec, &compressed[..compressed.len() - missing], 1 << 20);
                assert!(out.is_err(), "{codec:?} without the last {missing} bytes");
            }
        }
    }

    #[test]
    fn codec_names_and_ids_match_kafka() {
        for (i, codec) in Codec::ALL.into_iter().enumerate() {
            assert_eq!(Codec::from_attributes(i as i16), Some(codec));
            assert_eq!(Codec::from_name(codec.name()), Some(codec));
        }
        assert_eq!((Codec::from_attributes(5), Codec::from_attributes(7)), (None, None));
        assert_eq!(Codec::from_name("producer"), None);
    }
}
