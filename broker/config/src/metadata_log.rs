//! The segment, snapshot and retention settings of the metadata log.

use super::keys::*;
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

pub(crate) fn settings(values: &Values) -> MetadataLog {
    let for_tests = values.get(INTERNAL_METADATA_LOG_SEGMENT_BYTES);
    let segment_bytes = for_tests.unwrap_or_else(|| values.get(METADATA_LOG_SEGMENT_BYTES));
    MetadataLog {
        segment_bytes: u32::try_from(segment_bytes).unwrap_or(u32::MAX),
        segment_ms: values.get(METADATA_LOG_SEGMENT_MS),
        bytes_between_snapshots: values.get(METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS),
        snapshot_interval_ms: Some(values.get(METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS))
            .filter(|interval_ms| *interval_ms > 0),
        // Kafka: a negative value means no limit.
        retention_bytes: u64::try_from(values.get(METADATA_MAX_RETENTION_BYTES)).ok(),
        retention_ms: Some(values.get(METADATA_MAX_RETENTION_MS)).filter(|retention_ms| *retention_ms >= 0),
    }
}
