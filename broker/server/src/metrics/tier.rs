//! The metrics of tiered storage.

use std::cell::Cell;
use std::cmp::Reverse;

use protocol::messages::describe_tiering_response::TieredPartition;

use super::Counter;

/// Most partitions per core that have series of their own.
const EXPORTED_MAX: usize = 500;

/// What the parts of tiered storage count as they work.
#[derive(Debug, Default)]
pub(crate) struct TierMetrics {
    /// Segments whose copy is confirmed, and the bytes of their records.
    pub(crate) copied_segments: Counter,
    pub(crate) copied_bytes: Counter,
    pub(crate) deleted_segments: Counter,
    pub(crate) swept_objects: Counter,
    /// Bytes of records downloaded for readers, including prefetched ones.
    pub(crate) downloaded_bytes: Counter,
    /// Bytes of remote records returned to readers.
    pub(crate) fetched_bytes: Counter,
    /// Memory of the chunk and index caches.
    pub(crate) cache_bytes: Cell<u64>,
    pub(crate) backups: Counter,
}

/// One core's tiered storage at the time of a scrape.
#[derive(Debug)]
pub(crate) struct TierGauges {
    /// The partitions that it leads, those that need attention first.
    partitions: Vec<TieredPartition>,
    /// The failures since startup, by operation.
    pub(crate) errors: Vec<(&'static str, u64)>,
    pub(crate) uncopied_seconds: u64,
}

impl TierGauges {
    pub(crate) fn new(
        mut partitions: Vec<TieredPartition>,
        errors: Vec<(&'static str, u64)>,
        uncopied_seconds: u64,
    ) -> Self {
        partitions.sort_by_key(|it| Reverse((it.is_failing, it.copy_backlog_bytes)));
        Self { partitions, errors, uncopied_seconds }
    }

    pub(crate) fn exported(&self) -> impl Iterator<Item = &TieredPartition> {
        self.partitions.iter().take(EXPORTED_MAX)
    }

    /// Sums the known values, so that one partition cannot hide the backlog of the others.
    pub(crate) fn sum(&self, read: fn(&TieredPartition) -> i64) -> Option<u64> {
        let known = self.partitions.iter().filter_map(|it| u64::try_from(read(it)).ok());
        known.reduce(u64::saturating_add).or(self.partitions.is_empty().then_some(0))
    }
}
