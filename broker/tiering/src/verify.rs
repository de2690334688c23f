//! Checks the objects of remote segments, and whether the segments cover a range of offsets.
//!
//! An error of the kind `NotFound` or `Corrupt` is a verdict. Any other has prevented the check.

use std::ops::Range;

use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;
use storage::verify::StreamVerifier;

use crate::backup::PartitionState;
use crate::inventory::ListedSegment;
use crate::layout::{CHECKSUM_CHUNK_BYTES, ObjectKind, corrupt, fetch_indexes, fetch_manifest, object_key};
use crate::metadata::RemoteLog;
use crate::segment::{RemotePartition, RemoteSegment, SegmentState};
use crate::store::{ErrorKind, Store, StoreError};

const READ_BYTES: u64 = 64 * CHECKSUM_CHUNK_BYTES;

pub fn is_verdict(error: &StoreError) -> bool {
    matches!(error.kind, ErrorKind::NotFound | ErrorKind::Corrupt)
}

/// Checks that a segment's objects are listed, with plausible sizes.
pub fn check_sizes(
    partition: &RemotePartition,
    segment: &RemoteSegment,
    listed: &ListedSegment,
) -> Result<(), StoreError> {
    for kind in ObjectKind::ALL {
        let (error_kind, why) = match listed.size(kind) {
            None => (ErrorKind::NotFound, "is missing".to_owned()),
            Some(bytes) if kind == ObjectKind::Log && bytes != segment.bytes => {
                (ErrorKind::Corrupt, format!("has {bytes} bytes instead of {}", segment.bytes))
            }
            Some(0) if kind != ObjectKind::Log => (ErrorKind::Corrupt, "is empty".to_owned()),
            Some(_) => continue,
        };
        let message = format!("the object {} {why}", object_key(partition, segment, kind));
        return Err(StoreError::new(error_kind, message));
    }
    Ok(())
}

/// Checks that a segment's objects exist, each up to its last byte.
pub async fn check_presence(
    store: &dyn Store,
    partition: &RemotePartition,
    segment: &RemoteSegment,
) -> Result<(), StoreError> {
    let key = |kind| object_key(partition, segment, kind);
    let last_byte = |kind, bytes: u64| store.get_range(&key(kind), bytes.saturating_sub(1)..bytes, None);
    let manifest = fetch_manifest(store, &key(ObjectKind::Manifest)).await?;
    let (log, indexes) =
        (last_byte(ObjectKind::Log, segment.bytes), last_byte(ObjectKind::Indexes, manifest.indexes_bytes()));
    log.await.and(indexes.await).map(drop)
}

/// Downloads a segment's objects, and verifies their checksums and batches.
pub async fn check_contents(
    store: &dyn Store,
    partition: &RemotePartition,
    segment: &RemoteSegment,
) -> Result<(), StoreError> {
    let checksums = fetch_indexes(store, partition, segment).await?.log_checksums;
    let key = object_key(partition, segment, ObjectKind::Log);
    let corrupt = |why: String| corrupt(&key, &why);
    let epochs =
        segment.epochs.iter().map(|it| EpochStart { epoch: it.epoch, start_offset: it.start_offset });
    let offsets = segment.start_offset..segment.last_offset + 1;
    let mut verifier = StreamVerifier::new(offsets, segment.bytes as usize, LeaderEpochs::new(epochs));
    for position in (0..segment.bytes).step_by(READ_BYTES as usize) {
        let bytes = store.get_range(&key, position..segment.bytes.min(position + READ_BYTES), None).await?;
        checksums.as_ref().map_or(Ok(()), |it| it.verify(position, &bytes)).map_err(corrupt)?;
        verifier.update(&bytes).map_err(|found| corrupt(found.to_string()))?;
    }
    Ok(())
}

/// The epoch history that the last leader had, as far as the bucket shows it. Apache Kafka stores no `state`,
/// but each segment that a later leader copied overrules those of its predecessors.
pub fn latest_history(state: Option<&PartitionState>, log: &RemoteLog) -> LeaderEpochs {
    let mut later: Vec<_> = log.segments().filter(|it| it.state == SegmentState::CopyFinished).collect();
    later.retain(|it| state.is_none_or(|state| it.last_epoch() >= state.leader_epoch));
    later.sort_by_key(|it| (it.last_epoch(), it.start_offset));
    let mut history = state.map(|state| state.history.clone()).unwrap_or_default();
    for entry in later.iter().flat_map(|segment| &segment.epochs) {
        history.assign(entry.epoch, entry.start_offset);
    }
    history
}

/// The parts of `offsets` that no finished copy of `history` contains.
pub fn gaps(log: &RemoteLog, history: &LeaderEpochs, offsets: Range<i64>) -> Vec<Range<i64>> {
    let (mut gaps, mut next) = (Vec::new(), offsets.start);
    for extent in log.extents(offsets.start, history) {
        gaps.push(next..extent.segment.start_offset.min(offsets.end));
        next = extent.end_offset;
    }
    gaps.push(next..offsets.end);
    gaps.retain(|gap| !gap.is_empty());
    gaps
}
