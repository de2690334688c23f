//! The commit log's file format: a header block, then regions of equal size. A region holds groups, each
//! written with one write. A group holds one frame per flush of a log.
//!
//! ```text
//! header magic 8, version 4, checksum 4 (of all that follows), salt 8, region size 8,
//!        first live generation 8, regions 4, 1 if unsynced 4, generation 8 and sequence 4 of a completed
//!        group; repeated in the middle of the block
//! group  magic 8, version 4, checksum 4 (of the salt and the rest of this header), generation 8, sequence 4,
//!        stored bytes after this field 4, sequence of the last completed group 4,
//!        padded size of the group in flight 4 (not in version 3), frames, padding to the block size
//! frame  checksum 4 (of the salt and the rest of this header), checksum of the batches' prefixes 4,
//!        topic id 16, partition 4, bytes 4, lease 8, the log's end offset before 8 and after 8,
//!        batches as stored in the log
//! ```
//! All numbers are little-endian, and groups are stored with [stamps](super::sectors). The salt is a random
//! number unknown to clients, so no produced data can be mistaken for a header. Each use of a region gets the
//! next generation, and each write the next sequence number.

use protocol::crc32c::crc32c;
use protocol::ids::Uuid;

use crate::disk::BLOCK_BYTES;
use crate::format::{COMMIT_LOG_MAGIC, COMMIT_LOG_VERSION, bytes_at};
use crate::lease::LeaseId;

pub(super) const REGION_BYTES_MAX: u64 = 8 << 20;
pub(super) const GROUP_BYTES_MAX: usize = 1 << 20;
pub(super) const GROUP_HEADER_BYTES: usize = 40;
/// The version with one group in flight at a time. Earlier ones have [another format](super::legacy).
pub(super) const SERIAL_VERSION: u32 = 3;
const SERIAL_GROUP_HEADER_BYTES: usize = 36;
pub(super) const FRAME_HEADER_BYTES: usize = 56;
const FILE_HEADER_BYTES: usize = 60;
const FILE_HEADER_POSITIONS: [usize; 2] = [0, BLOCK_BYTES / 2];
/// Where the size that a group's header states begins.
const GROUP_SIZE_FROM: usize = 32;
/// A batch's own checksum covers what follows this prefix, and is part of it.
const BATCH_PREFIX_BYTES: usize = 21;
const NAME: &str = "millstream-commit-";
/// With a core's number, the name under which its last corrupt commit log is kept for inspection.
pub const KEPT_PREFIX: &str = "millstream-corrupt-commit-";

/// A commit log's file name. `millstream-commit-3-17` is commit log number 17, written by core 3.
pub fn file_name(core: u32, number: u64) -> String {
    format!("{NAME}{core}-{number}")
}

/// Returns the core and the commit log number.
pub fn parse_file_name(name: &str) -> Option<(u32, u64)> {
    let (core, number) = name.strip_prefix(NAME)?.split_once('-')?;
    let (core, number) = (core.parse().ok()?, number.parse().ok()?);
    (file_name(core, number) == name).then_some((core, number))
}

/// The version that a file header or a group header states.
pub(super) fn stated_version(header: &[u8]) -> Option<u32> {
    (header.len() >= 12 && header[..8] == COMMIT_LOG_MAGIC).then(|| u32::from_le_bytes(bytes_at(header, 8)))
}

/// As [`stated_version`], if this module describes it.
fn known_version(header: &[u8]) -> Option<u32> {
    stated_version(header).filter(|version| (SERIAL_VERSION..=COMMIT_LOG_VERSION).contains(version))
}

pub(super) fn group_header_bytes(version: u32) -> usize {
    if version == SERIAL_VERSION { SERIAL_GROUP_HEADER_BYTES } else { GROUP_HEADER_BYTES }
}

/// A file header of any version.
pub(super) fn encode_file_header(version: u32, fields: &[u8]) -> Vec<u8> {
    [&COMMIT_LOG_MAGIC[..], &version.to_le_bytes(), &crc32c(fields).to_le_bytes(), fields].concat()
}

/// Each copy fits in one sector, so it is overwritten atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) salt: u64,
    pub(super) region_bytes: u64,
    /// Regions of earlier generations were reclaimed.
    pub(super) first_generation: u64,
    /// The file has at least this many regions.
    pub(super) regions: u32,
    /// Groups are acknowledged without an fsync, so a power loss may tear any after `completed`.
    pub(super) is_unsynced: bool,
    /// The last group that had completed when the header was written.
    pub(super) completed: GroupNumber,
}

/// The default precedes the first group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupNumber {
    pub(super) generation: u64,
    pub(super) sequence: u32,
}

impl FileHeader {
    fn encode(&self, version: u32) -> Vec<u8> {
        let regions = u64::from(self.regions) | u64::from(self.is_unsynced) << u32::BITS;
        let fields =
            [self.salt, self.region_bytes, self.first_generation, regions, self.completed.generation];
        let (fields, sequence) = (fields.map(u64::to_le_bytes), self.completed.sequence.to_le_bytes());
        encode_file_header(version, &[fields.as_flattened(), &sequence].concat())
    }

    pub(super) fn encode_block(&self) -> Vec<u8> {
        let (header, mut block) = (self.encode(COMMIT_LOG_VERSION), vec![0; BLOCK_BYTES]);
        for at in FILE_HEADER_POSITIONS {
            block[at..at + FILE_HEADER_BYTES].copy_from_slice(&header);
        }
        block
    }

    pub(super) fn parse_block(block: &[u8]) -> Option<Self> {
        FILE_HEADER_POSITIONS.into_iter().find_map(|at| Self::parse(block.get(at..at + FILE_HEADER_BYTES)?))
    }

    /// A substitute for the lost header of a file of `file_bytes`, from the start of its first group. All
    /// groups count as live.
    pub(super) fn infer(group: &[u8], file_bytes: u64) -> Option<Self> {
        let (header, frame) = group.split_at_checked(group_header_bytes(known_version(group)?))?;
        let salt = equivalent_salt(&header[16..], u32::from_le_bytes(bytes_at(header, 12)));
        GroupHeader::parse_exact(salt, header).and(FrameHeader::parse_exact(salt, frame))?;
        // Only a file of up to four regions has smaller ones. It is read as one.
        let all = (file_bytes - BLOCK_BYTES as u64).next_multiple_of(BLOCK_BYTES as u64);
        let region_bytes = if all <= 4 * REGION_BYTES_MAX { all } else { REGION_BYTES_MAX };
        let completed = GroupNumber::default();
        Some(Self { salt, region_bytes, first_generation: 1, regions: 0, is_unsynced: false, completed })
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let [salt, region_bytes, first_generation, regions, generation] =
            [16, 24, 32, 40, 48].map(|at| u64::from_le_bytes(bytes_at(bytes, at)));
        let completed = GroupNumber { generation, sequence: u32::from_le_bytes(bytes_at(bytes, 56)) };
        let (regions, is_unsynced) = (regions as u32, regions >> u32::BITS != 0);
        let header = Self { salt, region_bytes, first_generation, regions, is_unsynced, completed };
        let is_aligned = region_bytes > 0 && region_bytes % BLOCK_BYTES as u64 == 0;
        (bytes == header.encode(known_version(bytes)?) && is_aligned).then_some(header)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupHeader {
    pub(super) version: u32,
    pub(super) number: GroupNumber,
    /// The sequence number of the last group that had completed successfully when this one started.
    pub(super) completed: u32,
    /// The padded size of the group that was in flight then, or 0. It directly precedes this one, both in the
    /// file and in sequence.
    pub(super) in_flight_bytes: u32,
    /// The group's size with this header and the stamps, without padding.
    pub(super) stored_bytes: usize,
}

impl GroupHeader {
    /// The sequence number of the group that this one continues.
    pub(super) fn previous(&self) -> u32 {
        if self.in_flight_bytes > 0 { self.number.sequence.wrapping_sub(1) } else { self.completed }
    }

    pub(super) fn encode(&self, salt: u64) -> [u8; GROUP_HEADER_BYTES] {
        assert_eq!(self.version, COMMIT_LOG_VERSION, "only the current version is written");
        let mut bytes = [0; GROUP_HEADER_BYTES];
        let size = u32::try_from(self.stored_bytes - GROUP_SIZE_FROM).expect("a group's size fits in u32");
        bytes[..8].copy_from_slice(&COMMIT_LOG_MAGIC);
        bytes[8..12].copy_from_slice(&COMMIT_LOG_VERSION.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.number.generation.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.number.sequence.to_le_bytes());
        bytes[28..32].copy_from_slice(&size.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.completed.to_le_bytes());
        bytes[36..].copy_from_slice(&self.in_flight_bytes.to_le_bytes());
        let checksum = salted_checksum(salt, &bytes[16..]);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Parses the header at the start of `bytes`, even if one of its bytes has changed.
    pub(super) fn parse(salt: u64, bytes: &[u8]) -> Option<Self> {
        let bytes: [u8; GROUP_HEADER_BYTES] = *bytes.first_chunk()?;
        let wrong_magic = bytes.iter().zip(COMMIT_LOG_MAGIC).filter(|(found, magic)| *found != magic).count();
        (wrong_magic <= 1).then(|| with_correction(bytes, |bytes| Self::parse_exact(salt, bytes)))?
    }

    fn parse_exact(salt: u64, bytes: &[u8]) -> Option<Self> {
        let word = |at| u32::from_le_bytes(bytes_at(bytes, at));
        let stored_bytes = GROUP_SIZE_FROM + word(28) as usize;
        let number = GroupNumber { generation: u64::from_le_bytes(bytes_at(bytes, 16)), sequence: word(24) };
        let version = known_version(bytes)?;
        let header_bytes = group_header_bytes(version);
        let is_valid = (header_bytes..=GROUP_BYTES_MAX).contains(&stored_bytes)
            && word(12) == salted_checksum(salt, &bytes[16..header_bytes]);
        let in_flight_bytes = if version == SERIAL_VERSION { 0 } else { word(36) };
        is_valid.then_some(Self { version, number, completed: word(32), in_flight_bytes, stored_bytes })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub topic_id: Uuid,
    pub partition: i32,
    pub lease: LeaseId,
    /// The log's end offset before the frame's batches.
    pub follows: i64,
    /// The log's end offset after them.
    pub end_offset: i64,
    /// Total size of the batches.
    pub bytes: usize,
}

impl FrameHeader {
    pub(super) fn encode(&self, salt: u64, prefixes: PrefixChecksum) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        let size = u32::try_from(self.bytes).expect("a frame's size fits in u32");
        bytes[4..8].copy_from_slice(&prefixes.0.to_le_bytes());
        bytes[8..24].copy_from_slice(&self.topic_id.0);
        bytes[24..28].copy_from_slice(&self.partition.to_le_bytes());
        bytes[28..32].copy_from_slice(&size.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.lease.lineage.to_le_bytes());
        bytes[36..40].copy_from_slice(&self.lease.number.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.follows.to_le_bytes());
        bytes[48..].copy_from_slice(&self.end_offset.to_le_bytes());
        let checksum = salted_checksum(salt, &bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Parses the header at the start of `bytes`, even if one of its bytes has changed. This is slow if there
    /// is none.
    pub(super) fn parse(salt: u64, bytes: &[u8]) -> Option<(Self, PrefixChecksum)> {
        with_correction(*bytes.first_chunk::<FRAME_HEADER_BYTES>()?, |bytes| Self::parse_exact(salt, bytes))
    }

    pub(super) fn parse_exact(salt: u64, bytes: &[u8]) -> Option<(Self, PrefixChecksum)> {
        let bytes = bytes.get(..FRAME_HEADER_BYTES)?;
        let word = |at| u32::from_le_bytes(bytes_at(bytes, at));
        let size = word(28) as usize;
        if !(1..GROUP_BYTES_MAX).contains(&size) || word(0) != salted_checksum(salt, &bytes[4..]) {
            return None;
        }
        let header = Self {
            topic_id: Uuid(bytes_at(bytes, 8)),
            partition: i32::from_le_bytes(bytes_at(bytes, 24)),
            lease: LeaseId { lineage: word(32), number: word(36) },
            follows: i64::from_le_bytes(bytes_at(bytes, 40)),
            end_offset: i64::from_le_bytes(bytes_at(bytes, 48)),
            bytes: size,
        };
        Some((header, PrefixChecksum(word(4))))
    }
}

/// Covers what the checksums of a frame's batches leave out, so that their records need no second pass.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PrefixChecksum(u32);

impl PrefixChecksum {
    pub(super) fn add(&mut self, batch: &[u8]) {
        self.0 = salted_checksum(self.0.into(), &batch[..batch.len().min(BATCH_PREFIX_BYTES)]);
    }
}

fn salted_checksum(salt: u64, fields: &[u8]) -> u32 {
    let mut all = [0; 8 + FRAME_HEADER_BYTES];
    all[..8].copy_from_slice(&salt.to_le_bytes());
    all[8..8 + fields.len()].copy_from_slice(fields);
    crc32c(&all[..8 + fields.len()])
}

/// A salt that gives `fields` this checksum, and so gives all others the same ones as the real salt does. A
/// CRC is linear, so Gaussian elimination finds it.
fn equivalent_salt(fields: &[u8], checksum: u32) -> u64 {
    let reduce = |rows: &[(u32, u64)], row: (u32, u64)| {
        rows.iter().fold(row, |row, other| row.min((row.0 ^ other.0, row.1 ^ other.1)))
    };
    let (unsalted, mut rows) = (salted_checksum(0, fields), Vec::new());
    for salt in (0..u32::BITS).map(|bit| 1 << bit) {
        rows.push(reduce(&rows, (salted_checksum(salt, fields) ^ unsalted, salt)));
    }
    reduce(&rows, (checksum ^ unsalted, 0)).1
}

/// Parses a header as it is, or else with any one byte replaced. Its checksum makes a wrong match unlikely.
fn with_correction<const N: usize, T>(header: [u8; N], parse: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
    let replaced = |(at, byte): (usize, u8)| {
        let mut header = header;
        header[at] = byte;
        parse(&header)
    };
    // The search takes a millisecond, and a torn write leaves many blank headers.
    let suspects = if header.iter().filter(|byte| **byte != 0).count() > 1 { 0..N } else { 0..0 };
    parse(&header)
        .or_else(|| suspects.flat_map(|at| (0..=u8::MAX).map(move |it| (at, it))).find_map(replaced))
}
