//! What a crash in the middle of deleting a topic leaves: folders set aside and not yet emptied, and
//! folders of a topic that is gone, in the place of a new one with its name.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::rc::Rc;

use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::checkpoint::{parse_partition_metadata, read_whole};
use storage::data_dir::{FolderState, folder_name_aside, list_partitions};
use storage::disk::{Class, Disk};
use storage::folder;
use storage::format::{PARTITION_METADATA, parse_segment_file_name};
use storage::log::{LogDir, Removal};

const IDENTITY_BYTES_MAX: usize = 4096;

/// At start, before anything is opened: sets aside the folders of topics that the metadata has removed, then goes on
/// with removals that an earlier run began. `removed` has the ids by the topics' names.
pub(crate) async fn clear(disk: Rc<dyn Disk>, removed: &HashMap<String, Vec<Uuid>>) -> Result<(), Error> {
    let in_use = if removed.is_empty() { Vec::new() } else { list_partitions(&*disk).await?.partitions };
    for (_, folder) in in_use {
        let Some(ids) = removed.get(&folder.topic) else { continue };
        let mut dir = LogDir { topic: folder.topic, partition: folder.partition, topic_id: Uuid::ZERO };
        let cleared = match owner(&*disk, &dir).await {
            Ok(Some(owner)) if ids.contains(&owner) => {
                dir.topic_id = owner;
                let id = Uuid::from_u64_pair(host().random(), host().random());
                set_deleted_aside(&disk, &dir, id).await.map(drop)
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = cleared {
            tracing::warn!(partition = %dir, %error, "folder of a deleted topic cannot be set aside");
        }
    }
    host().spawn(Class::Background, Box::pin(resume_removals(disk)));
    Ok(())
}

/// Goes on with removals that an earlier run began.
async fn resume_removals(disk: Rc<dyn Disk>) {
    let set_aside = match list_partitions(&*disk).await {
        Ok(listing) => listing.set_aside,
        Err(error) => return tracing::warn!(%error, "data directory cannot be listed"),
    };
    for (name, folder) in set_aside {
        if folder.state == FolderState::Deleted {
            remove(Removal::of(disk.clone(), name)).await;
        }
    }
}

/// Empties a folder in small steps. What cannot be removed now is tried again at the next start.
pub(super) async fn remove(mut removal: Removal) {
    loop {
        match removal.step().await {
            Ok(true) => return,
            Ok(false) => host().breathe().await,
            Err(error) => return tracing::warn!(%error, "folder of a deleted topic cannot be removed"),
        }
    }
}

/// Renames the folder of a deleted topic, durably, if there is one and it is this topic's. What is left to do then.
pub(crate) async fn set_deleted_aside(
    disk: &Rc<dyn Disk>,
    dir: &LogDir,
    id: Uuid,
) -> Result<Option<Removal>, Error> {
    if owner(&**disk, dir).await? != Some(dir.topic_id) {
        return Ok(None);
    }
    let aside = folder_name_aside(&dir.topic, dir.partition, FolderState::Deleted, id);
    folder::delete(disk, &dir.folder(), aside).await.map(Some)
}

/// If the folder holds records of another topic, or does not say whose, renames it as Kafka does with strays: out of the
/// way, and kept for whoever knows better. Says whether it did.
pub(super) async fn set_stale_aside(disk: &dyn Disk, dir: &LogDir) -> Result<bool, Error> {
    let owner = owner(disk, dir).await?;
    let is_stale = match owner {
        Some(owner) => owner != dir.topic_id,
        // Ours say whose they are before they hold anything.
        None => holds_segments(disk, dir).await?,
    };
    if !is_stale {
        return Ok(false);
    }
    let id = Uuid::from_u64_pair(host().random(), host().random());
    let aside = folder_name_aside(&dir.topic, dir.partition, FolderState::Stray, id);
    let owner = owner.map_or_else(|| "unknown".to_owned(), |owner| owner.to_string());
    tracing::warn!(
        folder = dir.folder(),
        owner,
        aside,
        "a folder in a partition's place is not its own: set aside"
    );
    folder::rename(disk, &dir.folder(), &aside).await?;
    Ok(true)
}

pub(super) async fn holds_segments(disk: &dyn Disk, dir: &LogDir) -> Result<bool, Error> {
    match disk.list(&dir.folder()).await {
        Ok(entries) => Ok(entries.iter().any(|entry| parse_segment_file_name(&entry.name).is_some())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io(&dir.folder(), error)),
    }
}

/// Whose folder is in a partition's place; none if there is none, or it does not say.
pub(crate) async fn owner(disk: &dyn Disk, dir: &LogDir) -> Result<Option<Uuid>, Error> {
    let path = format!("{}/{PARTITION_METADATA}", dir.folder());
    let Some(bytes) = read_whole(disk, &path, IDENTITY_BYTES_MAX).await? else { return Ok(None) };
    parse_partition_metadata(&bytes).map(Some).map_err(|damage| damage.at(&path))
}
