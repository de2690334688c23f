//! Reading ahead: who reads old records in order finds the next window in memory when he asks for it.
//!
//! One window at a time, for the reader that came last. There must be room for it before it is read, so that what is read ahead
//! for one log never pushes out what was read ahead for another.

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
    /// What was read ahead and nobody has come for.
    shelf: Rc<Shelf>,
    wanted: Cell<Option<Window>>,
    is_under_way: Cell<bool>,
    /// Where the windows begin that are being read, ahead or for somebody who waits.
    reading: RefCell<Vec<i64>>,
    waiting: RefCell<Vec<Waker>>,
    /// Where readers got to, the latest last.
    borders: RefCell<VecDeque<Border>>,
}

#[derive(Clone, Copy)]
struct Window {
    from: i64,
    bytes: usize,
}

/// The end of a window, and a place where a batch ends.
#[derive(Clone, Copy)]
pub(super) struct Border {
    /// What follows it.
    pub(super) offset: i64,
    /// Base offset of the segment.
    pub(super) segment: i64,
    pub(super) position: u32,
}

/// A window that is being read ahead.
struct UnderWay {
    log: Rc<Log>,
    window: Window,
}

/// A window that is being read.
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

    /// Somebody who reads in order will come for this.
    fn want(&self, from: i64, bytes: usize) {
        self.wanted.set(Some(Window { from, bytes }));
    }

    /// What to read now, if there is room for it.
    fn begin(&self) -> Option<Window> {
        if self.is_under_way.get() {
            return None;
        }
        let window = self.wanted.take()?;
        let has_room = self.cache.begin_ahead(window.bytes);
        self.is_under_way.set(has_room);
        has_room.then_some(window)
    }

    /// What was read ahead and holds `offset`, for the reader who has come for it.
    pub(super) fn take(&self, offset: i64) -> Option<Chunk> {
        self.cache.take_ahead(&self.shelf, offset)
    }

    /// Somebody has read up to the end of this window.
    pub(super) fn reached(&self, chunk: &Chunk) {
        let border = Border { offset: chunk.next_offset, segment: chunk.segment, position: chunk.end() };
        let mut borders = self.borders.borrow_mut();
        borders.retain(|known| known.offset != border.offset);
        if borders.len() == READERS {
            borders.pop_front();
        }
        borders.push_back(border);
    }

    /// The end of the window that a reader had before this offset, if he reads in order.
    pub(super) fn border(&self, offset: i64) -> Option<Border> {
        self.borders.borrow().iter().find(|border| border.offset == offset).copied()
    }

    fn forget(&self) {
        self.borders.take();
        self.cache.forget_ahead(&self.shelf);
    }

    /// Who comes for the same meanwhile waits for it, and the disk is asked once.
    pub(super) fn begin_reading(&self, from: i64) -> Reading<'_> {
        self.reading.borrow_mut().push(from);
        Reading { ahead: self, from }
    }

    /// Waits until what is being read from `offset` on has been read.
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
        let at = reading.iter().position(|from| *from == self.from).expect("until it is dropped");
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

    /// It holds something else now, or nothing.
    pub(super) fn forget_ahead(&self) {
        if let Some(ahead) = self.ahead.get() {
            ahead.forget();
        }
    }

    /// The way to the window that a reader will ask for next, if one reads in order and there is room for it. The
    /// caller runs it beside other work.
    pub fn read_ahead(self: &Rc<Self>) -> Option<LocalFuture<'static, ()>> {
        let window = self.ahead.get()?.begin()?;
        let under_way = UnderWay { log: Rc::clone(self), window };
        Some(Box::pin(async move {
            // Who comes for it is told what is wrong with it.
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

    /// `offset` is where a reader who reads in order goes on.
    pub(super) fn expect_reader_at(&self, offset: i64, bytes: usize) {
        let shelves = [&self.windows, &self.ahead().shelf];
        let is_there =
            self.tails.find(offset).is_some() || shelves.iter().any(|shelf| shelf.find_any(offset).is_some());
        if !is_there && self.state.borrow().is_in_file(offset) {
            self.ahead().want(offset, bytes);
        }
    }
}

/// In one log, who are known to read in order.
const READERS: usize = 16;
