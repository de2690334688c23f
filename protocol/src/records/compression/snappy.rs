//! Snappy as Kafka's Java clients write it: a stream header followed by size-prefixed blocks. Other clients
//! send a single raw block; both forms are accepted.

use snap::raw::{Decoder, Encoder, decompress_len, max_compress_len};

use super::{Codec, DecompressError, Output};

/// Magic, version 1, minimum compatible version 1.
const HEADER: [u8; 16] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1];
const MAGIC_BYTES: usize = 8;
const BLOCK_BYTES: usize = 32 * 1024;
/// The maximum expansion ratio: three input bytes can encode a copy of 64 bytes.
const EXPANSION_MAX: usize = 22;

const CORRUPT: DecompressError = DecompressError::Corrupt(Codec::Snappy);

pub(super) fn compress(input: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&HEADER);
    let mut encoder = Encoder::new();
    for block in input.chunks(BLOCK_BYTES) {
        let size_at = out.len();
        let block_at = size_at + 4;
        out.resize(block_at + max_compress_len(block.len()), 0);
        let size = encoder.compress(block, &mut out[block_at..]).expect("the buffer has the worst-case size");
        out[size_at..block_at].copy_from_slice(&(size as u32).to_be_bytes());
        out.truncate(block_at + size);
    }
}

pub(super) fn decompress(input: &[u8], cap_bytes: usize, out: &mut Output) -> Result<(), DecompressError> {
    let Some(mut rest) = after_header(input) else { return block(input, cap_bytes, out) };
    while !rest.is_empty() {
        // The input may be several concatenated streams.
        if let Some(next) = after_header(rest) {
            rest = next;
            continue;
        }
        let (size, blocks) = rest.split_first_chunk().ok_or(CORRUPT)?;
        let (bytes, after) = blocks.split_at_checked(u32::from_be_bytes(*size) as usize).ok_or(CORRUPT)?;
        block(bytes, cap_bytes, out)?;
        rest = after;
    }
    Ok(())
}

fn after_header(bytes: &[u8]) -> Option<&[u8]> {
    bytes.starts_with(&HEADER[..MAGIC_BYTES]).then(|| bytes.get(HEADER.len()..)).flatten()
}

fn block(bytes: &[u8], cap_bytes: usize, out: &mut Output) -> Result<(), DecompressError> {
    let len = decompress_len(bytes).map_err(|_| CORRUPT)?;
    if len > bytes.len().saturating_mul(EXPANSION_MAX) {
        return Err(CORRUPT);
    }
    if len > cap_bytes - out.len {
        return Err(DecompressError::TooLarge { cap_bytes });
    }
    out.len += Decoder::new().decompress(bytes, out.spare(len)).map_err(|_| CORRUPT)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(input: &[u8]) -> Result<Vec<u8>, DecompressError> {
        super::super::decompress(Codec::Snappy, input, 1 << 20)
    }

    #[test]
    fn a_bare_block_and_joined_streams_are_read() {
        let bare = Encoder::new().compress_vec(b"hello hello hello hello").unwrap();
        assert_eq!(decode(&bare).unwrap(), b"hello hello hello hello");
        let mut stream = Vec::new();
        compress(b"one ", &mut stream);
        compress(b"two", &mut stream);
        assert_eq!(decode(&stream).unwrap(), b"one two");
        assert_eq!(decode(&HEADER).unwrap(), b"");
    }

    #[test]
    fn impossible_declared_length_is_rejected() {
        // Declares 4294967295 bytes of output, with only one byte of input.
        assert_eq!(decode(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]), Err(CORRUPT));
        assert_eq!(decode(&[]), Err(CORRUPT));
        assert_eq!(decode(&[&HEADER[..], &[0xff; 4]].concat()), Err(CORRUPT));
    }
}
