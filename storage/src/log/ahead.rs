//! Read-ahead: prefetches the next window for a consumer that reads old records sequentially.
//!
//! A log prefetches one window at a time, for its most recent reader. Cache capacity is reserved before the
//! read, so that one log's read-ahead never evicts another's.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use super::Log;
use crate::Error;
use crate::cache::{Chunk, Shelf, TailCache};
use crate::disk::LocalFuture;

pub(super) struct Ahead {
    cache: Rc<TailCache>,
    /// Prefetched windows that no reader has requested yet.
    shelf: Rc<Shelf>,
    wanted: Cell<Option<Window>>,
    is_under_way: Cell<bool>,
    /// Start offsets of the windows being read from disk, by read-ahead or on demand.
    reading: RefCell<Vec<i64>>,
    waiting: RefCell<Vec<Waker>>,
    /// Where recent readers' windows ended, most recent last.
    borders: RefCell<VecDeque<Border>>,
}

#[derive(Clone, Copy)]
struct Window {
    from: i64,
    bytes: usize,
}

/// The end of a window, which is also a batch boundary.
#[derive(Clone, Copy)]
pub(super) struct Border {
    /// The first offset after the window.
    pub(super) offset: i64,
    /// Base offset of the segment.
    pub(super) segment: i64,
    pub(super) position: u32,
}

/// Guard for a read-ahead in flight.
struct UnderWay {
    log: Rc<Log>,
    window: Window,
}

/// Guard for a window that is being read from disk.
pub(super) struct Reading<'a> {
    ahead: &'a Ahead,
    from: i64,
}

impl Ahead {
    fn new(cache: Rc<TailCache>) -> Self {
        Self {
            cache,
            shelf: Rc::default(),
            wanted: Cell::default(),
            is_under_way: Cell::default(),
            reading: RefCell::default(),
            waiting: RefCell::default(),
            borders: RefCell::default(),
        }
    }

    /// Records the window that a sequential reader will request next.
    fn want(&self, from: i64, bytes: usize) {
        self.wanted.set(Some(Window { from, bytes }));
    }

    /// Returns the window to prefetch now, if the cache has capacity for it.
    fn begin(&self) -> Option<Window> {
        if self.is_under_way.get() {
            return None;
        }
        let window = self.wanted.take()?;
        let has_room = self.cache.begin_ahead(window.bytes);
        self.is_under_way.set(has_room);
        has_room.then_some(window)
    }

    /// Removes and returns the prefetched chunk that holds `offset`.
    pub(super) fn take(&self, offset: i64) -> Option<Chunk> {
        self.cache.take_ahead(&self.shelf, offset)
    }

    /// Records that a reader has reached the end of this window.
    pub(super) fn reached(&self, chunk: &Chunk) {
        let border = Border { offset: chunk.next_offset, segment: chunk.segment, position: chunk.end() };
        let mut borders = self.borders.borrow_mut();
        borders.retain(|known| known.offset != border.offset);
        if borders.len() == READERS {
            borders.pop_front();
        }
        borders.push_back(border);
    }

    /// The end of the previous window, if a sequential reader continues at `offset`.
    pub(super) fn border(&self, offset: i64) -> Option<Border> {
        self.borders.borrow().iter().find(|border| border.offset == offset).copied()
    }

    fn forget(&self) {
        self.borders.take();
        self.cache.forget_ahead(&self.shelf);
    }

    /// Registers a disk read, so that concurrent readers of the same window wait for it instead of repeating
    /// it.
    pub(super) fn begin_reading(&self, from: i64) -> Reading<'_> {
        self.reading.borrow_mut().push(from);
        Reading { ahead: self, from }
    }

    /// Waits until no read that starts at `offset` is in flight.
    pub(super) async fn wait(&self, offset: i64) {
        poll_fn(|context| {
            if !self.reading.borrow().contains(&offset) {
                return Poll::Ready(());
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let ahead = self.log.ahead();
        ahead.is_under_way.set(false);
        ahead.cache.end_ahead(self.window.bytes);
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let mut reading = self.ahead.reading.borrow_mut();
        let at = reading.iter().position(|from| *from == self.from).expect("a read stays registered until its guard is dropped");
        reading.swap_remove(at);
        drop(reading);
        self.ahead.waiting.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        self.forget();
    }
}

impl Log {
    pub(super) fn ahead(&self) -> &Ahead {
        self.ahead.get_or_init(|| Box::new(Ahead::new(Rc::clone(&self.cache))))
    }

    /// Discards the read-ahead state, because the log's content was replaced or deleted.
    pub(super) fn forget_ahead(&self) {
        if let Some(ahead) = self.ahead.get() {
            ahead.forget();
        }
    }

    /// Returns a future that prefetches the next window, if there is a sequential reader and the cache has
    /// capacity. The caller runs it in the background.
    pub fn read_ahead(self: &Rc<Self>) -> Option<LocalFuture<'static, ()>> {
        let window = self.ahead.get()?.begin()?;
        let under_way = UnderWay { log: Rc::clone(self), window };
        Some(Box::pin(async move {
            // A reader that requests the window gets the error from its own read.
            let _ = under_way.log.read_window_ahead(window).await;
        }))
    }

    async fn read_window_ahead(&self, window: Window) -> Result<(), Error> {
        let _reading = self.ahead().begin_reading(window.from);
        let swaps = self.swaps();
        let Some(place) = self.place_of(window.from)? else { return Ok(()) };
        let chunk = self.read_segment(place, window.from, window.bytes).await?;
        if let Some(chunk) = chunk.filter(|_| self.swaps() == swaps) {
            self.cache.keep_ahead(&self.ahead().shelf, chunk);
        }
        Ok(())
    }

    /// Plans read-ahead for a sequential reader that will continue at `offset`.
    pub(super) fn expect_reader_at(&self, offset: i64, bytes: usize) {
        let shelves = [&self.windows, &self.ahead().shelf];
        let is_there =
            self.tails.find(offset).is_some() || shelves.iter().any(|shelf| shelf.find_any(offset).is_some());
        if !is_there && self.state.borrow().is_in_file(offset) {
            self.ahead().want(offset, bytes);
        }
    }
}

/// The number of sequential readers tracked per log.
const READERS: usize = 16;
