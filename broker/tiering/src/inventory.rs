//! What a bucket contains, according to one listing.

use std::collections::BTreeMap;

use protocol::ids::Uuid;

use crate::backup::{Backup, PartitionState, Revision, Subject};
use crate::layout::{ObjectKind, SegmentKey};
use crate::segment::RemotePartition;
use crate::store::{ErrorKind, Object, Store, StoreError};

#[derive(Debug, Default)]
pub struct Inventory {
    /// The segments of each partition, by id.
    pub partitions: BTreeMap<RemotePartition, BTreeMap<Uuid, ListedSegment>>,
    /// The newest revision of each subject.
    pub backups: BTreeMap<Subject, Revision>,
}

/// Those of a segment's objects that exist.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListedSegment {
    start_offset: i64,
    sizes: [Option<u64>; ObjectKind::ALL.len()],
}

impl Inventory {
    pub async fn list(store: &dyn Store) -> Result<Self, StoreError> {
        let (mut inventory, mut token) = (Self::default(), None);
        loop {
            let page = store.list("", token).await?;
            page.objects.iter().for_each(|object| inventory.add(object));
            token = page.next;
            if token.is_none() {
                return Ok(inventory);
            }
        }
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
            Err(error) if error.kind == ErrorKind::NotFound => match subject.revisions(store).await?.pop() {
                Some(newest) => subject.read(store, newest).await.map(Some),
                None => Ok(None),
            },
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

    fn add(&mut self, object: &Object) {
        if let Some(key) = SegmentKey::parse(&object.key) {
            let listed = self.partitions.entry(key.partition).or_default().entry(key.segment_id).or_default();
            listed.start_offset = key.start_offset;
            listed.sizes[key.kind as usize] = Some(object.bytes);
        } else if let Some((subject, revision)) = Subject::parse_key(&object.key) {
            let newest = self.backups.entry(subject).or_insert(revision);
            *newest = revision.max(*newest);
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
