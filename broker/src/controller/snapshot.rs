//! Snapshots of the metadata, Kafka's `<offset>-<epoch>.checkpoint` beside its log: all that the records below an
//! offset add up to.

use storage::Error;
use storage::disk::Disk;
use storage::format::{Fate, METADATA_LOG, SegmentFile, parse_segment_file_name};

/// Up to where a snapshot reaches, and the epoch of the last record in it. The newest is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotId {
    pub(crate) epoch: i32,
    /// The first that it does not cover.
    pub(crate) offset: i64,
}

/// Kafka's first one holds no history: it says what a new cluster is to begin with.
pub(crate) const FIRST: SnapshotId = SnapshotId { epoch: 0, offset: 0 };

impl SnapshotId {
    pub(crate) fn path(self) -> String {
        format!("{METADATA_LOG}/{:020}-{:010}{SUFFIX}", self.offset, self.epoch)
    }

    /// While it is being written; Kafka removes what it finds under such a name, as we do.
    pub(super) fn unfinished_path(self) -> String {
        self.path() + UNFINISHED
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let are_digits =
            |text: &str, count| text.len() == count && text.bytes().all(|it| it.is_ascii_digit());
        if !are_digits(offset, 20) || !are_digits(epoch, 10) {
            return None;
        }
        Some(Self { epoch: epoch.parse().ok()?, offset: offset.parse().ok()? })
    }
}

/// A snapshot as a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    pub(super) id: SnapshotId,
    pub(super) bytes: u64,
    pub(super) modified_ms: i64,
}

/// What lies in the metadata log's folder.
#[derive(Clone, Debug, Default)]
pub(super) struct Folder {
    /// Oldest first.
    pub(super) snapshots: Vec<Snapshot>,
    /// None without a segment.
    pub(super) log_begins_at: Option<i64>,
}

impl Folder {
    /// Changes nothing. What Kafka had not finished writing, or was about to remove, does not count.
    pub(super) async fn look(disk: &dyn Disk) -> Result<Self, Error> {
        let mut found = Self::default();
        let entries = match disk.list(METADATA_LOG).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(found),
            listed => listed.map_err(|error| Error::io(METADATA_LOG, error))?,
        };
        for entry in entries {
            let snapshot = |id| Snapshot { id, bytes: entry.bytes, modified_ms: entry.modified_ms };
            found.snapshots.extend(SnapshotId::parse(&entry.name).map(snapshot));
            if let Some((base_offset, SegmentFile::Log, Fate::InUse)) = parse_segment_file_name(&entry.name) {
                found.log_begins_at =
                    Some(found.log_begins_at.map_or(base_offset, |first| first.min(base_offset)));
            }
        }
        found.snapshots.sort_unstable_by_key(|snapshot| snapshot.id);
        Ok(found)
    }
}

/// Removes what was being written, or removed, when an earlier run or Kafka ended.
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
    fn folder_is_read_as_kafka_does() {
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
        let found = Executor::new(1).block_on(async move { Folder::look(&disk).await.unwrap() });
        let id = |epoch, offset| SnapshotId { epoch, offset };
        let ids: Vec<_> = found.snapshots.iter().map(|snapshot| snapshot.id).collect();
        assert_eq!(ids, [id(1, 62), id(2, 40)], "a later epoch counts more than a higher offset");
        assert_eq!(found.log_begins_at, Some(40));
        assert_eq!(id(1, 62).path(), "__cluster_metadata-0/00000000000000000062-0000000001.checkpoint");
    }
}
