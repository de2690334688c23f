//! The commit log's file format: a header, then regions of equal size. A region holds groups, each written
//! with one write. A group holds one frame per log.
//!
//! ```text
//! header magic 8, version 4, checksum 4 (of all that follows), salt 8, region size 8,
//!        first live generation 8, padding to the block size
//! group  magic 8, version 4, checksum 4 (of the salt and all that follows, without padding), generation 8,
//!        sequence 4, bytes of all frames 4, frames, padding to the block size
//! frame  topic id 16, partition 4, bytes 4, follows 8 (the log's previous end offset),
//!        batches as stored in the log
//! ```
//! All numbers are little-endian. The salt is a random number unknown to clients, so no produced data can be
//! mistaken for a group. Each use of a region gets the next generation, and each group the next sequence
//! number. The last group of a region is followed by zeros or by groups of a generation that is no longer
//! live.
//!
//! In version 1 the header ends with the salt, there are two regions, and sequence numbers start at 0 in
//! each.

use bytes::Bytes;
use protocol::crc32c::crc32c;
use protocol::ids::Uuid;
use protocol::records::legacy::entries;

use crate::buffer::Buffer;
use crate::disk::{BLOCK_BYTES, Disk};
use crate::format::{COMMIT_LOG_MAGIC, COMMIT_LOG_VERSION, bytes_at};

pub(super) const GROUP_BYTES_MAX: usize = 1 << 20;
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

#[derive(Clone, Copy)]
pub(crate) struct FrameHeader {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) follows: i64,
    /// Total size of the frame's batches.
    pub(crate) bytes: usize,
}

/// Collects the frames of the next group.
#[derive(Default)]
pub(super) struct GroupBuilder {
    /// Starts with space for the group header.
    buffer: Option<Buffer>,
    /// Size of the previous group, as an estimate for the next one.
    last_bytes: usize,
}

impl GroupBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_none()
    }

    fn len(&self) -> usize {
        self.buffer.as_ref().map_or(GROUP_HEADER_BYTES, Buffer::len)
    }

    /// The group's size in the file, including padding.
    pub(super) fn bytes(&self) -> usize {
        self.len().next_multiple_of(BLOCK_BYTES)
    }

    /// The group's size in the file if `frame` were added.
    pub(super) fn bytes_with(&self, frame: FrameHeader) -> usize {
        (self.len() + FRAME_HEADER_BYTES + frame.bytes).next_multiple_of(BLOCK_BYTES)
    }

    pub(super) fn push<'a>(
        &mut self,
        disk: &dyn Disk,
        header: FrameHeader,
        batches: impl Iterator<Item = &'a [u8]>,
    ) {
        let (needed, end) = (self.bytes_with(header), self.len() + FRAME_HEADER_BYTES + header.bytes);
        if self.buffer.as_ref().is_none_or(|buffer| buffer.capacity() < needed) {
            let mut larger = disk.buffer(needed.max(self.last_bytes).next_power_of_two());
            larger.extend(self.buffer.as_ref().map_or(&[0; GROUP_HEADER_BYTES], Buffer::as_ref));
            self.buffer = Some(larger);
        }
        let buffer = self.buffer.as_mut().expect("the buffer was just allocated");
        buffer.extend(&header.topic_id.0);
        buffer.extend(&header.partition.to_le_bytes());
        buffer.extend(&u32::try_from(header.bytes).expect("a frame's length fits in u32").to_le_bytes());
        buffer.extend(&header.follows.to_le_bytes());
        batches.for_each(|batch| buffer.extend(batch));
        assert_eq!(buffer.len(), end, "frame length must match its header");
    }

    /// Returns the encoded group, padded to the block size, and resets the builder.
    pub(super) fn finish(&mut self, salt: u64, generation: u64, sequence: u32) -> Bytes {
        let mut buffer = self.buffer.take().expect("a group has at least one frame");
        let (header, frames) = buffer.as_mut().split_at_mut(GROUP_HEADER_BYTES);
        header[..8].copy_from_slice(&COMMIT_LOG_MAGIC);
        header[8..12].copy_from_slice(&COMMIT_LOG_VERSION.to_le_bytes());
        header[16..24].copy_from_slice(&generation.to_le_bytes());
        header[24..28].copy_from_slice(&sequence.to_le_bytes());
        header[28..].copy_from_slice(
            &u32::try_from(frames.len()).expect("a group's length fits in u32").to_le_bytes(),
        );
        let checksum = checksum(salt, &header[16..], frames);
        header[12..16].copy_from_slice(&checksum.to_le_bytes());
        buffer.pad_to_block();
        self.last_bytes = buffer.len();
        buffer.freeze()
    }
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
        if header[..8] != COMMIT_LOG_MAGIC || !(1..=COMMIT_LOG_VERSION).contains(&version) {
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
    pub(super) fn encode(&self) -> Vec<u8> {
        let fields = [self.salt, self.region_bytes, self.first_generation].map(u64::to_le_bytes);
        encode_header(COMMIT_LOG_VERSION, fields.as_flattened())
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
        (bytes == encode_header(1, &bytes[16..])).then(|| u64::from_le_bytes(bytes_at(bytes, 16)))
    }
}

fn encode_header(version: u32, fields: &[u8]) -> Vec<u8> {
    [&COMMIT_LOG_MAGIC[..], &version.to_le_bytes(), &crc32c(fields).to_le_bytes(), fields].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;

    const SALT: u64 = 99;

    fn group_of(frames: &[(u8, i64, &[&[u8]])]) -> Bytes {
        let mut builder = GroupBuilder::default();
        for (id, follows, batches) in frames {
            let bytes = batches.concat().len();
            let header = FrameHeader { topic_id: Uuid([*id; 16]), partition: 5, follows: *follows, bytes };
            builder.push(&MemoryDisk::new(1), header, batches.iter().copied());
        }
        builder.finish(SALT, 7, 3)
    }

    #[test]
    fn group_round_trips() {
        let large = [3; 9000];
        let bytes = group_of(&[(1, 40, &[b"one", b" more"]), (2, 0, &[&large])]);
        let group = Group::parse(SALT, &bytes, 0).unwrap();
        assert_eq!((group.generation, group.sequence, group.bytes), (7, 3, 3 * BLOCK_BYTES));
        let frame = |id, follows, bytes| Frame {
            topic_id: Uuid([id; 16]),
            partition: 5,
            follows,
            bytes: Bytes::copy_from_slice(bytes),
        };
        assert_eq!(group.frames().collect::<Vec<_>>(), [frame(1, 40, b"one more"), frame(2, 0, &large)]);
    }

    #[test]
    fn corrupt_or_truncated_header_is_rejected() {
        let header = FileHeader { salt: SALT, region_bytes: 8192, first_generation: 5 };
        let bytes = header.encode();
        assert_eq!((FileHeader::parse(&bytes), FileHeader::parse_v1(&bytes)), (Some(header), None));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 4;
            assert_eq!(
                (FileHeader::parse(&changed), FileHeader::parse(&bytes[..at])),
                (None, None),
                "byte {at}"
            );
        }
    }

    #[test]
    fn corrupt_or_truncated_group_is_rejected() {
        let intact = group_of(&[(1, 40, &[b"one"]), (2, 0, &[b"two"])]);
        for at in 0..GROUP_HEADER_BYTES + 2 * (FRAME_HEADER_BYTES + 3) {
            let mut changed = intact.to_vec();
            changed[at] ^= 1 << (at % 8);
            assert!(Group::parse(SALT, &Bytes::from(changed), 0).is_none(), "bit {} of byte {at}", at % 8);
            assert!(Group::parse(SALT, &intact.slice(..at), 0).is_none(), "{at} bytes");
        }
        assert!(Group::parse(SALT + 1, &intact, 0).is_none(), "the salt of another file must not match");
    }
}
