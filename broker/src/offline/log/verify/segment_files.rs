//! The files of one segment.

use std::path::Path;

/// A segment's log file, and those of its indexes that exist.
pub(super) struct SegmentFiles<'a> {
    pub(super) base_offset: i64,
    pub(super) log: &'a Path,
    pub(super) offset_index: Option<&'a Path>,
    pub(super) time_index: Option<&'a Path>,
    pub(super) aborted_index: Option<&'a Path>,
    /// `None` for the active segment.
    pub(super) next_base_offset: Option<i64>,
}
