//! The startup step between loading the metadata and loading the logs: identifies each data directory and
//! determines where each replica is stored. The rules are in `cluster::data_dirs`; this module gathers their
//! input and applies their result.

use std::collections::HashMap;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::data_dirs::{self, DataDir, Folder, Judgement, Owner};
use cluster::metadata::Image;
use protocol::ids::Uuid;
use reactor::host;
use storage::checkpoint::{MetaProperties, print_meta_properties, write_atomically};
use storage::data_dir::{self, FolderState};
use storage::format::META_PROPERTIES;
use storage::log::LogDir;
use storage::{catalogue, folder};

use super::ServerError;
use crate::partition::home::Home;
use crate::partition::leftovers;
use crate::shard::{PartitionId, Shard};

/// Most partition directories listed in one log line.
const FOLDERS_SHOWN: usize = 10;

/// Determines where every replica is stored, or why the broker must not start. Writes nothing.
pub(super) async fn judge(
    shard: &Shard,
    dirs: &mut [DataDir],
    image: &Image,
) -> Result<Judgement, ServerError> {
    let node_id = shard.config.node_id;
    for (at, folder) in data_dirs::unclear(dirs, image, node_id) {
        let owner = owner(&shard.homes[at], &dirs[at], folder).await;
        dirs[at].folders[folder].owner = owner;
    }
    if shard.config.membership.is_some() {
        let judged = data_dirs::member::judge(dirs, image, node_id).map_err(ServerError::DataDir)?;
        if judged.offline > 0 {
            tracing::warn!(
                replicas = judged.offline,
                missing = ?judged.missing.iter().map(ToString::to_string).collect::<Vec<_>>(),
                "data directories are missing; each of their replicas is fetched again once another \
                 broker leads it"
            );
        }
        return Ok(judged);
    }
    let judged = data_dirs::judge(dirs, image, node_id).map_err(ServerError::DataDir)?;
    if !judged.missing.is_empty() {
        let missing: Vec<String> = judged.missing.iter().map(ToString::to_string).collect();
        let missing = missing.join(", ");
        tracing::error!(
            partitions = judged.offline,
            missing,
            "data directories are missing; their partitions are offline"
        );
    }
    if !judged.unowned.is_empty() {
        let shown = judged.unowned.iter().take(FOLDERS_SHOWN).map(|&(at, of)| {
            let folder = &dirs[at].folders[of];
            format!("{}/{}-{}", dirs[at].path, folder.topic, folder.partition)
        });
        let (count, folders) = (judged.unowned.len(), shown.collect::<Vec<_>>().join(", "));
        tracing::warn!(count, folders, "unknown directories in a data directory: folders that belong to no partition are left alone");
    }
    Ok(judged)
}

async fn owner(home: &Home, dir: &DataDir, at: usize) -> Owner {
    let folder = &dir.folders[at];
    let log = LogDir { topic: folder.topic.clone(), partition: folder.partition, topic_id: Uuid::ZERO };
    match leftovers::owner(&*home.disk, &log).await {
        Ok(Some(topic)) => Owner::Topic(topic),
        // Without `partition.metadata`, the topic id in the catalogue is equally valid.
        Ok(None) => {
            let known = catalogue::read_all(&*home.disk, dir.id.unwrap_or(dir.fresh_id), 0).await;
            let entry = known.ok().and_then(|mut known| known.entries.remove(&(log.topic, log.partition)));
            entry.map_or(Owner::Unknown, |entry| Owner::Topic(Uuid(entry.topic_id)))
        }
        // Identify the directory by its name; opening the log will report the error.
        Err(_) => Owner::Unread,
    }
}

/// Completes the moves between log directories that lack only their final renames.
async fn let_in(homes: &[Rc<Home>], dirs: &[DataDir], judged: &Judgement) -> Result<(), storage::Error> {
    let topics: HashMap<_, _> = judged
        .arrived
        .iter()
        .map(|&(at, of)| dirs[at].copies[of].clone())
        .map(|it| ((it.topic, it.partition), it.owner))
        .collect();
    for &(at, of) in &judged.replaced {
        let Folder { topic, partition, .. } = dirs[at].folders[of].clone();
        if let Some(Owner::Topic(topic_id)) = topics.get(&(topic.clone(), partition)).copied() {
            let id = Uuid::from_u64_pair(host().random(), host().random());
            leftovers::set_deleted_aside(&homes[at].disk, &LogDir { topic, partition, topic_id }, id).await?;
        }
    }
    for &(at, of) in &judged.arrived {
        let (disk, copy) = (&*homes[at].disk, &dirs[at].copies[of]);
        let is_it = |it: &data_dir::Folder| {
            it.state == FolderState::Future && (&it.topic, it.partition) == (&copy.topic, copy.partition)
        };
        let set_aside = data_dir::list_partitions(disk).await?.set_aside;
        for (name, _) in set_aside.iter().filter(|(_, it)| is_it(it)).take(1) {
            let (folder, directory) = (data_dir::folder_name(&copy.topic, copy.partition), &dirs[at].path);
            tracing::info!(folder, %directory, "completing an interrupted move of a replica to this directory");
            folder::rename(disk, name, &folder).await?;
        }
    }
    Ok(())
}

/// Applies the placement: writes ids to directories without one, completes moves and publishes the result to
/// every core.
pub(super) async fn settle(
    shard: &Rc<Shard>,
    dirs: &[DataDir],
    judged: &Judgement,
) -> Result<(), storage::Error> {
    // A directory that holds only the metadata log is not part of the placement.
    let others = dirs[judged.ids.len()..].iter().map(|dir| dir.id.unwrap_or(dir.fresh_id));
    let ids: Vec<Uuid> = judged.ids.iter().copied().chain(others).collect();
    for ((home, dir), id) in shard.homes.iter().zip(dirs).zip(&ids) {
        if dir.id.is_none() {
            let properties = MetaProperties {
                cluster_id: shard.image.borrow().cluster_id.clone(),
                node_id: shard.config.node_id,
                directory_id: Some(*id),
            };
            write_atomically(&*home.disk, META_PROPERTIES, print_meta_properties(&properties)).await?;
        }
    }
    let_in(&shard.homes, dirs, judged).await?;
    let places: HashMap<PartitionId, Uuid> = judged
        .assignments
        .iter()
        .map(|it| (PartitionId { topic: it.topic_id, index: it.partition }, it.directory))
        .collect();
    let (ids, places) = (Arc::new(ids), Arc::new(places));
    shard
        .on_every_core(move |shard| {
            for (home, id) in shard.homes.iter().zip(ids.iter()) {
                home.directory_id.set(*id);
            }
            *shard.places.borrow_mut() = places.clone();
            Box::pin(ready(()))
        })
        .await;
    Ok(())
}
