//! The tail of a segment: batches that are not yet written to its file.
//!
//! A tail uses memory in proportion to its content, and readers share it without copying. A
//! write gathers batches into block-aligned buffers. They leave the tail only after the write succeeds, so a
//! failed write can be retried.
//!
//! A large batch that is expected to have such a buffer to itself is appended directly into one, which saves
//! the second copy. If the write then includes its neighbors, it is gathered like any other.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::{Mark, MaxTimestamp};
use crate::buffer::{Buffer, Piece, SharedBuffer};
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
    /// The buffers of the batches that can be written without a copy, by the batch's end position.
    aligned: Vec<(u32, Blocks)>,
    /// The last write bypassed the commit log, and had one batch per buffer.
    writes_batches_singly: bool,
}

/// A block-aligned buffer, padded with zeros.
#[derive(Clone)]
struct Blocks {
    data: Bytes,
    memory_bytes: usize,
}

impl Blocks {
    fn new(mut buffer: Buffer) -> Self {
        buffer.pad_to_block();
        Self { memory_bytes: buffer.capacity(), data: buffer.freeze() }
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
            aligned: Vec::new(),
            writes_batches_singly: false,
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
        let padding_max = self.aligned.len() * 2 * BLOCK_BYTES;
        self.held_bytes()
            + padding_max
            + self.spare_bytes()
            + self.batches.capacity() * size_of::<TailBatch>()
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
        let end =
            BatchBoundary { position: self.end().end.position + position(batch.len()), offset: offsets.end };
        let data = if self.expects_own_buffer(batch.len())
            && let Some(head) = self.partial_block()
        {
            let mut buffer = disk.record_buffer(head.len() + batch.len());
            buffer.extend(head);
            buffer.extend(batch);
            stamp(&mut buffer.as_mut()[head.len()..]);
            let blocks = Blocks::new(buffer);
            let data = blocks.data.slice(head.len()..head.len() + batch.len());
            self.aligned.push((end.position, blocks));
            Piece::Whole(data)
        } else {
            self.copy(disk, batch, stamp)
        };
        self.end = Mark { end, latest };
        self.batches.push_back(TailBatch { data, base_offset: offsets.start, mark: self.end });
    }

    /// Whether the next batch will probably be written from a buffer of its own: it follows at most the batch
    /// that is being written, or two of its size do not fit in one.
    fn expects_own_buffer(&self, bytes: usize) -> bool {
        let bytes_min = if self.batches.len() <= 1 { ALIGNED_BYTES_MIN } else { BUFFER_BYTES_MAX / 2 };
        self.writes_batches_singly && bytes >= bytes_min
    }

    /// The bytes from the last block boundary to the end of the tail, if they are contiguous in memory.
    fn partial_block(&self) -> Option<&[u8]> {
        let last = self.batches.back().map(|batch| &*batch.data).or(self.last_block.as_deref())?;
        Some(&last[last.len().checked_sub((self.end().end.position % BLOCK) as usize)?..])
    }

    fn copy(&mut self, disk: &dyn Disk, batch: &[u8], stamp: impl FnOnce(&mut [u8])) -> Piece {
        let batches = ((self.held_bytes() / 2).min(SHARED_BYTES_MAX) / batch.len()).max(1);
        if self.spare_bytes() < batch.len() {
            let bytes = batches * batch.len();
            let packs_well =
                bytes >= POOLED_BYTES_MIN || (bytes >= BLOCK_BYTES && batches >= SHARED_BATCHES_MIN);
            self.shared = packs_well.then(|| SharedBuffer::new(disk.record_buffer(bytes)));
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
        let recent = (last.saturating_sub(RECENT_BATCHES)..last).rfind(|at| is_before(&self.batches[*at]));
        let first = recent.map_or_else(|| self.batches.partition_point(is_before), |at| at + 1);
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
    pub(crate) fn next_write(&self, disk: &dyn Disk, limit: u32) -> Option<SegmentWrite> {
        let start = block_of(self.written.end.position);
        let allowed = self.batches.partition_point(|batch| batch.mark.end.position <= limit);
        let count = self.count_within(0, start, WRITE_BYTES_MAX).min(allowed);
        let mark = self.batches[count.checked_sub(1)?].mark;
        let mut write = SegmentWrite { buffers: Vec::new(), chunks: Vec::new(), mark };
        let mut head = self.last_block.clone().expect("the last block was read");
        let mut from = 0;
        while from < count {
            let start = block_of(self.batches[from].position());
            let to = self.count_within(from, start, BUFFER_BYTES_MAX).min(count);
            let (blocks, chunk) = self.gather(disk, &head, from..to);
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

    /// The number of batches that end within `bytes` of `start`, and at least enough to include the one at
    /// index `first`.
    fn count_within(&self, first: usize, start: u32, bytes: usize) -> usize {
        let limit = start as usize + bytes;
        self.batches.partition_point(|batch| batch.mark.end.position as usize <= limit).max(first + 1)
    }

    /// Returns `head` and then the batches in one buffer: padded to the block size, and as a cache chunk.
    fn gather(&self, disk: &dyn Disk, head: &[u8], batches: Range<usize>) -> (Bytes, Chunk) {
        let (first, end) = (self.start_of(batches.start), self.batches[batches.end - 1].mark.end);
        let start = block_of(first.position);
        assert_eq!(
            start + position(head.len()),
            first.position,
            "a buffer must continue where the previous one ended"
        );
        let first = if batches.start == 0 { self.block_first } else { first };
        let bytes = (end.position - start) as usize;
        let aligned = self.aligned.iter().find(|(at, _)| *at == end.position);
        let Blocks { data: blocks, memory_bytes } = match aligned {
            Some((_, blocks)) if batches.len() == 1 => blocks.clone(),
            _ => {
                let mut buffer = disk.record_buffer(bytes);
                buffer.extend(head);
                self.batches.range(batches).for_each(|batch| buffer.extend(&batch.data));
                Blocks::new(buffer)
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
        let count = self.batches.partition_point(|batch| batch.mark.end.position <= end);
        assert_eq!(self.start_of(count), write.mark.end, "the tail must still hold the written batches");
        if block_of(end) > self.block_first.position {
            let in_block = self.batches.partition_point(|batch| batch.position() < block_of(end));
            self.block_first = self.start_of(in_block.min(count));
        }
        let last = &write.chunks.last().expect("a write has a chunk").data;
        self.last_block = Some(Bytes::copy_from_slice(&last[last.len() - last.len() % BLOCK_BYTES..]));
        self.written = write.mark;
        self.writes_batches_singly = is_direct && count == write.chunks.len();
        self.batches.drain(..count);
        self.release_spare_memory();
    }

    /// Drops the batches beyond `position`.
    pub(crate) fn truncate(&mut self, position: u32) {
        self.batches.truncate(self.batches.partition_point(|batch| batch.mark.end.position <= position));
        self.end = self.batches.back().map_or(self.written, |last| last.mark);
        self.release_spare_memory();
    }

    fn release_spare_memory(&mut self) {
        let (start, end) = (self.written.end.position, self.end().end.position);
        self.aligned.retain(|(at, _)| start < *at && *at <= end);
        self.aligned.shrink_to(2 * self.aligned.len());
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
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;

    fn tail_at(position: u32, offset: i64) -> Tail {
        Tail::new(0, Mark { end: BatchBoundary { position, offset }, latest: MaxTimestamp::NONE })
    }

    fn push(tail: &mut Tail, bytes: usize, fill: u8) {
        let offset = tail.end().end.offset;
        let (disk, batch) = (MemoryDisk::new(1), vec![0; bytes]);
        tail.push(&disk, &batch, offset..offset + 1, MaxTimestamp::NONE, |copy| copy.fill(fill));
    }

    /// Applies the next write to `file`, and checks that it writes no block twice.
    fn write(tail: &mut Tail, file: &mut Vec<u8>) -> Option<SegmentWrite> {
        let write = tail.next_write(&MemoryDisk::new(1), u32::MAX)?;
        let mut written_to = 0;
        for (position, data) in &write.buffers {
            let from = usize::try_from(*position).unwrap();
            assert!(from >= written_to && (from | data.len()).is_multiple_of(BLOCK_BYTES));
            written_to = from + data.len();
            file.resize(file.len().max(written_to), 0);
            file[from..written_to].copy_from_slice(data);
        }
        for chunk in &write.chunks {
            assert_eq!(chunk.data, file[chunk.start as usize..chunk.end() as usize]);
        }
        tail.complete(&write, true);
        Some(write)
    }

    #[test]
    fn file_matches_the_appends_for_any_batch_size() {
        for sizes in [&[100; 200][..], &[5000, 1, 4095, 70_000, 3], &[4096, 4096, 8192], &[90, 2_000_000, 10]]
        {
            for every in [1, 2, 7, 1000] {
                let (mut tail, mut file, mut expected) = (tail_at(0, 0), Vec::new(), Vec::new());
                for (at, size) in sizes.iter().enumerate() {
                    push(&mut tail, *size, at as u8 + 1);
                    expected.extend(vec![at as u8 + 1; *size]);
                    if (at + 1) % every == 0 {
                        write(&mut tail, &mut file).unwrap();
                    }
                }
                while write(&mut tail, &mut file).is_some() {}
                expected.resize(expected.len().next_multiple_of(BLOCK_BYTES), 0);
                assert_eq!(file, expected);
            }
        }
    }

    #[test]
    fn a_write_is_limited_and_the_next_continues_in_its_last_block() {
        let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
        (0..60).for_each(|at| push(&mut tail, 100_001, at));
        assert_eq!(tail.next_write(&MemoryDisk::new(1), 250_000).unwrap().mark.end.offset, 2);
        assert_eq!(write(&mut tail, &mut file).unwrap().mark.end.offset, 41);
        assert_eq!(
            write(&mut tail, &mut file).unwrap().mark.end,
            BatchBoundary { position: 6_000_060, offset: 60 }
        );
        assert!(file.chunks_exact(100_001).zip(0..).all(|(batch, at)| batch.iter().all(|it| *it == at)));
    }

    #[test]
    fn block_that_was_on_disk_is_written_back_with_its_old_bytes() {
        let mut tail = tail_at(5000, 7);
        push(&mut tail, 100, 2);
        push(&mut tail, 9000, 3);
        assert_eq!(tail.missing(), Some(4096..5000));
        tail.fill(&[1; 904]);
        assert_eq!(tail.missing(), None);
        let mut file = vec![1; 5000];
        assert_eq!(write(&mut tail, &mut file).unwrap().chunks[0].first_position, 5000);
        assert_eq!((file[4999], file[5000], file[5100], file[14_099]), (1, 2, 3, 3));
    }

    /// A tail that has written one batch directly, and its file.
    fn after_a_direct_write() -> (Tail, Vec<u8>) {
        let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
        push(&mut tail, 100, 1);
        write(&mut tail, &mut file).unwrap();
        (tail, file)
    }

    #[test]
    fn a_large_batch_is_written_and_cached_from_where_it_was_appended() {
        let (mut tail, mut file) = after_a_direct_write();
        let mut expected = vec![1; 100];
        // The sizes of a write's batches, and how many of them it does not copy.
        let writes: [(&[usize], _); 6] = [
            (&[16_000], 1),
            (&[600_000; 3], 3),
            (&[9000; 2], 0),
            (&[9000], 0),
            (&[9000], 1),
            (&[100, 9000], 0),
        ];
        for (sizes, in_place) in writes {
            for bytes in sizes {
                let fill = tail.end().end.offset as u8 + 1;
                push(&mut tail, *bytes, fill);
                expected.extend(vec![fill; *bytes]);
            }
            let appended: Vec<_> = tail.batches.iter().map(|batch| batch.data.clone()).collect();
            let write = write(&mut tail, &mut file).unwrap();
            let is_shared =
                |data: &Bytes| appended.iter().any(|it| data.as_ptr_range().contains(&it.as_ptr()));
            assert_eq!(
                write.buffers.iter().filter(|(_, data)| is_shared(data)).count(),
                in_place,
                "{sizes:?}"
            );
            assert_eq!(write.chunks.iter().filter(|chunk| is_shared(&chunk.data)).count(), in_place);
            let (content, padding) = file.split_at(expected.len());
            assert!(content == expected && padding.iter().all(|byte| *byte == 0));
            assert_eq!(tail.memory_bytes(), 0);
        }
    }

    #[test]
    fn a_truncated_batch_is_not_written_in_place_of_its_successor() {
        let (mut tail, mut file) = after_a_direct_write();
        push(&mut tail, 9000, 2);
        tail.truncate(100);
        push(&mut tail, 9000, 3);
        write(&mut tail, &mut file).unwrap();
        assert_eq!(file[100..9100], [3; 9000]);
    }

    #[test]
    fn batches_that_wait_for_a_background_write_are_not_padded() {
        let (mut tail, _) = after_a_direct_write();
        push(&mut tail, 9000, 2);
        tail.complete(&tail.next_write(&MemoryDisk::new(1), u32::MAX).unwrap(), false);
        push(&mut tail, 9000, 3);
        assert!(tail.memory_bytes() < 9500);
    }

    #[test]
    fn chunk_records_its_first_batch() {
        let (mut tail, mut file) = (tail_at(0, 0), Vec::new());
        [3000, 3000, 50].into_iter().for_each(|bytes| push(&mut tail, bytes, 1));
        write(&mut tail, &mut file).unwrap();
        push(&mut tail, 50, 2);
        let chunk = write(&mut tail, &mut file).unwrap().chunks.remove(0);
        // The second batch ends in this block; the third is the first that starts in it.
        assert_eq!((chunk.start, chunk.first_position, chunk.first_offset), (4096, 6000, 2));
        assert_eq!((chunk.end(), chunk.next_offset), (6100, 4));
    }

    #[test]
    fn tail_memory_is_proportional_to_its_content() {
        let mut tail = tail_at(0, 0);
        assert_eq!(tail.memory_bytes(), 0);
        push(&mut tail, 100, 1);
        assert!(tail.memory_bytes() < 512);
        (0..1000).for_each(|_| push(&mut tail, 1000, 1));
        assert!((1_000_100..1_200_000).contains(&tail.memory_bytes()));
        write(&mut tail, &mut Vec::new()).unwrap();
        assert_eq!(tail.memory_bytes(), 0);
    }
}
