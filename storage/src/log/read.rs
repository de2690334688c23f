//! Reads complete batches: from memory without copying if they are cached, otherwise from disk.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::demand::Demand;
use super::readers::{Bookmark, Readers};
use super::{Log, Pieces, Slices, State};
use crate::Error;
use crate::batch_info::BatchInfo;
use crate::buffer::Piece;
use crate::cache::{Chunk, Window};
use crate::charge::Charge;
use crate::disk::LocalFuture;
use crate::format::Corruption;
use crate::leader_epochs::LeaderEpochs;
use crate::read_gate::{Claim, Reader};
use crate::segment::reader::Step;
use crate::span::{Span, batch_at};
use crate::verify::Verifier;

/// The result of a read, or a future for it if the disk has to be read.
pub enum ReadOutcome {
    Now(Result<Slices, Error>),
    Later(LocalFuture<'static, Result<Slices, Error>>),
}

/// The parameters of a read.
#[derive(Clone, Copy)]
pub struct ReadRequest {
    pub from: i64,
    pub bytes_max: usize,
    /// Only batches entirely below this offset are returned.
    pub before: i64,
    /// The first batch is returned however large it is.
    pub at_least_one: bool,
    /// If set, little more than this is read from disk.
    pub demand: Option<Demand>,
    pub claim: Claim,
}

/// What a request found on disk.
pub(super) enum Loaded {
    Window(Chunk, Option<Arc<Charge>>),
    /// The first batch exceeds the request's limits.
    Nothing,
    /// No file has a requested batch. There are none below this offset.
    GapUntil(i64),
}

impl ReadRequest {
    /// A request that is never refused.
    pub fn new(from: i64, bytes_max: usize, before: i64, at_least_one: bool) -> Self {
        Self { from, bytes_max, before, at_least_one, demand: None, claim: Claim::INTERNAL }
    }

    pub(super) fn admits_first(&self, batch: Span) -> bool {
        batch.last_offset < self.before && (self.at_least_one || batch.bytes as usize <= self.bytes_max)
    }

    /// The byte limit and the end offset of what the reader is going to use.
    pub(super) fn wanted(&self) -> (usize, i64) {
        self.demand.map_or((self.bytes_max, self.before), |it| (it.bytes_max, it.end_offset.min(self.before)))
    }

    fn no_batches(&self) -> Slices {
        Slices { parts: Pieces::new(), bytes: 0, first_offset: self.from, next_offset: self.from }
    }
}

impl Log {
    /// As [`Self::read`], but up to the log end offset, so that a follower's fsync overlaps with the
    /// leader's. The caller must ensure that the leader epoch ends if this log loses the batches in a crash.
    /// Apart from a crash or truncation they are never rolled back; see [`Self::is_stalled`].
    pub fn read_for_follower(self: &Rc<Self>, request: ReadRequest) -> ReadOutcome {
        match self.read_recent_for_follower(request) {
            Some(slices) => ReadOutcome::Now(Ok(slices)),
            // A disk read may continue into the tail later, when pending batches may already have been rolled
            // back. So it gets only acknowledged ones.
            None => self.read(request),
        }
    }

    /// As [`Self::read`], if the records are where their append left them in memory.
    #[inline]
    pub fn read_recent(&self, request: ReadRequest) -> Option<Slices> {
        self.read_tails(&self.acknowledged_part(request))
    }

    /// As [`Self::read_for_follower`], if the records are where their append left them in memory.
    pub fn read_recent_for_follower(&self, request: ReadRequest) -> Option<Slices> {
        let mut request = self.acknowledged_part(request);
        if self.state.borrow().fence.is_none() {
            request.before = self.end_offset();
        }
        let slices = self.read_tails(&request)?;
        if slices.bytes > 0 {
            self.state.borrow_mut().end.record_replicated(slices.next_offset);
        }
        Some(slices)
    }

    /// Protects all appended batches from rollback, as if [`Self::read_for_follower`] had returned them,
    /// because other replicas have them from an earlier leader.
    pub fn keep_appended(&self) {
        let end = &mut self.state.borrow_mut().end;
        end.record_replicated(end.offset());
    }

    /// Whether a read from `offset` finds its records where their append left them in memory.
    pub(super) fn is_recent(&self, offset: i64) -> bool {
        !self.state.borrow().is_in_file(offset) || self.cache.has_tail(offset)
    }

    fn acknowledged_part(&self, request: ReadRequest) -> ReadRequest {
        ReadRequest { before: request.before.min(self.acknowledged_offset()), ..request }
    }

    fn read_tails(&self, request: &ReadRequest) -> Option<Slices> {
        let mut slices = request.no_batches();
        let is_in_range = (self.local_start_offset()..=self.end_offset()).contains(&request.from);
        (is_in_range && (request.from >= request.before || self.gather_recent(request, &mut slices)))
            .then_some(slices)
    }

    /// Reads acknowledged batches, starting with the one that holds `request.from`. May return less than the
    /// limit, but returns something if anything qualifies. The claim may be [refused](Error::is_refusal).
    pub fn read(self: &Rc<Self>, request: ReadRequest) -> ReadOutcome {
        let request = self.acknowledged_part(request);
        let ReadRequest { from, bytes_max, before, at_least_one, .. } = request;
        let (start, end) = (self.local_start_offset(), self.end_offset());
        if from < start || from > end {
            return ReadOutcome::Now(Err(Error::OutOfRange { offset: from, start, end }));
        }
        if from >= before || (bytes_max == 0 && !at_least_one) {
            return ReadOutcome::Now(Ok(request.no_batches()));
        }
        if let Some(slices) = self.read_memory(&request) {
            return ReadOutcome::Now(Ok(slices));
        }
        let log = Rc::clone(self);
        ReadOutcome::Later(Box::pin(
            async move { log.retry_on_swap(async || log.read_disk(request).await).await },
        ))
    }

    /// `None` if the disk has to be read.
    fn read_memory(&self, request: &ReadRequest) -> Option<Slices> {
        let mut slices = request.no_batches();
        if self.gather_recent(request, &mut slices) {
            return Some(slices);
        }
        match self.cache.window(request.from) {
            Some(window) => Some(self.gather_window(window, request, true)),
            None => self.bookmark(request.from).filter(|it| !request.admits_first(it.batch)).map(|_| slices),
        }
    }

    /// As [`Self::gather`], for a lagging reader. Also plans read-ahead from the end of the window.
    fn gather_window(&self, window: Window, request: &ReadRequest, is_sequential: bool) -> Slices {
        let mut slices = request.no_batches();
        self.gather(window.chunk.clone(), request, &mut slices);
        let Some(from_window) = slices.parts.first() else { return slices };
        let miss_bytes = if window.is_unread { from_window.len() } else { 0 };
        self.cache.count_read(slices.bytes - miss_bytes, miss_bytes);
        self.cache.mark_read(&window.chunk, slices.next_offset);
        if is_sequential && request.demand.is_none() && window.chunk.next_offset < request.before {
            self.readers().set_expected(window.chunk.next_offset, request.bytes_max, request.claim.reader);
        }
        slices
    }

    /// Collects the requested batches from a chunk that holds `request.from`, and from the data that follows
    /// it in memory.
    fn gather(&self, chunk: Chunk, request: &ReadRequest, slices: &mut Slices) {
        let mut chunk = chunk;
        loop {
            let count = slices.parts.len();
            let is_complete = copy_batches(&chunk, self.hint(&chunk, slices.next_offset), request, slices);
            if let Some((Piece::Whole(part), gate)) = slices.parts.get_mut(count).zip(self.disk.read_gate())
                && request.claim.reader != Reader::Internal
            {
                let charge = chunk.charge.get_or(|| gate.charge(chunk.memory_bytes, request.claim.reader));
                *part = charge.attach(std::mem::take(part));
            }
            if !is_complete || slices.next_offset >= request.before {
                return;
            }
            let Some(next) = self.cache.tail(slices.next_offset) else {
                self.state.borrow().gather_unwritten(slices.next_offset, request, slices);
                return;
            };
            chunk = next;
        }
    }

    /// Reads from the tail or the tail cache. Returns false if neither holds `request.from`.
    #[inline]
    fn gather_recent(&self, request: &ReadRequest, slices: &mut Slices) -> bool {
        if !self.state.borrow().gather_unwritten(request.from, request, slices) {
            let Some(chunk) = self.cache.tail(request.from) else { return false };
            self.gather(chunk, request, slices);
        }
        self.cache.count_read(slices.bytes, 0);
        true
    }

    /// A batch boundary in the chunk at or before the batch that holds `offset`.
    fn hint(&self, chunk: &Chunk, offset: i64) -> u32 {
        let state = self.state.borrow();
        let open = state.segment(chunk.segment).and_then(|segment| segment.open.as_ref());
        let indexed = open.map_or(0, |open| open.indexes.offsets.lookup(offset));
        if indexed < chunk.end() { indexed.max(chunk.first_position) } else { chunk.first_position }
    }

    async fn read_disk(&self, request: ReadRequest) -> Result<Slices, Error> {
        let _loading = self.readers().start_loading(request.from, request.claim).await;
        if let Some(slices) = self.read_memory(&request) {
            return Ok(slices);
        }
        // Read-ahead would lose its reservation before a slower reader returns.
        let is_sequential =
            self.bookmark(request.from).and_then(|it| it.reached_at) == Some(self.cache.tick());
        let mut slices = request.no_batches();
        match self.load(&request, None).await.map_err(|error| self.out_of_range_or(error, request.from))? {
            Loaded::Window(chunk, _charge) => {
                slices = self.gather_window(Window { chunk, is_unread: true }, &request, is_sequential);
            }
            Loaded::GapUntil(from) => _ = self.gather_recent(&ReadRequest { from, ..request }, &mut slices),
            Loaded::Nothing => {}
        }
        Ok(slices)
    }

    pub(super) fn readers(&self) -> &Readers {
        self.readers.get_or_init(Box::default)
    }

    pub(super) fn bookmark(&self, offset: i64) -> Option<Bookmark> {
        self.readers.get()?.bookmark(offset)
    }

    /// Discards all that was read from the files, because some were replaced or deleted.
    pub(super) fn forget_reads(&self) {
        self.cache.evict_reads();
        if let Some(readers) = self.readers.get() {
            readers.clear();
        }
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
        self.unwritten_segment_of(offset).is_none()
    }

    /// The index of the segment whose tail would hold `offset`.
    fn unwritten_segment_of(&self, offset: i64) -> Option<usize> {
        let at = self.segment_of(offset)?;
        let open = self.segments[at].open.as_ref()?;
        // Compaction leaves offset gaps and empty segments. If a later segment has written data, this one has
        // no tail.
        let is_followed = self.segments[at + 1..].iter().any(|later| later.written_bytes() > 0);
        (!is_followed && offset >= open.tail.written().end.offset).then_some(at)
    }

    /// Collects batches from the tails, unless the next batch from `from` on is in a file.
    /// Returns false if `from` is in a file.
    fn gather_unwritten(&self, from: i64, request: &ReadRequest, slices: &mut Slices) -> bool {
        let Some(first) = self.unwritten_segment_of(from) else { return false };
        for open in self.segments[first..].iter().filter_map(|segment| segment.open.as_ref()) {
            for batch in open.tail.batches_from(from) {
                let bytes = slices.bytes + batch.data.len();
                let is_forced = request.at_least_one && slices.bytes == 0;
                if batch.mark.end.offset > request.before || (bytes > request.bytes_max && !is_forced) {
                    return true;
                }
                if slices.bytes == 0 {
                    slices.first_offset = batch.base_offset;
                }
                slices.bytes = bytes;
                slices.next_offset = batch.mark.end.offset;
                if !slices.parts.last_mut().is_some_and(|last| last.join(&batch.data)) {
                    slices.parts.push(batch.data.clone());
                }
            }
        }
        true
    }

    pub(super) fn extent_at(&self, at: usize) -> SegmentExtent {
        let (segment, next) = (&self.segments[at], self.segments.get(at + 1).map(|next| next.base_offset));
        let written = segment.open.as_ref().map(|open| open.tail.written().end.offset);
        SegmentExtent {
            base_offset: segment.base_offset,
            bytes: segment.written_bytes(),
            next_offset: written.or(next).expect("the last segment is open"),
            next,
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
    /// The batches in the file are below this offset.
    pub(super) next_offset: i64,
    /// The base offset of the next segment.
    pub(super) next: Option<i64>,
}

/// Applies the [`Verifier`] to the steps of a cursor, and fails at the first damage.
pub(super) struct BatchValidator<'a> {
    path: &'a str,
    verifier: Verifier,
}

impl<'a> BatchValidator<'a> {
    /// For a cursor anywhere in the segment, which may continue into its tail.
    pub(super) fn new(path: &'a str, extent: SegmentExtent) -> Self {
        Self::within(path, extent, extent.base_offset..extent.next.unwrap_or(i64::MAX))
    }

    pub(super) fn within(path: &'a str, extent: SegmentExtent, offsets: Range<i64>) -> Self {
        Self { path, verifier: Verifier::new(extent.base_offset, offsets) }
    }

    pub(super) fn next_offset(&self) -> i64 {
        self.verifier.next_offset()
    }

    /// Returns `None` at the end of the content.
    pub(super) fn batch(&mut self, step: Step) -> Result<Option<(u32, BatchInfo)>, Error> {
        self.batch_before(step, &[], &LeaderEpochs::default())
    }

    /// Also compares the batch with the `following` bytes and the log's history.
    pub(super) fn batch_before(
        &mut self,
        step: Step,
        following: &[u8],
        history: &LeaderEpochs,
    ) -> Result<Option<(u32, BatchInfo)>, Error> {
        let (position, checked) = match step {
            Step::End => return Ok(None),
            Step::Invalid { position, found } => (position, Err(found)),
            Step::Batch { position, bytes } => (position, self.verifier.check(&bytes, following, history)),
        };
        let info = checked.map_err(|found| Corruption::new(position as usize, found).at(self.path))?;
        Ok(Some((position, info)))
    }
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
        slices.parts.push(Piece::Whole(part));
    }
    end == chunk.end()
}
