//! The segments that a partition's log has left behind by an operator's decision. Their leader epochs do not
//! show that, because a cluster that was restored from a backup of its disks issues the same ones again.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::ids::Uuid;

use super::{Backup, Revision, Subject};
use crate::segment::RemotePartition;
use crate::store::{Store, StoreError};

#[derive(Clone, Debug, Default)]
pub struct AbandonedSegments {
    pub ids: BTreeSet<Uuid>,
    /// When the last of them were abandoned.
    pub since_ms: i64,
}

impl AbandonedSegments {
    pub async fn fetch(store: &dyn Store, partition: &RemotePartition) -> Result<Self, StoreError> {
        let subject = Subject::Abandoned(partition.topic_id, partition.index);
        let Some(newest) = subject.newest(store).await? else { return Ok(Self::default()) };
        Ok(Self::from_backup(&subject.read(store, newest.revision).await?))
    }

    /// Earlier revisions stay: without them, a restore as of their time would mix two branches.
    pub async fn write(&self, store: &dyn Store, partition: &RemotePartition) -> Result<(), StoreError> {
        let revision = Revision { epoch: 0, offset: self.since_ms };
        let entries = self.ids.iter().map(|id| (Bytes::from_owner(id.0), Bytes::new())).collect();
        let subject = Subject::Abandoned(partition.topic_id, partition.index);
        subject.write(store, revision, Backup { revision, entries }.encode(), None).await
    }

    pub fn from_backup(backup: &Backup) -> Self {
        let ids = backup.entries.iter().filter_map(|(key, _)| key[..].try_into().ok().map(Uuid)).collect();
        Self { ids, since_ms: backup.revision.offset }
    }
}
