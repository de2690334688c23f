//! Metadata snapshots: Kafka's `<offset>-<epoch>.checkpoint` files next to the metadata log. Each holds the
//! state that results from all records below its offset.

use storage::Error;
use storage::disk::Disk;
use storage::format::{FileState, METADATA_LOG, SegmentFile, parse_segment_file_name};

/// A snapshot's end offset and the epoch of its last record. Newer snapshots compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    pub epoch: i32,
    /// The first offset that the snapshot does not cover.
    pub offset: i64,
}

/// The id of Kafka's bootstrap snapshot, which holds the initial records of a new cluster instead of history.
pub const BOOTSTRAP_SNAPSHOT: SnapshotId = SnapshotId { epoch: 0, offset: 0 };

impl SnapshotId {
    pub fn path(self) -> String {
        format!("{METADATA_LOG}/{:020}-{:010}{SUFFIX}", self.offset, self.epoch)
    }

    /// The path while the snapshot is being written. Kafka and Millstream both delete leftover files with
    /// this name.
    pub(super) fn unfinished_path(self) -> String {
        self.path() + UNFINISHED
    }

    pub fn parse(name: &str) -> Option<Self> {
        let (offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let are_digits =
            |text: &str, count| text.len() == count && text.bytes().all(|it| it.is_ascii_digit());
        if !are_digits(offset, 20) || !are_digits(epoch, 10) {
            return None;
        }
        Some(Self { epoch: epoch.parse().ok()?, offset: offset.parse().ok()? })
    }
}

impl From<cluster::quorum::SnapshotId> for SnapshotId {
    fn from(id: cluster::quorum::SnapshotId) -> Self {
        Self { epoch: id.epoch, offset: id.end_offset }
    }
}

impl From<SnapshotId> for cluster::quorum::SnapshotId {
    fn from(id: SnapshotId) -> Self {
        Self { end_offset: id.offset, epoch: id.epoch }
    }
}

/// A snapshot file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    pub(super) id: SnapshotId,
    pub(super) bytes: u64,
    pub(super) modified_ms: i64,
}

/// The contents of the metadata log's directory.
#[derive(Clone, Debug, Default)]
pub(super) struct MetadataDirListing {
    /// Oldest first.
    pub(super) snapshots: Vec<Snapshot>,
    /// The base offset of the first segment; `None` if there is no segment.
    pub(super) log_start_offset: Option<i64>,
}

impl MetadataDirListing {
    /// Lists the directory without changing it. Ignores files that Kafka was still writing or was about to
    /// delete.
    pub(super) async fn read(disk: &dyn Disk) -> Result<Self, Error> {
        let mut listing = Self::default();
        let entries = match disk.list(METADATA_LOG).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(listing),
            listed => listed.map_err(|error| Error::io(METADATA_LOG, error))?,
        };
        for entry in entries {
            let snapshot = |id| Snapshot { id, bytes: entry.bytes, modified_ms: entry.modified_ms };
            listing.snapshots.extend(SnapshotId::parse(&entry.name).map(snapshot));
            if let Some((base_offset, SegmentFile::Log, FileState::InUse)) =
                parse_segment_file_name(&entry.name)
            {
                listing.log_start_offset =
                    Some(listing.log_start_offset.map_or(base_offset, |first| first.min(base_offset)));
            }
        }
        listing.snapshots.sort_unstable_by_key(|snapshot| snapshot.id);
        Ok(listing)
    }
}

/// Removes snapshots that were being written or deleted when an earlier run, or Kafka, stopped.
pub(super) async fn remove_unfinished(disk: &dyn Disk) -> Result<(), Error> {
    for entry in disk.list(METADATA_LOG).await.map_err(|error| Error::io(METADATA_LOG, error))? {
        let name = entry.name.strip_suffix(UNFINISHED).or_else(|| entry.name.strip_suffix(DELETED));
        if name.and_then(SnapshotId::parse).is_some() {
            let path = format!("{METADATA_LOG}/{}", entry.name);
            disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
        }
    }
    Ok(())
}

const SUFFIX: &str = ".checkpoint";
const UNFINISHED: &str = ".part";
const DELETED: &str = ".deleted";

#[cfg(test)]
mod tests {
    use storage::disk::memory::{Executor, MemoryDisk};

    use super::*;

    #[test]
    fn directory_is_listed_as_kafka_does() {
        let disk = MemoryDisk::new(1);
        for name in [
            "00000000000000000062-0000000001.checkpoint",
            "00000000000000000040-0000000002.checkpoint",
            "00000000000000000070-0000000002.checkpoint.part",
            "00000000000000000080-0000000002.checkpoint.deleted",
            "leader-epoch-checkpoint",
            "00000000000000000040.log",
            "00000000000000000050.log",
            "00000000000000000030.log.deleted",
            "00000000000000000050.snapshot",
        ] {
            disk.put(&format!("{METADATA_LOG}/{name}"), b"");
        }
        let listing =
            Executor::new(1).block_on(async move { MetadataDirListing::read(&disk).await.unwrap() });
        let id = |epoch, offset| SnapshotId { epoch, offset };
        let ids: Vec<_> = listing.snapshots.iter().map(|snapshot| snapshot.id).collect();
        assert_eq!(ids, [id(1, 62), id(2, 40)], "the epoch takes precedence over the offset");
        assert_eq!(listing.log_start_offset, Some(40));
        assert_eq!(id(1, 62).path(), "__cluster_metadata-0/00000000000000000062-0000000001.checkpoint");
    }
}
