//! Rebuilds a partition from its objects, without the metadata topic.
//!
//! Leaders copy only committed records, so every complete segment is usable, whether or not its copy was
//! recorded as finished. The epoch history excludes those of abandoned branches.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use storage::checkpoint::parse_epochs;
use storage::leader_epochs::LeaderEpochs;
use storage::log::RemotePrefix;
use storage::producers::{SnapshotEntry, decode_snapshot};

use crate::backup::PartitionState;
use crate::inventory::Inventory;
use crate::layout::{ObjectKind, fetch_indexes, fetch_manifest, object_key};
use crate::metadata::{Extent, RemoteLog};
use crate::segment::{RemotePartition, RemoteSegment};
use crate::store::{Store, StoreError};
use crate::verify::{check_sizes, gaps, is_verdict, latest_history};

const CONCURRENT_MANIFESTS: usize = 16;

#[derive(Clone, Debug)]
pub struct RestoredPartition {
    pub partition: RemotePartition,
    pub prefix: RemotePrefix,
    /// The segments with records of `prefix`, by last offset.
    pub segments: Vec<Arc<RemoteSegment>>,
    /// The offsets from the old log start to the end of `prefix` that no segment has.
    pub gaps: Vec<Range<i64>>,
    /// Why segments were left out.
    pub errors: Vec<StoreError>,
    /// Whether the last leader stored the log start offset. If not, deleted records may be included.
    pub is_start_known: bool,
    /// Includes abandoned branches.
    pub highest_epoch: i32,
}

/// The state at the end of a segment.
struct SegmentEnd {
    offset: i64,
    producers: Vec<SnapshotEntry>,
    /// As of the segment's copy.
    log_start_offset: i64,
}

impl RestoredPartition {
    pub async fn read(
        store: &dyn Store,
        inventory: &Inventory,
        partition: RemotePartition,
    ) -> Result<Self, StoreError> {
        let state = inventory.state(store, &partition).await?;
        let mut errors = Vec::new();
        let log = read_manifests(store, inventory, &partition, &mut errors).await?;
        let history = latest_history(state.as_ref(), &log);
        let start_offset = state.as_ref().map_or(0, |it| it.start_offset);
        // Only the end of a whole segment has a producer snapshot.
        let whole: Vec<_> = log.readable(start_offset, &history).filter(Extent::is_whole).collect();
        let mut end = SegmentEnd { offset: start_offset, producers: Vec::new(), log_start_offset: 0 };
        for extent in whole.iter().rev() {
            match SegmentEnd::read(store, &partition, extent.segment).await {
                Ok(found) => {
                    end = found;
                    break;
                }
                Err(error) if is_verdict(&error) => errors.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(Self { errors, ..Self::new(partition, state.as_ref(), &log, history, end) })
    }

    /// The producers whose transactions end in records that were not copied.
    pub fn open_transactions(&self) -> impl Iterator<Item = &SnapshotEntry> {
        self.prefix.producers.iter().filter(|producer| producer.transaction_start >= 0)
    }

    fn new(
        partition: RemotePartition,
        state: Option<&PartitionState>,
        log: &RemoteLog,
        history: LeaderEpochs,
        end: SegmentEnd,
    ) -> Self {
        let highest_epoch = history.latest().unwrap_or(0);
        let is_start_known = state.is_some_and(|it| it.leader_epoch >= highest_epoch);
        let mut start_offset = state.map_or(0, |it| it.start_offset);
        let first = log.find_from(start_offset, &history).map_or(0, |it| it.segment.start_offset);
        if !is_start_known {
            start_offset = start_offset.max(first).max(end.log_start_offset).min(end.offset);
        }
        let offsets = start_offset.max(first).min(end.offset)..end.offset;
        let needed = log.readable(start_offset, &history).filter(|it| it.segment.start_offset < end.offset);
        Self {
            partition,
            segments: needed.filter(|_| !offsets.is_empty()).map(|it| it.segment.clone()).collect(),
            gaps: gaps(log, &history, start_offset..end.offset),
            errors: Vec::new(),
            is_start_known,
            highest_epoch,
            prefix: RemotePrefix { offsets, epochs: history, producers: end.producers },
        }
    }
}

/// A segment without a manifest is no error: its copy or its deletion was interrupted.
async fn read_manifests(
    store: &dyn Store,
    inventory: &Inventory,
    partition: &RemotePartition,
    errors: &mut Vec<StoreError>,
) -> Result<RemoteLog, StoreError> {
    let complete = inventory.segments(partition).filter(|(_, it)| it.size(ObjectKind::Manifest).is_some());
    let reads = complete.map(|(id, listed)| async move {
        let segment = fetch_manifest(store, &listed.key(partition, id, ObjectKind::Manifest)).await?.segment;
        check_sizes(partition, &segment, &listed).map(|()| segment)
    });
    let (mut reads, mut log) = (stream::iter(reads).buffered(CONCURRENT_MANIFESTS), RemoteLog::default());
    while let Some(read) = reads.next().await {
        let inserted = read.and_then(|segment| {
            log.insert(segment.clone())
                .map_err(|why| corrupt(partition, &segment, ObjectKind::Manifest, &why))
        });
        match inserted {
            Err(error) if is_verdict(&error) => errors.push(error),
            other => other?,
        }
    }
    Ok(log)
}

impl SegmentEnd {
    async fn read(
        store: &dyn Store,
        partition: &RemotePartition,
        segment: &RemoteSegment,
    ) -> Result<Self, StoreError> {
        let indexes = fetch_indexes(store, partition, segment).await?;
        let invalid = |why| corrupt(partition, segment, ObjectKind::Indexes, &why);
        let epochs = parse_epochs(&indexes.leader_epochs).map_err(invalid)?;
        Ok(Self {
            offset: segment.last_offset + 1,
            producers: decode_snapshot(&indexes.producer_snapshot).map_err(invalid)?,
            log_start_offset: epochs.first().map_or(0, |first| first.start_offset),
        })
    }
}

fn corrupt(
    partition: &RemotePartition,
    segment: &RemoteSegment,
    kind: ObjectKind,
    why: &dyn ToString,
) -> StoreError {
    crate::layout::corrupt(&object_key(partition, segment, kind), &why.to_string())
}

#[cfg(test)]
mod tests;
