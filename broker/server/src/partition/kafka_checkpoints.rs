//! Reads Kafka's checkpoint files, which hold each partition's log start offset and recovery point. They are
//! used for logs that no catalogue describes: those written by Apache Kafka, and ours if the catalogue is
//! lost.

use std::collections::BTreeMap;

use storage::Error;
use storage::catalogue::{Entry, RecoveryPoint};
use storage::checkpoint::{PartitionOffset, parse_offsets, read_small_file};
use storage::data_dir::partition_dir_name;
use storage::disk::Disk;
use storage::format::{LOG_STARTS, RECOVERY_POINTS};
use storage::log::LogIdentity;

/// Far above the size of a checkpoint file for any number of partitions that a broker can hold.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The checkpointed offsets of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckpointedOffsets {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    /// 0 if unknown.
    pub(crate) recovery_point: i64,
}

impl CheckpointedOffsets {
    /// Converts to a catalogue entry. An entry without segments marks that it came from the checkpoint files.
    pub(crate) fn entry(&self, dir: &LogIdentity) -> Entry {
        Entry {
            topic: dir.topic.clone(),
            partition: dir.partition,
            topic_id: dir.topic_id.0,
            log_start_offset: self.start_offset,
            recovery: RecoveryPoint { offset: self.recovery_point, ..RecoveryPoint::default() },
            ..Entry::default()
        }
    }
}

/// Reads a log directory's checkpoint files, keyed by partition directory name. Recovery points are valid
/// only if the previous broker maintained them.
pub(crate) async fn read(
    disk: &dyn Disk,
    are_recovery_points_valid: bool,
) -> Result<BTreeMap<String, CheckpointedOffsets>, Error> {
    let mut all: BTreeMap<String, CheckpointedOffsets> = BTreeMap::new();
    let points = if are_recovery_points_valid { lines(disk, RECOVERY_POINTS).await? } else { Vec::new() };
    for (line, is_start) in points
        .into_iter()
        .map(|line| (line, false))
        .chain(lines(disk, LOG_STARTS).await?.into_iter().map(|line| (line, true)))
    {
        let offsets = all.entry(partition_dir_name(&line.topic, line.partition)).or_default();
        (offsets.topic, offsets.partition) = (line.topic, line.partition);
        let field = if is_start { &mut offsets.start_offset } else { &mut offsets.recovery_point };
        *field = line.offset.max(0);
    }
    Ok(all)
}

async fn lines(disk: &dyn Disk, file: &str) -> Result<Vec<PartitionOffset>, Error> {
    let read = read_small_file(disk, file, FILE_BYTES_MAX).await;
    let Some(bytes) = read? else { return Ok(Vec::new()) };
    Ok(parse_offsets(&bytes).unwrap_or_else(|corruption| {
        tracing::warn!(file, %corruption, "the checkpoint file is corrupt; logs that are not in a catalogue start at their first segment");
        Vec::new()
    }))
}
