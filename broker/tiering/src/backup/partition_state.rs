//! What the manifests of a partition do not show: which records were deleted, and which branch of the log
//! survived its unclean elections.

use std::time::Duration;

use bytes::Bytes;
use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;

use super::{Backup, Revision, StoredRevision, Subject};
use crate::segment::RemotePartition;
use crate::store::{ErrorKind, Store, StoreError};

/// A leader stores this whenever it has changed, before it copies or deletes a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// That of the leader, or higher if it had to outrank an earlier state.
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// See [`LeaderLog::stored_history`](crate::leader_log::LeaderLog::stored_history).
    pub history: LeaderEpochs,
}

impl PartitionState {
    pub fn revision(&self) -> Revision {
        Revision { epoch: self.leader_epoch, offset: self.start_offset }
    }

    /// Whether this is at least as late as `other`, a state of the same leader.
    pub fn includes(&self, other: &Self) -> bool {
        self.start_offset > other.start_offset
            || self.start_offset == other.start_offset
                && self.history.entries().starts_with(other.history.entries())
    }

    pub async fn write(
        &self,
        store: &dyn Store,
        partition: &RemotePartition,
        kept_for: Option<Duration>,
    ) -> Result<(), StoreError> {
        let revision = self.revision();
        let entry = |it: &EpochStart| {
            (Bytes::from_owner(it.epoch.to_le_bytes()), Bytes::from_owner(it.start_offset.to_le_bytes()))
        };
        let backup = Backup { revision, entries: self.history.entries().iter().map(entry).collect() };
        Subject::Partition(partition.topic_id, partition.index)
            .write(store, revision, backup.encode(), kept_for)
            .await
    }

    /// A corrupt state is returned without a history, so that it is replaced.
    pub async fn fetch(store: &dyn Store, partition: &RemotePartition) -> Result<Option<Self>, StoreError> {
        let subject = Subject::Partition(partition.topic_id, partition.index);
        let Some(StoredRevision { revision, .. }) = subject.newest(store).await? else { return Ok(None) };
        let backup = match subject.read(store, revision).await {
            Err(error) if error.kind == ErrorKind::Corrupt => Backup { revision, entries: Vec::new() },
            read => read?,
        };
        Ok(Self::from_backup(&backup))
    }

    pub(crate) fn from_backup(backup: &Backup) -> Option<Self> {
        let entry = |(epoch, offset): &(Bytes, Bytes)| {
            Some(EpochStart {
                epoch: i32::from_le_bytes(epoch[..].try_into().ok()?),
                start_offset: i64::from_le_bytes(offset[..].try_into().ok()?),
            })
        };
        let history = LeaderEpochs::new(backup.entries.iter().map(entry).collect::<Option<Vec<_>>>()?);
        Some(Self { leader_epoch: backup.revision.epoch, start_offset: backup.revision.offset, history })
    }
}
