//! What the manifests of a partition do not show: which records were deleted, and which branch of the log
//! survived its unclean elections.

use bytes::Bytes;
use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;

use super::{Backup, Revision, Subject};
use crate::segment::RemotePartition;
use crate::store::{Store, StoreError};

/// A leader stores this whenever it has changed, before it copies or deletes a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// Ends with the leader's epoch, even if that has no records yet.
    pub history: LeaderEpochs,
}

impl PartitionState {
    pub async fn write(&self, store: &dyn Store, partition: &RemotePartition) -> Result<(), StoreError> {
        let revision = Revision { epoch: self.leader_epoch, offset: self.start_offset };
        let entry = |it: &EpochStart| {
            (Bytes::from_owner(it.epoch.to_le_bytes()), Bytes::from_owner(it.start_offset.to_le_bytes()))
        };
        let backup = Backup { revision, entries: self.history.entries().iter().map(entry).collect() };
        Subject::Partition(partition.topic_id, partition.index).write(store, revision, backup.encode()).await
    }

    pub fn from_backup(backup: &Backup) -> Option<Self> {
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
