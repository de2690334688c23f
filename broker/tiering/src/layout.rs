//! The objects of a remote segment, in the layout of Aiven's plug-in for Apache Kafka.
//!
//! A segment is three objects, which are written in this order and deleted in the reverse: its bytes, its
//! joined indexes, and a manifest that locates each index. So a manifest implies a complete segment.

use bytes::Bytes;
use futures_util::future::try_join;

use crate::segment::{RemotePartition, RemoteSegment};
use crate::store::{ErrorKind, Store, StoreError, StoreFuture};

mod checksums;
mod indexes;
mod keys;
mod manifest;
#[cfg(test)]
mod tests;

pub use checksums::{CHECKSUM_CHUNK_BYTES, LogChecksums};
pub use indexes::SegmentIndexes;
pub use keys::{ObjectKind, SegmentKey, object_key, partition_prefix};
pub use manifest::Manifest;

const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The default indexes of a segment take up to 20 MiB, and a million producers add 44 MiB.
pub(crate) const INDEXES_BYTES_MAX: u64 = 512 << 20;

/// The two objects that describe a segment. Encoding and decoding compute checksums over megabytes, so they
/// are separate from the transfers and can run on another thread.
#[derive(Clone, Debug)]
pub struct IndexObjects {
    pub indexes: Bytes,
    pub manifest: Bytes,
}

impl IndexObjects {
    pub fn encode(partition: &RemotePartition, segment: &RemoteSegment, indexes: &SegmentIndexes) -> Self {
        let (indexes, ranges) = indexes.join();
        let manifest = Manifest { partition: partition.clone(), segment: segment.clone(), ranges };
        Self { indexes, manifest: manifest.encode() }
    }

    /// Verifies the checksums, and that the objects are those of `segment`.
    pub fn decode(
        &self,
        partition: &RemotePartition,
        segment: &RemoteSegment,
    ) -> Result<SegmentIndexes, StoreError> {
        let key = |kind| object_key(partition, segment, kind);
        let manifest = Manifest::decode(&key(ObjectKind::Manifest), &self.manifest)?;
        if (manifest.segment.last_offset, manifest.segment.bytes) != (segment.last_offset, segment.bytes) {
            return Err(corrupt(&key(ObjectKind::Manifest), "it contradicts the segment's metadata"));
        }
        SegmentIndexes::split(&self.indexes, &manifest.ranges, segment.bytes)
            .map_err(|reason| corrupt(&key(ObjectKind::Indexes), reason))
    }

    pub fn fetch(
        store: &dyn Store,
        partition: &RemotePartition,
        segment: &RemoteSegment,
    ) -> StoreFuture<Self> {
        let manifest = store.get(&object_key(partition, segment, ObjectKind::Manifest), MANIFEST_BYTES_MAX);
        let indexes = store.get(&object_key(partition, segment, ObjectKind::Indexes), INDEXES_BYTES_MAX);
        Box::pin(async move {
            let (manifest, indexes) = try_join(manifest, indexes).await?;
            Ok(Self { indexes, manifest })
        })
    }

    /// Completes a segment whose bytes are in the store.
    pub async fn put(
        self,
        store: &dyn Store,
        partition: &RemotePartition,
        segment: &RemoteSegment,
    ) -> Result<(), StoreError> {
        let key = |kind| object_key(partition, segment, kind);
        if self.indexes.len() as u64 > INDEXES_BYTES_MAX {
            let message = format!("{} would exceed {INDEXES_BYTES_MAX} bytes", key(ObjectKind::Indexes));
            return Err(StoreError::new(ErrorKind::Unsupported, message));
        }
        store.put(&key(ObjectKind::Indexes), vec![self.indexes]).await?;
        store.put(&key(ObjectKind::Manifest), vec![self.manifest]).await
    }
}

/// Downloads and verifies a segment's indexes. A compressed or encrypted one is [`ErrorKind::Unsupported`].
pub(crate) async fn fetch_indexes(
    store: &dyn Store,
    partition: &RemotePartition,
    segment: &RemoteSegment,
) -> Result<SegmentIndexes, StoreError> {
    IndexObjects::fetch(store, partition, segment).await?.decode(partition, segment)
}

pub async fn fetch_manifest(store: &dyn Store, key: &str) -> Result<Manifest, StoreError> {
    Manifest::decode(key, &store.get(key, MANIFEST_BYTES_MAX).await?)
}

/// Deletes whichever of a segment's objects exist.
pub async fn delete_segment(
    store: &dyn Store,
    partition: &RemotePartition,
    segment: &RemoteSegment,
) -> Result<(), StoreError> {
    let delete = |kind| store.delete(&object_key(partition, segment, kind));
    delete(ObjectKind::Manifest).await?;
    try_join(delete(ObjectKind::Indexes), delete(ObjectKind::Log)).await.map(drop)
}

pub(crate) fn corrupt(key: &str, reason: &str) -> StoreError {
    StoreError::new(ErrorKind::Corrupt, format!("the object {key} is corrupt: {reason}"))
}
