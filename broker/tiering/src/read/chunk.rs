//! A chunk is the unit of downloading and caching. It holds only complete batches, so that a reader needs one
//! chunk at a time and a response is a slice of it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::records::batch::declared_len;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use storage::buffer::Piece;
use storage::log::{Slices, TimestampAndOffset, TimestampQuery, max_timestamp_in, record_in};

use crate::layout::{CHECKSUM_CHUNK_BYTES, LogChecksums};

/// A response keeps all that it refers to alive, outside the cache, for as long as its client takes. So a
/// part of a chunk is copied unless the rest is at most this fraction of it.
const SHARED_EXCESS_DIVISOR: usize = 8;

/// Where a chunk is in its segment, and what it must contain.
#[derive(Clone, Debug)]
pub struct ChunkRange {
    /// Starts at a batch. It may end inside one, unless it ends at `next_boundary`.
    pub positions: Range<u64>,
    /// The position of the next batch that is known.
    pub(super) next_boundary: u64,
    pub(super) segment_bytes: u64,
    /// All batches are within these offsets.
    pub(super) offsets: Range<i64>,
    /// The first batch starts at or before this offset. A wrong index could otherwise skip records.
    pub(super) first_offset_max: i64,
    pub(super) checksums: Option<Arc<LogChecksums>>,
}

/// The result of verifying a download.
#[derive(Debug)]
pub struct ChunkContent(Vec<Batch>);

#[derive(Debug)]
pub struct Chunk {
    position: u64,
    data: Bytes,
    /// Never empty.
    batches: Vec<Batch>,
    memory_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    base_offset: i64,
    next_offset: i64,
    max_timestamp: i64,
    /// The position after the batch, in its chunk.
    end: u32,
    /// Whether this or a later batch of the chunk belongs to a transaction.
    has_transactions_ahead: bool,
}

impl ChunkRange {
    /// The bytes to download, which include all that the checksums at both ends cover.
    pub fn download(&self) -> Range<u64> {
        let Range { start, end } = self.positions;
        let alignment = if self.checksums.is_some() { CHECKSUM_CHUNK_BYTES } else { 1 };
        start - start % alignment..end.next_multiple_of(alignment).min(self.segment_bytes)
    }

    pub fn download_bytes(&self) -> usize {
        (self.download().end - self.download().start) as usize
    }

    /// Checks the bytes of [`Self::download`], and lists their batches. Too slow for a core.
    pub fn verify(&self, downloaded: &[u8]) -> Result<ChunkContent, String> {
        if let Some(checksums) = &self.checksums {
            checksums.verify(self.download().start, downloaded)?;
        }
        let data = downloaded.get(self.within_download()).ok_or("the download is incomplete")?;
        let at = |end: usize, what: &str| format!("{what} at byte {}", self.positions.start + end as u64);
        let (mut batches, mut end, mut expected) = (Vec::new(), 0, self.offsets.start);
        for entry in entries(data) {
            let entry = entry.map_err(|error| at(end, &error.to_string()))?;
            let batch = entry.batch();
            if self.checksums.is_none() {
                batch.verify_crc().map_err(|error| at(end, &error.to_string()))?;
            }
            let (base_offset, next_offset) = (batch.base_offset(), batch.next_offset());
            let is_in_order =
                (expected..next_offset).contains(&base_offset) && next_offset <= self.offsets.end;
            if !is_in_order || (end == 0 && base_offset > self.first_offset_max) {
                return Err(at(end, &format!("unexpected offset {base_offset}")));
            }
            (end, expected) = (end + entry.stored().len(), next_offset);
            batches.push(Batch {
                base_offset,
                next_offset,
                max_timestamp: batch.max_timestamp(),
                end: u32::try_from(end).map_err(|_| at(0, "oversized batch"))?,
                has_transactions_ahead: batch.is_transactional(),
            });
        }
        let needed = end + declared_len(&data[end..]).unwrap_or(data.len() - end + 1);
        if end < data.len() && self.positions.start + needed as u64 > self.next_boundary {
            return Err(at(end, "incomplete batch"));
        }
        let last_transactional = batches.iter().rposition(|it| it.has_transactions_ahead).unwrap_or(0);
        batches[..last_transactional].iter_mut().for_each(|it| it.has_transactions_ahead = true);
        batches.shrink_to_fit();
        Ok(ChunkContent(batches))
    }

    /// Builds the chunk from a verified download. If its first batch is longer than the range, returns the
    /// range of that batch instead.
    pub fn assemble(self, downloaded: &Bytes, ChunkContent(batches): ChunkContent) -> Result<Chunk, Self> {
        let (position, data) = (self.positions.start, downloaded.slice(self.within_download()));
        let Some(last) = batches.last() else {
            let end = declared_len(&data).map_or(self.next_boundary, |bytes| position + bytes as u64);
            return Err(Self { positions: position..end, ..self });
        };
        let memory_bytes = downloaded.len() + size_of_val(batches.as_slice());
        Ok(Chunk { position, data: data.slice(..last.end as usize), batches, memory_bytes })
    }

    fn within_download(&self) -> Range<usize> {
        let start = self.download().start;
        (self.positions.start - start) as usize..(self.positions.end - start) as usize
    }
}

impl Chunk {
    pub fn positions(&self) -> Range<u64> {
        self.position..self.position + self.data.len() as u64
    }

    pub fn offsets(&self) -> Range<i64> {
        self.batches[0].base_offset..self.batches[self.batches.len() - 1].next_offset
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The offsets of the batch that holds `offset`, or else of the next.
    pub fn batch_from(&self, offset: i64) -> Option<Range<i64>> {
        self.batches.get(self.count_below(offset)).map(|it| it.base_offset..it.next_offset)
    }

    pub fn has_transactions_from(&self, offset: i64) -> bool {
        self.batches.get(self.count_below(offset)).is_some_and(|it| it.has_transactions_ahead)
    }

    /// The batches that end within `offsets`, under the limits of [`storage::log::Log::read`].
    pub fn read(&self, offsets: Range<i64>, bytes_max: usize, at_least_one: bool) -> Slices {
        let selected = self.select(&offsets);
        let (start, batches) = (self.start_of(selected.start), &self.batches[selected]);
        let fitting = batches.partition_point(|it| it.end as usize - start <= bytes_max);
        let Some(last) = batches.iter().take(fitting.max(at_least_one.into())).next_back() else {
            return Slices { first_offset: offsets.start, next_offset: offsets.start, ..Slices::default() };
        };
        let part = self.data.slice(start..last.end as usize);
        let is_shared = self.memory_bytes - part.len() <= part.len() / SHARED_EXCESS_DIVISOR;
        Slices {
            bytes: part.len(),
            parts: [Piece::Whole(if is_shared { part } else { Bytes::copy_from_slice(&part) })].into(),
            first_offset: batches[0].base_offset,
            next_offset: last.next_offset,
        }
    }

    /// The first record within `offsets` whose timestamp is at least `timestamp`. Decompresses batches.
    pub fn first_since(
        &self,
        offsets: Range<i64>,
        timestamp: i64,
    ) -> Result<Option<TimestampAndOffset>, String> {
        let (query, mut decompressor) = (TimestampQuery::AtLeast(timestamp), Decompressor::new());
        self.select(&offsets)
            .filter(|index| self.batches[*index].max_timestamp >= timestamp)
            .find_map(|index| {
                record_in(self.batch(index), offsets.start, query, &mut decompressor).transpose()
            })
            .transpose()
    }

    /// The first record with the largest timestamp within `offsets`. Decompresses batches.
    pub fn newest(&self, offsets: Range<i64>) -> Result<Option<TimestampAndOffset>, String> {
        let mut selected = self.select(&offsets);
        let Some(first) = selected.next() else { return Ok(None) };
        // The first batch's header also covers its records before `offsets`.
        let in_first = max_timestamp_in(self.batch(first), offsets.start, &mut Decompressor::new())?;
        let largest = selected.map(|index| self.batches[index].max_timestamp).fold(in_first, i64::max);
        self.first_since(offsets, largest.max(0))
    }

    fn select(&self, offsets: &Range<i64>) -> Range<usize> {
        let first = self.count_below(offsets.start);
        first..self.count_below(offsets.end).max(first)
    }

    fn count_below(&self, offset: i64) -> usize {
        self.batches.partition_point(|it| it.next_offset <= offset)
    }

    fn start_of(&self, index: usize) -> usize {
        self.batches[..index].last().map_or(0, |it| it.end as usize)
    }

    fn batch(&self, index: usize) -> &[u8] {
        &self.data[self.start_of(index)..self.start_of(index + 1)]
    }
}
