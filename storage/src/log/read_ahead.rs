//! Read-ahead: prefetches the next window for a consumer that reads old records sequentially.
//!
//! A log prefetches one window at a time, for its most recent reader. Cache capacity is reserved before the
//! read, so that one log's read-ahead never evicts another's.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, Waker};

use super::Log;
use super::read::WindowSize;
use crate::Error;
use crate::cache::{Chunk, ChunkList, TailCache};
use crate::disk::LocalFuture;

pub(super) struct ReadAhead {
    cache: Rc<TailCache>,
    /// Prefetched windows that no reader has requested yet.
    prefetched: Rc<ChunkList>,
    wanted: Cell<Option<Window>>,
    is_in_flight: Cell<bool>,
    /// Start offsets of the windows being read from disk, by read-ahead or on demand.
    reading: RefCell<Vec<i64>>,
    waiters: RefCell<Vec<Waker>>,
    /// Where recent readers' windows ended, most recent last.
    window_ends: RefCell<VecDeque<WindowEnd>>,
}

#[derive(Clone, Copy)]
struct Window {
    from: i64,
    bytes: usize,
}

/// The end of a window, which is also a batch boundary.
#[derive(Clone, Copy)]
pub(super) struct WindowEnd {
    /// The first offset after the window.
    pub(super) offset: i64,
    /// Base offset of the segment.
    pub(super) segment: i64,
    pub(super) position: u32,
    /// The size of this window and the consecutive ones before it.
    pub(super) run_bytes: usize,
}

/// Guard for a read-ahead in flight.
struct PrefetchGuard {
    log: Rc<Log>,
    window: Window,
}

/// Guard for a window that is being read from disk.
pub(super) struct ReadGuard<'a> {
    ahead: &'a ReadAhead,
    from: i64,
}

impl ReadAhead {
    fn new(cache: Rc<TailCache>) -> Self {
        Self {
            cache,
            prefetched: Rc::default(),
            wanted: Cell::default(),
            is_in_flight: Cell::default(),
            reading: RefCell::default(),
            waiters: RefCell::default(),
            window_ends: RefCell::default(),
        }
    }

    /// Records the window that a sequential reader will request next.
    fn request(&self, from: i64, bytes: usize) {
        self.wanted.set(Some(Window { from, bytes }));
    }

    /// Returns the window to prefetch now, if the cache has capacity for it.
    fn start(&self) -> Option<Window> {
        if self.is_in_flight.get() {
            return None;
        }
        let window = self.wanted.take()?;
        let has_capacity = self.cache.try_reserve_ahead(window.bytes);
        self.is_in_flight.set(has_capacity);
        has_capacity.then_some(window)
    }

    /// Removes and returns the prefetched chunk that holds `offset`.
    pub(super) fn take(&self, offset: i64) -> Option<Chunk> {
        self.cache.take_ahead(&self.prefetched, offset)
    }

    /// Records that a reader has reached the end of this window.
    pub(super) fn record_window_end(&self, chunk: &Chunk) {
        let before = self.window_end(chunk.first_offset).map_or(0, |it| it.run_bytes);
        let window_end = WindowEnd {
            offset: chunk.next_offset,
            segment: chunk.segment,
            position: chunk.end(),
            run_bytes: before + (chunk.end() - chunk.first_position) as usize,
        };
        let mut window_ends = self.window_ends.borrow_mut();
        window_ends.retain(|known| known.offset != window_end.offset);
        if window_ends.len() == SEQUENTIAL_READERS_MAX {
            window_ends.pop_front();
        }
        window_ends.push_back(window_end);
    }

    /// The end of the previous window, if a sequential reader continues at `offset`.
    pub(super) fn window_end(&self, offset: i64) -> Option<WindowEnd> {
        self.window_ends.borrow().iter().find(|window_end| window_end.offset == offset).copied()
    }

    fn clear(&self) {
        self.window_ends.take();
        self.cache.evict_ahead(&self.prefetched);
    }

    /// Registers a disk read, so that concurrent readers of the same window wait for it instead of repeating
    /// it.
    pub(super) fn start_reading(&self, from: i64) -> ReadGuard<'_> {
        self.reading.borrow_mut().push(from);
        ReadGuard { ahead: self, from }
    }

    /// Waits until no read that starts at `offset` is in flight.
    pub(super) async fn wait(&self, offset: i64) {
        poll_fn(|context| {
            if !self.reading.borrow().contains(&offset) {
                return Poll::Ready(());
            }
            self.waiters.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Drop for PrefetchGuard {
    fn drop(&mut self) {
        let ahead = self.log.ahead();
        ahead.is_in_flight.set(false);
        ahead.cache.release_ahead(self.window.bytes);
    }
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        let mut reading = self.ahead.reading.borrow_mut();
        let at = reading
            .iter()
            .position(|from| *from == self.from)
            .expect("a read stays registered until its guard is dropped");
        reading.swap_remove(at);
        drop(reading);
        self.ahead.waiters.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Log {
    pub(super) fn ahead(&self) -> &ReadAhead {
        self.ahead.get_or_init(|| Box::new(ReadAhead::new(Rc::clone(&self.cache))))
    }

    /// The offsets of the window that holds `offset`, if the cache could not keep one of its size for each of
    /// `readers`. Its reader should finish it before it opens another.
    pub fn oversized_window(&self, offset: i64, readers: usize) -> Option<Range<i64>> {
        let window = self.windows.find_any(offset)?;
        (window.memory_bytes > self.cache.window_share(readers))
            .then_some(window.first_offset..window.next_offset)
    }

    /// Discards the read-ahead state, because the log's content was replaced or deleted.
    pub(super) fn clear_read_ahead(&self) {
        if let Some(ahead) = self.ahead.get() {
            ahead.clear();
        }
    }

    /// Returns a future that prefetches the next window, if there is a sequential reader and the cache has
    /// capacity. The caller runs it in the background.
    pub fn read_ahead(self: &Rc<Self>) -> Option<LocalFuture<'static, ()>> {
        let window = self.ahead.get()?.start()?;
        let guard = PrefetchGuard { log: Rc::clone(self), window };
        Some(Box::pin(async move {
            // A reader that requests the window gets the error from its own read.
            let _ = guard.log.read_window_ahead(window).await;
        }))
    }

    async fn read_window_ahead(&self, window: Window) -> Result<(), Error> {
        let _reading = self.ahead().start_reading(window.from);
        let swaps = self.swap_count();
        let Some(extent) = self.extent_of(window.from)? else { return Ok(()) };
        let chunk = self.read_segment(extent, window.from, WindowSize::Fetch(window.bytes)).await?;
        if let Some(chunk) = chunk.filter(|_| self.swap_count() == swaps) {
            self.cache.insert_ahead(&self.ahead().prefetched, chunk);
        }
        Ok(())
    }

    /// Plans read-ahead for a sequential reader that will continue at `offset`.
    pub(super) fn expect_reader_at(&self, offset: i64, bytes: usize) {
        let lists = [&self.windows, &self.ahead().prefetched];
        let is_cached = self.tails.find(offset).is_some()
            || lists.iter().any(|prefetched| prefetched.find_any(offset).is_some());
        if !is_cached && self.state.borrow().is_in_file(offset) {
            self.ahead().request(offset, bytes);
        }
    }
}

/// The number of sequential readers tracked per log.
const SEQUENTIAL_READERS_MAX: usize = 16;
