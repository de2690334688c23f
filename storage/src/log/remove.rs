//! Segment deletion in three steps: a segment leaves the log immediately, the next maintenance run renames
//! its files, and the files are unlinked after `file.delete.delay.ms`.
//!
//! Renaming appends `.deleted`. Such files are no longer referenced, and recovery removes them.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use super::activity::Activity;
use super::{Log, SegmentInfo, has_timestamp};
use crate::Error;
use crate::disk::LocalFuture;
use crate::format::{DELETED, FileState, SegmentFile, parse_segment_file_name};
use crate::retention::{DeletableSegments, Limits, deletable_segments};

impl Log {
    /// Applies retention: deletes the segments beyond `limits` or below the log start offset. They leave the
    /// log immediately; maintenance and later [`Self::sweep`] remove their files. A segment that extends beyond
    /// the high watermark is kept. Nothing is deleted while the oldest records are in an object store.
    pub fn expire(
        self: &Rc<Self>,
        high_watermark: i64,
        limits: Limits,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<DeletableSegments, Error>> {
        let (log, end_offset) = (Rc::clone(self), self.end_offset());
        Box::pin(async move {
            let times = log.modification_times(&limits, has_timestamp).await?;
            // A truncation invalidates the high watermark.
            let is_truncated = log.is_running(Activity::Truncate) || log.end_offset() < end_offset;
            if is_truncated || log.is_remote(log.start_offset()) {
                return Ok(DeletableSegments { segments: 0, bytes: 0, start_offset: log.start_offset() });
            }
            let segments = log.dated_segments(&times, has_timestamp, now_ms);
            let bound = log.durable_offset().min(high_watermark);
            let due = deletable_segments(&segments, log.start_offset(), bound, &limits, now_ms);
            if due.segments > 0 {
                log.delete_before(due.start_offset, now_ms)?;
            }
            Ok(due)
        })
    }

    /// Kafka: if a segment's largest timestamp is not usable, retention uses the file's modification time.
    pub(super) fn dated_segments(
        &self,
        times: &BTreeMap<i64, i64>,
        is_usable: impl Fn(i64) -> bool,
        now_ms: i64,
    ) -> Vec<SegmentInfo> {
        let mut segments = self.segments();
        for segment in segments.iter_mut().filter(|segment| !is_usable(segment.max_timestamp)) {
            segment.max_timestamp = times.get(&segment.base_offset).copied().unwrap_or(now_ms);
        }
        segments
    }

    /// The modification times of the segment files, if time-based retention needs them.
    pub(super) async fn modification_times(
        &self,
        limits: &Limits,
        is_usable: impl Fn(i64) -> bool,
    ) -> Result<BTreeMap<i64, i64>, Error> {
        let lacks_timestamps = {
            let state = self.state.borrow();
            // A sealed segment is empty if its first batch was corrupt, and the operator truncated it.
            let dated = state.segments.len() - usize::from(state.active().bytes == 0);
            state.segments.iter().take(dated).any(|segment| !is_usable(segment.latest.timestamp))
        };
        if limits.ms.is_none() || !lacks_timestamps {
            return Ok(BTreeMap::new());
        }
        self.list_modification_times().await
    }

    pub(super) async fn list_modification_times(&self) -> Result<BTreeMap<i64, i64>, Error> {
        let directory = self.dir.directory();
        let entries = match self.disk.list(&directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| Error::io(&directory, error))?,
        };
        let time = |entry: crate::disk::Entry| match parse_segment_file_name(&entry.name)? {
            (base_offset, SegmentFile::Log, FileState::InUse) => Some((base_offset, entry.modified_ms)),
            _ => None,
        };
        Ok(entries.into_iter().filter_map(time).collect())
    }

    /// When [`Self::sweep`] next has work, or `None` if no renamed files are waiting.
    pub fn next_sweep_ms(&self) -> Option<i64> {
        let due_ms = self.state.borrow().deletions.next_due_ms()?;
        Some(if self.is_disk_full() { i64::MIN } else { due_ms })
    }

    /// Whether the disk-full flag is set. Deletion delays are then skipped.
    pub(super) fn is_disk_full(&self) -> bool {
        self.is_full.borrow().as_ref().is_some_and(|is_full| is_full.get())
    }

    /// Unlinks the renamed files whose deletion delay has elapsed.
    pub fn sweep(self: &Rc<Self>, now_ms: i64) -> LocalFuture<'static, Result<(), Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            loop {
                let now_ms = if log.is_disk_full() { i64::MAX } else { now_ms };
                let due = log.state.borrow_mut().deletions.pop_due(now_ms);
                let Some(base_offset) = due else { return Ok(()) };
                log.remove_files(base_offset).await?;
            }
        })
    }

    async fn remove_files(&self, base_offset: i64) -> Result<(), Error> {
        for file in FILES {
            let path = format!("{}{DELETED}", self.path(base_offset, file));
            match self.disk.remove(&path).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io(&path, error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Renames the files of segments pending deletion to `.deleted`, oldest first.
    pub(super) async fn rename_deleted_segments(&self) -> Result<(), Error> {
        // More segments may be deleted meanwhile, including the one that was to remain.
        let mut prepared = None;
        let mut unrecorded = None;
        loop {
            let first = self.state.borrow().segments[0].base_offset;
            if prepared.replace(first) == Some(first) {
                break;
            }
            self.keep_a_segment_on_disk().await?;
            // Order: the snapshot replaces the batches that recovery would rebuild the producer state from. A
            // full disk needs the deletion more; after a crash, their producers then count as new.
            self.save_snapshot(first).await.or_else(|it| if it.is_full() { Ok(()) } else { Err(it) })?;
            // Order: before any file goes. A failure must not keep a disk full.
            let offset = first.min(self.start_offset());
            unrecorded = self.record_deletion(offset).await.is_err().then_some(offset);
        }
        let pending: Vec<i64> = self.state.borrow().deletions.pending().take(SEGMENTS_PER_DIR_SYNC).collect();
        let delay_ms = self.config().file_delete_delay_ms;
        for base_offset in &pending {
            // Order: changes to a directory become durable in order, so a crash leaves no hole in the log.
            self.rename_to_deleted(*base_offset).await?;
        }
        if let Some((oldest, offset)) = pending.first().zip(unrecorded) {
            let _ = self.reuse_as_marker(*oldest, offset).await;
        }
        let directory = self.dir.directory();
        self.disk.sync_dir(&directory).await.map_err(|error| Error::io(&directory, error))?;
        let mut state = self.state.borrow_mut();
        self.cache.evict_before(state.segments[0].base_offset);
        for base_offset in pending {
            state.deletions.record_renamed(base_offset, delay_ms);
        }
        Ok(())
    }

    pub(super) async fn rename_to_deleted(&self, base_offset: i64) -> Result<(), Error> {
        for file in FILES {
            let path = self.path(base_offset, file);
            match self.disk.rename(&path, &format!("{path}{DELETED}")).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io(&path, error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes the files of all deleted segments without delay, because a clean catalogue entry does not list
    /// them.
    pub(super) async fn remove_all_deleted(&self) -> Result<(), Error> {
        while self.state.borrow().deletions.has_pending() {
            self.rename_deleted_segments().await?;
        }
        loop {
            let next = self.state.borrow_mut().deletions.pop_due(i64::MAX);
            let Some(base_offset) = next else { return Ok(()) };
            self.remove_files(base_offset).await?;
        }
    }

    /// Creates the first remaining segment's file before the last existing file is deleted, so that the log
    /// end offset survives a crash. All earlier data is durable, as creating a segment file requires.
    async fn keep_a_segment_on_disk(&self) -> Result<(), Error> {
        loop {
            let to_create = {
                let state = self.state.borrow();
                if state.is_on_disk() { None } else { state.segments.first().map(|first| first.base_offset) }
            };
            let Some(base_offset) = to_create else { return Ok(()) };
            match self.create(base_offset).await {
                // The log start offset moved meanwhile, so another segment is now the first.
                Err(_) if self.state.borrow().segment(base_offset).is_none() => {}
                // It is unknown whether the file's directory entry is durable, so it must not receive
                // records.
                Err(error) if !error.is_transient() => {
                    self.fence(&error);
                    return Err(error);
                }
                created => return created.map(drop),
            }
        }
    }
}

/// The files of a segment. The `.log` comes first, because the others are ignored without it.
pub(super) const FILES: [SegmentFile; 5] = [
    SegmentFile::Log,
    SegmentFile::OffsetIndex,
    SegmentFile::TimeIndex,
    SegmentFile::AbortedIndex,
    SegmentFile::Snapshot,
];

/// The number of segments renamed per directory fsync.
const SEGMENTS_PER_DIR_SYNC: usize = 32;
