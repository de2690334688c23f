//! The `.indexes` object: five files in Kafka's formats, one after another, and then Millstream's trailer.
//! Aiven's plug-in reads only the ranges that the manifest names, so it never sees the trailer.
//!
//! The trailer is a list of big-endian 32-bit words: the magic, the version, the CRC32C of each of the five
//! files, the CRC32C of each chunk of the `.log` object, and the CRC32C of the words before. Every version
//! keeps the first two and the last.

use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use crc32c::crc32c;

use super::checksums::{CHECKSUM_CHUNK_BYTES, LogChecksums};

const MAGIC: u32 = u32::from_be_bytes(*b"MSTI");
const VERSION: u32 = 1;
const FILES: usize = 5;

/// Where each file is in the object, in the order of the fields of [`SegmentIndexes`].
pub(super) type IndexRanges = [Range<u64>; FILES];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentIndexes {
    pub offset_index: Bytes,
    pub time_index: Bytes,
    /// The producer state at the segment's end.
    pub producer_snapshot: Bytes,
    /// The partition's `leader-epoch-checkpoint`, from the log's start to the segment's end.
    pub leader_epochs: Bytes,
    /// Empty if no transaction is aborted in the segment.
    pub txn_index: Bytes,
    /// `None` if Apache Kafka copied the segment.
    pub log_checksums: Option<Arc<LogChecksums>>,
}

impl SegmentIndexes {
    pub(super) fn join(&self) -> (Bytes, IndexRanges) {
        let mut object = Vec::new();
        let ranges = self.files().map(|file| {
            let start = object.len() as u64;
            object.extend_from_slice(file);
            start..object.len() as u64
        });
        if let Some(checksums) = &self.log_checksums {
            let start = object.len();
            for word in [MAGIC, VERSION].iter().chain(&self.file_crcs()).chain(&checksums.crcs) {
                object.put_u32(*word);
            }
            object.put_u32(crc32c(&object[start..]));
        }
        (object.into(), ranges)
    }

    pub(super) fn split(object: &Bytes, ranges: &IndexRanges, log_bytes: u64) -> Result<Self, &'static str> {
        let trailer =
            object.get(end_of(ranges) as usize..).ok_or("it is shorter than its manifest states")?;
        let [offset_index, time_index, producer_snapshot, leader_epochs, txn_index] =
            ranges.each_ref().map(|range| object.slice(range.start as usize..range.end as usize));
        let mut indexes = Self {
            offset_index,
            time_index,
            producer_snapshot,
            leader_epochs,
            txn_index,
            log_checksums: None,
        };
        if !trailer.is_empty() {
            indexes.log_checksums = indexes.verify(trailer, log_bytes)?.map(Arc::new);
        }
        Ok(indexes)
    }

    /// A later version's trailer counts as none, so that its segments stay readable during an upgrade.
    fn verify(&self, trailer: &[u8], log_bytes: u64) -> Result<Option<LogChecksums>, &'static str> {
        const INVALID: &str = "its trailer is invalid";
        let (body, crc) = trailer.split_last_chunk().ok_or(INVALID)?;
        let mut words = body.as_chunks().0.iter().map(|word| u32::from_be_bytes(*word));
        if crc32c(body) != u32::from_be_bytes(*crc) || words.next() != Some(MAGIC) {
            return Err(INVALID);
        }
        if words.next() != Some(VERSION) {
            return Ok(None);
        }
        if !words.by_ref().take(FILES).eq(self.file_crcs()) {
            return Err("an index does not match its checksum");
        }
        if words.len() as u64 != log_bytes.div_ceil(CHECKSUM_CHUNK_BYTES) {
            return Err("its checksums are those of a segment of another size");
        }
        Ok(Some(LogChecksums { log_bytes, crcs: words.collect() }))
    }

    fn files(&self) -> [&Bytes; FILES] {
        [&self.offset_index, &self.time_index, &self.producer_snapshot, &self.leader_epochs, &self.txn_index]
    }

    fn file_crcs(&self) -> [u32; FILES] {
        self.files().map(|file| crc32c(file))
    }
}

pub(super) fn end_of(ranges: &IndexRanges) -> u64 {
    ranges.iter().fold(0, |end, range| end.max(range.end))
}
