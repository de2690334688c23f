//! Makes the bucket the restored cluster's. Whatever the plan has ignored would otherwise still count for
//! that cluster, and for the next restore.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use tiering::backup::{AbandonedSegments, PartitionState, Subject};
use tiering::inventory::Inventory;
use tiering::layout::ObjectKind;
use tiering::segment::RemotePartition;
use tiering::store::{ErrorKind, Store, StoreError};

use super::plan::Plan;

const CONCURRENT_PARTITIONS: usize = 8;

pub(super) async fn run(store: &dyn Store, plan: &Plan, now_ms: i64) -> Result<(), StoreError> {
    plan.owner.take_over(store).await?;
    let inventory = Inventory::list(store, None).await?;
    let mut partitions = Vec::new();
    for topic in plan.image.topics.iter() {
        for marker in [Subject::DeletedTopic(topic.id), Subject::UnknownTopic(topic.id)] {
            if inventory.backups.contains_key(&marker) {
                marker.remove(store).await?;
            }
        }
        let name = |index| RemotePartition { topic_id: topic.id, index, topic: topic.name.clone() };
        partitions.extend(topic.partitions().iter().map(|it| (name(it.index), it.leader_epoch)));
    }
    let writes = stream::iter(partitions)
        .map(|(name, epoch)| take_partition(store, &inventory, plan, now_ms, name, epoch));
    writes.buffer_unordered(CONCURRENT_PARTITIONS).try_collect::<()>().await?;
    for lineage in inventory.lineages.values() {
        lineage.abandon_newest(store).await?;
    }
    // The new node's logs are shorter than the old cluster's backups.
    Subject::Resumption.mark(store).await
}

async fn take_partition(
    store: &dyn Store,
    inventory: &Inventory,
    plan: &Plan,
    now_ms: i64,
    partition: RemotePartition,
    leader_epoch: i32,
) -> Result<(), StoreError> {
    let (topic_id, index) = (partition.topic_id, partition.index);
    let restored = plan.partitions.get(&(topic_id, index));
    let (start_offset, history) =
        restored.map(|it| (it.prefix.offsets.start, it.prefix.epochs.clone())).unwrap_or_default();
    let kept: BTreeSet<_> = restored.iter().flat_map(|it| &it.segments).map(|it| it.id).collect();
    let complete = inventory.segments(&partition).filter(|(_, it)| it.size(ObjectKind::Manifest).is_some());
    let ids: BTreeSet<_> = complete.map(|(id, _)| id).filter(|id| !kept.contains(id)).collect();
    let subject = Subject::Abandoned(topic_id, index);
    let earlier = match inventory.backup(store, subject).await {
        // The plan has ignored it as too late.
        Err(error) if error.kind == ErrorKind::Corrupt => None,
        read => Some(read?.as_ref().map(AbandonedSegments::from_backup).unwrap_or_default().ids),
    };
    if earlier.as_ref() != Some(&ids) {
        let since_ms = now_ms.max(inventory.backups.get(&subject).map_or(0, |it| it.offset + 1));
        AbandonedSegments { ids, since_ms }.write(store, &partition).await?;
    }
    let stored = inventory.backups.get(&Subject::Partition(topic_id, index));
    if let Some(stored) = stored.filter(|it| it.offset > start_offset) {
        let state =
            PartitionState { leader_epoch: leader_epoch.max(stored.epoch + 1), start_offset, history };
        state.write(store, &partition, None).await?;
    }
    Ok(())
}
