//! Reads from the tier what a replica must know of the records that it does not have: their leader epochs and
//! the producer state after them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use reactor::Pool;
use reactor::offload::offload_to;
use reactor::timeout::with_timeout;
use storage::checkpoint::parse_epochs;
use storage::format::Corruption;
use storage::leader_epochs::LeaderEpochs;
use storage::log::RemotePrefix;
use storage::producers::decode_snapshot;
use tiering::backup::Subject;
use tiering::inventory::Inventory;
use tiering::layout::{IndexObjects, ObjectKind, object_key, partition_prefix};
use tiering::metadata::RemoteLog;
use tiering::restore::{Branch, RestoredPartition};
use tiering::segment::{RemotePartition, RemoteSegment, SegmentState};
use tiering::store::{ErrorKind, Store, StoreError};

use super::metadata::{MetadataError, TierMetadata};
use crate::placement::PartitionId;

/// How long the first request for an empty partition waits for a store that hangs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough for the manifests of a hundred thousand segments.
const STORED_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct PrefixLoader {
    store: Rc<dyn Store>,
    metadata: Rc<TierMetadata>,
}

/// What a follower has learned of its leader's log.
pub(crate) struct PrefixQuery {
    pub(crate) start_offset: i64,
    /// The prefix must include this offset, so that the leader has the rest locally.
    pub(crate) required_offset: i64,
    /// The epochs from `required_offset` on.
    pub(crate) epochs: LeaderEpochs,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PrefixError {
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("no remote segment of the leader's log contains offset {0}")]
    NoSegment(i64),
    #[error(
        "the leader epochs below offset {0} are lost, and the remote segments do not determine them; replace \
         the replica, or delete the records below that offset"
    )]
    LostEpochs(i64),
}

impl PrefixLoader {
    pub(super) fn new(store: &Rc<dyn Store>, metadata: &Rc<TierMetadata>) -> Rc<Self> {
        Rc::new(Self { store: store.clone(), metadata: metadata.clone() })
    }

    /// Loads the shortest or the longest prefix after which a follower can fetch from its leader.
    pub(crate) async fn load(
        &self,
        partition: &RemotePartition,
        leader: &PrefixQuery,
        wants_longest: bool,
    ) -> Result<RemotePrefix, PrefixError> {
        let remote = self.metadata.cancel_deletions(partition, leader.required_offset).await?;
        let mut segments = restart_segments(&remote, leader.required_offset, &leader.epochs);
        let segment = if wants_longest { segments.last() } else { segments.next() };
        let segment = segment.ok_or(PrefixError::NoSegment(leader.required_offset))?;
        Ok(self.download(partition, leader.start_offset, segment).await?)
    }

    /// Loads what a restore would bring back of a partition. One that was never written must not depend on
    /// the store, so an outage is an error only if the metadata lists segments.
    pub(super) async fn load_stored(
        &self,
        partition: &RemotePartition,
    ) -> Result<Option<RemotePrefix>, StoreError> {
        let id = PartitionId { topic: partition.topic_id, index: partition.index };
        let state = Subject::Partition(partition.topic_id, partition.index);
        let probing =
            try_join(self.store.list(&partition_prefix(partition), None), state.newest(&*self.store));
        match with_timeout(PROBE_TIMEOUT, probing).await {
            Some(Ok((page, None))) if page.objects.is_empty() && page.next.is_none() => return Ok(None),
            Some(Ok(_)) => {}
            failed => {
                if self.metadata.get(id).is_none() {
                    with_timeout(PROBE_TIMEOUT, self.metadata.catch_up(id)).await;
                }
                let has_copies = self.metadata.get(id).is_some_and(|it| it.totals().segments > 0);
                return if has_copies {
                    Err(failed.and_then(Result::err).unwrap_or_else(timed_out))
                } else {
                    Ok(None)
                };
            }
        }
        let (store, known) = (&*self.store, self.metadata.get(id).unwrap_or_default());
        let reading = async {
            let inventory = Inventory::of_partition(store, partition).await?;
            RestoredPartition::read(store, &inventory, partition.clone(), &known, Branch::Latest).await
        };
        Ok(Some(with_timeout(STORED_TIMEOUT, reading).await.ok_or_else(timed_out)??.prefix))
    }

    /// Whether the store has a complete segment of a partition, listed or not.
    pub(crate) async fn has_segments(&self, partition: &RemotePartition) -> Result<bool, StoreError> {
        let listing = with_timeout(STORED_TIMEOUT, Inventory::of_partition(&*self.store, partition));
        let inventory = listing.await.ok_or_else(timed_out)??;
        Ok(inventory.segments(partition).any(|(_, it)| it.size(ObjectKind::Manifest).is_some()))
    }

    /// Loads the epochs below `end_offset`, for a replica that has lost them. After an unclean election the
    /// segments may disagree, and a guess could have the right ones deleted.
    pub(super) async fn load_epochs(
        &self,
        partition: &RemotePartition,
        remote: &RemoteLog,
        end_offset: i64,
    ) -> Result<LeaderEpochs, PrefixError> {
        let finished = remote.segments().filter(|it| it.state == SegmentState::CopyFinished);
        let segments: Vec<_> =
            finished.filter(|it| (it.start_offset..=it.last_offset).contains(&(end_offset - 1))).collect();
        let last_epochs = segments.iter().map(|it| it.epochs.iter().rfind(|it| it.start_offset < end_offset));
        if last_epochs.flatten().map(|it| it.epoch).collect::<BTreeSet<_>>().len() != 1 {
            return Err(PrefixError::LostEpochs(end_offset));
        }
        Ok(self.download(partition, 0, segments[0]).await?.epochs)
    }

    async fn download(
        &self,
        partition: &RemotePartition,
        start_offset: i64,
        segment: &Arc<RemoteSegment>,
    ) -> Result<RemotePrefix, StoreError> {
        let objects = IndexObjects::fetch(&*self.store, partition, segment).await?;
        let (partition, segment) = (partition.clone(), segment.clone());
        let decoding = offload_to(Pool::Lookup, move || {
            let indexes = objects.decode(&partition, &segment)?;
            let corrupt = |corruption: Corruption| {
                let key = object_key(&partition, &segment, ObjectKind::Indexes);
                StoreError::new(ErrorKind::Corrupt, format!("{key} is corrupt: {}", corruption.found))
            };
            Ok(RemotePrefix {
                offsets: start_offset..segment.last_offset + 1,
                epochs: LeaderEpochs::new(parse_epochs(&indexes.leader_epochs).map_err(corrupt)?),
                producers: decode_snapshot(&indexes.producer_snapshot).map_err(corrupt)?,
            })
        });
        decoding.await
    }
}

/// The segments at whose ends a replica can restart, from the one that contains `offset` up to the first gap.
pub(super) fn restart_segments<'a>(
    remote: &'a RemoteLog,
    offset: i64,
    history: &'a LeaderEpochs,
) -> impl Iterator<Item = &'a Arc<RemoteSegment>> {
    let extents =
        std::iter::successors(remote.find(offset, history), |it| remote.find(it.end_offset, history));
    extents.filter(|it| it.is_whole()).map(|it| it.segment)
}

fn timed_out() -> StoreError {
    StoreError::new(ErrorKind::Unavailable, "the object store does not respond")
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use storage::checkpoint::EpochStart;
    use tiering::segment::SegmentEpoch;

    use super::*;

    #[test]
    fn a_replica_restarts_only_after_whole_finished_segments_without_a_gap() {
        use SegmentState::{CopyFinished, CopyStarted};
        let mut remote = RemoteLog::default();
        let segments = [
            (0, 9, 0, CopyFinished),
            // An unclean election has replaced its second half.
            (10, 19, 0, CopyFinished),
            (15, 29, 1, CopyFinished),
            (30, 39, 1, CopyStarted),
            (40, 49, 1, CopyFinished),
        ];
        for (id, (start_offset, last_offset, epoch, state)) in (1..).zip(segments) {
            let segment = RemoteSegment {
                id: Uuid([id; 16]),
                state,
                start_offset,
                last_offset,
                max_timestamp_ms: 0,
                bytes: 1,
                epochs: Box::new([SegmentEpoch { epoch, start_offset }]),
                is_txn_index_empty: true,
                broker_id: 1,
                event_ms: 0,
                custom_metadata: None,
            };
            remote.insert(segment).unwrap();
        }
        let epochs = [(0, 0), (1, 15)].map(|(epoch, start_offset)| EpochStart { epoch, start_offset });
        let history = LeaderEpochs::new(epochs);
        for (offset, expected) in [(0, &[9, 29][..]), (12, &[29]), (30, &[]), (49, &[49])] {
            let found: Vec<_> =
                restart_segments(&remote, offset, &history).map(|it| it.last_offset).collect();
            assert_eq!(found, expected, "from {offset}");
        }
    }
}
