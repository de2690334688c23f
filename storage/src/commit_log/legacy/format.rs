//! Versions 1 and 2 of the file format.
//!
//! ```text
//! header magic 8, version 4, checksum 4 (of all that follows), salt 8, region size 8,
//!        first live generation 8, padding to the block size
//! group  magic 8, version 4, checksum 4 (of the salt and all that follows, without padding), generation 8,
//!        sequence 4, bytes of all frames 4, frames, padding to the block size
//! frame  topic id 16, partition 4, bytes 4, follows 8 (the log's previous end offset), batches
//! ```
//! In version 1 the header ends with the salt, there are two regions, and sequence numbers start at 0 in
//! each.

use bytes::Bytes;
use protocol::crc32c::crc32c;
use protocol::ids::Uuid;
use protocol::records::legacy::entries;

use crate::commit_log::format::encode_file_header;
use crate::disk::BLOCK_BYTES;
use crate::format::{COMMIT_LOG_MAGIC, bytes_at};

const VERSION: u32 = 2;
const GROUP_HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 32;
const FILE_HEADER_BYTES: usize = 40;
const FILE_HEADER_V1_BYTES: usize = 24;

/// Batches of one log that were appended together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The log's end offset before these batches. Anything that earlier frames hold beyond this offset is
    /// revoked.
    pub follows: i64,
    /// The batches. Empty in a frame that only revokes.
    pub bytes: Bytes,
}

impl Frame {
    /// Keeps only the batches that start before `end_offset`.
    fn truncate(&mut self, end_offset: i64) {
        let mut bytes = 0;
        // Unparsable bytes are kept, so that replay reports them.
        let has_excess = entries(&self.bytes).map_while(Result::ok).any(|entry| {
            let is_excess = entry.batch().base_offset() >= end_offset;
            bytes += if is_excess { 0 } else { entry.stored().len() };
            is_excess
        });
        if has_excess {
            self.bytes.truncate(bytes);
        }
    }
}

/// Given one log's frames in write order, removes the batches that were later rolled back or truncated.
pub(crate) fn without_revoked(mut frames: Vec<Frame>) -> Vec<Frame> {
    let mut end_offset = i64::MAX;
    frames.reverse();
    frames.retain_mut(|frame| {
        frame.truncate(end_offset);
        end_offset = end_offset.min(frame.follows);
        !frame.bytes.is_empty()
    });
    frames.reverse();
    frames
}

/// A group read from the file.
pub(super) struct Group {
    pub(super) generation: u64,
    pub(super) sequence: u32,
    /// Size in the file, including padding.
    pub(super) bytes: usize,
    frames: Bytes,
}

impl Group {
    /// Parses the group at `position`. Returns `None` if there is no complete, valid group.
    pub(super) fn parse(salt: u64, bytes: &Bytes, position: usize) -> Option<Self> {
        let rest = bytes.get(position..)?;
        let header = rest.get(..GROUP_HEADER_BYTES)?;
        let version = u32::from_le_bytes(bytes_at(header, 8));
        if header[..8] != COMMIT_LOG_MAGIC || !(1..=VERSION).contains(&version) {
            return None;
        }
        let len = u32::from_le_bytes(bytes_at(header, 28)) as usize;
        let end = GROUP_HEADER_BYTES.checked_add(len).filter(|end| *end <= rest.len())?;
        let is_valid = checksum(salt, &header[16..], &rest[GROUP_HEADER_BYTES..end])
            == u32::from_le_bytes(bytes_at(header, 12));
        is_valid.then(|| Self {
            generation: u64::from_le_bytes(bytes_at(header, 16)),
            sequence: u32::from_le_bytes(bytes_at(header, 24)),
            bytes: end.next_multiple_of(BLOCK_BYTES),
            frames: bytes.slice(position + GROUP_HEADER_BYTES..position + end),
        })
    }

    /// The generation in the group header at `position`, even if the group is torn.
    pub(super) fn claimed_generation(bytes: &[u8], position: usize) -> Option<u64> {
        let header = bytes.get(position..position + GROUP_HEADER_BYTES)?;
        (header[..8] == COMMIT_LOG_MAGIC).then(|| u64::from_le_bytes(bytes_at(header, 16)))
    }

    /// Iterates over the frames. The checksum was verified, so only a bug in the writer can end this early.
    pub(super) fn frames(&self) -> impl Iterator<Item = Frame> + use<> {
        let mut rest = self.frames.clone();
        std::iter::from_fn(move || {
            let header = rest.get(..FRAME_HEADER_BYTES)?;
            let len = u32::from_le_bytes(bytes_at(header, 20)) as usize;
            let topic_id = Uuid(bytes_at(header, 0));
            let partition = i32::from_le_bytes(bytes_at(header, 16));
            let follows = i64::from_le_bytes(bytes_at(header, 24));
            let end = FRAME_HEADER_BYTES.checked_add(len).filter(|end| *end <= rest.len())?;
            let bytes = rest.slice(FRAME_HEADER_BYTES..end);
            rest = rest.slice(end..);
            Some(Frame { topic_id, partition, follows, bytes })
        })
    }
}

fn checksum(salt: u64, header: &[u8], frames: &[u8]) -> u32 {
    // Checksum the much longer frames in place, then checksum the result together with the salt and header.
    let mut all = [0; 8 + GROUP_HEADER_BYTES - 16 + 4];
    all[..8].copy_from_slice(&salt.to_le_bytes());
    all[8..8 + header.len()].copy_from_slice(header);
    all[8 + header.len()..].copy_from_slice(&crc32c(frames).to_le_bytes());
    crc32c(&all)
}

/// The file header. It fits in one sector, so it is overwritten atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) salt: u64,
    pub(super) region_bytes: u64,
    /// Regions of earlier generations were reclaimed.
    pub(super) first_generation: u64,
}

impl FileHeader {
    fn encode(&self) -> Vec<u8> {
        let fields = [self.salt, self.region_bytes, self.first_generation].map(u64::to_le_bytes);
        encode_file_header(VERSION, fields.as_flattened())
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..FILE_HEADER_BYTES)?;
        let [salt, region_bytes, first_generation] =
            [16, 24, 32].map(|at| u64::from_le_bytes(bytes_at(bytes, at)));
        let header = Self { salt, region_bytes, first_generation };
        (bytes == header.encode() && region_bytes >= BLOCK_BYTES as u64).then_some(header)
    }

    /// Returns the salt if `bytes` is a version 1 header.
    pub(super) fn parse_v1(bytes: &[u8]) -> Option<u64> {
        let bytes = bytes.get(..FILE_HEADER_V1_BYTES)?;
        (bytes == encode_file_header(1, &bytes[16..])).then(|| u64::from_le_bytes(bytes_at(bytes, 16)))
    }
}
