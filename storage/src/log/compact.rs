//! Runs a compaction: reads sealed segments, writes the retained records to new segments and swaps those in.

mod swap;
mod windows;

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use protocol::records::compression::Decompressor;

use self::windows::{WindowReader, scan_window};
use super::activity::{Activity, closing_error};
use super::remove::FILES;
use super::{Log, State};
use crate::Error;
use crate::compaction::key_offsets::KeyOffsets;
use crate::compaction::rewrite::{BatchFilter, KeyCollector, last_written};
use crate::compaction::segment_builder::{EncodedIndexes, SegmentBuilder};
use crate::compaction::transactions::Transactions;
use crate::compaction::{
    CompactionHooks, CompactionStats, CompactionSummary, Job, SourceSegment, Task, groups,
};
use crate::disk::{Class, File, LocalFuture, Mode, Sync};
use crate::format::{CLEANED, SegmentFile};
use crate::recovery::scan::first_timestamp;
use crate::segment::Segment;
use crate::segment::aborted_index::{AbortedDigest, AbortedTransaction};
use crate::segment::index_files::read_aborted;

impl Log {
    /// The state needed to decide whether to compact this log.
    pub fn compaction_summary(&self) -> CompactionSummary {
        let (start_offset, stable_offset) = {
            let state = self.state.borrow();
            let first_unstable = state.producers.first_unstable_offset().unwrap_or(i64::MAX);
            (state.start.local(), first_unstable.min(state.end.durable()).min(state.sealed_end()))
        };
        CompactionSummary { segments: self.segments(), start_offset, stable_offset }
    }

    /// The earliest first-batch timestamp among the sealed segments that overlap `[from, end)`.
    pub fn first_timestamp(
        self: &Rc<Self>,
        from: i64,
        end: i64,
    ) -> LocalFuture<'static, Result<Option<i64>, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            let mut first = None;
            let sources = log.state.borrow().sources(end);
            for source in sources.into_iter().filter(|source| source.next_offset > from) {
                let path = log.path(source.base_offset, SegmentFile::Log);
                let file =
                    log.disk.open(&path, Mode::Direct).await.map_err(|error| Error::opening(&path, error))?;
                let found = first_timestamp(&*file, &path).await?;
                // Kafka: a segment without a timestamp is never overdue for compaction.
                first = first.into_iter().chain((found > 0).then_some(found)).min();
            }
            Ok(first)
        })
    }

    /// Compacts the log up to the end of the task's range, or as far as the key map's memory allows. Only one
    /// compaction runs at a time. Partial output is removed if it fails or the log is closed.
    pub fn compact(
        self: &Rc<Self>,
        task: Task,
        hooks: CompactionHooks,
    ) -> LocalFuture<'static, Result<CompactionStats, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            log.activity_changes.until_true(|| !log.is_running(Activity::Truncate)).await;
            log.check_can_compact()?;
            let Some(_running) = log.try_start(Activity::Compact) else {
                return Err(Error::Fenced("a compaction is already in progress".to_owned()));
            };
            let mut compaction = Compaction { log: &log, task, hooks, stats: CompactionStats::default() };
            match compaction.run().await {
                // A truncation aborted the compaction, which is not a failure.
                Err(_) if log.is_running(Activity::Truncate) => {}
                ended => ended?,
            }
            Ok(compaction.stats)
        })
    }

    pub(super) fn check_can_compact(&self) -> Result<(), Error> {
        let state = self.state.borrow();
        match &state.fence {
            Some(fence) => Err(fence.clone()),
            None if state.activities.has(Activity::Close) => Err(closing_error()),
            None if state.activities.has(Activity::Truncate) => {
                Err(Error::Fenced("the log is being truncated".to_owned()))
            }
            None => Ok(()),
        }
    }

    /// Runs `read`, and repeats it if segment files were swapped meanwhile.
    pub(super) async fn retry_on_swap<T>(
        &self,
        read: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            self.activity_changes.until_true(|| !self.is_running(Activity::Swap)).await;
            let swaps = self.swap_count();
            let result = read().await;
            if self.swap_count() == swaps {
                return result;
            }
        }
    }
}

struct Compaction<'a> {
    log: &'a Rc<Log>,
    task: Task,
    hooks: CompactionHooks,
    stats: CompactionStats,
}

impl Compaction<'_> {
    async fn run(&mut self) -> Result<(), Error> {
        let cleanable = self.task.cleanable;
        self.stats.first_dirty = cleanable.first_dirty;
        let sources = self.log.state.borrow().sources(cleanable.end);
        if sources.is_empty() || cleanable.end <= cleanable.first_dirty {
            return Ok(());
        }
        self.finish_journal().await?;
        let keys = self.key_pass(&sources).await?;
        let next_offset = keys.next_offset();
        let count = sources.partition_point(|source| source.base_offset < next_offset);
        let sources = &sources[..count];
        let (Some(first), Some(last)) = (sources.first(), sources.last()) else { return Ok(()) };
        let mut filter = BatchFilter {
            keys,
            transactions: Transactions::new(self.aborted(first.base_offset, last.next_offset).await?),
            last_written: last_written(&self.log.producers()),
            end: next_offset.max(last.next_offset),
            now_ms: self.task.now_ms,
            expired_ms: self.task.expired_ms,
            delete_retention_ms: self.task.delete_retention_ms,
            decompressor: Decompressor::new(),
            records_read: 0,
            records_kept: 0,
        };
        for group in groups(sources, self.log.config().segment_bytes) {
            let cleaned = self.clean(&sources[group.clone()], filter).await;
            if cleaned.is_err() && self.log.fenced().is_none() {
                self.remove_cleaned(sources[group.start].base_offset).await;
            }
            filter = match cleaned {
                // The log start offset has moved past this group, so its output is no longer needed.
                Err(_) if self.log.state.borrow().segment(sources[group.start].base_offset).is_none() => {
                    return Ok(());
                }
                cleaned => cleaned?,
            };
        }
        self.stats.first_dirty = next_offset;
        self.stats.records_read = filter.records_read;
        self.stats.records_kept = filter.records_kept;
        // Freeing a large key map is slow too.
        self.offload(move || drop(filter)).await;
        Ok(())
    }

    async fn aborted(&self, from: i64, before: i64) -> Result<Vec<AbortedTransaction>, Error> {
        self.log.aborted_transactions(from, before).await
    }

    /// Builds the key map for the dirty section, or for as much of it as fits in memory.
    async fn key_pass(&mut self, sources: &[SourceSegment]) -> Result<KeyOffsets, Error> {
        let (from, end) = (self.task.cleanable.first_dirty, self.task.cleanable.end);
        let dirty = &sources[sources.partition_point(|source| source.next_offset <= from)..];
        let base_offset = dirty.first().map_or(from, |first| first.base_offset);
        let (bytes_max, load) = (self.task.key_bytes_max, self.task.key_load);
        let mut key_pass = KeyCollector {
            keys: KeyOffsets::new(self.task.secret, from, end, bytes_max, load),
            transactions: Transactions::new(self.aborted(base_offset, end).await?),
            from,
            decompressor: Decompressor::new(),
        };
        for source in dirty {
            let mut windows = WindowReader::open(self.log, *source).await?;
            while let Some(window) = windows.next().await? {
                let bytes = window.len() as u64;
                let verifier = windows.verifier;
                let progress;
                (key_pass, progress) = self
                    .offload(move || {
                        let progress = scan_window(&window, verifier, |batch| key_pass.add_batch(batch));
                        (key_pass, progress)
                    })
                    .await;
                windows.advance(&progress)?;
                self.read(bytes).await?;
                if progress.is_stopped {
                    return Ok(key_pass.keys);
                }
            }
            // No records exist between this segment's last batch and the next segment.
            key_pass.keys.advance_to(source.next_offset);
        }
        Ok(key_pass.keys)
    }
}

impl Compaction<'_> {
    /// Writes the retained records of adjacent segments into one new segment, and swaps it in.
    async fn clean(
        &mut self,
        group: &[SourceSegment],
        mut filter: BatchFilter,
    ) -> Result<BatchFilter, Error> {
        let config = self.log.config();
        let base_offset = group[0].base_offset;
        let mut builder = SegmentBuilder::new(base_offset, &config);
        let mut target = CleanedFile::create(self.log, base_offset).await?;
        for source in group {
            let mut windows = WindowReader::open(self.log, *source).await?;
            while let Some(window) = windows.next().await? {
                let bytes = window.len() as u64;
                let verifier = windows.verifier;
                let progress;
                (builder, filter, progress) = self
                    .offload(move || {
                        let progress = scan_window(&window, verifier, |batch| {
                            builder.add_batch(batch, &mut filter).map(|()| false)
                        });
                        (builder, filter, progress)
                    })
                    .await;
                windows.advance(&progress)?;
                self.read(bytes).await?;
                for data in builder.take_full() {
                    self.write(&mut target, data).await?;
                }
            }
        }
        self.write(&mut target, builder.take_rest()).await?;
        let before: u64 = group.iter().map(|source| u64::from(source.bytes)).sum();
        self.stats.bytes_before += before;
        self.stats.bytes_after += u64::from(builder.bytes);
        if group.len() == 1 && !builder.is_changed {
            // The output is identical to the input, so discard it.
            self.remove_cleaned(base_offset).await;
            return Ok(filter);
        }
        target.finish(builder.bytes).await?;
        let mut new = Segment::sealed(base_offset, builder.bytes, builder.latest);
        new.aborted = AbortedDigest::default().extended(builder.indexes.aborted.entries());
        let encoded = self.offload(move || builder.encode_indexes()).await;
        self.write_indexes(base_offset, encoded).await?;
        self.log.install_segment(group, new, self.task.now_ms).await?;
        Ok(filter)
    }

    /// Writes the new segment's indexes. The aborted transaction index is written even if it has become
    /// empty.
    async fn write_indexes(&self, base_offset: i64, encoded: EncodedIndexes) -> Result<(), Error> {
        let directory = self.log.dir.directory();
        let had_aborted = !read_aborted(&*self.log.disk, &directory, base_offset).await?.is_empty();
        if had_aborted || !encoded.aborted.is_empty() {
            self.write_cleaned(base_offset, SegmentFile::AbortedIndex, encoded.aborted).await?;
        }
        self.write_cleaned(base_offset, SegmentFile::TimeIndex, encoded.times).await?;
        self.write_cleaned(base_offset, SegmentFile::OffsetIndex, encoded.offsets).await?;
        self.log.disk.sync_dir(&directory).await.map_err(|error| Error::io(&directory, error))
    }

    async fn write_cleaned(&self, base_offset: i64, file: SegmentFile, bytes: Vec<u8>) -> Result<(), Error> {
        let path = format!("{}{CLEANED}", self.log.path(base_offset, file));
        let failed = |error| Error::io(&path, error);
        let file = self
            .log
            .disk
            .open(&path, Mode::BufferedCreate)
            .await
            .map_err(|error| Error::opening(&path, error))?;
        file.write_at(0, Bytes::from(bytes), Sync::Later, Class::Background).await.map_err(failed)?;
        file.sync().await.map_err(failed)
    }

    /// Removes the `.cleaned` files, best effort. The next open removes any that remain.
    async fn remove_cleaned(&self, base_offset: i64) {
        for file in FILES {
            let _ = self.log.disk.remove(&format!("{}{CLEANED}", self.log.path(base_offset, file))).await;
        }
    }

    /// Marks the journal's pending lines from an earlier run as complete. Only then may new `.cleaned` files
    /// use the same names.
    async fn finish_journal(&self) -> Result<(), Error> {
        let mut lines = self.log.read_journal().await?;
        if lines.iter().any(|line| line.is_pending) {
            lines.iter_mut().for_each(|line| line.is_pending = false);
            self.log.write_journal(&lines).await?;
        }
        Ok(())
    }

    async fn read(&mut self, bytes: u64) -> Result<(), Error> {
        self.stats.read_bytes += bytes;
        self.pause(bytes).await
    }

    async fn write(&mut self, target: &mut CleanedFile, data: Bytes) -> Result<(), Error> {
        let bytes = target.write(data).await?;
        self.stats.written_bytes += bytes;
        self.pause(bytes).await
    }

    /// Yields and throttles after `bytes` of I/O. Fails as soon as the compaction has to abort, even during a
    /// long pause.
    async fn pause(&self, bytes: u64) -> Result<(), Error> {
        let mut pausing = (self.hooks.pause)(bytes);
        let mut ended = pin!(self.log.activity_changes.until_true(|| self.log.check_can_compact().is_err()));
        poll_fn(|context| {
            let is_over =
                pausing.as_mut().poll(context).is_ready() || ended.as_mut().poll(context).is_ready();
            if is_over { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.log.check_can_compact()
    }

    /// Runs `work` through the caller's `offload` hook and returns its result.
    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let slot = Arc::new(Mutex::new(None));
        let job_slot = Arc::clone(&slot);
        let job: Job = Box::new(move || {
            let result = work();
            *job_slot.lock().expect("the result lock is not poisoned") = Some(result);
        });
        (self.hooks.offload)(job).await;
        let result = slot.lock().expect("the result lock is not poisoned").take();
        result.expect("the offloaded job has run")
    }
}

impl State {
    /// The base offset of the first unsealed segment.
    pub(super) fn sealed_end(&self) -> i64 {
        let open = self.segments.iter().find(|segment| segment.open.is_some());
        open.map_or(self.end.offset(), |open| open.base_offset)
    }

    /// Sealed segments up to `end`.
    fn sources(&self, end: i64) -> Vec<SourceSegment> {
        let end = end.min(self.sealed_end());
        let pairs = self.segments.windows(2).take_while(|pair| pair[1].base_offset <= end);
        let source = |pair: &[Segment]| SourceSegment {
            base_offset: pair[0].base_offset,
            bytes: pair[0].bytes,
            next_offset: pair[1].base_offset,
        };
        pairs.map(source).collect()
    }
}

/// The `.log.cleaned` file of a new segment.
struct CleanedFile {
    file: Rc<dyn File>,
    path: String,
    position: u64,
}

impl CleanedFile {
    async fn create(log: &Log, base_offset: i64) -> Result<Self, Error> {
        let path = format!("{}{CLEANED}", log.path(base_offset, SegmentFile::Log));
        let file =
            log.disk.open(&path, Mode::DirectCreate).await.map_err(|error| Error::opening(&path, error))?;
        // An aborted compaction may have left data in the file.
        file.truncate(0).await.map_err(|error| Error::io(&path, error))?;
        Ok(Self { file, path, position: 0 })
    }

    async fn write(&mut self, data: Bytes) -> Result<u64, Error> {
        let bytes = data.len() as u64;
        if bytes > 0 {
            // Make each write durable. A device cache flush covers all earlier writes, so appends would
            // otherwise wait for accumulated compaction output.
            let written = self.file.write_at(self.position, data, Sync::Durable, Class::Background).await;
            written.map_err(|error| Error::io(&self.path, error))?;
            self.position += bytes;
        }
        Ok(bytes)
    }

    /// Truncates the file to its content and fsyncs it.
    async fn finish(self, bytes: u32) -> Result<(), Error> {
        let failed = |error| Error::io(&self.path, error);
        self.file.truncate(bytes.into()).await.map_err(failed)?;
        self.file.sync().await.map_err(failed)
    }
}
