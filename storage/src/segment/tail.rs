//! The tail of a segment: batches that are not yet written to its file.
//!
//! A tail uses memory in proportion to its content, and readers share it without copying. A
//! write gathers batches into block-aligned buffers. They leave the tail only after the write succeeds, so a
//! failed write can be retried.
//!
//! Batches that are expected to fill such a buffer are appended directly into one, as a *run*, which saves the
//! second copy. A run that turns out short is gathered like other batches.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::{Mark, MaxTimestamp};
use crate::buffer::{Piece, SharedBuffer};
use crate::cache::{Chunk, SharedCharge};
use crate::disk::{BLOCK_BYTES, Disk};

/// The most bytes written to a segment between two fsyncs, and so the most that a crash can leave torn. A
/// larger batch is written on its own.
pub(crate) const WRITE_BYTES_MAX: usize = 4 << 20;

const BUFFER_BYTES_MAX: usize = 1 << 20;
/// A buffer is for this many bytes or batches. Quiet logs use the heap, where nothing is padded.
const POOLED_BYTES_MIN: usize = 12 << 10;
const SHARED_BATCHES_MIN: usize = 4;
/// Small batches share buffers of up to this size.
const SHARED_BYTES_MAX: usize = 64 << 10;
/// For smaller batches, padding would be much of an aligned buffer.
const ALIGNED_BYTES_MIN: usize = 8 << 10;
/// The run of a busy log. With its first and last block, it is one operation of a background write.
const RUN_BYTES: usize = (256 << 10) - BLOCK_BYTES;
/// A run reserves at most this many times what its tail holds.
const RUN_GROWTH_MAX: usize = 8;
const RECENT_BATCHES: usize = 32;
const BLOCK: u32 = BLOCK_BYTES as u32;

/// A batch boundary in a segment: its byte position and the next offset from there on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchBoundary {
    pub position: u32,
    pub offset: i64,
}

pub(crate) struct Tail {
    segment: i64,
    /// The end of the data in the file, where `batches` start.
    written: Mark,
    /// The mark of the last batch, or else `written`.
    end: Mark,
    batches: VecDeque<TailBatch>,
    shared: Option<SharedBuffer>,
    /// The file's last, partial block, which the next write rewrites. `None` until it has been read.
    last_block: Option<Bytes>,
    /// The first batch that starts in `last_block`, or `written` if none does.
    block_first: BatchBoundary,
    runs: Vec<Run>,
    last_write: LastWrite,
}

/// Predicts the next write.
#[derive(Clone, Copy)]
enum LastWrite {
    /// It bypassed the commit log, and had one batch per buffer.
    SingleBatches,
    /// It was a write-back of the size of several runs.
    Long,
    Other,
}

/// Consecutive batches in one buffer, aligned as in the file.
struct Run {
    positions: Range<u32>,
    buffer: SharedBuffer,
}

impl Run {
    fn takes(&self, batch: &Range<u32>) -> bool {
        self.positions.end == batch.start && self.buffer.spare_capacity() >= batch.len()
    }

    /// Whether it is worth a buffer of its own, in a write of these positions and then in the cache.
    fn suits(&self, write: &Range<u32>) -> bool {
        self.positions.end <= write.end
            && self.positions.len() >= write.len().min(RUN_BYTES / 2)
            && self.buffer.spare_capacity() < BLOCK_BYTES.max(self.buffer.capacity() / 8)
    }
}

pub(crate) struct TailBatch {
    pub(crate) data: Piece,
    pub(crate) base_offset: i64,
    /// The state of the segment up to and including this batch.
    pub(crate) mark: Mark,
}

impl TailBatch {
    pub(crate) fn position(&self) -> u32 {
        self.mark.end.position - position(self.data.len())
    }
}

/// One logical write to a segment file, split into as many buffers as needed.
pub(crate) struct SegmentWrite {
    /// Disjoint block-aligned buffers with their file positions.
    pub(crate) buffers: Vec<(u64, Bytes)>,
    /// The same bytes as cache chunks, for readers after the write.
    pub(crate) chunks: Vec<Chunk>,
    /// The end of the file's content after the write.
    pub(crate) mark: Mark,
}

impl SegmentWrite {
    pub(crate) fn bytes(&self) -> usize {
        self.buffers.iter().map(|(_, data)| data.len()).sum()
    }
}

impl Tail {
    /// Creates an empty tail after the file content that ends at `written`.
    pub(crate) fn new(segment: i64, written: Mark) -> Self {
        Self {
            segment,
            written,
            end: written,
            batches: VecDeque::new(),
            shared: None,
            last_block: written.end.position.is_multiple_of(BLOCK).then(Bytes::new),
            block_first: written.end,
            runs: Vec::new(),
            last_write: LastWrite::Other,
        }
    }

    pub(crate) fn written(&self) -> Mark {
        self.written
    }

    /// The end of the tail, where the next batch is appended.
    #[inline]
    pub(crate) fn end(&self) -> Mark {
        self.end
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let padding: usize = self.runs.iter().map(|it| it.buffer.capacity() - it.positions.len()).sum();
        self.held_bytes() + padding + self.spare_bytes() + self.batches.capacity() * size_of::<TailBatch>()
    }

    fn held_bytes(&self) -> usize {
        (self.end().end.position - self.written.end.position) as usize
    }

    /// Appends a copy of `batch` and lets `stamp` modify the copy.
    #[inline]
    pub(crate) fn push(
        &mut self,
        disk: &dyn Disk,
        batch: &[u8],
        offsets: Range<i64>,
        latest: MaxTimestamp,
        stamp: impl FnOnce(&mut [u8]),
    ) {
        let positions = self.end.end.position..self.end.end.position + position(batch.len());
        let data = match self.run_for(disk, &positions) {
            Some(run) => {
                run.positions.end = positions.end;
                run.buffer.push(batch, stamp)
            }
            None => self.copy(disk, batch, stamp),
        };
        self.end = Mark { end: BatchBoundary { position: positions.end, offset: offsets.end }, latest };
        self.batches.push_back(TailBatch { data, base_offset: offsets.start, mark: self.end });
    }

    /// The run that the next batch continues or starts, if any.
    fn run_for(&mut self, disk: &dyn Disk, batch: &Range<u32>) -> Option<&mut Run> {
        if !self.runs.last().is_some_and(|it| it.takes(batch)) {
            if self.runs.last().is_some_and(|it| it.buffer.spare_capacity() > it.buffer.capacity() / 2) {
                // The sizes vary too much to fill runs.
                self.last_write = LastWrite::Other;
            }
            let head_bytes = (batch.start % BLOCK) as usize;
            let buffer = disk.record_buffer(head_bytes + self.expected_run_bytes(batch.len())?);
            self.runs.push(Run {
                positions: batch.start..batch.start,
                buffer: SharedBuffer::new(buffer, head_bytes),
            });
        }
        self.runs.last_mut()
    }

    /// The size of the run that a batch of `bytes` should start.
    fn expected_run_bytes(&self, bytes: usize) -> Option<usize> {
        match self.last_write {
            LastWrite::SingleBatches => {
                // It follows at most the batch that is being written, or two of its size do not fit in one buffer.
                let bytes_min =
                    if self.batches.len() <= 1 { ALIGNED_BYTES_MIN } else { BUFFER_BYTES_MAX / 2 };
                (bytes >= bytes_min).then_some(bytes)
            }
            LastWrite::Long
                if bytes <= SHARED_BYTES_MAX && RUN_GROWTH_MAX * (self.held_bytes() + bytes) >= RUN_BYTES =>
            {
                Some(RUN_BYTES / bytes * bytes)
            }
            _ => None,
        }
    }

    fn copy(&mut self, disk: &dyn Disk, batch: &[u8], stamp: impl FnOnce(&mut [u8])) -> Piece {
        let batches = ((self.held_bytes() / 2).min(SHARED_BYTES_MAX) / batch.len()).max(1);
        if self.spare_bytes() < batch.len() {
            let bytes = batches * batch.len();
            let packs_well =
                bytes >= POOLED_BYTES_MIN || (bytes >= BLOCK_BYTES && batches >= SHARED_BATCHES_MIN);
            self.shared = packs_well.then(|| SharedBuffer::new(disk.record_buffer(bytes), 0));
        }
        if let Some(shared) = &mut self.shared {
            return shared.push(batch, stamp);
        }
        let mut own = Box::<[u8]>::from(batch);
        stamp(&mut own);
        Piece::Whole(own.into())
    }

    fn spare_bytes(&self) -> usize {
        self.shared.as_ref().map_or(0, SharedBuffer::spare_capacity)
    }

    /// The batch that holds `offset`, or else the next one, and all later batches.
    #[inline]
    pub(crate) fn batches_from(&self, offset: i64) -> impl ExactSizeIterator<Item = &TailBatch> {
        // The batch is nearly always among the last few, and a binary search would miss the CPU cache at
        // every step.
        let is_before = |batch: &TailBatch| batch.mark.end.offset <= offset;
        let last = self.batches.len();
        let first = match self.batches.back() {
            Some(batch) if (batch.base_offset..batch.mark.end.offset).contains(&offset) => last - 1,
            _ => {
                let recent =
                    (last.saturating_sub(RECENT_BATCHES)..last).rfind(|at| is_before(&self.batches[*at]));
                recent.map_or_else(|| self.batches.partition_point(is_before), |at| at + 1)
            }
        };
        self.batches.range(first..)
    }

    /// The range of the file's last, partial block, if it still has to be read before the first write.
    pub(crate) fn missing(&self) -> Option<Range<u32>> {
        let end = self.written.end.position;
        self.last_block.is_none().then(|| block_of(end)..end)
    }

    /// Supplies the bytes of [`Self::missing`].
    pub(crate) fn fill(&mut self, bytes: &[u8]) {
        self.last_block.get_or_insert_with(|| Bytes::copy_from_slice(bytes));
    }

    /// Prepares a write of the batches that end at or before `limit`, up to [`WRITE_BYTES_MAX`]. `None` if
    /// there are none.
    pub(crate) fn next_write(&mut self, disk: &dyn Disk, limit: u32) -> Option<SegmentWrite> {
        let start = block_of(self.written.end.position);
        let allowed = self.count_up_to(limit);
        let count = self.count_within(0, start, WRITE_BYTES_MAX).min(allowed);
        let mark = self.batches[count.checked_sub(1)?].mark;
        let mut write = SegmentWrite { buffers: Vec::new(), chunks: Vec::new(), mark };
        let mut head = self.last_block.clone().expect("the last block was read");
        let mut runs = self.take_runs(self.written.end.position..mark.end.position).peekable();
        let mut from = 0;
        while from < count {
            let first = self.batches[from].position();
            let start = block_of(first);
            let run = runs.next_if(|it| it.positions.start == first);
            let to = match &run {
                Some(run) => self.count_up_to(run.positions.end),
                None => {
                    let before_run = runs.peek().map_or(count, |it| self.count_up_to(it.positions.start));
                    self.count_within(from, start, BUFFER_BYTES_MAX).min(before_run)
                }
            };
            let (blocks, chunk) = self.gather(disk, &head, from..to, run);
            let full_block_bytes = chunk.data.len() - chunk.data.len() % BLOCK_BYTES;
            head = chunk.data.slice(full_block_bytes..);
            // A block that continues in the next buffer is written only from that buffer.
            let blocks = if to == count { blocks } else { blocks.slice(..full_block_bytes) };
            if !blocks.is_empty() {
                write.buffers.push((u64::from(start), blocks));
            }
            write.chunks.push(chunk);
            from = to;
        }
        Some(write)
    }

    /// Ends the runs that a write reaches, and returns those that suit it.
    fn take_runs(&mut self, write: Range<u32>) -> impl Iterator<Item = Run> + use<> {
        let later = self.runs.split_off(self.runs.partition_point(|it| it.positions.start < write.end));
        std::mem::replace(&mut self.runs, later).into_iter().filter(move |it| it.suits(&write))
    }

    /// The number of batches that end at or before `position`.
    fn count_up_to(&self, position: u32) -> usize {
        self.batches.partition_point(|batch| batch.mark.end.position <= position)
    }

    /// The number of batches that end within `bytes` of `start`, and at least enough to include the one at
    /// index `first`.
    fn count_within(&self, first: usize, start: u32, bytes: usize) -> usize {
        let limit = start as usize + bytes;
        self.batches.partition_point(|batch| batch.mark.end.position as usize <= limit).max(first + 1)
    }

    /// Returns `head` and then the batches in one buffer: padded to the block size, and as a cache chunk.
    fn gather(
        &self,
        disk: &dyn Disk,
        head: &[u8],
        batches: Range<usize>,
        run: Option<Run>,
    ) -> (Bytes, Chunk) {
        let (first, end) = (self.start_of(batches.start), self.batches[batches.end - 1].mark.end);
        let start = block_of(first.position);
        assert_eq!(
            start + position(head.len()),
            first.position,
            "a buffer must continue where the previous one ended"
        );
        let first = if batches.start == 0 { self.block_first } else { first };
        let bytes = (end.position - start) as usize;
        let (memory_bytes, blocks) = match run {
            Some(run) => (run.buffer.capacity(), run.buffer.into_blocks(head)),
            None => {
                let mut buffer = disk.record_buffer(bytes);
                buffer.extend(head);
                self.batches.range(batches).for_each(|batch| buffer.extend(&batch.data));
                buffer.pad_to_block();
                (buffer.capacity(), buffer.freeze())
            }
        };
        let chunk = Chunk {
            segment: self.segment,
            start,
            first_position: first.position,
            first_offset: first.offset,
            next_offset: end.offset,
            data: blocks.slice(..bytes),
            memory_bytes,
            charge: SharedCharge::default(),
        };
        (blocks, chunk)
    }

    /// The start of the batch at `index`.
    fn start_of(&self, index: usize) -> BatchBoundary {
        index.checked_sub(1).map_or(self.written.end, |before| self.batches[before].mark.end)
    }

    /// Removes a completed write's batches from the tail. A direct write is one that bypassed the commit log.
    pub(crate) fn complete(&mut self, write: &SegmentWrite, is_direct: bool) {
        let end = write.mark.end.position;
        let count = self.count_up_to(end);
        assert_eq!(self.start_of(count), write.mark.end, "the tail must still hold the written batches");
        if block_of(end) > self.block_first.position {
            let in_block = self.batches.partition_point(|batch| batch.position() < block_of(end));
            self.block_first = self.start_of(in_block.min(count));
        }
        let last = &write.chunks.last().expect("a write has a chunk").data;
        self.last_block = Some(Bytes::copy_from_slice(&last[last.len() - last.len() % BLOCK_BYTES..]));
        self.written = write.mark;
        self.last_write = match is_direct {
            true if count == write.chunks.len() => LastWrite::SingleBatches,
            false if write.bytes() >= 2 * RUN_BYTES => LastWrite::Long,
            _ => LastWrite::Other,
        };
        self.batches.drain(..count);
        self.release_spare_memory();
    }

    /// Drops the batches beyond `position`.
    pub(crate) fn truncate(&mut self, position: u32) {
        self.batches.truncate(self.count_up_to(position));
        self.runs.retain(|it| it.positions.end <= position);
        self.end = self.batches.back().map_or(self.written, |last| last.mark);
        self.release_spare_memory();
    }

    fn release_spare_memory(&mut self) {
        self.shared = None;
        self.batches.shrink_to(2 * self.batches.len());
    }
}

fn block_of(position: u32) -> u32 {
    position - position % BLOCK
}

fn position(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("positions are 32-bit")
}

#[cfg(test)]
mod tests;
