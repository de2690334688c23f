//! Advancing the log start offset, checkpointing, closing and deleting a log.

use std::io;
use std::num::NonZero;
use std::rc::Rc;

use protocol::ids::Uuid;

use super::activity::Activity;
use super::remove::{PendingDeletion, UnsyncedDeletion};
use super::{Log, State};
use crate::Error;
use crate::catalogue::{self, Entry, RecoveryPoint};
use crate::checkpoint::{EpochStart, print_epochs, write_atomically};
use crate::data_dir::{PartitionDirState, suffixed_dir_name};
use crate::disk::LocalFuture;
use crate::format::{LEADER_EPOCHS, SegmentFile};
use crate::partition_dir::{self, Removal};
use crate::producers::Producers;
use crate::segment::{MaxTimestamp, OnDisk, Segment};

impl Log {
    /// Advances the log start offset to `offset`, which must be durable, for DeleteRecords and retention.
    /// Segments entirely below it leave the log immediately and the disk with the next maintenance run.
    /// Returns the resulting start offset, which never decreases.
    pub fn delete_before(&self, offset: i64, now_ms: i64) -> Result<i64, Error> {
        let config = self.config();
        let mut state = self.state.borrow_mut();
        let (start, end) = (state.start_offset, state.durable_offset);
        if offset > end {
            return Err(Error::OutOfRange { offset, start, end });
        }
        if offset <= start {
            return Ok(start);
        }
        state.advance_start(offset);
        if offset == state.end_offset && state.active().bytes > 0 {
            // Kafka: the active segment is deleted too, and an empty one preserves the log end offset.
            state.roll(offset, &config, now_ms);
        }
        state.advance_local_start(offset, now_ms);
        Ok(offset)
    }

    /// Returns a catalogue entry for the data that is on stable storage now. The entry is not clean, since a
    /// crash may follow. [`Self::maintain`] then saves the aborted transactions that the entry counts; a
    /// crash before that only slows down the next open.
    pub fn checkpoint(&self) -> Entry {
        if let Some(open) = &mut self.state.borrow_mut().active_mut().open {
            open.aborted_due = open.indexes.aborted.entries().len();
        }
        self.entry(false)
    }

    /// Makes everything durable and leaves the files as Kafka would: truncated to their content, with
    /// indexes, leader epochs and a producer snapshot. The log accepts no more appends. Returns a clean
    /// catalogue entry.
    pub fn close(self: &Rc<Self>) -> LocalFuture<'static, Result<Entry, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            log.start_closing().await;
            log.flush_to_segments().await.inspect_err(|error| log.fence(error))?;
            log.write_cache().disable();
            log.write_cache().save_marker().await.inspect_err(|error| log.fence(error))?;
            log.release_lease(|_| true).await.inspect_err(|error| log.fence(error))?;
            log.remove_all_deleted().await.inspect_err(|error| log.fence(error))?;
            log.write_files_on_close().await.inspect_err(|error| log.fence(error))?;
            let entry = log.entry(true);
            log.fence(&Error::Fenced("the log was closed".to_owned()));
            Ok(entry)
        })
    }

    async fn write_files_on_close(&self) -> Result<(), Error> {
        if !self.state.borrow().is_on_disk() {
            return Ok(());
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
                self.close_active_segment(active).await?;
            }
        }
        self.save_last_snapshot().await?;
        self.save_tiered_marker().await?;
        if self.state.borrow().epochs_changed {
            let epochs = print_epochs(self.state.borrow().epochs.entries());
            write_atomically(&*self.disk, &format!("{}/{LEADER_EPOCHS}", self.dir.directory()), epochs)
                .await?;
        }
        Ok(())
    }

    /// Trims the active segment and writes its indexes, as sealing does, but the segment stays active when
    /// the log is reopened.
    async fn close_active_segment(&self, base_offset: i64) -> Result<(), Error> {
        self.fill_indexes(base_offset).await?;
        let (file, bytes) = {
            let mut state = self.state.borrow_mut();
            let Some(segment) = state.segment_mut(base_offset) else { return Ok(()) };
            let bytes = segment.bytes;
            let Some(open) = &mut segment.open else { return Ok(()) };
            (open.on_disk.file(), bytes)
        };
        let Some(file) = file else { return Ok(()) };
        let truncated = self.truncate_and_sync(&*file, bytes).await;
        truncated.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.synced = open.durable;
        }
        self.write_indexes(base_offset, i64::MAX).await
    }

    /// Kafka: write a producer snapshot at the log end offset, so that the next startup replays nothing.
    async fn save_last_snapshot(&self) -> Result<(), Error> {
        let (end_offset, snapshot, stray) = {
            let state = self.state.borrow();
            (state.end_offset, state.producers.to_snapshot(), state.stray_snapshot.map(NonZero::get))
        };
        self.write_snapshot(end_offset, snapshot).await?;
        let Some(stray) = stray.filter(|stray| *stray != end_offset) else { return Ok(()) };
        if self.state.borrow().segment(stray).is_some() {
            return Ok(());
        }
        let path = self.path(stray, SegmentFile::Snapshot);
        match self.disk.remove(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io(&path, error)),
            _ => Ok(()),
        }
    }

    pub(super) fn is_untouched(&self, base_offset: i64) -> bool {
        let state = self.state.borrow();
        let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
        open.is_some_and(|open| matches!(open.on_disk, OnDisk::Unopened))
    }

    /// Takes the log out of use by durably renaming its directory with a `-delete` suffix. `id` makes the
    /// name unique. The caller then steps through the [`Removal`], now or after a restart.
    pub fn delete(self: &Rc<Self>, id: Uuid) -> LocalFuture<'static, Result<Removal, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            log.start_deletion().await;
            log.finish_deletion(id).await
        })
    }

    /// The first half of [`Self::delete`], which starts no I/O: fences the log, and waits until it is idle.
    #[doc(hidden)]
    pub async fn start_deletion(&self) {
        // Order: start closing before fencing, so that waiters woken by the fence do not treat it as a
        // failure.
        let closed = self.start_closing();
        self.fence(&Error::Fenced("the log was deleted".to_owned()));
        self.state.borrow_mut().discard_unsynced();
        closed.await;
    }

    /// The second half of [`Self::delete`], which renames the directory.
    #[doc(hidden)]
    pub async fn finish_deletion(&self, id: Uuid) -> Result<Removal, Error> {
        assert!(self.fenced().is_some(), "{} is deleted while in use", self.dir);
        let new_name = suffixed_dir_name(&self.dir.topic, self.dir.partition, PartitionDirState::Deleted, id);
        let removal = partition_dir::delete(&self.disk, &self.dir.directory(), new_name).await?;
        self.forget_lease();
        self.cache.evict_tails();
        self.forget_reads();
        Ok(removal)
    }

    fn entry(&self, is_clean: bool) -> Entry {
        let state = self.state.borrow();
        let mut entry = Entry {
            topic: self.dir.topic.clone(),
            partition: self.dir.partition,
            topic_id: self.dir.topic_id.0,
            log_start_offset: state.start_offset,
            is_clean,
            ..Entry::default()
        };
        if !state.is_on_disk() {
            if state.unsynced_deletions.is_empty() {
                entry.recovery.offset = state.local_start_offset;
            } else {
                // None of the log's data is known to be durable.
                entry.log_start_offset = 0;
            }
            entry.set_epochs(state.epochs.entries());
            return entry;
        }
        state.describe_segments(&mut entry);
        let offset = entry.recovery.offset;
        // The in-memory start offset may be beyond the data that survives a power loss.
        entry.log_start_offset = state.start_offset.min(offset);
        let epochs: Vec<EpochStart> =
            state.epochs.entries().iter().filter(|epoch| epoch.start_offset <= offset).copied().collect();
        entry.set_epochs(&epochs);
        match state.producers_before(offset) {
            Some(producers) => entry.set_producers(&producers),
            None => entry.set_producers(&state.producers),
        }
        entry
    }
}

impl State {
    pub(super) fn advance_start(&mut self, offset: i64) {
        self.start_offset = offset;
        self.epochs_changed |= self.epochs.truncate_start(offset);
        // A tiered log's segments do not imply its start.
        self.needs_start_checkpoint |= self.is_tiered;
    }

    pub(super) fn advance_local_start(&mut self, offset: i64, now_ms: i64) {
        (self.local_start_offset, self.start_moved_ms) = (offset.max(self.local_start_offset), now_ms);
        self.evict_segments_below_start(now_ms);
    }

    /// Removes the segments entirely below the local log start offset. While compaction is replacing segments
    /// this does nothing, and compaction calls it afterwards. A segment with a tail stays until the tail is
    /// written, so that a crash leaves no gap after its file.
    pub(super) fn evict_segments_below_start(&mut self, now_ms: i64) {
        if self.activities.has(Activity::Replace) {
            return;
        }
        let start_offset = self.local_start_offset;
        let is_removable = |pair: &&[Segment]| {
            pair[1].base_offset <= start_offset && pair[0].written_bytes() == pair[0].bytes
        };
        let count = self.segments.windows(2).take_while(is_removable).count();
        self.first_open = self.first_open.saturating_sub(count);
        for segment in self.segments.drain(..count) {
            let has_file =
                segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::NotCreated));
            if has_file {
                let padded = segment.padded();
                self.pending_deletion.push_back(PendingDeletion {
                    base_offset: segment.base_offset,
                    since_ms: now_ms,
                    padded,
                });
            }
            let base_offset = segment.base_offset;
            let unsynced = segment.open.filter(|open| open.synced != open.durable);
            if let Some(file) = unsynced.and_then(|open| open.on_disk.file()) {
                self.unsynced_deletions.push(UnsyncedDeletion { base_offset, file });
            }
        }
    }

    /// Discards the unwritten and unsynced data of a log that is being deleted.
    fn discard_unsynced(&mut self) {
        self.has_rolled_back_data = false;
        self.unsynced_deletions.clear();
        for open in self.segments.iter_mut().filter_map(|segment| segment.open.as_mut()) {
            let written = open.tail.written();
            open.tail.truncate(written.end.position);
            (open.durable, open.synced) = (written, written);
        }
    }

    /// Adds the segments to `entry`, up to and including the fsynced part of the first one that is not fully
    /// fsynced.
    fn describe_segments(&self, entry: &mut Entry) {
        let unsynced = self.segments.iter().position(|segment| {
            segment.open.as_ref().is_some_and(|open| open.synced.end.position < segment.bytes)
        });
        let last = unsynced.unwrap_or(self.segments.len() - 1);
        // A segment without a file is omitted, unless it is the only record of where the log continues.
        let has_file = |segment: &Segment| {
            segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::NotCreated))
        };
        let last = (0..=last).rev().find(|at| has_file(&self.segments[*at])).unwrap_or(0);
        for (at, segment) in self.segments[..=last].iter().enumerate() {
            let next = self.segments.get(at + 1).map(|next| next.base_offset);
            entry.segments.push(segment.describe(next));
        }
        let recovery = &self.segments[last];
        let described = &entry.segments[last];
        entry.recovery = RecoveryPoint {
            offset: described.next_offset,
            position: described.bytes,
            max_timestamp: described.max_timestamp,
        };
        entry.physical_bytes =
            recovery.open.as_ref().map_or(0, |open| open.preallocation.reserved).max(described.bytes.into());
    }

    /// The producer state without the batches from `offset` on, or `None` if no such batch affected it.
    fn producers_before(&self, offset: i64) -> Option<Producers> {
        let mut later = self.undo.iter().rev().take_while(|undo| undo.last_offset >= offset).peekable();
        later.peek()?;
        let mut producers = self.producers.clone();
        for undo in later {
            producers.roll_back(undo.producer_id, undo.before.clone());
        }
        Some(producers)
    }
}

impl Segment {
    fn describe(&self, next: Option<i64>) -> catalogue::Segment {
        let described = |bytes: u32, next_offset: i64, latest: MaxTimestamp| catalogue::Segment {
            base_offset: self.base_offset,
            bytes,
            next_offset,
            max_timestamp: latest.timestamp,
            offset_of_max_timestamp: latest.offset,
            ..catalogue::Segment::default()
        };
        let Some(open) = &self.open else {
            return described(self.bytes, next.unwrap_or(self.base_offset), self.latest);
        };
        let mark = open.synced;
        let aborted =
            open.indexes.aborted.entries().partition_point(|entry| entry.last_offset < mark.end.offset);
        let count = |entries: usize| u32::try_from(entries).expect("the entry count fits in u32");
        catalogue::Segment {
            first_timestamp: open.age.first_timestamp(),
            offset_index_entries: count(open.indexes.offsets.len()),
            time_index_entries: count(open.indexes.times.len()),
            aborted_index_entries: count(aborted),
            ..described(mark.end.position, mark.end.offset, mark.latest)
        }
    }
}
