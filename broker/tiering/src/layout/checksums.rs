//! The CRC32Cs of a segment's bytes. Unlike those of its batches, they also cover offsets and lengths, and
//! can verify a range that starts inside a batch.

use crc32c::crc32c_append;
use protocol::crc32c::crc32c;

/// Part of the stored format.
pub const CHECKSUM_CHUNK_BYTES: u64 = 64 << 10;

/// One checksum per chunk. The last chunk may be short.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogChecksums {
    pub(super) log_bytes: u64,
    pub(super) crcs: Vec<u32>,
}

impl LogChecksums {
    /// Adds the segment's next bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let filled = self.log_bytes % CHECKSUM_CHUNK_BYTES;
            let (chunk, rest) = bytes.split_at(bytes.len().min((CHECKSUM_CHUNK_BYTES - filled) as usize));
            match self.crcs.last_mut().filter(|_| filled > 0) {
                Some(crc) => *crc = crc32c_append(*crc, chunk),
                None => self.crcs.push(crc32c(chunk)),
            }
            self.log_bytes += chunk.len() as u64;
            bytes = rest;
        }
    }

    /// Checks the segment's `bytes` at `position`. They must start at a multiple of
    /// [`CHECKSUM_CHUNK_BYTES`], and end at one or with the segment.
    pub fn verify(&self, position: u64, bytes: &[u8]) -> Result<(), String> {
        let chunks = (position / CHECKSUM_CHUNK_BYTES..).zip(bytes.chunks(CHECKSUM_CHUNK_BYTES as usize));
        for (number, chunk) in chunks {
            if self.crcs.get(number as usize) != Some(&crc32c(chunk)) {
                return Err(format!(
                    "checksum mismatch in the chunk at byte {}",
                    number * CHECKSUM_CHUNK_BYTES
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(self.crcs.as_slice())
    }
}
