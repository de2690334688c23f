//! What a restore needs besides the segments. It is stored under `_millstream/backup/`, where Aiven's plug-in
//! never looks.
//!
//! Each subject has a directory of objects that are named by their revision, and the highest one counts. So a
//! deposed leader or a delayed request cannot replace a newer backup, and no write has to be conditional.
//! [`Lineage`] covers writers whose logs have diverged.

use std::time::Duration;

use bytes::Bytes;
use protocol::ids::Uuid;

use crate::segment::RemotePartition;
use crate::store::{ErrorKind, Store, StoreError};

mod abandoned;
mod compacted_log;
mod format;
mod key;
mod lineage;
mod partition_state;
mod pruning;

pub use abandoned::AbandonedSegments;
pub use compacted_log::CompactedLog;
pub use format::{Backup, Revision};
pub use key::BackupKey;
pub(crate) use lineage::Marker;
pub use lineage::{Descent, Lineage};
pub use partition_state::PartitionState;

pub const PREFIX: &str = "_millstream/backup/";
/// The size limit of one backup.
pub const BYTES_MAX: usize = 512 << 20;
const NAME_KEY: &str = "name";

/// What a backup is of. Partitions are named by topic id and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The cluster's metadata.
    Cluster,
    /// A tiered partition's [`PartitionState`].
    Partition(Uuid, i32),
    /// The entries of an internal partition's [`CompactedLog`].
    Log(Uuid, i32),
    /// A tombstone. It stays, because a deposed leader may upload segments of the topic at any later time.
    DeletedTopic(Uuid),
    /// A marker from when the cluster first had segments of a topic that it did not know.
    UnknownTopic(Uuid),
    /// A marker from when an operator last decided that the cluster overrules what the store has.
    Resumption,
    /// A partition's [`AbandonedSegments`].
    Abandoned(Uuid, i32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredRevision {
    pub revision: Revision,
    /// By the store's clock.
    pub modified_ms: i64,
}

impl Subject {
    pub fn key(self, Revision { epoch, offset }: Revision) -> String {
        format!("{}{epoch:010}-{offset:020}", self.directory())
    }

    pub fn parse_key(key: &str) -> Option<(Self, Revision)> {
        let (directory, name) = key.strip_prefix(PREFIX)?.rsplit_once('/')?;
        let subject = match directory.split('/').collect::<Vec<_>>()[..] {
            ["cluster"] => Self::Cluster,
            ["partitions", id, index] => Self::Partition(id.parse().ok()?, index.parse().ok()?),
            ["logs", id, index] => Self::Log(id.parse().ok()?, index.parse().ok()?),
            ["deleted", id] => Self::DeletedTopic(id.parse().ok()?),
            ["unknown", id] => Self::UnknownTopic(id.parse().ok()?),
            ["resumed"] => Self::Resumption,
            ["abandoned", id, index] => Self::Abandoned(id.parse().ok()?, index.parse().ok()?),
            _ => return None,
        };
        let (epoch, offset) = name.split_once('-')?;
        let revision = Revision { epoch: epoch.parse().ok()?, offset: offset.parse().ok()? };
        (subject.key(revision) == key).then_some((subject, revision))
    }

    /// Whether its writers mark the branches of its [`Lineage`].
    pub fn can_branch(self) -> bool {
        matches!(self, Self::Cluster | Self::Log(..))
    }

    /// Stores an encoded [`Backup`], and thins out the revisions of the last `kept_for`. Without that, all
    /// stay.
    pub async fn write(
        self,
        store: &dyn Store,
        revision: Revision,
        bytes: Bytes,
        kept_for: Option<Duration>,
    ) -> Result<(), StoreError> {
        let key = self.key(revision);
        if bytes.len() > BYTES_MAX {
            let message = format!("{key} would exceed the limit of {BYTES_MAX} bytes");
            return Err(StoreError::new(ErrorKind::Unsupported, message));
        }
        store.put(&key, vec![bytes]).await?;
        if let Some(kept_for) = kept_for {
            // The backup is complete, and the next one prunes again.
            _ = self.delete(store, |stored| pruning::obsolete(stored, kept_for)).await;
        }
        Ok(())
    }

    pub async fn read(self, store: &dyn Store, revision: Revision) -> Result<Backup, StoreError> {
        let key = self.key(revision);
        match Backup::decode(store.get(&key, BYTES_MAX as u64).await?) {
            Ok(backup) if backup.revision == revision => Ok(backup),
            Ok(_) => Err(StoreError::new(ErrorKind::Corrupt, format!("{key} contains another revision"))),
            Err(error) => Err(StoreError::new(error.kind, format!("{key}: {error}"))),
        }
    }

    /// Stores an empty backup, of which only the time counts.
    pub async fn mark(self, store: &dyn Store) -> Result<(), StoreError> {
        store.put(&self.key(Revision::default()), vec![Backup::default().encode()]).await
    }

    /// The highest revision.
    pub async fn newest(self, store: &dyn Store) -> Result<Option<StoredRevision>, StoreError> {
        Ok(Lineage::list(store, self).await?.revisions().next_back())
    }

    /// Deletes all revisions.
    pub async fn remove(self, store: &dyn Store) -> Result<(), StoreError> {
        self.delete(store, |stored| stored.iter().map(|it| it.revision).collect()).await
    }

    /// Spares the ends of other branches.
    async fn delete(
        self,
        store: &dyn Store,
        select: impl FnOnce(&[StoredRevision]) -> Vec<Revision>,
    ) -> Result<(), StoreError> {
        let lineage = Lineage::list(store, self).await?;
        let selected = select(&Vec::from_iter(lineage.revisions()));
        for revision in selected.into_iter().filter(|it| !lineage.is_marked(*it)) {
            store.delete(&self.key(revision)).await?;
        }
        Ok(())
    }

    pub(crate) fn directory(self) -> String {
        match self {
            Self::Cluster => format!("{PREFIX}cluster/"),
            Self::Partition(id, index) => format!("{PREFIX}partitions/{id}/{index}/"),
            Self::Log(id, index) => format!("{PREFIX}logs/{id}/{index}/"),
            Self::DeletedTopic(id) => format!("{PREFIX}deleted/{id}/"),
            Self::UnknownTopic(id) => format!("{PREFIX}unknown/{id}/"),
            Self::Resumption => format!("{PREFIX}resumed/"),
            Self::Abandoned(id, index) => format!("{PREFIX}abandoned/{id}/{index}/"),
        }
    }
}

/// Keeps a restore from reviving a deleted topic. Call it before deleting the segments of each partition.
pub async fn mark_deleted(store: &dyn Store, partition: &RemotePartition) -> Result<(), StoreError> {
    let name = Bytes::copy_from_slice(partition.topic.as_bytes());
    let tombstone = Backup { revision: Revision::default(), entries: vec![(NAME_KEY.into(), name)] };
    let key = Subject::DeletedTopic(partition.topic_id).key(tombstone.revision);
    store.put(&key, vec![tombstone.encode()]).await?;
    let (id, index) = (partition.topic_id, partition.index);
    Subject::Abandoned(id, index).remove(store).await?;
    Subject::Partition(id, index).remove(store).await
}

/// Whether an operator has overruled what was stored at `modified_ms`, at `since_ms` or later.
pub async fn is_overruled(store: &dyn Store, modified_ms: i64, since_ms: i64) -> Result<bool, StoreError> {
    let decided_ms = Subject::Resumption.newest(store).await?.map(|it| it.modified_ms);
    Ok(decided_ms.is_some_and(|ms| modified_ms.max(since_ms) <= ms))
}

/// The name in a topic's tombstone.
pub async fn deleted_topic_name(store: &dyn Store, topic_id: Uuid) -> Result<Option<Bytes>, StoreError> {
    let tombstone = Subject::DeletedTopic(topic_id).read(store, Revision::default()).await?;
    Ok(tombstone.entries.into_iter().find(|(key, _)| key == NAME_KEY).map(|(_, name)| name))
}
