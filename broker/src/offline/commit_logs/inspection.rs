//! Reads the commit logs of a node's data directories, and predicts what a replay would report.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use storage::checkpoint::parse_partition_metadata;
use storage::commit_log::{EarlierFile, Leftover, LogKey, Loss, Scan, ScanOptions};
use storage::data_dir::list_partitions;
use storage::format::{FileState, PARTITION_METADATA, SegmentFile, parse_segment_file_name};
use storage::lease::{Lease, LeaseFiles};

use super::CommitLogs;
use crate::offline::batch_file::{BatchFile, Next};
use crate::offline::plain_disk::{PlainDisk, poll_ready};

#[derive(Default)]
pub(in crate::offline) struct Inspection {
    /// Commit logs and partition directories that cannot be read, each with the reason.
    pub(in crate::offline) unreadable: Vec<(PathBuf, String)>,
    /// The corrupt places in commit logs: the file, the position and what is wrong.
    pub(in crate::offline) corruption: Vec<(PathBuf, u64, String)>,
    /// Partition directories, each with the acknowledged records that it will lack.
    pub(in crate::offline) losses: Vec<(PathBuf, Loss)>,
    files: Vec<EarlierFile>,
    logs: BTreeMap<LogKey, Leftover>,
}

impl Inspection {
    pub(in crate::offline) fn of(dirs: &[&Path]) -> Self {
        let mut this = Self::default();
        for (index, dir) in dirs.iter().enumerate() {
            // The callers report directories that cannot be listed.
            for path in CommitLogs::find(dir).unwrap_or_default().files {
                this.scan(index, dir, path);
            }
        }
        if !this.unreadable.is_empty() {
            // It is unknown which partitions have frames in that file.
            return this;
        }
        for dir in dirs {
            let listed = poll_ready(list_partitions(&PlainDisk(dir))).map(|it| it.partitions);
            for (name, directory) in listed.unwrap_or_default() {
                match this.loss(dir, &name, directory.partition) {
                    Ok(loss) => this.losses.extend(loss.map(|loss| (dir.join(&name), loss))),
                    Err(error) => this.unreadable.push((dir.join(&name), error.to_string())),
                }
            }
        }
        this
    }

    fn scan(&mut self, index: usize, dir: &Path, path: PathBuf) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let read =
            poll_ready(Scan::read(&PlainDisk(dir), (index, &name), ScanOptions::default(), &mut |_| {}));
        match read.and_then(|scan| scan.file.error.clone().map_or(Ok(scan), Err)) {
            Ok(Scan { file, logs }) => {
                self.corruption
                    .extend(file.corruption.iter().map(|it| (path.clone(), it.position, it.found.clone())));
                self.files.push(file);
                logs.into_iter().for_each(|(key, frames)| self.logs.entry(key).or_default().merge(frames));
            }
            Err(error) => self.unreadable.push((path, error.to_string())),
        }
    }

    fn loss(&self, dir: &Path, name: &str, partition: i32) -> io::Result<Option<Loss>> {
        let lease = poll_ready(LeaseFiles::read(&PlainDisk(dir), name)).map_err(io::Error::other)?.lease();
        let metadata = fs::read(dir.join(name).join(PARTITION_METADATA)).unwrap_or_default();
        let key = parse_partition_metadata(&metadata).ok().map(|topic_id| (topic_id, partition));
        let leftover = key.and_then(|key| self.logs.get(&key)).cloned().unwrap_or_default();
        let is_concerned = leftover.has_frames()
            || lease.as_ref().is_some_and(Lease::is_held)
            || self.files.iter().any(EarlierFile::concerns_all_logs);
        if !is_concerned {
            return Ok(None);
        }
        leftover.loss(lease, &self.files, end_offset(&dir.join(name))?).map_err(io::Error::other)
    }
}

/// The offset after the last of the valid batches in a partition's newest segment.
fn end_offset(directory: &Path) -> io::Result<i64> {
    let mut newest = None;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Some((base_offset, SegmentFile::Log, FileState::InUse)) =
            parse_segment_file_name(&entry.file_name().to_string_lossy())
        {
            newest = newest.max(Some((base_offset, entry.path())));
        }
    }
    let Some((base_offset, path)) = newest else { return Ok(0) };
    // Skip what the index covers, unless the index is wrong.
    let index = fs::read(path.with_extension("index")).unwrap_or_default();
    let positions = index.as_chunks::<8>().0.iter().map(|entry| u64::from_be_bytes(*entry) as u32);
    let end_offset = match end_from(&path, positions.max().unwrap_or(0).into())? {
        None => end_from(&path, 0)?,
        found => found,
    };
    Ok(end_offset.unwrap_or(base_offset))
}

fn end_from(segment: &Path, position: u64) -> io::Result<Option<i64>> {
    let (mut file, mut end_offset) = (BatchFile::open(segment)?, None);
    file.seek(position)?;
    while let Next::Batch(_, entry) = file.next()?
        && entry.batch().verify_crc().is_ok()
    {
        end_offset = Some(entry.batch().last_offset() + 1);
    }
    Ok(end_offset)
}
