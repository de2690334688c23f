//! Descriptions of a segment for the users of a log.

/// A segment, as retention and `DescribeLogDirs` see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: i64,
    /// One past its last offset.
    pub next_offset: i64,
    pub bytes: u32,
    /// -1 if no batch has a timestamp.
    pub max_timestamp: i64,
    pub is_active: bool,
}

/// The part of a segment that only compaction can still change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StableSegment {
    pub base_offset: i64,
    /// Size of the durable content.
    pub bytes: u32,
    /// The segment is sealed, so all its files are stable.
    pub is_sealed: bool,
}
