//! Sizes the disk reads of a queue, which takes a few records at a time from many logs.
//!
//! A window of the usual size would be evicted before its reader came back. These windows hold what is
//! wanted now, grow with what the reader has consumed as far as the cache can keep them, and end at a batch
//! boundary, so that nearly every byte is read once.

use crate::cache::TailCache;
use crate::segment::offset_index::OffsetIndex;

/// The largest window of any reader.
pub(super) const WINDOW_BYTES_MAX: usize = 1 << 20;
/// Consecutive reads overlap in one block, which is at most a third of this.
const WINDOW_BYTES_MIN: usize = 16 << 10;
/// A window reaches beyond the wanted records by this fraction of what the reader has consumed.
const GROWTH_DIVISOR: usize = 4;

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

/// The inputs to the size of one window.
#[derive(Clone, Copy)]
pub(super) struct DemandWindow {
    demand: Demand,
    ahead_bytes: usize,
}

impl DemandWindow {
    /// `consumed_bytes` is the size of the consecutive windows before this one.
    pub(super) fn new(demand: Demand, consumed_bytes: usize, cache: &TailCache) -> Self {
        let ahead_bytes = (consumed_bytes / GROWTH_DIVISOR).min(cache.window_share(demand.readers) / 2);
        Self { demand, ahead_bytes }
    }

    /// The size of the read at `position`.
    pub(super) fn bytes(&self, index: &OffsetIndex, position: u32) -> usize {
        let distance = |end: Option<u32>| end.map_or(usize::MAX, |end| end.saturating_sub(position) as usize);
        let wanted = distance(index.position_after(self.demand.end_offset - 1)).min(self.demand.bytes_max);
        let bytes = wanted.max(self.ahead_bytes).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        let whole = distance(Some(index.position_within(position.saturating_add(bytes as u32))));
        // The first batch may be larger than the window, or the index may have no entry nearby.
        let first = distance(index.position_beyond(position, 1));
        [whole, first].into_iter().find(|it| (1..=WINDOW_BYTES_MAX).contains(it)).unwrap_or(bytes)
    }
}
