//! What a reader of many logs and each of them tell one another, so that nothing is loaded in vain.

use std::ops::Range;

use super::Log;
use super::window_size::WINDOW_BYTES_MAX;

/// What a reader is going to use of a read.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The offset after the last record that it wants now.
    pub end_offset: i64,
    /// The most bytes that it wants now.
    pub bytes_max: usize,
    /// How many readers of this kind share the core's cache.
    pub readers: usize,
}

/// What is known of a read without touching the disk.
#[derive(Clone, Copy, Debug)]
pub struct ReadEstimate {
    /// A lower byte limit returns nothing. It is the size of the first batch, if that is known.
    pub bytes_min: u32,
    /// A higher byte limit loads no more, unless the first batch is larger.
    pub bytes_max: u32,
}

impl Log {
    pub fn estimate_read(&self, offset: i64) -> ReadEstimate {
        let (state, bookmark) = (self.state.borrow(), self.bookmark(offset));
        let indexed =
            || Some(state.segments[state.segment_of(offset)?].open.as_ref()?.indexes.offsets.lookup(offset));
        let position = bookmark.map(|it| it.position).or_else(indexed).unwrap_or(0) as usize;
        let bytes = match self.is_remote(offset) {
            true => WINDOW_BYTES_MAX,
            false => self.bytes_from(offset, position + WINDOW_BYTES_MAX).saturating_sub(position),
        };
        let bytes_min = bookmark.map_or(1, |it| it.batch.bytes);
        ReadEstimate { bytes_min, bytes_max: bytes_min.max(bytes as u32) }
    }

    /// The offsets of the window that holds `offset`, if the cache could not keep one of its size for each of
    /// `readers`. Its reader should finish it before it opens another.
    pub fn oversized_window(&self, offset: i64, readers: usize) -> Option<Range<i64>> {
        let window = self.cache.window(offset)?.chunk;
        (window.memory_bytes > self.cache.window_share(readers))
            .then_some(window.first_offset..window.next_offset)
    }
}
