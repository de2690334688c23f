//! What a bucket contains, according to one listing.

use std::collections::BTreeMap;

use protocol::ids::Uuid;

use crate::backup::{Backup, Lineage, Marker, PartitionState, Revision, Subject};
use crate::layout::{ObjectKind, SegmentKey, partition_prefix};
use crate::segment::RemotePartition;
use crate::store::{ErrorKind, Object, Store, StoreError, list_all};

#[derive(Debug, Default)]
pub struct Inventory {
    /// The segments of each partition, by id.
    pub partitions: BTreeMap<RemotePartition, BTreeMap<Uuid, ListedSegment>>,
    /// The newest revision of each subject.
    pub backups: BTreeMap<Subject, Revision>,
    /// Of the subjects that can branch.
    pub lineages: BTreeMap<Subject, Lineage>,
    /// When the first backup of the cluster was written that is ignored as too late.
    pub later_backup_ms: Option<i64>,
    /// When any object was last written, by the store's clock.
    pub last_write_ms: i64,
    backup_times: BTreeMap<Subject, WriteTimes>,
    until_ms: Option<i64>,
}

/// When the highest revision of a subject was written, and when any was last.
#[derive(Debug, Default)]
struct WriteTimes {
    highest_ms: i64,
    last_ms: i64,
}

const LATE_WRITE_MS: i64 = 120_000;

/// Those of a segment's objects that exist.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListedSegment {
    pub start_offset: i64,
    /// When the last of them was written.
    pub modified_ms: i64,
    sizes: [Option<u64>; ObjectKind::ALL.len()],
}

impl Inventory {
    /// With `until_ms`, objects that were written later are ignored.
    pub async fn list(store: &dyn Store, until_ms: Option<i64>) -> Result<Self, StoreError> {
        let mut inventory = Self { until_ms, ..Self::default() };
        list_all(store, "", |object| inventory.add(&object)).await?;
        Ok(inventory)
    }

    /// Lists only what a restore of one partition needs.
    pub async fn of_partition(store: &dyn Store, partition: &RemotePartition) -> Result<Self, StoreError> {
        let (mut inventory, id, index) = (Self::default(), partition.topic_id, partition.index);
        let subjects = [Subject::Partition(id, index), Subject::Abandoned(id, index)];
        for prefix in subjects.map(Subject::directory).into_iter().chain([partition_prefix(partition)]) {
            list_all(store, &prefix, |object| inventory.add(&object)).await?;
        }
        Ok(inventory)
    }

    /// The keys of the highest revisions after which a lower one was written, for longer than a deposed
    /// leader would. Two clusters with one identity have used the store then.
    pub fn contested_backups(&self) -> impl Iterator<Item = String> {
        let contested = self.backup_times.iter().filter(|(_, it)| it.last_ms - it.highest_ms > LATE_WRITE_MS);
        contested.map(|(subject, _)| subject.key(self.backups[subject]))
    }

    pub fn segments(&self, partition: &RemotePartition) -> impl Iterator<Item = (Uuid, ListedSegment)> {
        self.partitions.get(partition).into_iter().flatten().map(|(id, listed)| (*id, *listed))
    }

    pub fn segment(&self, partition: &RemotePartition, id: Uuid) -> ListedSegment {
        self.partitions.get(partition).and_then(|segments| segments.get(&id)).copied().unwrap_or_default()
    }

    pub fn is_deleted(&self, topic_id: Uuid) -> bool {
        self.backups.contains_key(&Subject::DeletedTopic(topic_id))
    }

    /// Reads the newest backup. An older one is never a fallback, because it may have revoked permissions or
    /// deleted records.
    pub async fn backup(&self, store: &dyn Store, subject: Subject) -> Result<Option<Backup>, StoreError> {
        let Some(revision) = self.backups.get(&subject) else { return Ok(None) };
        match subject.read(store, *revision).await {
            // A running cluster has replaced it since the listing.
            Err(error) if error.kind == ErrorKind::NotFound && self.until_ms.is_none() => {
                match subject.newest(store).await? {
                    Some(newest) => subject.read(store, newest.revision).await.map(Some),
                    None => Ok(None),
                }
            }
            read => read.map(Some),
        }
    }

    pub async fn state(
        &self,
        store: &dyn Store,
        partition: &RemotePartition,
    ) -> Result<Option<PartitionState>, StoreError> {
        let subject = Subject::Partition(partition.topic_id, partition.index);
        let Some(backup) = self.backup(store, subject).await? else { return Ok(None) };
        let message = || format!("{} is not the state of a partition", subject.key(backup.revision));
        PartitionState::from_backup(&backup)
            .map(Some)
            .ok_or_else(|| StoreError::new(ErrorKind::Corrupt, message()))
    }

    pub fn add(&mut self, object: &Object) {
        self.last_write_ms = self.last_write_ms.max(object.modified_ms);
        if self.until_ms.is_some_and(|ms| object.modified_ms > ms) {
            if let Some((Subject::Cluster, _)) = Subject::parse_key(&object.key) {
                self.later_backup_ms = Some(self.later_backup_ms.unwrap_or(i64::MAX).min(object.modified_ms));
            }
            return;
        }
        if let Some((subject, ..)) = Marker::parse_key(&object.key).filter(|(it, ..)| it.can_branch()) {
            self.lineages.entry(subject).or_insert_with(|| Lineage::new(subject)).add(object);
        }
        if let Some(key) = SegmentKey::parse(&object.key) {
            let listed = self.partitions.entry(key.partition).or_default().entry(key.segment_id).or_default();
            listed.start_offset = key.start_offset;
            listed.modified_ms = listed.modified_ms.max(object.modified_ms);
            listed.sizes[key.kind as usize] = Some(object.bytes);
        } else if let Some((subject, revision)) = Subject::parse_key(&object.key) {
            let newest = self.backups.entry(subject).or_insert(revision);
            let times = self.backup_times.entry(subject).or_default();
            times.last_ms = times.last_ms.max(object.modified_ms);
            if revision >= *newest {
                (*newest, times.highest_ms) = (revision, object.modified_ms);
            }
        }
    }
}

impl ListedSegment {
    /// `None` if the object does not exist.
    pub fn size(&self, kind: ObjectKind) -> Option<u64> {
        self.sizes[kind as usize]
    }

    pub fn key(&self, partition: &RemotePartition, segment_id: Uuid, kind: ObjectKind) -> String {
        SegmentKey { partition: partition.clone(), start_offset: self.start_offset, segment_id, kind }
            .to_string()
    }
}
