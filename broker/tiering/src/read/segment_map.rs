//! The part of a remote segment's indexes that readers need: one offset and one timestamp per chunk, which
//! is about a thousandth of the default indexes, and the transactions.
//!
//! The offset index names the last offset of a batch, and may have few entries or none. So the map learns the
//! exact boundaries from the chunks that are read.

use std::cell::RefCell;
use std::sync::Arc;

use storage::format::Corruption;
use storage::producers::decode_snapshot;
use storage::segment::aborted_index::AbortedIndex;
use storage::segment::offset_index::OffsetIndex;
use storage::segment::time_index::TimeIndex;

use super::chunk::{Chunk, ChunkRange};
use crate::layout::{LogChecksums, SegmentIndexes};
use crate::segment::RemoteSegment;

#[derive(Debug)]
pub struct SegmentMap {
    /// By position. The first is the segment's start, and the last is its end.
    boundaries: RefCell<Vec<Boundary>>,
    chunk_bytes: u64,
    checksums: Option<Arc<LogChecksums>>,
    /// `None` if no record has a timestamp.
    times: Option<TimeIndex>,
    pub aborted: AbortedIndex,
    /// No transaction that started below this offset is open at the segment's end.
    pub stable_offset: i64,
}

/// A batch starts at `position`, and all earlier ones end below `offset`.
#[derive(Clone, Copy, Debug)]
struct Boundary {
    position: u64,
    offset: i64,
    /// That batch starts at or before an offset from the index, and at or after any other.
    is_from_index: bool,
}

impl SegmentMap {
    /// Decodes the indexes, which is too slow for a core.
    pub fn new(
        segment: &RemoteSegment,
        indexes: &SegmentIndexes,
        chunk_bytes: u64,
    ) -> Result<Self, Corruption> {
        let offsets = OffsetIndex::decode(segment.start_offset, usize::MAX, &indexes.offset_index)?;
        let times = TimeIndex::decode(segment.start_offset, usize::MAX, &indexes.time_index)?;
        let chunk_bytes = chunk_bytes.max(1);
        let boundaries = boundaries(segment, &offsets, chunk_bytes);
        let stable_offset = decode_snapshot(&indexes.producer_snapshot).map_or(0, |producers| {
            let open = producers.iter().map(|it| it.transaction_start).filter(|start| *start >= 0);
            open.fold(segment.last_offset + 1, i64::min)
        });
        Ok(Self {
            times: (!indexes.time_index.is_empty()).then(|| first_entry_per_chunk(&times, &boundaries)),
            boundaries: RefCell::new(boundaries),
            chunk_bytes,
            checksums: indexes.log_checksums.clone(),
            aborted: AbortedIndex::decode(&indexes.txn_index)?,
            stable_offset,
        })
    }

    pub fn memory_bytes(&self) -> usize {
        // The time index is smaller than the boundaries.
        2 * size_of_val(self.boundaries.borrow().as_slice())
            + size_of_val(self.aborted.entries())
            + self.checksums.as_ref().map_or(0, |it| it.memory_bytes())
    }

    /// The position of the chunk from which to search for `offset`.
    pub fn position_of(&self, offset: i64) -> u64 {
        let boundaries = self.boundaries.borrow();
        boundaries[boundaries.partition_point(|it| it.offset <= offset).saturating_sub(1)].position
    }

    /// An offset below which all records are older than `timestamp`.
    pub fn offset_before(&self, timestamp: i64) -> i64 {
        self.times.as_ref().map_or(i64::MAX, |times| times.lookup(timestamp))
    }

    /// The chunk that starts at `position`. `None` at the segment's end, or if no boundary is known there.
    pub fn chunk_at(&self, position: u64) -> Option<ChunkRange> {
        let boundaries = self.boundaries.borrow();
        let index = boundaries.binary_search_by_key(&position, |it| it.position).ok()?;
        let (start, next) = (boundaries[index], boundaries.get(index + 1)?);
        let is_near = (next.position - position) / 2 <= self.chunk_bytes;
        Some(ChunkRange {
            positions: position..if is_near { next.position } else { position + self.chunk_bytes },
            next_boundary: next.position,
            segment_bytes: boundaries[boundaries.len() - 1].position,
            offsets: boundaries[index - usize::from(start.is_from_index)].offset..next.offset,
            first_offset_max: if start.is_from_index { start.offset } else { i64::MAX },
            checksums: self.checksums.clone(),
        })
    }

    /// Records both ends of a chunk of this segment.
    pub fn learn(&self, chunk: &Chunk) {
        let (positions, offsets, mut boundaries) =
            (chunk.positions(), chunk.offsets(), self.boundaries.borrow_mut());
        for (position, offset) in [(positions.start, offsets.start), (positions.end, offsets.end)] {
            let exact = Boundary { position, offset, is_from_index: false };
            match boundaries.binary_search_by_key(&position, |it| it.position) {
                Ok(index) if offset <= boundaries[index].offset => boundaries[index] = exact,
                Ok(_) => {}
                Err(index) => boundaries.insert(index, exact),
            }
        }
    }
}

fn boundaries(segment: &RemoteSegment, index: &OffsetIndex, chunk_bytes: u64) -> Vec<Boundary> {
    let mut boundaries = vec![Boundary { position: 0, offset: segment.start_offset, is_from_index: false }];
    let mut next_position = chunk_bytes;
    for (offset, position) in index.entries().map(|(offset, position)| (offset, u64::from(position))) {
        if (next_position..segment.bytes).contains(&position) && offset <= segment.last_offset {
            boundaries.push(Boundary { position, offset, is_from_index: true });
            next_position = position + chunk_bytes;
        }
    }
    if segment.bytes > 0 {
        boundaries.push(Boundary {
            position: segment.bytes,
            offset: segment.last_offset + 1,
            is_from_index: false,
        });
    }
    boundaries.shrink_to_fit();
    boundaries
}

fn first_entry_per_chunk(index: &TimeIndex, boundaries: &[Boundary]) -> TimeIndex {
    let (mut kept, mut previous_chunk) = (TimeIndex::new(boundaries[0].offset, usize::MAX), 0);
    for (timestamp, offset) in index.entries() {
        let chunk = boundaries.partition_point(|it| it.offset <= offset);
        if std::mem::replace(&mut previous_chunk, chunk) != chunk {
            kept.append(timestamp, offset);
        }
    }
    kept.shrink();
    kept
}
