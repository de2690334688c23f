//! The startup step between loading the metadata and loading the logs: identifies each data directory and
//! determines where each replica is stored. The rules are in `cluster::data_dirs`; this module gathers their
//! input and applies their result.

use std::collections::HashMap;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::data_dirs::{self, DataDir, DirLayout, Owner, PartitionDir};
use cluster::metadata::Image;
use protocol::ids::Uuid;
use reactor::host;
use storage::checkpoint::{MetaProperties, print_meta_properties, write_atomically};
use storage::data_dir::{self, PartitionDirState};
use storage::format::META_PROPERTIES;
use storage::log::LogIdentity;
use storage::{catalogue, partition_dir};

use crate::ServerError;
use crate::partition::leftovers;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;
use crate::shard::Shard;

/// Most partition directories listed in one log line.
const LOGGED_DIRECTORIES_MAX: usize = 10;

/// Determines where every replica is stored, or why the broker must not start. Writes nothing.
pub(super) async fn evaluate(
    shard: &Shard,
    dirs: &mut [DataDir],
    image: &Image,
) -> Result<DirLayout, ServerError> {
    let node_id = shard.context.config.node_id;
    for (at, directory) in data_dirs::ambiguous_dirs(dirs, image, node_id) {
        let owner = owner(&shard.partitions.log_dirs[at], dirs, (at, directory)).await;
        dirs[at].folders[directory].owner = owner;
    }
    if shard.context.is_cluster_member() {
        let placement = data_dirs::member::validate(dirs, image, node_id).map_err(ServerError::DataDir)?;
        if placement.offline > 0 {
            tracing::warn!(
                replicas = placement.offline,
                missing = ?placement.missing.iter().map(ToString::to_string).collect::<Vec<_>>(),
                "data directories are missing; each of their replicas is fetched again once another \
                 broker leads it"
            );
        }
        return Ok(placement);
    }
    let placement = data_dirs::validate(dirs, image, node_id).map_err(ServerError::DataDir)?;
    if !placement.missing.is_empty() {
        let missing: Vec<String> = placement.missing.iter().map(ToString::to_string).collect();
        let missing = missing.join(", ");
        tracing::error!(
            partitions = placement.offline,
            missing,
            "data directories are missing; their partitions are offline"
        );
    }
    if !placement.unowned.is_empty() {
        let shown = placement.unowned.iter().take(LOGGED_DIRECTORIES_MAX).map(|&(at, of)| {
            let directory = &dirs[at].folders[of];
            format!("{}/{}-{}", dirs[at].path, directory.topic, directory.partition)
        });
        let (count, directories) = (placement.unowned.len(), shown.collect::<Vec<_>>().join(", "));
        tracing::warn!(
            count,
            folders = directories,
            "unknown directories in a data directory: folders that belong to no partition are left alone"
        );
    }
    Ok(placement)
}

async fn owner(log_dir: &LogDir, dirs: &[DataDir], (at, of): (usize, usize)) -> Owner {
    let (dir, directory) = (&dirs[at], &dirs[at].folders[of]);
    let is_namesake =
        |it: &&PartitionDir| (&it.topic, it.partition) == (&directory.topic, directory.partition);
    let is_alone = || dirs.iter().flat_map(|dir| &dir.folders).filter(is_namesake).count() == 1;
    let log =
        LogIdentity { topic: directory.topic.clone(), partition: directory.partition, topic_id: Uuid::ZERO };
    let fallback = match leftovers::owner(&*log_dir.disk, &log).await {
        Ok(Some(topic)) => return Owner::Topic(topic),
        Ok(None)
            if !leftovers::has_lost_owner(&*log_dir.disk, &log).await.unwrap_or(false) || !is_alone() =>
        {
            Owner::Unknown
        }
        // Identify the directory by its name; opening the log will report the error.
        Ok(None) | Err(_) => Owner::Unread,
    };
    // Without `partition.metadata`, the topic id in the catalogue is equally valid.
    let known = catalogue::read_all(&*log_dir.disk, dir.id.unwrap_or(dir.fresh_id), 0).await;
    let entry = known.ok().and_then(|mut known| known.entries.remove(&(log.topic, log.partition)));
    entry.map_or(fallback, |entry| Owner::Topic(Uuid(entry.topic_id)))
}

/// Completes the moves between log directories that lack only their final renames.
async fn complete_moves(
    log_dirs: &[Rc<LogDir>],
    dirs: &[DataDir],
    placement: &DirLayout,
) -> Result<(), storage::Error> {
    let topics: HashMap<_, _> = placement
        .arrived
        .iter()
        .map(|&(at, of)| dirs[at].copies[of].clone())
        .map(|it| ((it.topic, it.partition), it.owner))
        .collect();
    for &(at, of) in &placement.replaced {
        let PartitionDir { topic, partition, .. } = dirs[at].folders[of].clone();
        if let Some(Owner::Topic(topic_id)) = topics.get(&(topic.clone(), partition)).copied() {
            let id = Uuid::from_u64_pair(host().random(), host().random());
            leftovers::rename_deleted(&log_dirs[at].disk, &LogIdentity { topic, partition, topic_id }, id)
                .await?;
        }
    }
    for &(at, of) in &placement.arrived {
        let (disk, future_replica) = (&*log_dirs[at].disk, &dirs[at].copies[of]);
        let is_future_replica = |it: &data_dir::PartitionDirName| {
            it.state == PartitionDirState::Future
                && (&it.topic, it.partition) == (&future_replica.topic, future_replica.partition)
        };
        let set_aside = data_dir::list_partitions(disk).await?.set_aside;
        for (name, _) in set_aside.iter().filter(|(_, it)| is_future_replica(it)).take(1) {
            let (partition, directory) = (
                data_dir::partition_dir_name(&future_replica.topic, future_replica.partition),
                &dirs[at].path,
            );
            tracing::info!(partition, %directory, "completing an interrupted move of a replica to this directory");
            partition_dir::rename(disk, name, &partition).await?;
        }
    }
    Ok(())
}

/// Writes the `meta.properties` of a directory that has no id.
pub(super) async fn write_identity(shard: &Shard, log_dir: &LogDir, id: Uuid) -> Result<(), storage::Error> {
    let properties = MetaProperties {
        cluster_id: shard.context.image.borrow().cluster_id.clone(),
        node_id: shard.context.config.node_id,
        directory_id: Some(id),
    };
    write_atomically(&*log_dir.disk, META_PROPERTIES, print_meta_properties(&properties)).await
}

/// Applies the placement: writes ids to directories without one, completes moves and publishes the result to
/// every core.
pub(super) async fn apply(
    shard: &Rc<Shard>,
    dirs: &[DataDir],
    placement: &DirLayout,
) -> Result<(), storage::Error> {
    // A directory that holds only the metadata log is not part of the placement.
    let others = dirs[placement.ids.len()..].iter().map(|dir| dir.id.unwrap_or(dir.fresh_id));
    let ids: Vec<Uuid> = placement.ids.iter().copied().chain(others).collect();
    for ((log_dir, dir), id) in shard.partitions.log_dirs.iter().zip(dirs).zip(&ids) {
        if dir.id.is_none() {
            write_identity(shard, log_dir, *id).await?;
        }
    }
    complete_moves(&shard.partitions.log_dirs, dirs, placement).await?;
    let assignments: HashMap<PartitionId, Uuid> = placement
        .assignments
        .iter()
        .map(|it| (PartitionId { topic: it.topic_id, index: it.partition }, it.directory))
        .collect();
    let (ids, assignments) = (Arc::new(ids), Arc::new(assignments));
    shard
        .context
        .mailbox
        .on_every_core(move |shard: &Rc<Shard>| {
            for (log_dir, id) in shard.partitions.log_dirs.iter().zip(ids.iter()) {
                log_dir.set_id(*id);
            }
            *shard.partitions.directory_overrides.borrow_mut() = assignments.clone();
            Box::pin(ready(()))
        })
        .await;
    Ok(())
}
