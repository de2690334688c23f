//! A core's pool of aligned buffers, which hold its record bytes. Any thread may drop them.
//!
//! A returned buffer is lent again as it is, so it has stale bytes. Helper threads fault memory in ahead of
//! demand, and release what exceeds the limit or stays unused. At its limit the pool evicts from the cache
//! instead of growing. It never refuses: those who can wait do so before they come here.
#![allow(unsafe_code)]

mod extents;
mod region;
#[cfg(test)]
mod tests;

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use crossbeam_queue::SegQueue;
use storage::buffer::BLOCK_BYTES;
pub use storage::buffer::Buffer;
use storage::cache::TailCache;

use self::extents::Extents;
use self::region::{HUGE_PAGE_BYTES, Region, Return};
pub(crate) use self::region::{fault_in, leave_shared_huge_pages, page_bytes};

type Job = Box<dyn FnOnce() + Send>;

/// Region `n` has the positions from `n` times this on, so no extent spans two.
const REGION_STRIDE: usize = 1 << 40;
const REGION_BYTES: Range<usize> = 32 << 20..1 << 30;
const AHEAD_BYTES: Range<usize> = 64 << 10..16 << 20;
/// Bounds the evictions for one buffer, and the extents that one call releases.
const STEPS_MAX: usize = 512;

pub struct BufferPool {
    state: RefCell<State>,
    limit_bytes: Cell<usize>,
    cache: OnceCell<Weak<TailCache>>,
    spawn: Box<dyn Fn(Job)>,
    is_poisoned: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolUsage {
    pub lent_bytes: usize,
    /// Lent, free, or being faulted in.
    pub resident_bytes: usize,
    /// All that has ever been faulted in.
    pub mapped_bytes: u64,
}

/// Invariant: each block of a region is free, vacant, lent, with a helper, or in `returns`.
#[derive(Default)]
struct State {
    regions: Vec<Arc<Region>>,
    returns: Arc<SegQueue<(Range<usize>, Return)>>,
    free: Extents,
    /// Address space without memory.
    vacant: Extents,
    usage: PoolUsage,
    is_growing: bool,
    /// The most that was lent, together with what was wanted ahead, since [`BufferPool::release_unused`].
    peak_bytes: usize,
}

impl BufferPool {
    /// `spawn` runs a job on another thread.
    pub fn new(spawn: impl Fn(Job) + 'static) -> Self {
        Self {
            state: RefCell::default(),
            limit_bytes: Cell::new(usize::MAX),
            cache: OnceCell::new(),
            spawn: Box::new(spawn),
            is_poisoned: false,
        }
    }

    /// For tests: a pool without threads, whose buffers never start out as zeros.
    pub fn poisoned() -> Self {
        Self { is_poisoned: true, ..Self::new(|job| job()) }
    }

    pub fn evict_from(&self, cache: &Rc<TailCache>) {
        self.cache.get_or_init(|| Rc::downgrade(cache));
    }

    /// An empty buffer of at least `bytes`.
    pub fn take(&self, bytes: usize) -> Buffer {
        self.lend(bytes).0
    }

    pub fn usage(&self) -> PoolUsage {
        let mut state = self.state.borrow_mut();
        state.collect();
        state.usage
    }

    /// Also releases free memory beyond the limit.
    pub fn set_limit(&self, bytes: usize) {
        self.limit_bytes.set(bytes);
        self.shrink_to(bytes);
    }

    /// Releases what was not needed since the previous call. Call this every few minutes, because
    /// memory costs more to fault in again than the records that fill it.
    pub fn release_unused(&self) {
        let peak_bytes = std::mem::take(&mut self.state.borrow_mut().peak_bytes);
        // The margin is for the gaps between buffers.
        self.shrink_to(peak_bytes.max(self.usage().lent_bytes) / 4 * 5);
    }

    /// Also returns whether the buffer is resident.
    pub(crate) fn lend(&self, bytes: usize) -> (Buffer, bool) {
        let bytes = bytes.max(1).next_multiple_of(BLOCK_BYTES);
        let mut state = self.state.borrow_mut();
        self.make_room(&mut state, bytes);
        let reused = state.free.take(bytes);
        let is_resident = reused.is_some();
        let extent = reused.unwrap_or_else(|| state.occupy(bytes, BLOCK_BYTES));
        state.usage.lent_bytes += bytes;
        // SAFETY: the extent has left both sets, and comes back only through `returns`.
        let mut buffer = unsafe { state.region_of(&extent).lend(extent) };
        drop(state);
        if !is_resident {
            // Trades gaps for one extent, in which the next such buffers fit.
            let traded_bytes = AHEAD_BYTES.end.min(self.limit_bytes.get() / 16);
            self.shrink_to(self.growth_limit() - traded_bytes);
        }
        self.grow_ahead(&mut self.state.borrow_mut(), bytes);
        if self.is_poisoned {
            buffer.poison();
        }
        (buffer, is_resident)
    }

    /// The pool stays a little below its limit, so that small changes of that move no memory.
    fn growth_limit(&self) -> usize {
        self.limit_bytes.get() - self.limit_bytes.get() / 32
    }

    fn room_bytes(&self, state: &State) -> usize {
        self.growth_limit().saturating_sub(state.usage.resident_bytes)
    }

    /// Evicts until a buffer fits, unless the pool can grow or its free memory is too scattered.
    fn make_room(&self, state: &mut State, bytes: usize) {
        for _ in 0..STEPS_MAX {
            state.collect();
            let is_done = state.free.longest().max(self.room_bytes(state)) >= bytes
                || state.free.bytes() >= bytes + self.limit_bytes.get() / 8;
            if is_done || !self.cache.get().and_then(Weak::upgrade).is_some_and(|cache| cache.evict_one()) {
                return;
            }
        }
    }

    fn grow_ahead(&self, state: &mut State, last_bytes: usize) {
        let ahead =
            (4 * last_bytes).max(state.usage.lent_bytes / 8).clamp(AHEAD_BYTES.start, AHEAD_BYTES.end);
        state.peak_bytes = state.peak_bytes.max(state.usage.lent_bytes + 2 * ahead);
        let bytes = ahead.min(self.room_bytes(state));
        let has_enough = state.free.bytes() >= ahead && state.free.longest() >= last_bytes.min(ahead / 2);
        if state.is_growing || has_enough || bytes < AHEAD_BYTES.start {
            return;
        }
        let unit = if bytes >= HUGE_PAGE_BYTES { HUGE_PAGE_BYTES } else { BLOCK_BYTES };
        let extent = state.occupy(bytes - bytes % unit, unit);
        let region = state.region_of(&extent);
        state.is_growing = true;
        // SAFETY: as in `lend`.
        (self.spawn)(Box::new(move || unsafe { region.fault_in(extent) }));
    }

    /// The shortest extents go first, because they are the least useful.
    fn shrink_to(&self, bytes: usize) {
        let mut state = self.state.borrow_mut();
        state.collect();
        let mut released = Vec::new();
        while state.usage.resident_bytes > bytes && released.len() < STEPS_MAX {
            let excess = (state.usage.resident_bytes - bytes).next_multiple_of(BLOCK_BYTES);
            let Some(extent) = state.free.take_shortest(excess) else { break };
            state.usage.resident_bytes -= extent.len();
            released.push((state.region_of(&extent), extent));
        }
        if !released.is_empty() {
            // SAFETY: as in `lend`.
            let vacate = |(region, extent): (Arc<Region>, Range<usize>)| unsafe { region.vacate(extent) };
            (self.spawn)(Box::new(move || released.into_iter().for_each(vacate)));
        }
    }
}

impl State {
    fn collect(&mut self) {
        while let Some((extent, reason)) = self.returns.pop() {
            match reason {
                Return::Dropped => self.usage.lent_bytes -= extent.len(),
                Return::FaultedIn => self.is_growing = false,
                Return::Vacated => {
                    self.vacant.insert(extent);
                    continue;
                }
            }
            self.free.insert(extent);
        }
    }

    /// Takes vacant address space, which counts as resident from now on.
    fn occupy(&mut self, bytes: usize, alignment: usize) -> Range<usize> {
        let padded_bytes = bytes + alignment - BLOCK_BYTES;
        if self.vacant.longest() < padded_bytes {
            let start = self.regions.len() * REGION_STRIDE;
            let region_bytes = self.usage.resident_bytes.clamp(REGION_BYTES.start, REGION_BYTES.end);
            let positions = start..start + region_bytes.max(padded_bytes).next_multiple_of(HUGE_PAGE_BYTES);
            self.regions.push(Arc::new(Region::reserve(positions.clone(), self.returns.clone())));
            self.vacant.insert(positions);
        }
        let padded = self.vacant.take(padded_bytes).expect("a region has the space");
        let start = padded.start.next_multiple_of(alignment);
        self.vacant.insert(padded.start..start);
        self.vacant.insert(start + bytes..padded.end);
        self.usage.resident_bytes += bytes;
        self.usage.mapped_bytes += bytes as u64;
        start..start + bytes
    }

    fn region_of(&self, extent: &Range<usize>) -> Arc<Region> {
        self.regions[extent.start / REGION_STRIDE].clone()
    }
}
