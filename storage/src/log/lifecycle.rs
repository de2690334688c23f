//! Advancing the log start offset, closing and deleting a log.

use std::rc::Rc;

use protocol::ids::Uuid;

use super::activity::Activity;
use super::{Log, State};
use crate::Error;
use crate::bulk::Rank;
use crate::catalogue::{self, Entry};
use crate::data_dir::{PartitionDirState, suffixed_dir_name};
use crate::disk::LocalFuture;
use crate::format::SegmentFile;
use crate::partition_dir::{self, Removal};
use crate::producers::Producers;
use crate::segment::aborted_index::AbortedDigest;
use crate::segment::{MaxTimestamp, OnDisk, Segment};
use crate::syncer::Syncer;

impl Log {
    /// Advances the log start offset to `offset`, which must be durable, for DeleteRecords and retention.
    /// Segments entirely below it leave the log immediately and the disk with the next maintenance run.
    /// Returns the resulting start offset, which never decreases.
    pub fn delete_before(&self, offset: i64, now_ms: i64) -> Result<i64, Error> {
        let config = self.config();
        let mut state = self.state.borrow_mut();
        let (start, end) = (state.start.offset(), state.end.durable());
        if offset > end {
            return Err(Error::OutOfRange { offset, start, end });
        }
        if offset <= start {
            return Ok(start);
        }
        state.advance_start(offset);
        if offset == state.end.offset() && state.active().bytes > 0 {
            // Kafka: the active segment is deleted too, and an empty one preserves the log end offset.
            state.roll(offset, &config, now_ms);
        }
        state.advance_local_start(offset, now_ms);
        Ok(offset)
    }

    /// Makes everything durable and leaves the files as Kafka would: truncated to their content, with
    /// indexes, leader epochs and a producer snapshot. The log accepts no more appends. Returns a clean
    /// catalogue entry, which [may omit producers](Entry::producers()).
    pub fn close(self: &Rc<Self>) -> LocalFuture<'static, Result<Entry, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            log.start_closing().await;
            log.flush_to_segments().await.inspect_err(|error| log.fence(error))?;
            log.write_cache().disable();
            log.write_cache().save_marker().await.inspect_err(|error| log.fence(error))?;
            log.close_files().await.inspect_err(|error| log.fence(error))?;
            let entry = log.entry(true, i64::MIN);
            log.fence(&Error::Fenced("the log was closed".to_owned()));
            Ok(entry)
        })
    }

    /// All changes to the directory share one fsync.
    async fn close_files(&self) -> Result<(), Error> {
        // Clients wait for a log that is closed for a move.
        let syncer = self.bulk_syncer(Rank::First).await.deferring_dirs();
        let written = self.write_files_on_close(&syncer).await;
        // This needs no space, so even a full disk can do without its commit log.
        let released = self.release_lease(|_| true, &syncer).await;
        let snapshot = written?;
        released?;
        syncer.sync_dirs().await.map_err(|error| Error::io(&self.dir.directory(), error))?;
        self.record_last_snapshot(snapshot).await;
        Ok(())
    }

    /// Returns the result of [`Self::write_last_snapshot`].
    async fn write_files_on_close(&self, syncer: &Syncer<'_>) -> Result<Option<Producers>, Error> {
        self.remove_all_deleted().await?;
        if !self.state.borrow().is_on_disk() {
            return Ok(None);
        }
        let open: Vec<i64> = {
            let state = self.state.borrow();
            state.open_segments().map(|segment| segment.base_offset).collect()
        };
        let active = self.state.borrow().active().base_offset;
        for base_offset in open {
            self.save_snapshot(base_offset).await?;
            if base_offset != active {
                self.seal(base_offset).await?;
            } else if !self.is_untouched(active) {
                self.close_active_segment(active, syncer).await?;
            }
        }
        let snapshot = self.write_last_snapshot(syncer).await?;
        self.save_tiered_marker().await?;
        self.save_epochs(syncer).await?;
        Ok(snapshot)
    }

    /// Trims the active segment and writes its indexes, as sealing does, but the segment stays active when
    /// the log is reopened.
    async fn close_active_segment(&self, base_offset: i64, syncer: &Syncer<'_>) -> Result<(), Error> {
        self.fill_indexes(base_offset).await?;
        let (file, bytes) = {
            let mut state = self.state.borrow_mut();
            let Some(segment) = state.segment_mut(base_offset) else { return Ok(()) };
            let bytes = segment.bytes;
            let Some(open) = &mut segment.open else { return Ok(()) };
            (open.on_disk.file(), bytes)
        };
        let Some(file) = file else { return Ok(()) };
        let path = self.path(base_offset, SegmentFile::Log);
        let failed = |error| Error::io(&path, error);
        file.truncate(bytes.into()).await.map_err(failed)?;
        self.run_fsync(syncer.sync_file(&*file, &path)).await.map_err(failed)?;
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.synced = open.durable;
        }
        self.write_indexes(base_offset, i64::MAX, syncer).await
    }

    pub(super) fn is_untouched(&self, base_offset: i64) -> bool {
        let state = self.state.borrow();
        let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
        open.is_some_and(|open| matches!(open.on_disk, OnDisk::Unopened))
    }

    /// Fences the log for [`Self::finish_deletion`], and waits until it is idle. Starts no I/O.
    pub async fn start_deletion(&self) {
        // Order: start closing before fencing, so that waiters woken by the fence do not treat it as a
        // failure.
        let closed = self.start_closing();
        self.fence(&Error::Fenced("the log was deleted".to_owned()));
        self.state.borrow_mut().discard_unsynced();
        closed.await;
    }

    /// Takes the log out of use by durably renaming its directory with a `-delete` suffix. `id` makes the
    /// name unique. The caller then steps through the [`Removal`], now or after a restart.
    pub async fn finish_deletion(&self, id: Uuid) -> Result<Removal, Error> {
        assert!(self.fenced().is_some(), "{} is deleted while in use", self.dir);
        let new_name = suffixed_dir_name(&self.dir.topic, self.dir.partition, PartitionDirState::Deleted, id);
        let removal = partition_dir::delete(&self.disk, &self.dir.directory(), new_name).await?;
        self.forget_lease();
        self.cache.evict_tails();
        self.forget_reads();
        Ok(removal)
    }
}

impl State {
    pub(super) fn advance_start(&mut self, offset: i64) {
        self.start.advance(offset, self.end.durable());
        self.epochs_changed |= self.epochs.truncate_start(offset);
    }

    pub(super) fn advance_local_start(&mut self, offset: i64, now_ms: i64) {
        self.start.advance_local(offset, self.end.durable(), now_ms);
        self.evict_segments_below_start(now_ms);
    }

    /// Removes the segments entirely below the local log start offset. While compaction is replacing segments
    /// this does nothing, and compaction calls it afterwards. A segment with a tail stays until the tail is
    /// written, so that a crash leaves no gap after its file.
    pub(super) fn evict_segments_below_start(&mut self, now_ms: i64) {
        if self.activities.has(Activity::Replace) {
            return;
        }
        let start_offset = self.start.local();
        let is_removable = |pair: &&[Segment]| {
            pair[1].base_offset <= start_offset && pair[0].written_bytes() == pair[0].bytes
        };
        let count = self.segments.windows(2).take_while(is_removable).count();
        self.first_open = self.first_open.saturating_sub(count);
        for segment in self.segments.drain(..count) {
            self.deletions.add(&segment, now_ms);
        }
    }

    /// Discards the unwritten and unsynced data of a log that is being deleted.
    fn discard_unsynced(&mut self) {
        self.has_rolled_back_data = false;
        self.deletions.discard_unsynced();
        for open in self.segments.iter_mut().filter_map(|segment| segment.open.as_mut()) {
            let written = open.tail.written();
            open.tail.truncate(written.end.position);
            (open.durable, open.synced) = (written, written);
        }
    }
}

impl Segment {
    pub(super) fn describe(&self, next: Option<i64>) -> catalogue::Segment {
        let described = |bytes: u32, next_offset: i64, latest: MaxTimestamp| catalogue::Segment {
            base_offset: self.base_offset,
            bytes,
            next_offset,
            max_timestamp: latest.timestamp,
            offset_of_max_timestamp: latest.offset,
            ..catalogue::Segment::default()
        };
        let Some(open) = &self.open else {
            return self.aborted.describe(described(
                self.bytes,
                next.unwrap_or(self.base_offset),
                self.latest,
            ));
        };
        let mark = open.synced;
        let count = |entries: usize| u32::try_from(entries).expect("the entry count fits in u32");
        self.synced_aborted().describe(catalogue::Segment {
            first_timestamp: open.age.first_timestamp(),
            offset_index_entries: count(open.indexes.offsets.len()),
            time_index_entries: count(open.indexes.times.len()),
            ..described(mark.end.position, mark.end.offset, mark.latest)
        })
    }

    /// The digest of the aborted transactions up to the end of the fsynced data.
    pub(super) fn synced_aborted(&self) -> AbortedDigest {
        let Some(open) = self.open.as_ref().filter(|open| open.on_disk.is_ready()) else {
            return self.aborted;
        };
        let entries = open.indexes.aborted.entries();
        self.aborted
            .extended(&entries[..entries.partition_point(|it| it.last_offset < open.synced.end.offset)])
    }
}
