//! Counts the groups and committed offsets in `__consumer_offsets`.

use std::collections::BTreeSet;

use cluster::groups::GroupRecord;
use config::groups::OFFSETS_TOPIC;
use serde::Serialize;

use super::directory::{Directory, PartitionDir};
use super::records;

#[derive(Debug, Serialize)]
pub(super) struct Groups {
    /// The number of groups with at least one committed offset.
    pub(super) groups: usize,
    pub(super) offsets: usize,
}

/// Larger offset topics are skipped, because reading them would take minutes.
const BYTES_MAX: u64 = 512 << 20;

impl Groups {
    /// Returns `None` if the offsets topic is empty or too large. The error describes what could not be read.
    pub(super) fn count(dirs: &[Directory]) -> Result<Option<Self>, String> {
        let bytes: u64 =
            dirs.iter().flat_map(offsets_partitions).map(|partition_dir| partition_dir.bytes).sum();
        if !(1..=BYTES_MAX).contains(&bytes) {
            return Ok(None);
        }
        let (mut groups, mut offsets) = (BTreeSet::new(), 0);
        for dir in dirs {
            for partition_dir in offsets_partitions(dir) {
                let committed = committed(partition_dir, dir.is_clean)?;
                offsets += committed.len();
                groups.extend(committed.into_iter().map(|(group, ..)| group));
            }
        }
        Ok(Some(Self { groups: groups.len(), offsets }))
    }
}

/// Returns the partition directories of `__consumer_offsets`.
fn offsets_partitions(dir: &Directory) -> impl Iterator<Item = &PartitionDir> {
    dir.partition_dirs.iter().filter(|partition_dir| partition_dir.topic == OFFSETS_TOPIC)
}

/// Returns the group, topic and partition of each committed offset that no tombstone has deleted.
fn committed(
    partition_dir: &PartitionDir,
    is_clean: bool,
) -> Result<BTreeSet<(String, String, i32)>, String> {
    let mut committed = BTreeSet::new();
    for segment in &partition_dir.segments {
        records::for_each(segment, is_clean, |record| {
            // Records that fail to parse are skipped, because there are record types that this version does
            // not know.
            if let Ok(GroupRecord::OffsetCommit(commit)) = GroupRecord::from_bytes(record.key, record.value) {
                let key = (commit.key.group, commit.key.topic, commit.key.partition);
                let _ = if commit.value.is_some() { committed.insert(key) } else { committed.remove(&key) };
            }
            Ok(())
        })?;
    }
    Ok(committed)
}
