//! Reads complete batches: from memory without copying if they are cached, otherwise from disk.

use std::rc::Rc;

use bytes::Bytes;
use protocol::records::batch::{BatchError, BatchView};
use protocol::records::legacy::Entry;

use super::demand::{Demand, DemandWindow, WINDOW_BYTES_MAX};
use super::{Log, State};
use crate::Error;
use crate::batch_info::BatchInfo;
use crate::cache::Chunk;
use crate::disk::{Class, File, LocalFuture};
use crate::format::{Corruption, SegmentFile};
use crate::segment::offset_index::OffsetIndex;
use crate::segment::reader::{BatchCursor, Step};

/// Consecutive batches, exactly as stored in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slices {
    pub parts: Vec<Bytes>,
    /// Total size of `parts`.
    pub bytes: usize,
    /// Base offset of the first batch, which may be below the requested offset. Equals the requested offset
    /// if there is no batch.
    pub first_offset: i64,
    /// The offset after the last batch.
    pub next_offset: i64,
}

/// The result of a read, or a future for it if the disk has to be read.
pub enum ReadOutcome {
    Now(Result<Slices, Error>),
    Later(LocalFuture<'static, Result<Slices, Error>>),
}

/// The parameters of a read.
#[derive(Clone, Copy)]
struct ReadRequest {
    from: i64,
    bytes_max: usize,
    /// Only batches entirely below this offset are returned.
    before: i64,
    at_least_one: bool,
    demand: Option<Demand>,
}

/// What determines the size of a window.
#[derive(Clone, Copy)]
pub(super) enum WindowSize {
    /// The reader's byte limit.
    Fetch(usize),
    Demand(DemandWindow),
}

impl Log {
    /// Reads acknowledged batches below `before`, starting with the one that holds `from`, up to `bytes_max`.
    /// With `at_least_one`, the first batch is returned however large it is. May return less than the limit,
    /// but returns something if anything qualifies.
    pub fn read(
        self: &Rc<Self>,
        from: i64,
        bytes_max: usize,
        before: i64,
        at_least_one: bool,
    ) -> ReadOutcome {
        let before = before.min(self.acknowledged_offset());
        self.read_range(ReadRequest { from, bytes_max, before, at_least_one, demand: None })
    }

    /// As [`Self::read`], but reads little more from disk than the reader's `demand`.
    pub fn read_on_demand(
        self: &Rc<Self>,
        from: i64,
        bytes_max: usize,
        before: i64,
        at_least_one: bool,
        demand: Demand,
    ) -> ReadOutcome {
        let before = before.min(self.acknowledged_offset());
        self.read_range(ReadRequest { from, bytes_max, before, at_least_one, demand: Some(demand) })
    }

    /// As [`Self::read`], but up to the log end offset, so that a follower's fsync overlaps with the
    /// leader's. The caller must ensure that the leader epoch ends if this log loses the batches in a crash.
    /// Apart from a crash or truncation they are never rolled back; see [`Self::is_stalled`].
    pub fn read_for_follower(
        self: &Rc<Self>,
        from: i64,
        bytes_max: usize,
        at_least_one: bool,
    ) -> ReadOutcome {
        let is_fenced = self.state.borrow().fence.is_some();
        let before = if is_fenced { self.acknowledged_offset() } else { self.end_offset() };
        // A disk read may continue into the tail later, when pending batches may already have been rolled
        // back.
        let is_in_memory = !self.state.borrow().is_in_file(from) || self.tails.find(from).is_some();
        let before = if is_in_memory { before } else { self.acknowledged_offset() };
        let outcome = self.read_range(ReadRequest { from, bytes_max, before, at_least_one, demand: None });
        if let ReadOutcome::Now(Ok(slices)) = &outcome
            && slices.bytes > 0
        {
            let mut state = self.state.borrow_mut();
            state.end.record_replicated(slices.next_offset);
        }
        outcome
    }

    /// Protects all appended batches from rollback, as if [`Self::read_for_follower`] had returned them,
    /// because other replicas have them from an earlier leader.
    pub fn keep_appended(&self) {
        let end = &mut self.state.borrow_mut().end;
        end.record_replicated(end.offset());
    }

    fn read_range(self: &Rc<Self>, request: ReadRequest) -> ReadOutcome {
        let ReadRequest { from, bytes_max, before, at_least_one, .. } = request;
        let (start, end) = (self.local_start_offset(), self.end_offset());
        if from < start || from > end {
            return ReadOutcome::Now(Err(Error::OutOfRange { offset: from, start, end }));
        }
        let mut slices = Slices { first_offset: from, next_offset: from, ..Slices::default() };
        if from >= before || (bytes_max == 0 && !at_least_one) {
            return ReadOutcome::Now(Ok(slices));
        }
        if self.gather_recent(&request, &mut slices) {
            return ReadOutcome::Now(Ok(slices));
        }
        if let Some(chunk) = self.find_window(from) {
            self.gather_window(chunk, &request, &mut slices);
            return ReadOutcome::Now(Ok(slices));
        }
        let log = Rc::clone(self);
        ReadOutcome::Later(Box::pin(
            async move { log.retry_on_swap(async || log.read_disk(request).await).await },
        ))
    }

    /// Finds a cached window that holds `offset`, from any earlier read or from read-ahead.
    fn find_window(&self, offset: i64) -> Option<Chunk> {
        self.windows.find_any(offset).or_else(|| {
            let chunk = self.ahead().take(offset)?;
            self.cache.insert_window(&self.windows, chunk.clone());
            Some(chunk)
        })
    }

    /// As [`Self::gather`], for a lagging reader. Also plans read-ahead from the end of the window.
    fn gather_window(&self, chunk: Chunk, request: &ReadRequest, slices: &mut Slices) {
        if request.demand.is_some() {
            return self.gather(chunk, request, slices);
        }
        let next = chunk.next_offset;
        self.ahead().record_window_end(&chunk);
        self.gather(chunk, request, slices);
        self.expect_reader_at(next, window_bytes(request.bytes_max));
    }

    /// Collects the requested batches from a chunk that holds `request.from`, and from the data that follows
    /// it in memory.
    fn gather(&self, chunk: Chunk, request: &ReadRequest, slices: &mut Slices) {
        let mut chunk = chunk;
        loop {
            let is_complete = copy_batches(&chunk, self.hint(&chunk, slices.next_offset), request, slices);
            if !is_complete || slices.next_offset >= request.before {
                return;
            }
            match self.tails.find(slices.next_offset) {
                Some(next) => chunk = next,
                None => return self.state.borrow().gather_unwritten(slices.next_offset, request, slices),
            }
        }
    }

    /// Reads from the tail or the tail cache. Returns false if neither holds `request.from`.
    fn gather_recent(&self, request: &ReadRequest, slices: &mut Slices) -> bool {
        if !self.state.borrow().is_in_file(request.from) {
            self.state.borrow().gather_unwritten(request.from, request, slices);
            return true;
        }
        self.tails.find(request.from).map(|chunk| self.gather(chunk, request, slices)).is_some()
    }

    /// A batch boundary in the chunk at or before the batch that holds `offset`.
    fn hint(&self, chunk: &Chunk, offset: i64) -> u32 {
        let state = self.state.borrow();
        let open = state.segment(chunk.segment).and_then(|segment| segment.open.as_ref());
        let indexed = open.map_or(0, |open| open.indexes.offsets.lookup(offset));
        if indexed < chunk.end() { indexed.max(chunk.first_position) } else { chunk.first_position }
    }

    async fn read_disk(&self, request: ReadRequest) -> Result<Slices, Error> {
        let mut slices =
            Slices { first_offset: request.from, next_offset: request.from, ..Slices::default() };
        self.ahead().wait(request.from).await;
        if let Some(chunk) = self.find_window(request.from) {
            self.gather_window(chunk, &request, &mut slices);
            return Ok(slices);
        }
        let _reading = self.ahead().start_reading(request.from);
        let run_bytes = self.ahead().window_end(request.from).map(|it| it.run_bytes);
        let size = request.demand.map_or(WindowSize::Fetch(request.bytes_max), |demand| {
            WindowSize::Demand(DemandWindow::new(demand, run_bytes.unwrap_or(0), &self.cache))
        });
        let mut from = request.from;
        let swaps = self.swap_count();
        while from < request.before {
            if self.gather_recent(&ReadRequest { from, ..request }, &mut slices) {
                break;
            }
            let Some(extent) = self.extent_of(from)? else { break };
            match self.read_segment(extent, from, size).await {
                Ok(Some(chunk)) => {
                    let next = chunk.next_offset;
                    // Cache the window unless compaction has replaced its segment meanwhile.
                    if self.swap_count() == swaps {
                        self.ahead().record_window_end(&chunk);
                        self.cache.insert_window(&self.windows, chunk.clone());
                    }
                    self.gather(chunk, &ReadRequest { from, ..request }, &mut slices);
                    if run_bytes.is_some() && request.demand.is_none() {
                        self.expect_reader_at(next, window_bytes(request.bytes_max));
                    }
                    break;
                }
                // Compaction removed the rest of this segment's batches.
                Ok(None) => match extent.next {
                    Some(next) => from = next,
                    None => break,
                },
                Err(error) => return Err(self.out_of_range_or(error, from)),
            }
        }
        Ok(slices)
    }

    /// Reads a window of a segment, starting at the batch that holds `from` or else the next one.
    pub(super) async fn read_segment(
        &self,
        extent: SegmentExtent,
        from: i64,
        size: WindowSize,
    ) -> Result<Option<Chunk>, Error> {
        let path = self.path(extent.base_offset, SegmentFile::Log);
        let read_bytes = |index: &OffsetIndex, position| match size {
            WindowSize::Fetch(bytes) => bytes_to_window_end(position, window_bytes(bytes)),
            WindowSize::Demand(window) => window.bytes(index, position),
        };
        let mut cursor = self.seek(extent, from, read_bytes).await?;
        let mut validator = BatchValidator { path: &path, expected: extent.base_offset, next: extent.next };
        loop {
            let step = cursor.next().await.map_err(|error| Error::io(&path, error))?;
            let Some((position, batch)) = validator.batch(step)? else { return Ok(None) };
            if batch.last_offset < from {
                continue;
            }
            let (start, data) = cursor.window();
            let mut end = position + batch.bytes;
            let mut next_offset = batch.last_offset + 1;
            while let Some(step) = cursor.next_buffered() {
                // Return the valid batches first. The next read reports the corruption.
                let Ok(Some((position, batch))) = validator.batch(step) else { break };
                end = position + batch.bytes;
                next_offset = batch.last_offset + 1;
            }
            return Ok(Some(Chunk {
                segment: extent.base_offset,
                start,
                first_position: position,
                first_offset: batch.base_offset,
                next_offset,
                memory_bytes: data.len(),
                data: data.slice(..(end - start) as usize),
            }));
        }
    }

    /// Returns a cursor at or before the batch that holds `offset`. Rebuilds the offset index if it points
    /// anywhere else.
    pub(super) async fn seek(
        &self,
        extent: SegmentExtent,
        offset: i64,
        read_bytes: impl Fn(&OffsetIndex, u32) -> usize,
    ) -> Result<BatchCursor, Error> {
        let base_offset = extent.base_offset;
        let cursor_at = async |known: Option<u32>| {
            self.with_index(base_offset, |file, index| {
                let position = known.unwrap_or_else(|| index.lookup(offset));
                let bytes = read_bytes(index, position);
                (position, BatchCursor::new(file, position, extent.bytes, bytes, Class::Read))
            })
            .await
        };
        // A sequential reader continues where its last window ended; the index would point to an earlier
        // batch.
        let window_end = self.ahead().window_end(offset).filter(|it| it.segment == base_offset);
        let (position, mut cursor) = cursor_at(window_end.map(|it| it.position)).await?;
        if position == 0 || window_end.is_some() {
            return Ok(cursor);
        }
        let failed = |error| Error::io(&self.path(base_offset, SegmentFile::Log), error);
        if leads_to_batch_below(&cursor.next().await.map_err(failed)?, offset) {
            cursor.rewind(position);
            return Ok(cursor);
        }
        self.rebuild_indexes(base_offset).await?;
        Ok(cursor_at(None).await?.1)
    }

    /// Calls `access` with a segment's file and offset index.
    async fn with_index<R>(
        &self,
        base_offset: i64,
        access: impl FnOnce(Rc<dyn File>, &OffsetIndex) -> R,
    ) -> Result<R, Error> {
        if self.is_open(base_offset) {
            let file = self.open_file(base_offset).await?;
            let state = self.state.borrow();
            let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
            if let Some(open) = open {
                return Ok(access(file, &open.indexes.offsets));
            }
        }
        let reader = self.reader(base_offset).await?;
        Ok(access(Rc::clone(&reader.file), &reader.offsets))
    }

    pub(super) fn is_open(&self, base_offset: i64) -> bool {
        self.state.borrow().segment(base_offset).is_some_and(|segment| segment.open.is_some())
    }

    /// The segment that holds or would hold `offset`.
    pub(super) fn extent_of(&self, offset: i64) -> Result<Option<SegmentExtent>, Error> {
        let state = self.state.borrow();
        let (start, end) = (state.start.local(), state.end.offset());
        if offset < start {
            return Err(Error::OutOfRange { offset, start, end });
        }
        Ok(state.segment_of(offset).map(|at| state.extent_at(at)))
    }

    /// Replaces `error` with `OutOfRange` if the log start offset has passed `offset`, since a missing file
    /// is then expected.
    pub(super) fn out_of_range_or(&self, error: Error, offset: i64) -> Error {
        match self.extent_of(offset) {
            Err(out_of_range) => out_of_range,
            Ok(_) => error,
        }
    }
}

impl State {
    /// False if the batch that holds `offset`, or else the next batch, can only be in a tail.
    pub(super) fn is_in_file(&self, offset: i64) -> bool {
        let Some(at) = self.segment_of(offset) else { return true };
        let open = self.segments[at].open.as_ref();
        // Compaction leaves offset gaps and empty segments. If a later segment has written data, this one has
        // no tail.
        let is_followed = self.segments[at + 1..].iter().any(|later| later.written_bytes() > 0);
        is_followed || open.is_none_or(|open| offset < open.tail.written().end.offset)
    }

    /// Collects batches from the tails, unless the next batch from `from` on is in a file.
    fn gather_unwritten(&self, from: i64, request: &ReadRequest, slices: &mut Slices) {
        let Some(first) = self.segment_of(from).filter(|_| !self.is_in_file(from)) else { return };
        for open in self.segments[first..].iter().filter_map(|segment| segment.open.as_ref()) {
            let batches = open.tail.batches_from(from);
            slices.parts.reserve(batches.len().min(PARTS_RESERVED_MAX));
            for batch in batches {
                let is_forced = request.at_least_one && slices.bytes == 0;
                let fits = slices.bytes + batch.data.len() <= request.bytes_max;
                if batch.mark.end.offset > request.before || !(fits || is_forced) {
                    return;
                }
                if slices.bytes == 0 {
                    slices.first_offset = batch.base_offset;
                }
                slices.bytes += batch.data.len();
                slices.next_offset = batch.mark.end.offset;
                slices.parts.push(batch.data.clone());
            }
        }
    }

    fn extent_at(&self, at: usize) -> SegmentExtent {
        SegmentExtent {
            base_offset: self.segments[at].base_offset,
            bytes: self.segments[at].written_bytes(),
            next: self.segments.get(at + 1).map(|next| next.base_offset),
        }
    }

    pub(super) fn segment_extent(&self, base_offset: i64) -> Option<SegmentExtent> {
        let at = self.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset).ok()?;
        Some(self.extent_at(at))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentExtent {
    pub(super) base_offset: i64,
    /// Size of the batches in the segment's file.
    pub(super) bytes: u32,
    pub(super) next: Option<i64>,
}

/// Validates batches read from disk: they must be complete, match their checksum and be in offset order.
pub(super) struct BatchValidator<'a> {
    pub(super) path: &'a str,
    /// The lowest valid base offset for the next batch.
    pub(super) expected: i64,
    pub(super) next: Option<i64>,
}

impl BatchValidator<'_> {
    /// Validates one step of a cursor. Returns `None` at the end of the content.
    pub(super) fn batch(&mut self, step: Step) -> Result<Option<(u32, BatchInfo)>, Error> {
        let (position, bytes) = match step {
            Step::End => return Ok(None),
            Step::Invalid { position, found } => {
                return Err(Corruption::new(position as usize, found).at(self.path));
            }
            Step::Batch { position, bytes } => (position, bytes),
        };
        let corrupt = |found: String| Corruption::new(position as usize, found).at(self.path);
        let info = BatchInfo::read(&bytes).map_err(corrupt)?;
        if info.base_offset < self.expected || self.next.is_some_and(|next| info.last_offset >= next) {
            let (first, last) = (info.base_offset, info.last_offset);
            return Err(corrupt(format!(
                "batch has unexpected offsets {first} to {last}; the next offset is {}",
                self.expected
            )));
        }
        self.expected = info.last_offset + 1;
        Ok(Some((position, info)))
    }
}

/// Whether an index entry is usable: it must point to a batch that ends at or before `offset`.
fn leads_to_batch_below(step: &Step, offset: i64) -> bool {
    let Step::Batch { bytes, .. } = step else { return false };
    BatchInfo::read(bytes).is_ok_and(|batch| batch.last_offset <= offset)
}

/// Appends the chunk's batches to `slices`, starting with the one that holds `slices.next_offset`. `hint`
/// should be the position of a batch at or before that one. Returns true if the rest of the chunk was
/// consumed.
fn copy_batches(chunk: &Chunk, hint: u32, request: &ReadRequest, slices: &mut Slices) -> bool {
    let from = slices.next_offset;
    // The hint comes from an index, which may be wrong.
    let is_good = |batch: Span| (chunk.first_offset..=from).contains(&batch.base_offset);
    let mut start = if batch_at(chunk, hint).is_some_and(is_good) { hint } else { chunk.first_position };
    let first = loop {
        let Some(batch) = batch_at(chunk, start) else { return false };
        if batch.last_offset >= from {
            break batch;
        }
        start += batch.bytes;
    };
    let first_offset = first.base_offset;
    let left = request.bytes_max.saturating_sub(slices.bytes);
    let (mut end, mut next_offset) = (start, from);
    if chunk.next_offset <= request.before && (chunk.end() - start) as usize <= left {
        (end, next_offset) = (chunk.end(), chunk.next_offset);
    } else {
        while let Some(batch) = batch_at(chunk, end) {
            let bytes = (end - start + batch.bytes) as usize;
            let is_forced = request.at_least_one && slices.bytes == 0 && end == start;
            if batch.last_offset + 1 > request.before || (bytes > left && !is_forced) {
                break;
            }
            end += batch.bytes;
            next_offset = batch.last_offset + 1;
        }
    }
    if end > start {
        let part = chunk.data.slice((start - chunk.start) as usize..(end - chunk.start) as usize);
        if slices.bytes == 0 {
            slices.first_offset = first_offset;
        }
        slices.bytes += part.len();
        slices.next_offset = next_offset;
        slices.parts.push(part);
    }
    end == chunk.end()
}

/// The offset range and size of a batch.
struct Span {
    base_offset: i64,
    last_offset: i64,
    bytes: u32,
}

fn batch_at(chunk: &Chunk, position: u32) -> Option<Span> {
    let rest = chunk.data.get((position - chunk.start) as usize..)?;
    let of = |batch: &BatchView<'_>, bytes: usize| Span {
        base_offset: batch.base_offset(),
        last_offset: batch.last_offset(),
        bytes: u32::try_from(bytes).expect("lengths are 32-bit"),
    };
    match BatchView::parse(rest) {
        Ok(batch) => Some(of(&batch, batch.batch_len())),
        // A legacy message set has to be decompressed to find its first offset.
        Err(BatchError::BadMagic(0 | 1)) => {
            let entry = Entry::parse(rest).ok()?;
            Some(of(&entry.batch(), entry.stored().len()))
        }
        Err(_) => None,
    }
}

/// The window size: an eighth less than a power of two. Fetch sizes are usually powers of two, so a batch
/// that crosses the window's end still fits.
fn window_bytes(bytes_max: usize) -> usize {
    let power = 1 << bytes_max.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX).ilog2();
    power - power / 8
}

/// Aligns window ends to fixed positions, so that successive readers can share the same windows.
fn bytes_to_window_end(position: u32, window_bytes: usize) -> usize {
    let left = window_bytes - position as usize % window_bytes;
    if left < window_bytes / 4 { left + window_bytes } else { left }
}

const PARTS_RESERVED_MAX: usize = 64;
/// The smallest window of a lagging reader. Reads are large because a device has high latency and high
/// throughput.
const WINDOW_BYTES_MIN: usize = 128 << 10;
