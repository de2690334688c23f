//! Cleans up after a crash during topic deletion: renamed directories that were not emptied yet, and
//! directories of a deleted topic that are in the way of a new topic with the same name.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::rc::Rc;

use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::checkpoint::{parse_partition_metadata, read_small_file};
use storage::data_dir::{PartitionDirState, list_partitions, suffixed_dir_name};
use storage::disk::{self, Class, Disk};
use storage::format::{Corruption, PARTITION_METADATA, parse_segment_file_name};
use storage::lease::LeaseFiles;
use storage::log::{LogIdentity, Removal};
use storage::partition_dir;

const METADATA_BYTES_MAX: usize = 4096;

/// Runs at startup, before any log is opened. Renames the directories of deleted topics for removal, then
/// resumes the removals of earlier runs. `removed` maps topic names to their deleted ids.
pub(crate) async fn clear(disk: Rc<dyn Disk>, removed: &HashMap<String, Vec<Uuid>>) -> Result<(), Error> {
    let in_use = if removed.is_empty() { Vec::new() } else { list_partitions(&*disk).await?.partitions };
    for (_, directory) in in_use {
        let Some(ids) = removed.get(&directory.topic) else { continue };
        let mut dir =
            LogIdentity { topic: directory.topic, partition: directory.partition, topic_id: Uuid::ZERO };
        let cleared = match owner(&*disk, &dir).await {
            Ok(Some(owner)) if ids.contains(&owner) => {
                dir.topic_id = owner;
                let id = Uuid::from_u64_pair(host().random(), host().random());
                rename_deleted(&disk, &dir, id).await.map(drop)
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = cleared {
            tracing::warn!(partition = %dir, %error, "failed to rename the directory of a deleted topic for removal");
        }
    }
    host().spawn(Class::Background, Box::pin(resume_removals(disk)));
    Ok(())
}

/// Resumes the removals that an earlier run started.
async fn resume_removals(disk: Rc<dyn Disk>) {
    let set_aside = match list_partitions(&*disk).await {
        Ok(listing) => listing.set_aside,
        Err(error) => return tracing::warn!(%error, "failed to list the data directory"),
    };
    for (name, directory) in set_aside {
        if directory.state == PartitionDirState::Deleted {
            remove(Removal::of(disk.clone(), name)).await;
        }
    }
}

/// Removes a directory in small steps. After a failure, the next start retries.
pub(super) async fn remove(mut removal: Removal) {
    loop {
        match removal.step().await {
            Ok(true) => return,
            Ok(false) => host().yield_as(Class::Background).await,
            Err(error) => {
                return tracing::warn!(%error, "failed to remove the directory of a deleted topic; the next start retries");
            }
        }
    }
}

/// Durably renames a deleted topic's partition directory, if it exists and has this topic id. Returns the
/// removal that remains to be run. A directory whose topic id is damaged becomes a stray instead.
pub(crate) async fn rename_deleted(
    disk: &Rc<dyn Disk>,
    dir: &LogIdentity,
    id: Uuid,
) -> Result<Option<Removal>, Error> {
    match owner(&**disk, dir).await {
        Ok(owner) if owner == Some(dir.topic_id) => {}
        // It would keep the next log of that name offline.
        Err(error) if error.damaged_file().is_some() => {
            return set_aside(&**disk, dir, &format!("unreadable: {error}")).await.map(|()| None);
        }
        other => return other.map(|_| None),
    }
    let aside = suffixed_dir_name(&dir.topic, dir.partition, PartitionDirState::Deleted, id);
    partition_dir::delete(disk, &dir.directory(), aside).await.map(Some)
}

/// If the partition's directory holds records of another topic id or has no id, renames it to `-stray` as
/// Kafka does, which keeps it for the operator. Returns whether it was renamed.
pub(super) async fn rename_if_stray(disk: &dyn Disk, dir: &LogIdentity) -> Result<bool, Error> {
    let owner = owner(disk, dir).await?;
    let is_stale = match owner {
        Some(owner) => owner != dir.topic_id,
        // Millstream writes the topic id before any segment, so such a directory is not this replica's.
        None => holds_segments(disk, dir).await?,
    };
    if is_stale {
        set_aside(disk, dir, &owner.map_or_else(|| "unknown".to_owned(), |owner| owner.to_string())).await?;
    }
    Ok(is_stale)
}

/// For a log that is catalogued without segments. Any that exist may be a deleted topic's, and the first append
/// would give them this topic's id. Fails if their id is unreadable, and renames the directory if it is another.
pub(super) async fn verify_owner(disk: &dyn Disk, dir: &LogIdentity) -> Result<(), Error> {
    if holds_segments(disk, dir).await? {
        require_owner(disk, dir).await?;
        rename_if_stray(disk, dir).await?;
    }
    Ok(())
}

/// Fails if the directory has records, but no topic id.
pub(super) async fn require_owner(disk: &dyn Disk, dir: &LogIdentity) -> Result<(), Error> {
    // A power cut can keep a new, empty segment and lose the id.
    if owner(disk, dir).await?.is_none() && segment_files(disk, dir).await?.iter().any(|it| it.bytes > 0) {
        let path = format!("{}/{PARTITION_METADATA}", dir.directory());
        return Err(Corruption::new(0, "the file is missing").at(&path));
    }
    Ok(())
}

/// Whether Millstream has stored records in the directory, but its topic id is gone.
pub(crate) async fn has_lost_owner(disk: &dyn Disk, dir: &LogIdentity) -> Result<bool, Error> {
    Ok(owner(disk, dir).await?.is_none()
        && holds_segments(disk, dir).await?
        && LeaseFiles::read(disk, &dir.directory()).await?.lease().is_some())
}

pub(super) async fn set_aside(disk: &dyn Disk, dir: &LogIdentity, owner: &str) -> Result<(), Error> {
    let id = Uuid::from_u64_pair(host().random(), host().random());
    let aside = suffixed_dir_name(&dir.topic, dir.partition, PartitionDirState::Stray, id);
    tracing::warn!(
        folder = dir.directory(),
        owner,
        aside,
        "the partition's directory has another topic id or none; renaming it as a stray"
    );
    partition_dir::rename(disk, &dir.directory(), &aside).await
}

pub(super) async fn holds_segments(disk: &dyn Disk, dir: &LogIdentity) -> Result<bool, Error> {
    Ok(!segment_files(disk, dir).await?.is_empty())
}

async fn segment_files(disk: &dyn Disk, dir: &LogIdentity) -> Result<Vec<disk::Entry>, Error> {
    match disk.list(&dir.directory()).await {
        Ok(files) => Ok(files.into_iter().filter(|it| parse_segment_file_name(&it.name).is_some()).collect()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(Error::opening(&dir.directory(), error)),
    }
}

/// Reads the topic id from the directory's `partition.metadata`. `None` if the directory or the file is
/// missing.
pub(crate) async fn owner(disk: &dyn Disk, dir: &LogIdentity) -> Result<Option<Uuid>, Error> {
    let path = format!("{}/{PARTITION_METADATA}", dir.directory());
    let Some(bytes) = read_small_file(disk, &path, METADATA_BYTES_MAX).await? else { return Ok(None) };
    parse_partition_metadata(&bytes).map(Some).map_err(|corruption| corruption.at(&path))
}
