//! The commit log files that earlier runs left in one log directory.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use storage::Error;
use storage::checkpoint::write_atomically;
use storage::commit_log::{Frame, LeftoverCommitLog, file_name, parse_file_name, remove_marker};
use storage::disk::Disk;

use crate::placement::PartitionId;

/// The core in the name of a move marker: a file that is named like a commit log, but is none. Versions
/// without moves between cores would replay the run's files in the wrong order, and refuse to start on it
/// instead.
const MOVE_MARKER_CORE: u32 = u32::MAX;
const MOVE_MARKER_TEXT: &str = "A partition has moved between cores. Before you downgrade, run `millstream \
                                recover` of the version that wrote this file. Do not remove it by hand.\n";

/// Call before a partition moves to another core. `number` is that of this run's commit logs.
pub(crate) async fn write_move_marker(disk: &dyn Disk, number: u64) -> Result<(), Error> {
    write_atomically(disk, &file_name(MOVE_MARKER_CORE, number), MOVE_MARKER_TEXT.as_bytes().to_vec()).await
}

fn is_move_marker(name: &str) -> bool {
    parse_file_name(name).is_some_and(|(core, _)| core == MOVE_MARKER_CORE)
}

/// Removes the move markers and the marker that keeps Apache Kafka out, unless a commit log is left.
pub(super) async fn remove_markers(disk: &dyn Disk) -> Result<(), Error> {
    let files = LeftoverFiles::list(disk).await?;
    if files.names.iter().all(|(_, name)| is_move_marker(name)) {
        files.remove(disk).await?;
    }
    remove_marker(disk).await.map(drop)
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeftoverFiles {
    /// The files' numbers and names, oldest first.
    pub(crate) names: Vec<(u64, String)>,
    /// A number higher than that of every existing file.
    pub(crate) next_number: u64,
}

/// The frames of one partition in one file, in the order in which they were written.
pub(crate) struct PartitionFrames {
    pub(crate) id: PartitionId,
    /// The index of the file's log directory.
    pub(crate) dir: usize,
    /// The file's number; later files have higher numbers.
    number: u64,
    pub(crate) frames: Vec<Frame>,
}

impl LeftoverFiles {
    pub(crate) async fn list(disk: &dyn Disk) -> Result<Self, Error> {
        let mut files = Self::default();
        for entry in disk.list("").await.map_err(|error| Error::io("", error))? {
            if let Some((_, number)) = parse_file_name(&entry.name) {
                files.next_number = files.next_number.max(number.saturating_add(1));
                // A partition directory created by Apache Kafka may have such a name.
                if !entry.is_dir {
                    files.names.push((number, entry.name));
                }
            }
        }
        files.names.sort();
        Ok(files)
    }

    /// Removes the files durably. Those that are gone already are skipped.
    pub(crate) async fn remove(&self, disk: &dyn Disk) -> Result<(), Error> {
        // Order: oldest first. A later file may record that batches of an earlier one were truncated.
        for run in self.names.chunk_by(|a, b| a.0 == b.0) {
            for (_, name) in run {
                match disk.remove(name).await {
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::io(name, error)),
                    _ => {}
                }
            }
            disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        }
        Ok(())
    }
}

impl PartitionFrames {
    /// Orders a partition's frames in the files of one log directory. The files of one run have the same
    /// number. A partition revokes all its frames when it leaves a core, so only its last core's file ends
    /// with batches. That file comes last, or the other files' revocations would apply to it.
    pub(crate) fn write_order(&self) -> (u64, bool) {
        let revokes_all = |frame: &Frame| frame.bytes.is_empty() && frame.follows == 0;
        let mut remaining = self.frames.iter().rev().take_while(|frame| !revokes_all(frame));
        (self.number, remaining.any(|frame| !frame.bytes.is_empty()))
    }

    /// Reads one file of [`LeftoverFiles::names`] and groups its frames by partition.
    pub(crate) async fn read(disk: &dyn Disk, dir: usize, file: &(u64, String)) -> Result<Vec<Self>, Error> {
        let (number, name) = (file.0, &file.1);
        if is_move_marker(name) {
            return Ok(Vec::new());
        }
        let mut grouped: BTreeMap<PartitionId, Vec<Frame>> = BTreeMap::new();
        for frame in LeftoverCommitLog::read(disk, name).await?.frames {
            let id = PartitionId { topic: frame.topic_id, index: frame.partition };
            grouped.entry(id).or_default().push(frame);
        }
        Ok(grouped.into_iter().map(|(id, frames)| Self { id, dir, number, frames }).collect())
    }
}

#[cfg(test)]
mod tests {
    use storage::disk::memory::{Executor, MemoryDisk};

    use super::*;

    #[test]
    fn files_are_ordered_by_run_and_only_the_listed_ones_are_removed() {
        let disk = MemoryDisk::new(1);
        for name in ["millstream-commit-0-10", "millstream-commit-0-9", "millstream-commit-1-9"] {
            disk.put(name, b"");
        }
        Executor::new(1).block_on(async move {
            let files = LeftoverFiles::list(&disk).await.unwrap();
            assert_eq!(files.names.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [9, 9, 10]);
            assert_eq!(files.next_number, 11);
            disk.put("millstream-commit-1-11", b"");
            files.remove(&disk).await.unwrap();
            files.remove(&disk).await.unwrap();
            assert_eq!(disk.paths(), ["millstream-commit-1-11"]);
        });
    }
}
