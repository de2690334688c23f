//! Background maintenance of a log, which keeps appends and recovery fast: preallocation, sealing rolled
//! segments, writing indexes and leader epochs, and removing deleted segments.

use std::ops::Range;
use std::rc::Rc;

use super::activity::Activity;
use super::{Log, LogConfig, State};
use crate::Error;
use crate::bulk::Rank;
use crate::checkpoint::{print_epochs, write_atomically};
use crate::disk::{BLOCK_BYTES, LocalFuture};
use crate::format::{ABORTED_INDEX_ENTRY_BYTES, Corruption, LEADER_EPOCHS, SegmentFile};
use crate::recovery::scan::complete_indexes;
use crate::segment::aborted_index::AbortedIndex;
use crate::segment::tail::BatchBoundary;
use crate::segment::{
    OnDisk, OpenSegment, PREALLOCATION_BYTES_MAX, PREALLOCATION_BYTES_MIN, Segment, preallocation_max,
};
use crate::syncer::Syncer;

/// A unit of maintenance work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MaintenanceJob {
    Preallocate(i64),
    /// Gives preallocated space back to a full disk. Otherwise it is released when the segment is sealed, and
    /// at a clean shutdown.
    Trim(i64),
    TakeLease,
    SaveCacheMarker,
    SaveStart,
    SaveTieredMarker,
    SaveEpochs,
    SaveSnapshot(i64),
    SaveInterimSnapshot,
    FillIndexes(i64),
    SaveAborted(i64),
    Seal(i64),
    SaveIndexes(i64),
    SaveRebuiltIndexes,
    /// Renames the files of segments pending deletion.
    RenameDeleted,
    /// Writes the tail of a segment below the log start offset, so that it can be deleted.
    WriteLastTail,
    Sync,
}

impl MaintenanceJob {
    /// The base offset of the segment that the job applies to, if any.
    pub(super) fn segment(self) -> Option<i64> {
        match self {
            Self::Preallocate(base_offset)
            | Self::Trim(base_offset)
            | Self::SaveSnapshot(base_offset)
            | Self::FillIndexes(base_offset)
            | Self::SaveAborted(base_offset)
            | Self::Seal(base_offset)
            | Self::SaveIndexes(base_offset) => Some(base_offset),
            Self::TakeLease
            | Self::SaveCacheMarker
            | Self::SaveStart
            | Self::SaveTieredMarker
            | Self::SaveEpochs
            | Self::SaveInterimSnapshot
            | Self::SaveRebuiltIndexes
            | Self::RenameDeleted
            | Self::WriteLastTail
            | Self::Sync => None,
        }
    }
}

impl Log {
    /// Whether [`Self::maintain`] has work to do. Cheap enough to call after each flush.
    pub fn needs_maintenance(&self) -> bool {
        self.state.borrow().activities.allows(Activity::Maintenance) && self.next_job().is_some()
    }

    fn next_job(&self) -> Option<MaintenanceJob> {
        let state = self.state.borrow();
        if state.fence.is_some() || state.activities.has_any(&[Activity::Truncate, Activity::Close]) {
            return None;
        }
        let job =
            |job: MaintenanceJob, is_needed: bool| (is_needed && !state.is_deferred(job)).then_some(job);
        let may_write = state.pauses.allows_writes();
        let active = state.active();
        let has_rebuilt = || self.readers.get().is_some_and(|it| it.first_rebuilt().is_some());
        job(
            MaintenanceJob::Trim(active.base_offset),
            self.is_disk_full() && active.unused_preallocation().is_some(),
        )
        .or_else(|| job(MaintenanceJob::TakeLease, may_write && self.needs_lease()))
        .or_else(|| job(MaintenanceJob::SaveCacheMarker, may_write && self.write_cache().is_marker_stale()))
        .or_else(|| state.next_job(&self.config.borrow()))
        .or_else(|| job(MaintenanceJob::SaveRebuiltIndexes, may_write && has_rebuilt()))
    }

    /// Runs all due maintenance jobs. Returns immediately if maintenance is already running. Spawn it at
    /// background priority.
    pub fn maintain(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        let log = Rc::clone(self);
        Box::pin(async move {
            if let Some(_running) = log.try_start(Activity::Maintenance) {
                log.run_all_jobs().await;
            }
        })
    }

    /// Creates the log's directory and its `partition.metadata` ahead of the first append, which otherwise
    /// does so. This counts as maintenance, so closing, truncating and deleting wait for it.
    pub async fn create_directory(&self) -> Result<(), Error> {
        let Ok(_maintenance) = self.start(Activity::Maintenance).await else { return Ok(()) };
        if self.fenced().is_some() || self.state.borrow().has_directory {
            return Ok(());
        }
        let syncer = self.bulk_syncer(Rank::Last).await;
        let _files = self.start(Activity::Open).await?;
        self.ensure_directory(&syncer).await
    }

    async fn run_all_jobs(&self) {
        loop {
            let Some(job) = self.next_job() else { return };
            let result = self.run_job(job).await;
            if self.fenced().is_some() {
                return;
            }
            let mut state = self.state.borrow_mut();
            // Ignore the error if the segment was deleted meanwhile.
            let is_needed = job.segment().is_none_or(|base_offset| state.segment(base_offset).is_some());
            match result.err().filter(|_| is_needed) {
                None => state.clear_deferred(job),
                // No data is lost; the job is only delayed.
                Some(error) if !error.is_transient() => state.defer(job, error),
                Some(_) => state.pauses.pause(job),
            }
        }
    }

    async fn run_job(&self, job: MaintenanceJob) -> Result<(), Error> {
        match job {
            MaintenanceJob::Preallocate(base_offset) => self.preallocate(base_offset).await,
            MaintenanceJob::Trim(base_offset) => self.trim(base_offset).await,
            MaintenanceJob::TakeLease => self.take_lease(&self.bulk_syncer(Rank::Last).await).await,
            MaintenanceJob::SaveCacheMarker => self.write_cache().save_marker().await,
            MaintenanceJob::SaveStart => self.write_start().await,
            MaintenanceJob::SaveTieredMarker => self.save_tiered_marker().await,
            MaintenanceJob::SaveEpochs => self.save_epochs(&self.bulk_syncer(Rank::Last).await).await,
            MaintenanceJob::SaveInterimSnapshot => self.save_interim_snapshot().await,
            MaintenanceJob::SaveSnapshot(base_offset) => self.save_snapshot(base_offset).await,
            MaintenanceJob::FillIndexes(base_offset) => self.fill_indexes(base_offset).await,
            MaintenanceJob::SaveAborted(base_offset) => self.save_aborted(base_offset).await,
            MaintenanceJob::Seal(base_offset) => self.seal(base_offset).await,
            MaintenanceJob::SaveIndexes(base_offset) => self.save_indexes(base_offset).await,
            MaintenanceJob::SaveRebuiltIndexes => self.save_rebuilt_indexes().await,
            MaintenanceJob::RenameDeleted => self.rename_deleted_segments().await,
            MaintenanceJob::WriteLastTail => self.write_below(self.local_start_offset()).await,
            MaintenanceJob::Sync => self.sync_durable().await,
        }
    }

    /// Preallocates space, so that later appends succeed even if the disk has filled up.
    pub(super) async fn preallocate(&self, base_offset: i64) -> Result<(), Error> {
        let file = self.open_file(base_offset).await?;
        // Order: this must not run after the creation of the next segment has trimmed this one.
        let _opening = self.start(Activity::Open).await?;
        let step_max =
            self.disk.spare_bytes() / SPARE_BYTES_PER_STEP / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;
        let planned = self.state.borrow_mut().plan_preallocation(base_offset, step_max, &self.config());
        let Some(wanted) = planned else { return Ok(()) };
        let bytes = wanted.end - wanted.start;
        let has_space = step_max >= PREALLOCATION_BYTES_MIN && !self.is_disk_full();
        if !has_space || file.allocate(wanted.start, bytes).await.is_err() {
            // The disk is full or the filesystem cannot preallocate. Appends continue without preallocation.
            self.pause_preallocation(base_offset);
            return Ok(());
        }
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.preallocation.reserved = wanted.end;
            open.preallocation.step = (2 * bytes).clamp(PREALLOCATION_BYTES_MIN, PREALLOCATION_BYTES_MAX);
        }
        Ok(())
    }

    async fn trim(&self, base_offset: i64) -> Result<(), Error> {
        let file = self.open_file(base_offset).await?;
        // Order: no write may extend the file meanwhile, and the next segment's creation must not trim it.
        let _opening = self.start(Activity::Open).await?;
        let _writing = self.start(Activity::Write).await?;
        let end = {
            let mut state = self.state.borrow_mut();
            let Some(segment) = state.segment_mut(base_offset) else { return Ok(()) };
            let Some((end, open)) = segment.unused_preallocation().zip(segment.open.as_mut()) else {
                return Ok(());
            };
            (open.preallocation.reserved, open.preallocation.step) = (end, 0);
            open.preallocation.has_failed = true;
            end
        };
        // A rolled segment may have been trimmed to its content already, and must not grow again.
        if self.state.borrow().active().base_offset != base_offset {
            return Ok(());
        }
        file.truncate(end).await.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))
    }

    fn pause_preallocation(&self, base_offset: i64) {
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.preallocation.has_failed = true;
        }
    }

    /// Brings the leader epoch file up to date, which may only mean waiting for another task's save.
    pub(super) async fn save_epochs(&self, syncer: &Syncer<'_>) -> Result<(), Error> {
        let _saving = self.start(Activity::SaveEpochs).await?;
        let entries = {
            let mut state = self.state.borrow_mut();
            if !state.epochs_changed {
                return Ok(());
            }
            (state.epochs_changed, state.lacks_epoch_file) = (false, false);
            print_epochs(state.epochs.entries())
        };
        let path = format!("{}/{LEADER_EPOCHS}", self.dir.directory());
        let mut saved = syncer.write_atomically(&path, entries).await;
        if saved.is_ok() {
            saved = self.remove_deletion_marker().await;
        }
        self.state.borrow_mut().epochs_changed |= saved.is_err();
        saved
    }

    /// Builds the index entries for the range that recovery skipped. Corruption found here is left for a
    /// reader to report.
    pub(super) async fn fill_indexes(&self, base_offset: i64) -> Result<(), Error> {
        let config = self.config();
        let path = self.path(base_offset, SegmentFile::Log);
        let plan = {
            let state = self.state.borrow();
            let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
            open.and_then(|open| Some((open.on_disk.file()?, open.gap?, open.indexes.clone())))
        };
        let Some((file, gap, indexes)) = plan else { return Ok(()) };
        let rebuilt = complete_indexes(&file, &path, base_offset, gap, indexes, &config).await;
        let rebuilt = rebuilt.map(Some).or_else(|error| Corruption::of(error).map(|_| None))?;
        let mut state = self.state.borrow_mut();
        let open = state.open_mut(base_offset);
        let Some(open) = open else { return Ok(()) };
        open.gap = None;
        if let Some(rebuilt) = rebuilt {
            if open.indexes.has_saved() && !rebuilt.has_saved() {
                self.cache.evict_reads();
            }
            open.replace_indexes_before(gap.offset, rebuilt);
        }
        Ok(())
    }

    /// Writes the aborted transaction index. It cannot be rebuilt from the data after the recovery point, so
    /// it is saved whenever that point moves.
    pub(super) async fn save_aborted(&self, base_offset: i64) -> Result<(), Error> {
        let saved = {
            let state = self.state.borrow();
            let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
            open.map(|open| open.aborted_before(open.durable.end.offset))
        };
        let Some(saved) = saved else { return Ok(()) };
        write_atomically(&*self.disk, &self.path(base_offset, SegmentFile::AbortedIndex), saved.encode())
            .await?;
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.aborted_saved = saved.entries().len();
        }
        Ok(())
    }

    /// Seals a rolled segment: truncates its file to its content and writes its index files.
    pub(super) async fn seal(&self, base_offset: i64) -> Result<(), Error> {
        self.write_durable().await?;
        let file = self.open_file(base_offset).await?;
        self.fill_indexes(base_offset).await?;
        let Some(bytes) = self.state.borrow().segment(base_offset).map(|segment| segment.bytes) else {
            return Ok(());
        };
        if !self.state.borrow().is_trimmed(base_offset) {
            let truncated = self.truncate_and_sync(&*file, bytes).await;
            truncated.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        }
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            // The truncation's fsync covered the content too.
            open.synced = open.durable;
        }
        self.write_indexes(base_offset, i64::MAX, &self.syncer()).await?;
        let mut state = self.state.borrow_mut();
        if let Some(segment) = state.segment_mut(base_offset)
            && let Some(open) = segment.open.take()
        {
            segment.aborted = segment.aborted.extended(open.indexes.aborted.entries());
        }
        state.skip_sealed();
        Ok(())
    }

    /// Extends the index files of the active segment, which frees memory and leaves recovery less to read.
    async fn save_indexes(&self, base_offset: i64) -> Result<(), Error> {
        let Some(end) = self.state.borrow().segment(base_offset).and_then(Segment::synced_end) else {
            return Ok(());
        };
        self.write_indexes(base_offset, end.offset, &self.syncer()).await?;
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.indexed_bytes = end.position;
        }
        Ok(())
    }

    /// Writes the index entries below `before`. The offset index comes last, because its presence marks the
    /// others as valid.
    pub(super) async fn write_indexes(
        &self,
        base_offset: i64,
        before: i64,
        syncer: &Syncer<'_>,
    ) -> Result<(), Error> {
        let encoded = {
            let state = self.state.borrow();
            let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
            open.map(|open| (open.aborted_before(before).encode(), open.aborted_saved))
        };
        let Some((aborted, saved)) = encoded else { return Ok(()) };
        let path = |file| self.path(base_offset, file);
        // Never shorten this file, because a producer snapshot may rely on every saved entry.
        if aborted.len() > saved * ABORTED_INDEX_ENTRY_BYTES {
            syncer.write_atomically(&path(SegmentFile::AbortedIndex), aborted).await?;
        }
        self.save_index_entries(base_offset, before, syncer).await
    }
}

impl State {
    fn next_job(&self, config: &LogConfig) -> Option<MaintenanceJob> {
        let writing_job =
            if self.pauses.allows_writes() { self.next_job_needing_space(config) } else { None };
        writing_job.or_else(|| {
            self.next_removal().filter(|job| self.pauses.allows_removal() && !self.is_deferred(*job))
        })
    }

    /// Creating a segment's file has truncated and fsynced the earlier ones, and so has recovery.
    fn is_trimmed(&self, base_offset: i64) -> bool {
        let next = self.open_segments().find(|segment| segment.base_offset > base_offset);
        next.and_then(|segment| segment.open.as_ref()).is_some_and(|open| open.on_disk.is_ready())
    }

    fn next_removal(&self) -> Option<MaintenanceJob> {
        if self.deletions.has_pending() {
            return Some(MaintenanceJob::RenameDeleted);
        }
        let is_below_start = self.segments.get(1).is_some_and(|next| next.base_offset <= self.start.local());
        let has_tail = self.segments[0].open.as_ref().is_some_and(|open| open.unwritten_bytes() > 0);
        (is_below_start && has_tail).then_some(MaintenanceJob::WriteLastTail)
    }

    fn next_job_needing_space(&self, config: &LogConfig) -> Option<MaintenanceJob> {
        let active = self.active();
        let job = |job: MaintenanceJob, is_needed: bool| (is_needed && !self.is_deferred(job)).then_some(job);
        job(MaintenanceJob::Preallocate(active.base_offset), active.needs_preallocation(config))
            .or_else(|| {
                job(MaintenanceJob::SaveTieredMarker, self.start.is_marker_stale() && self.is_on_disk())
            })
            .or_else(|| job(MaintenanceJob::SaveStart, self.start.needs_save()))
            .or_else(|| job(MaintenanceJob::Sync, self.unsynced_bytes() >= UNSYNCED_BYTES_MAX))
            .or_else(|| job(MaintenanceJob::SaveEpochs, self.needs_epochs_saved()))
            .or_else(|| self.next_segment_job())
            .or_else(|| {
                job(MaintenanceJob::SaveInterimSnapshot, self.snapshots.is_due() && self.is_on_disk())
            })
            .or_else(|| job(MaintenanceJob::SaveIndexes(active.base_offset), active.needs_index_files()))
    }

    /// The first kind of job that any open segment needs, for the oldest of those.
    fn next_segment_job(&self) -> Option<MaintenanceJob> {
        let is_ordinary = |open: &OpenSegment| {
            open.gap.is_none()
                && open.snapshot.is_none()
                && open.indexes.aborted.entries().len() <= open.aborted_saved
        };
        if let [active] = &self.segments[self.first_open..]
            && active.open.as_deref().is_some_and(is_ordinary)
        {
            return None;
        }
        self.find_segment_job()
    }

    #[cold]
    fn find_segment_job(&self) -> Option<MaintenanceJob> {
        let first = |job: fn(i64) -> MaintenanceJob, is_needed: &dyn Fn(&Segment) -> bool| {
            let needing = self.open_segments().filter(|segment| is_needed(segment));
            needing.map(|segment| job(segment.base_offset)).find(|job| !self.is_deferred(*job))
        };
        let is_rolled = |segment: &Segment| segment.base_offset != self.active().base_offset;
        first(MaintenanceJob::SaveAborted, &|it| self.needs_aborted_index_saved(it))
            .or_else(|| first(MaintenanceJob::SaveSnapshot, &|it| self.needs_snapshot(it)))
            .or_else(|| {
                first(MaintenanceJob::FillIndexes, &|it| {
                    it.open.as_ref().is_some_and(|open| open.gap.is_some())
                })
            })
            .or_else(|| first(MaintenanceJob::Seal, &|it| is_rolled(it) && it.can_be_sealed()))
    }

    /// A new log's first epoch needs no file until it has an index or a second segment. Until then, recovery
    /// reads all its batches, as does that of Apache Kafka.
    fn needs_epochs_saved(&self) -> bool {
        let is_implied = || {
            self.lacks_epoch_file
                && matches!(self.epochs.entries(), [only] if only.start_offset == 0)
                && self.active().base_offset == 0
                && self.active().open.as_ref().is_some_and(|open| open.indexed_bytes == 0)
        };
        self.epochs_changed && !is_implied() && self.is_on_disk()
    }

    /// The file is rewritten in full, so it is saved only for the first aborted transaction, for a
    /// checkpoint, and when the segment has rolled.
    fn needs_aborted_index_saved(&self, segment: &Segment) -> bool {
        let is_due = |open: &OpenSegment| open.aborted_saved < open.aborted_due.max(1);
        let is_rolled = segment.base_offset != self.active().base_offset;
        (is_rolled || segment.open.as_deref().is_some_and(is_due)) && segment.aborted_unsaved() > 0
    }

    /// Order: recovery rebuilds aborted transactions only from the batches after the newest snapshot, so a
    /// snapshot is written once all earlier ones are saved. A segment sealed before that gets no snapshot,
    /// and recovery uses an older one.
    fn needs_snapshot(&self, segment: &Segment) -> bool {
        segment.open.as_ref().is_some_and(|open| open.snapshot.is_some())
            && segment.base_offset <= self.end.durable()
            && self.is_on_disk()
            && self
                .open_segments()
                .all(|it| it.base_offset >= segment.base_offset || it.aborted_unsaved() == 0)
    }

    fn unsynced_bytes(&self) -> usize {
        self.open_segments()
            .filter_map(|segment| segment.open.as_deref())
            .map(OpenSegment::unsynced_bytes)
            .sum()
    }

    /// The byte range to preallocate next.
    fn plan_preallocation(
        &mut self,
        base_offset: i64,
        step_max: u64,
        config: &LogConfig,
    ) -> Option<Range<u64>> {
        let open = Some(self.active_mut()).filter(|it| it.base_offset == base_offset)?.open.as_mut()?;
        // Start at the end of the written data, so that the tail is covered too.
        let written = u64::from(open.tail.written().end.position).next_multiple_of(BLOCK_BYTES as u64);
        let start = open.preallocation.reserved.max(written);
        let step = open.preallocation.step.min(step_max).max(PREALLOCATION_BYTES_MIN);
        let content = u64::from(open.tail.end().end.position).next_multiple_of(BLOCK_BYTES as u64);
        let end = (start.max(content) + step).min(preallocation_max(config));
        if start >= end {
            // The maximum is reached, so stop trying.
            open.preallocation.reserved = open.preallocation.reserved.max(preallocation_max(config));
            return None;
        }
        Some(start..end)
    }
}

impl Segment {
    /// The position from which preallocated space is not needed for the tail, if there is such space.
    fn unused_preallocation(&self) -> Option<u64> {
        let needed = u64::from(self.bytes).next_multiple_of(BLOCK_BYTES as u64);
        self.open.as_ref().is_some_and(|open| open.preallocation.reserved > needed).then_some(needed)
    }

    /// Whether the segment has a file and is fully durable, so that it can be sealed.
    fn can_be_sealed(&self) -> bool {
        let has_file = |open: &OpenSegment| !matches!(open.on_disk, OnDisk::NotCreated);
        let is_written = |open: &OpenSegment| open.durable.end.position == self.bytes;
        self.open.as_deref().is_some_and(|open| is_written(open) && has_file(open))
    }

    fn synced_end(&self) -> Option<BatchBoundary> {
        self.open.as_ref().map(|open| open.synced.end)
    }

    #[inline]
    pub(super) fn aborted_unsaved(&self) -> usize {
        let Some(open) = self.open.as_ref().filter(|open| matches!(open.on_disk, OnDisk::Ready(_))) else {
            return 0;
        };
        let durable = open.durable.end.offset;
        let entries = open.indexes.aborted.entries();
        entries.partition_point(|entry| entry.last_offset < durable).saturating_sub(open.aborted_saved)
    }

    #[inline]
    fn needs_index_files(&self) -> bool {
        let Some(open) = &self.open else { return false };
        let grown = open.synced.end.position.saturating_sub(open.indexed_bytes);
        let is_due = grown >= (open.indexed_bytes / 8).max(UNINDEXED_BYTES_MAX)
            || open.indexes.offsets.0.has_many_unsaved(open.synced.end.offset);
        // The entries of a gap could not be inserted later.
        is_due && open.on_disk.is_ready() && open.gap.is_none()
    }
}

impl OpenSegment {
    fn aborted_before(&self, offset: i64) -> AbortedIndex {
        let mut aborted = self.indexes.aborted.clone();
        aborted.truncate(offset);
        aborted
    }
}

/// One preallocation takes at most this part of the spare space, so that steps shrink as the disk fills.
const SPARE_BYTES_PER_STEP: u64 = 64;
/// With [`Durability::Written`](super::Durability), the number of written bytes that triggers an fsync.
const UNSYNCED_BYTES_MAX: usize = 8 << 20;
/// Index files are extended once the unindexed content, which recovery has to read, reaches both this size
/// and an eighth of the indexed content.
const UNINDEXED_BYTES_MAX: u32 = 4 << 20;
