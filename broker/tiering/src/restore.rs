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

use crate::backup::{AbandonedSegments, PartitionState, Subject};
use crate::inventory::Inventory;
use crate::layout::{ObjectKind, fetch_indexes, fetch_manifest, object_key};
use crate::metadata::{Extent, RemoteLog};
use crate::segment::{RemotePartition, RemoteSegment, SegmentState};
use crate::store::{Store, StoreError};
use crate::verify::{check_sizes, gaps, is_verdict, latest_history};

const CONCURRENT_MANIFESTS: usize = 16;

/// Which branch of a log to restore, if its segments have several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Branch {
    /// That of the last leader.
    #[default]
    Latest,
    /// The one that reaches the highest offset.
    Longest,
}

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
    /// The complete segments with records of other branches, which retention has not deleted.
    pub other_branches: Vec<Arc<RemoteSegment>>,
    /// The number of segments that an operator has abandoned.
    pub abandoned: usize,
    /// The number of segments from the end of `prefix` on that lack their manifests.
    pub unfinished: usize,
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
    /// The manifests of the segments in `known` are not read.
    pub async fn read(
        store: &dyn Store,
        inventory: &Inventory,
        partition: RemotePartition,
        known: &RemoteLog,
        branch: Branch,
    ) -> Result<Self, StoreError> {
        let state = inventory.state(store, &partition).await?;
        let (mut log, mut errors) = read_manifests(store, inventory, &partition, known).await?;
        let abandoned =
            inventory.backup(store, Subject::Abandoned(partition.topic_id, partition.index)).await?;
        let abandoned = abandoned.as_ref().map(AbandonedSegments::from_backup).unwrap_or_default().ids;
        let start_offset = state.as_ref().map_or(0, |it| it.start_offset);
        let retained = abandoned
            .iter()
            .filter_map(|id| log.get(*id))
            .filter(|it| it.last_offset >= start_offset)
            .count();
        abandoned.iter().for_each(|id| log.remove(*id));
        let history = history_of(branch, state.as_ref(), &log);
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
        let later = inventory.segments(&partition).filter(|(_, it)| it.start_offset >= end.offset);
        let unfinished = later.filter(|(_, it)| it.size(ObjectKind::Manifest).is_none()).count();
        let restored = Self::new(partition, state.as_ref(), &log, history, end);
        Ok(Self { errors, abandoned: retained, unfinished, ..restored })
    }

    /// Whether another branch has offsets beyond the restored ones.
    pub fn has_longer_branch(&self) -> bool {
        self.other_branches.iter().any(|it| it.last_offset >= self.prefix.offsets.end)
    }

    /// The gap before the first segment. Retention leaves one while a full store refuses the log start offset.
    pub fn leading_gap(&self) -> Option<&Range<i64>> {
        self.gaps.first().filter(|gap| gap.end <= self.prefix.offsets.start)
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
        let highest_epoch =
            log.segments().map(|it| it.last_epoch()).chain(history.latest()).max().unwrap_or(0);
        let is_start_known = state.is_some_and(|it| it.leader_epoch >= highest_epoch);
        let mut start_offset = state.map_or(0, |it| it.start_offset);
        let first = log.find_from(start_offset, &history).map_or(0, |it| it.segment.start_offset);
        if !is_start_known {
            start_offset = start_offset.max(first).max(end.log_start_offset).min(end.offset);
        }
        let offsets = start_offset.max(first).min(end.offset)..end.offset;
        let needed = log.readable(start_offset, &history).filter(|it| it.segment.start_offset < end.offset);
        let is_other = |it: &&Arc<RemoteSegment>| {
            it.last_offset >= start_offset && !Extent::of(it, &history).is_some_and(|it| it.is_whole())
        };
        Self {
            other_branches: log.segments().filter(is_other).cloned().collect(),
            abandoned: 0,
            unfinished: 0,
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

fn history_of(branch: Branch, state: Option<&PartitionState>, log: &RemoteLog) -> LeaderEpochs {
    let latest = latest_history(state, log);
    let longest = log.segments().max_by_key(|it| (it.last_offset, it.last_epoch()));
    let is_latest = |it: &&Arc<RemoteSegment>| Extent::of(it, &latest).is_some_and(|it| it.is_whole());
    let Some(longest) = longest.filter(|it| branch == Branch::Longest && !is_latest(it)) else {
        return latest;
    };
    let mut earlier = log.clone();
    log.segments().filter(|it| it.last_epoch() > longest.last_epoch()).for_each(|it| earlier.remove(it.id));
    latest_history(None, &earlier)
}

/// Returns a partition's complete segments, and why others are unusable. A segment without a manifest is no
/// error: its copy or its deletion was interrupted. The manifests of the segments in `known` are not read.
pub async fn read_manifests(
    store: &dyn Store,
    inventory: &Inventory,
    partition: &RemotePartition,
    known: &RemoteLog,
) -> Result<(RemoteLog, Vec<StoreError>), StoreError> {
    let complete = inventory.segments(partition).filter(|(_, it)| it.size(ObjectKind::Manifest).is_some());
    let reads = complete.map(|(id, listed)| async move {
        let segment = match known.get(id) {
            Some(known) => RemoteSegment { state: SegmentState::CopyFinished, ..RemoteSegment::clone(known) },
            None => fetch_manifest(store, &listed.key(partition, id, ObjectKind::Manifest)).await?.segment,
        };
        check_sizes(partition, &segment, &listed).map(|()| segment)
    });
    let mut errors = Vec::new();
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
    Ok((log, errors))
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
