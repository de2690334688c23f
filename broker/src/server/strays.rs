//! At a cluster member's startup, removes the stored replicas that it no longer hosts or that were assigned
//! to it again.

use std::collections::{BTreeSet, HashMap};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use cluster::data_dirs::{DataDir, Folder};
use cluster::metadata::Image;
use protocol::ids::Uuid;
use reactor::host;
use storage::checkpoint::{parse_clean_shutdown, read_whole};
use storage::data_dir::{self, FolderState, folder_name, folder_name_aside, list_partitions};
use storage::format::CLEAN_SHUTDOWN;
use storage::log::LogDir;
use storage::{Error, catalogue, folder};

use crate::partition::home::Home;
use crate::partition::leftovers;
use crate::shard::{PartitionId, Shard};

/// The clean shutdown marker has one line.
const MARKER_BYTES_MAX: usize = 4096;

/// The stored data that the metadata history proves obsolete.
pub(super) struct Obsolete {
    /// Ids of deleted topics, by name.
    pub(super) topics: HashMap<String, Vec<Uuid>>,
    /// See [`cluster::data_dirs::reassigned::void_replicas`].
    pub(super) replicas: Arc<BTreeSet<(Uuid, i32)>>,
}

/// Detects a directory of the last run that was reformatted or copied to a new disk. Its id is unregistered,
/// like that of a directory that was absent, but its replicas are current. It is treated as a new directory
/// into which they were moved.
pub(super) async fn recognize_reformatted(
    shard: &Shard,
    dirs: &mut [DataDir],
    image: &Image,
) -> Result<(), Error> {
    let Some(broker) = image.brokers.get(&shard.config.node_id) else { return Ok(()) };
    let is_unregistered = |dir: &DataDir| dir.id.is_some_and(|id| !broker.log_dirs.contains(&id));
    for (dir, home) in dirs.iter_mut().zip(&shard.homes).filter(|(dir, _)| is_unregistered(dir)) {
        let marker = read_whole(&*home.disk, CLEAN_SHUTDOWN, MARKER_BYTES_MAX).await?;
        let mut is_current = marker.and_then(|it| parse_clean_shutdown(&it)) == Some(broker.epoch);
        for id in &broker.log_dirs {
            is_current = is_current || !catalogue::read_all(&*home.disk, *id, 0).await?.entries.is_empty();
        }
        if is_current {
            tracing::info!(
                directory = dir.path,
                "the data directory has a new directory.id; keeping its replicas"
            );
            dir.was_used = false;
        }
    }
    Ok(())
}

/// See [`cluster::data_dirs::member::superseded`].
pub(super) async fn set_superseded_aside(
    shard: &Shard,
    dirs: &[DataDir],
    superseded: Vec<(usize, usize)>,
) -> Result<(), Error> {
    for (at, of) in superseded {
        let Folder { topic, partition, .. } = &dirs[at].folders[of];
        let why = "the replica was recreated on another disk while this one was absent";
        keep_as_stray(&shard.homes[at], topic, *partition, why).await?;
    }
    Ok(())
}

/// Runs before any log is opened. Obsolete replicas are renamed for deletion. Other directories of partitions
/// that this broker does not host are renamed to `-stray` and kept, as Kafka does, because the controllers
/// may have lost metadata.
pub(super) async fn set_aside(shard: &Shard, obsolete: &Obsolete) -> Result<(), Error> {
    for home in shard.homes.iter().filter(|home| home.place.is_log_dir) {
        let listing = list_partitions(&*home.disk).await?;
        let copies = listing.set_aside.into_iter().filter(|(_, it)| it.state == FolderState::Future);
        for (name, found) in listing.partitions.into_iter().chain(copies) {
            let id = shard.partition_id(&found.topic, found.partition).ok();
            let is_void = id.is_some_and(|id| obsolete.replicas.contains(&(id.topic, id.index)));
            if is_void || !id.is_some_and(|id| shard.has_replica(id)) {
                let void_topic = id.filter(|_| is_void).map(|id| id.topic);
                set_one_aside(home, &name, found, void_topic, obsolete).await?;
            }
        }
    }
    Ok(())
}

async fn set_one_aside(
    home: &Home,
    name: &str,
    found: data_dir::Folder,
    void_topic: Option<Uuid>,
    obsolete: &Obsolete,
) -> Result<(), Error> {
    let dir = LogDir { topic: found.topic, partition: found.partition, topic_id: Uuid::ZERO };
    if found.state == FolderState::InUse {
        let owner = match leftovers::owner(&*home.disk, &dir).await {
            // Without a topic id, this may not be a partition directory at all.
            Ok(None) => return Ok(()),
            owner => owner.ok().flatten(),
        };
        let is_deleted = |id: Uuid| obsolete.topics.get(&dir.topic).is_some_and(|ids| ids.contains(&id));
        if !owner.is_some_and(|owner| Some(owner) == void_topic || is_deleted(owner)) {
            return keep_as_stray(home, &dir.topic, dir.partition, "this broker has no such replica").await;
        }
    }
    tracing::info!(directory = name, "the replica was deleted or reassigned; removing its directory");
    let aside = folder_name_aside(&dir.topic, dir.partition, FolderState::Deleted, random_id());
    // `leftovers::clear` empties it.
    folder::delete(&home.disk, name, aside).await.map(drop)
}

async fn keep_as_stray(home: &Home, topic: &str, partition: i32, why: &str) -> Result<(), Error> {
    let aside = folder_name_aside(topic, partition, FolderState::Stray, random_id());
    let kept_as = home.place.path.join(&aside);
    tracing::warn!(kept_as = %kept_as.display(), why, "a partition directory is set aside; delete it to free space");
    folder::rename(&*home.disk, &folder_name(topic, partition), &aside).await
}

fn random_id() -> Uuid {
    Uuid::from_u64_pair(host().random(), host().random())
}

/// Durably discards what the catalogues and commit logs hold of obsolete replicas. Call it after they are
/// loaded.
pub(super) async fn forget(shard: &Rc<Shard>, obsolete: &Obsolete) {
    let void = obsolete.replicas.clone();
    let forgetting = shard.on_every_core(move |shard| {
        let left = shard.homes.iter().flat_map(|home| home.left.borrow().keys().copied().collect::<Vec<_>>());
        let ids =
            left.map(|(topic, index)| PartitionId { topic, index }).filter(|id| !shard.has_replica(*id));
        let void = void.iter().map(|&(topic, index)| PartitionId { topic, index });
        let ids: Vec<PartitionId> = ids.chain(void).filter(|id| shard.owner(*id) == shard.core).collect();
        for dir in ids.into_iter().filter_map(|id| shard.log_dir(id)) {
            shard.homes.iter().for_each(|home| home.discard(&dir));
        }
        Box::pin(ready(()))
    });
    forgetting.await;
    shard.checkpoint_all().await;
}
