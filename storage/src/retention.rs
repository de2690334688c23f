//! Decides which segments to delete, following Kafka's retention rules. Does no I/O: it computes the new log
//! start offset from the segments, the limits and the current time.

use crate::segment::info::SegmentInfo;

/// The retention limits of a log. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `retention.ms`: a segment is deleted once its largest timestamp is older than this.
    pub ms: Option<i64>,
    /// `retention.bytes`: the oldest segments are deleted as long as the rest still hold this many bytes.
    pub bytes: Option<u64>,
}

/// The segments to delete from the start of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletableSegments {
    pub segments: usize,
    pub bytes: u64,
    /// The log start offset after the deletion.
    pub start_offset: i64,
}

/// Selects the segments to delete. This may include the active segment, which an empty one then replaces.
/// Data that is not durable is never deleted.
pub fn deletable_segments(
    segments: &[SegmentInfo],
    start_offset: i64,
    durable_offset: i64,
    limits: &Limits,
    now_ms: i64,
) -> DeletableSegments {
    let is_removable = |segment: &SegmentInfo| {
        segment.next_offset <= durable_offset && !(segment.is_active && segment.bytes == 0)
    };
    let removable = segments.iter().take_while(|segment| is_removable(segment)).count();
    // Kafka: the rules are applied in order, each to the segments that the previous one kept.
    let mut count = below_start(&segments[..removable], start_offset);
    count += beyond_size(&segments[count..], removable - count, limits.bytes);
    count += expired(&segments[count..removable], limits.ms, now_ms);
    let deleted = &segments[..count];
    DeletableSegments {
        segments: count,
        bytes: deleted.iter().map(|segment| u64::from(segment.bytes)).sum(),
        start_offset: deleted.last().map_or(start_offset, |last| last.next_offset.max(start_offset)),
    }
}

/// Counts the segments below the log start offset, which DeleteRecords or another core has advanced.
fn below_start(segments: &[SegmentInfo], start_offset: i64) -> usize {
    segments.iter().take_while(|segment| !segment.is_active && segment.next_offset <= start_offset).count()
}

fn beyond_size(segments: &[SegmentInfo], removable: usize, bytes_max: Option<u64>) -> usize {
    let Some(bytes_max) = bytes_max else { return 0 };
    let bytes: u64 = segments.iter().map(|segment| u64::from(segment.bytes)).sum();
    let mut surplus = bytes.saturating_sub(bytes_max);
    // Kafka: a log below its size limit has no surplus, so not even empty segments are deleted.
    if surplus == 0 && bytes < bytes_max {
        return 0;
    }
    let is_deletable = |segment: &&SegmentInfo| match surplus.checked_sub(segment.bytes.into()) {
        Some(left) => {
            surplus = left;
            true
        }
        None => false,
    };
    segments[..removable].iter().take_while(is_deletable).count()
}

/// Counts the segments that have expired by time. A future timestamp keeps its segment, and all later ones,
/// until it has expired.
fn expired(segments: &[SegmentInfo], ms_max: Option<i64>, now_ms: i64) -> usize {
    let Some(ms_max) = ms_max else { return 0 };
    let is_old = |segment: &&SegmentInfo| now_ms.saturating_sub(segment.max_timestamp) > ms_max;
    segments.iter().take_while(is_old).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds segments of ten offsets each from (bytes, largest timestamp) pairs. The last one is active.
    fn segments(specs: &[(u32, i64)]) -> Vec<SegmentInfo> {
        let info = |(at, (bytes, max_timestamp)): (usize, &(u32, i64))| SegmentInfo {
            base_offset: at as i64 * 10,
            next_offset: at as i64 * 10 + 10,
            bytes: *bytes,
            max_timestamp: *max_timestamp,
            is_active: at + 1 == specs.len(),
        };
        specs.iter().enumerate().map(info).collect()
    }

    fn start(specs: &[(u32, i64)], limits: Limits, now_ms: i64) -> i64 {
        deletable_segments(&segments(specs), 0, i64::MAX, &limits, now_ms).start_offset
    }

    const FOREVER: Limits = Limits { ms: None, bytes: None };

    #[test]
    fn segments_expire_in_order_by_largest_timestamp() {
        let limits = Limits { ms: Some(100), ..FOREVER };
        let specs = [(1, 1000), (1, 1050), (1, 900), (1, 2000)];
        assert_eq!(start(&specs, limits, 1100), 0);
        assert_eq!(start(&specs, limits, 1101), 10);
        assert_eq!(start(&specs, limits, 1151), 30, "an older segment after it is deleted too");
        assert_eq!(start(&specs, limits, 2101), 40, "the active segment is deleted too");
        assert_eq!(start(&specs, FOREVER, i64::MAX), 0);
        assert_eq!(start(&specs, Limits { ms: Some(0), ..FOREVER }, 1001), 10);
    }

    #[test]
    fn timestamp_in_the_future_keeps_what_follows() {
        let limits = Limits { ms: Some(100), ..FOREVER };
        assert_eq!(start(&[(1, 1000), (1, 9000), (1, 1000)], limits, 2000), 10);
    }

    #[test]
    fn size_retention_never_keeps_less_than_the_limit() {
        let limits = |bytes| Limits { bytes: Some(bytes), ..FOREVER };
        let specs = [(100, 0), (100, 0), (100, 0), (50, 0)];
        for (bytes, expected) in
            [(1000, 0), (350, 0), (251, 0), (250, 10), (150, 20), (50, 30), (49, 30), (0, 40)]
        {
            assert_eq!(start(&specs, limits(bytes), 0), expected, "{bytes}");
        }
    }

    #[test]
    fn time_retention_applies_after_size_retention() {
        let limits = Limits { ms: Some(10), bytes: Some(200) };
        let specs = [(100, 5000), (100, 0), (100, 5000)];
        assert_eq!(start(&specs, limits, 1000), 20);
    }

    #[test]
    fn empty_active_segment_and_non_durable_data_are_kept() {
        let limits = Limits { ms: Some(0), bytes: Some(0) };
        assert_eq!(start(&[(100, 0), (0, -1)], limits, 1000), 10);
        let specs = segments(&[(100, 0), (100, 0), (100, 0)]);
        assert_eq!(
            deletable_segments(&specs, 0, 19, &limits, 1000),
            DeletableSegments { segments: 1, bytes: 100, start_offset: 10 }
        );
        assert_eq!(
            deletable_segments(&specs, 0, 9, &limits, 1000),
            DeletableSegments { segments: 0, bytes: 0, start_offset: 0 }
        );
    }

    #[test]
    fn segments_below_the_start_offset_are_always_deleted() {
        let specs = segments(&[(100, 0), (100, 0), (100, 0)]);
        assert_eq!(
            deletable_segments(&specs, 25, 30, &FOREVER, 0),
            DeletableSegments { segments: 2, bytes: 200, start_offset: 25 }
        );
        assert_eq!(
            deletable_segments(&specs, 30, 30, &FOREVER, 0).segments,
            2,
            "this rule does not delete the active segment"
        );
    }
}
