//! Decides how much of a segment one disk read covers: whole batches, and only those that the reader can use.

use std::ops::Range;

/// The largest window, unless its first batch is larger.
pub(super) const WINDOW_BYTES_MAX: usize = 1 << 20;
/// Consecutive reads overlap in one block, which is too much of a read below this size.
pub(super) const SMALL_BYTES: usize = 32 << 10;
/// A small read is extended to this size if the cache can keep the rest. It gets no other read-ahead.
pub(super) const EXTENDED_BYTES: usize = 2 * SMALL_BYTES;
/// Windows of this size and more end at fixed positions, so that successive readers share the same ones.
pub(super) const ALIGNED_BYTES_MIN: usize = 128 << 10;

/// The position that a window from `position` must not pass.
pub(super) fn limit(position: u32, bytes_max: usize, segment_bytes: u32) -> u32 {
    let bytes = bytes_max.min(WINDOW_BYTES_MAX) as u32;
    if bytes_max < ALIGNED_BYTES_MIN || position + bytes >= segment_bytes {
        return (position + bytes).min(segment_bytes);
    }
    // An eighth less than a power of two, which leaves room for the batch that crossed the previous position.
    let step = (1 << bytes.ilog2()) / 8 * 7;
    let left = step - position % step;
    position + bytes.min(if left < step / 4 { left + step } else { left })
}

/// The end of a window that starts with the batch at `first`. `indexed` is the last indexed position up to
/// `limit`.
pub(super) fn end(first: Range<u32>, indexed: u32, limit: u32, interval_bytes: u32) -> u32 {
    let known = indexed.max(first.end);
    // The batch that crosses the interval after an entry ends at the next entry, which is beyond
    // the limit. That does not hold where entries are missing.
    let interval_end = indexed.saturating_add(interval_bytes);
    let limit = if first.start > interval_end { limit } else { limit.min(interval_end) };
    // The batches without an entry probably resemble the first.
    let unknown = limit.saturating_sub(known);
    known + unknown - unknown % (first.end - first.start)
}
