//! The segment, snapshot and retention settings of the metadata log.

use super::values::Values;

/// Kafka's `metadata.log.*` and `metadata.max.retention.*` settings.
#[derive(Clone, Copy, Debug)]
pub struct MetadataLog {
    pub segment_bytes: u32,
    pub segment_ms: i64,
    pub bytes_between_snapshots: u64,
    /// `None` disables time-based snapshots.
    pub snapshot_interval_ms: Option<u64>,
    pub retention_bytes: Option<u64>,
    pub retention_ms: Option<i64>,
}

pub fn settings(values: &Values) -> MetadataLog {
    let for_tests = values.value("internal.metadata.log.segment.bytes").and_then(|value| value.as_i64());
    let segment_bytes = for_tests.unwrap_or_else(|| values.long("metadata.log.segment.bytes"));
    MetadataLog {
        segment_bytes: u32::try_from(segment_bytes).unwrap_or(u32::MAX),
        segment_ms: values.long("metadata.log.segment.ms"),
        bytes_between_snapshots: values.size("metadata.log.max.record.bytes.between.snapshots") as u64,
        snapshot_interval_ms: Some(values.size("metadata.log.max.snapshot.interval.ms") as u64)
            .filter(|interval_ms| *interval_ms > 0),
        // Kafka: a negative value means no limit.
        retention_bytes: u64::try_from(values.long("metadata.max.retention.bytes")).ok(),
        retention_ms: Some(values.long("metadata.max.retention.ms"))
            .filter(|retention_ms| *retention_ms >= 0),
    }
}
