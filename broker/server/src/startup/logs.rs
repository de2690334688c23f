//! The steps of a startup that load what earlier runs left in the log directories.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use protocol::ids::Uuid;
use storage::catalogue;
use storage::disk::Disk;

use crate::ServerError;
use crate::maintenance::catalogues::LastShutdown;
use crate::metadata::Epochs;
use crate::partition::leftovers;
use crate::shard::Shard;

/// Reads and removes the clean shutdown marker of each directory.
pub(super) async fn take_shutdown_markers(shard: &Rc<Shard>) -> Result<Vec<LastShutdown>, storage::Error> {
    let mut stops = Vec::new();
    for log_dir in &shard.partitions.log_dirs {
        stops.push(LastShutdown::take(&*log_dir.disk).await?);
    }
    Ok(stops)
}

/// Loads what earlier runs left: the catalogues that describe their logs, and the records that only their
/// commit logs hold. `removed` are the names of topics that were deleted lately.
pub(super) async fn prepare_logs(
    shard: &Rc<Shard>,
    stops: Vec<LastShutdown>,
    epochs: Epochs,
    removed: HashSet<String>,
) -> Result<(), ServerError> {
    let has_recovery_points: Vec<_> =
        stops.iter().map(|it| it.was_clean() || epochs.kafka_ran_last()).collect();
    shard.maintenance.load_checkpoints(removed, &has_recovery_points).await?;
    let gathered = shard.maintenance.gather_catalogues(epochs).await?;
    shard.maintenance.load_catalogues(stops, epochs).await?;
    let writing = shard.context.mailbox.on_every_core(move |shard: &Rc<Shard>| {
        let (shard, gathered) = (shard.clone(), gathered.clone());
        Box::pin(async move { shard.maintenance.rewrite_catalogues(&gathered).await })
    });
    for written in writing.await {
        written?;
    }
    shard.maintenance.remove_stale_catalogues().await?;
    shard.maintenance.load_commit_logs().await.map_err(|(dir, error)| {
        let path = shard.partitions.log_dirs[dir].location.path.display();
        ServerError::DataDir(format!("failed to read a commit log in {path}: {error}"))
    })
}

/// Removes the directories of deleted topics that earlier runs left behind.
pub(super) async fn clear_leftovers(
    shard: &Shard,
    removed: &HashMap<String, Vec<Uuid>>,
) -> Result<(), ServerError> {
    for log_dir in &shard.partitions.log_dirs {
        let cleared = leftovers::clear(log_dir.disk.clone(), removed).await;
        cleared.map_err(|error| ServerError::DataDir(error.to_string()))?;
    }
    Ok(())
}

/// Deletes the catalogues, because Apache Kafka may have changed the logs since they were written.
pub(super) async fn delete_catalogues(shard: &Rc<Shard>) -> Result<(), storage::Error> {
    for log_dir in &shard.partitions.log_dirs {
        let disk: &dyn Disk = &*log_dir.disk;
        for entry in disk.list("").await.map_err(|error| storage::Error::io("", error))? {
            if catalogue::parse_file_name(&entry.name).is_some() && !entry.is_dir {
                disk.remove(&entry.name).await.map_err(|error| storage::Error::io(&entry.name, error))?;
            }
        }
        disk.sync_dir("").await.map_err(|error| storage::Error::io("", error))?;
    }
    Ok(())
}
