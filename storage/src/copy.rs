//! Copies a log's directory to another disk while the log is in use.
//!
//! Files are copied byte for byte, so offsets, leader epochs, timestamps and indexes are preserved. While the
//! log is in use, only stable data is copied: sealed segments, and the durable part of the others. A
//! compaction restarts the copy. Once the log is closed, the rest is copied, and files that the log no longer
//! has are removed from the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use crate::Error;
use crate::disk::{BLOCK_BYTES, Class, Disk, Entry, LocalFuture, Mode, Sync};
use crate::format::{PARTITION_METADATA, SegmentFile, segment_file_name};
use crate::log::Log;
pub(crate) use crate::segment::info::StableSegment;
use crate::segment::reader::read_charged;

/// Awaited after each step with the number of bytes copied. An error aborts the copy.
pub type CopyThrottle = Rc<dyn Fn(usize) -> LocalFuture<'static, Result<(), Error>>>;

/// An in-progress copy of a log's directory to another disk.
pub struct LogCopier {
    from: Location,
    to: Location,
    pause: CopyThrottle,
    class: Class,
    /// The log's swap counter at the last check.
    swaps: u64,
    /// Files that have been copied completely.
    complete_files: BTreeSet<String>,
    /// Bytes copied so far, per file.
    copied_bytes: BTreeMap<String, u64>,
}

struct Location {
    disk: Rc<dyn Disk>,
    directory: String,
}

impl Location {
    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    async fn list(&self) -> Result<Vec<Entry>, Error> {
        match self.disk.list(&self.directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(|error| Error::io(&self.directory, error)),
        }
    }
}

impl LogCopier {
    /// The destination `to` must not exist yet.
    pub fn new(from: (Rc<dyn Disk>, String), to: (Rc<dyn Disk>, String), pause: CopyThrottle) -> Self {
        let location = |(disk, directory)| Location { disk, directory };
        Self {
            from: location(from),
            to: location(to),
            pause,
            class: Class::Background,
            swaps: 0,
            complete_files: BTreeSet::new(),
            copied_bytes: BTreeMap::new(),
        }
    }

    /// Copies the log's stable data that has not been copied yet. Returns the number of bytes copied.
    pub async fn catch_up(&mut self, log: &Log) -> Result<u64, Error> {
        if self.from.list().await?.is_empty() {
            return Ok(0);
        }
        self.reset_if_compacted(log);
        self.create_destination().await?;
        let mut copied = 0;
        for StableSegment { base_offset, bytes, is_sealed } in log.stable_segments() {
            let content = segment_file_name(base_offset, SegmentFile::Log);
            if !is_sealed {
                copied += self.copy_file(&content, Some(u64::from(bytes))).await?;
                continue;
            }
            for file in FILES {
                copied += self.copy_file(&segment_file_name(base_offset, file), None).await?;
            }
        }
        Ok(copied)
    }

    /// Finishes the copy of a closed log and fsyncs it, at foreground I/O priority. Returns false if the log
    /// has no directory and so needs no copy.
    pub async fn complete(&mut self, log: &Log) -> Result<bool, Error> {
        let entries = self.from.list().await?;
        if entries.is_empty() {
            return Ok(false);
        }
        self.class = Class::Append;
        self.reset_if_compacted(log);
        self.create_destination().await?;
        for entry in &entries {
            self.copy_file(&entry.name, None).await?;
        }
        for entry in self.to.list().await? {
            if !entries.iter().any(|kept| kept.name == entry.name) {
                let path = self.to.path(&entry.name);
                self.to.disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
            }
        }
        self.to
            .disk
            .sync_dir(&self.to.directory)
            .await
            .map_err(|error| Error::io(&self.to.directory, error))?;
        Ok(true)
    }

    /// Discards all progress if compaction has replaced segments since the last check.
    fn reset_if_compacted(&mut self, log: &Log) {
        if self.swaps != log.swap_count() {
            self.swaps = log.swap_count();
            self.complete_files.clear();
            self.copied_bytes.clear();
        }
    }

    /// Creates the destination directory and copies `partition.metadata` before any other file.
    async fn create_destination(&mut self) -> Result<(), Error> {
        if self.complete_files.contains(PARTITION_METADATA) {
            return Ok(());
        }
        let failed = |error| Error::opening(&self.to.directory, error);
        self.to.disk.create_dir(&self.to.directory).await.map_err(failed)?;
        self.copy_file(PARTITION_METADATA, None).await?;
        let failed = |error| Error::io(&self.to.directory, error);
        self.to.disk.sync_dir(&self.to.directory).await.map_err(failed)?;
        self.to.disk.sync_dir("").await.map_err(failed)
    }

    /// Continues copying a file up to `stable_bytes`, or to its end if that is `None`. A missing source file
    /// is not an error.
    async fn copy_file(&mut self, name: &str, stable_bytes: Option<u64>) -> Result<u64, Error> {
        let copied_bytes = self.copied_bytes.get(name).copied().unwrap_or(0);
        // Skip the last, partial block, which is still being rewritten.
        let end = stable_bytes.map_or(u64::MAX, |bytes| bytes - bytes % BLOCK_BYTES as u64);
        if self.complete_files.contains(name) || copied_bytes >= end {
            return Ok(0);
        }
        let (from, to) = (self.from.path(name), self.to.path(name));
        let source = match self.from.disk.open(&from, Mode::Direct).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            opened => opened.map_err(|error| Error::opening(&from, error))?,
        };
        let opening = self.to.disk.open(&to, Mode::DirectCreate).await;
        let target = opening.map_err(|error| Error::opening(&to, error))?;
        let failed = |error| Error::io(&to, error);
        let mut position = copied_bytes;
        while position < end {
            let wanted = (end - position).min(STEP_BYTES as u64) as usize;
            let reading = read_charged(&*source, position, wanted, self.class, &mut None).await;
            let bytes = reading.map_err(|error| Error::io(&from, error))?;
            if !bytes.is_empty() {
                let mut buffer = self.to.disk.buffer(bytes.len());
                buffer.extend(&bytes);
                buffer.pad_to_block();
                let writing = target.write_at(position, buffer.freeze(), Sync::Later, self.class);
                writing.await.map_err(failed)?;
                position += bytes.len() as u64;
                (self.pause)(bytes.len()).await?;
            }
            if bytes.len() < wanted {
                break;
            }
        }
        if stable_bytes.is_none() {
            target.truncate(position).await.map_err(failed)?;
            self.complete_files.insert(name.to_owned());
        }
        target.sync().await.map_err(failed)?;
        self.copied_bytes.insert(name.to_owned(), position);
        Ok(position - copied_bytes)
    }
}

/// The files of a sealed segment. The `.log` is copied last, so that its presence implies that of its
/// indexes.
const FILES: [SegmentFile; 5] = [
    SegmentFile::OffsetIndex,
    SegmentFile::TimeIndex,
    SegmentFile::AbortedIndex,
    SegmentFile::Snapshot,
    SegmentFile::Log,
];

/// Bytes copied per step before yielding to other tasks.
const STEP_BYTES: usize = 512 << 10;

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::records::batch::BatchHeader;
    use protocol::records::builder::BatchBuilder;

    use super::*;
    use crate::cache::TailCache;
    use crate::disk::memory::{Executor, MemoryDisk};
    use crate::log::{LogConfig, LogIdentity, Offsets, Stamp};

    fn dir() -> LogIdentity {
        LogIdentity { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) }
    }

    fn append(log: &Log, count: usize) {
        for _ in 0..count {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            batch.append(0, None, Some(&[1; 900]), &[]).unwrap();
            let stamp = Stamp { leader_epoch: 1, log_append_time: None, offsets: Offsets::Assign };
            log.append(&batch.build().unwrap(), stamp, 0).unwrap();
        }
    }

    #[test]
    fn copy_of_a_log_in_use_has_the_same_files_once_it_is_closed() {
        for seed in 0..20 {
            let (from, to, executor) = (MemoryDisk::new(seed), MemoryDisk::new(seed), Executor::new(seed));
            let disks: [Rc<dyn Disk>; 2] = [Rc::new(from.clone()), Rc::new(to.clone())];
            executor.block_on(async move {
                let config = LogConfig { segment_bytes: 20_000, ..LogConfig::default() };
                let cache = Rc::new(TailCache::new(1 << 20));
                let log = Log::open(disks[0].clone(), dir(), config, None, cache, 0).await.unwrap();
                let pause: CopyThrottle = Rc::new(|_| Box::pin(std::future::ready(Ok(()))));
                let location = |at: usize| (disks[at].clone(), dir().directory());
                let mut copy = LogCopier::new(location(0), location(1), pause);
                for count in [seed as usize, 30, 1, 70] {
                    append(&log, count);
                    log.flush().await;
                    log.maintain().await;
                    copy.catch_up(&log).await.unwrap();
                }
                // Delete segments that were already copied.
                log.delete_before(60, 0).unwrap();
                append(&log, 3);
                log.close().await.unwrap();
                assert!(copy.complete(&log).await.unwrap());
            });
            let to = to.crash(seed);
            assert_eq!(to.paths(), from.paths());
            let files = from.paths().into_iter().filter(|path| path.contains('/'));
            for path in files {
                assert_eq!(to.contents(&path), from.contents(&path), "{path}");
            }
        }
    }
}
