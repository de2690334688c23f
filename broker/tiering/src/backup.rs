//! What a restore needs besides the segments. It is stored under `_millstream/backup/`, where Aiven's plug-in
//! never looks.
//!
//! Each subject has a directory of objects that are named by their revision, and the highest one counts. So a
//! deposed leader or a delayed request cannot replace a newer backup, and no write has to be conditional.

use bytes::Bytes;
use protocol::ids::Uuid;

use crate::segment::RemotePartition;
use crate::store::{ErrorKind, Object, Store, StoreError};

mod compacted_log;
mod format;
mod partition_state;

pub use compacted_log::CompactedLog;
pub use format::{Backup, Revision};
pub use partition_state::PartitionState;

pub const PREFIX: &str = "_millstream/backup/";
/// The size limit of one backup.
pub const BYTES_MAX: usize = 512 << 20;
/// The second one is for an operator who finds the newest corrupt.
const REVISIONS_KEPT: usize = 2;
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
            _ => return None,
        };
        let (epoch, offset) = name.split_once('-')?;
        let revision = Revision { epoch: epoch.parse().ok()?, offset: offset.parse().ok()? };
        (subject.key(revision) == key).then_some((subject, revision))
    }

    /// Stores an encoded [`Backup`], and deletes old revisions.
    pub async fn write(self, store: &dyn Store, revision: Revision, bytes: Bytes) -> Result<(), StoreError> {
        let key = self.key(revision);
        if bytes.len() > BYTES_MAX {
            let message = format!("{key} would exceed the limit of {BYTES_MAX} bytes");
            return Err(StoreError::new(ErrorKind::Unsupported, message));
        }
        store.put(&key, vec![bytes]).await?;
        // The backup is complete, and the next one prunes again.
        _ = self.prune(store, REVISIONS_KEPT).await;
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

    /// In ascending order.
    pub async fn revisions(self, store: &dyn Store) -> Result<Vec<Revision>, StoreError> {
        let revision_of = |object: &Object| Some(Self::parse_key(&object.key)?.1);
        let page = store.list(&self.directory(), None).await?;
        let mut revisions: Vec<_> = page.objects.iter().filter_map(revision_of).collect();
        revisions.sort_unstable();
        Ok(revisions)
    }

    async fn prune(self, store: &dyn Store, kept: usize) -> Result<(), StoreError> {
        let revisions = self.revisions(store).await?;
        for revision in &revisions[..revisions.len().saturating_sub(kept)] {
            store.delete(&self.key(*revision)).await?;
        }
        Ok(())
    }

    fn directory(self) -> String {
        match self {
            Self::Cluster => format!("{PREFIX}cluster/"),
            Self::Partition(id, index) => format!("{PREFIX}partitions/{id}/{index}/"),
            Self::Log(id, index) => format!("{PREFIX}logs/{id}/{index}/"),
            Self::DeletedTopic(id) => format!("{PREFIX}deleted/{id}/"),
        }
    }
}

/// Keeps a restore from reviving a deleted topic. Call it before deleting the segments of each partition.
pub async fn mark_deleted(store: &dyn Store, partition: &RemotePartition) -> Result<(), StoreError> {
    let name = Bytes::copy_from_slice(partition.topic.as_bytes());
    let tombstone = Backup { revision: Revision::default(), entries: vec![(NAME_KEY.into(), name)] };
    let key = Subject::DeletedTopic(partition.topic_id).key(tombstone.revision);
    store.put(&key, vec![tombstone.encode()]).await?;
    Subject::Partition(partition.topic_id, partition.index).prune(store, 0).await
}

/// The name in a topic's tombstone.
pub async fn deleted_topic_name(store: &dyn Store, topic_id: Uuid) -> Result<Option<Bytes>, StoreError> {
    let tombstone = Subject::DeletedTopic(topic_id).read(store, Revision::default()).await?;
    Ok(tombstone.entries.into_iter().find(|(key, _)| key == NAME_KEY).map(|(_, name)| name))
}
