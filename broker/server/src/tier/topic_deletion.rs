//! Deletes the remote segments of deleted topics. Their partitions have no leaders any more, so that falls to
//! whoever leads the metadata partition that lists them.

use reactor::host;
use tiering::backup::mark_deleted;
use tiering::metadata::RemoteLog;
use tiering::segment::RemotePartition;

use super::error::TaskError;
use super::led_partition::await_current_image;
use super::remote_storage::{DELETION_SEGMENTS_MAX, RemoteStorage};

pub(super) async fn run(remote: &RemoteStorage) -> Result<(), TaskError> {
    let is_unknown = |partition: &RemotePartition| remote.context.topic_name(partition.topic_id).is_none();
    let (snapshots, mut unknown) = (remote.metadata.led(), Vec::new());
    for snapshot in &snapshots {
        unknown.extend(snapshot.iter().filter(|(partition, _)| is_unknown(partition)));
        host().breathe().await;
    }
    if unknown.is_empty() {
        return Ok(());
    }
    // Order: the topics were created before the snapshots, so a later image lacks only the deleted ones.
    await_current_image(&remote.context).await?;
    let mut outcome = Ok(());
    for (partition, log) in unknown.into_iter().filter(|(partition, _)| is_unknown(partition)) {
        remote.ownership.confirm().await?;
        mark_deleted(&*remote.store, partition).await?;
        outcome = outcome.and(delete_log(remote, partition, log).await);
    }
    outcome
}

async fn delete_log(
    remote: &RemoteStorage,
    partition: &RemotePartition,
    log: &RemoteLog,
) -> Result<(), TaskError> {
    let mut segments = log.segments().cloned();
    while segments.len() > 0 {
        remote.delete(partition, &Vec::from_iter(segments.by_ref().take(DELETION_SEGMENTS_MAX))).await?;
    }
    Ok(())
}
