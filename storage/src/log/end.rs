//! How a log, or the older part of it, comes to an end: the start moves on, a checkpoint is taken, the log is
//! closed or deleted.

use std::io;
use std::num::NonZero;
use std::rc::Rc;

use protocol::ids::Uuid;

use super::activity::Activity;
use super::remove::{Doomed, DoomedUnsynced};
use super::{Log, State};
use crate::Error;
use crate::catalogue::{self, Entry, RecoveryPoint};
use crate::checkpoint::{EpochStart, print_epochs, write_atomically};
use crate::data_dir::{FolderState, folder_name_aside};
use crate::disk::LocalFuture;
use crate::folder::{self, Removal};
use crate::format::{LEADER_EPOCHS, SegmentFile};
use crate::producers::Producers;
use crate::segment::{Latest, OnDisk, Segment};

impl Log {
    /// The log now starts at `offset`, which has to be durable: DeleteRecords and retention. Segments wholly below
    /// it leave the log at once and the disk with the next upkeep. Returns the new start, which is the old one
    /// if that is higher.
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
        (state.start_offset, state.start_moved_ms) = (offset, now_ms);
        state.epochs_changed |= state.epochs.truncate_start(offset);
        if offset == state.end_offset && state.active().bytes > 0 {
            // Kafka: the active segment goes too, and an empty one says where the log goes on.
            state.roll(offset, &config, now_ms);
        }
        state.doom_segments(now_ms);
        Ok(offset)
    }

    /// What a catalogue should say of this log, as of what is on stable storage now. Not clean: a crash may follow.
    /// [`Self::upkeep`] then saves the aborted transactions that it counts; a crash before that costs the next opening time.
    pub fn checkpoint(&self) -> Entry {
        if let Some(open) = &mut self.state.borrow_mut().active_mut().open {
            open.aborted_due = open.indexes.aborted.entries().len();
        }
        self.entry(false)
    }

    /// Makes everything durable and leaves the files as Kafka would: cut to size, with indexes, epochs and a
    /// snapshot of producers. The log takes nothing more. The entry it returns is clean.
    pub fn close(self: &Rc<Self>) -> LocalFuture<'static, Result<Entry, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            log.begin_ending().await;
            log.flush_to_segments().await.inspect_err(|error| log.fence(error))?;
            log.remove_all_doomed().await.inspect_err(|error| log.fence(error))?;
            log.leave_in_order().await.inspect_err(|error| log.fence(error))?;
            let entry = log.entry(true);
            log.fence(&Error::Fenced("the log was closed".to_owned()));
            Ok(entry)
        })
    }

    async fn leave_in_order(&self) -> Result<(), Error> {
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
                self.leave_active(active).await?;
            }
        }
        self.save_last_snapshot().await?;
        if self.state.borrow().epochs_changed {
            let epochs = print_epochs(self.state.borrow().epochs.entries());
            write_atomically(&*self.disk, &format!("{}/{LEADER_EPOCHS}", self.dir.folder()), epochs).await?;
        }
        Ok(())
    }

    /// As sealing, but the segment goes on when the log is opened again.
    async fn leave_active(&self, base_offset: i64) -> Result<(), Error> {
        self.fill_indexes(base_offset).await?;
        let (file, bytes) = {
            let mut state = self.state.borrow_mut();
            let Some(segment) = state.segment_mut(base_offset) else { return Ok(()) };
            let (latest, bytes) = (segment.latest, segment.bytes);
            let Some(open) = &mut segment.open else { return Ok(()) };
            open.indexes.times.append_last(latest.timestamp, latest.offset);
            (open.on_disk.file(), bytes)
        };
        let Some(file) = file else { return Ok(()) };
        let cut = self.cut_to(&*file, bytes).await;
        cut.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
            open.synced = open.durable;
        }
        self.write_indexes(base_offset, i64::MAX).await
    }

    /// Kafka: a snapshot at the log's end, so that the next start replays nothing.
    async fn save_last_snapshot(&self) -> Result<(), Error> {
        let (end_offset, snapshot, stray) = {
            let state = self.state.borrow();
            (state.end_offset, state.producers.to_snapshot(), state.stray_snapshot.map(NonZero::get))
        };
        write_atomically(&*self.disk, &self.path(end_offset, SegmentFile::Snapshot), snapshot).await?;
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
        open.is_some_and(|open| matches!(open.on_disk, OnDisk::Untouched))
    }

    /// Takes the log out of use: its folder is renamed away, durably, and is then no partition any more. `id` makes
    /// the name unique. What is left to do is to step through the [`Removal`], now or after a restart.
    pub fn delete(self: &Rc<Self>, id: Uuid) -> LocalFuture<'static, Result<Removal, Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            // Order: those who hear of the fence see that it is no failure.
            let ended = log.begin_ending();
            log.fence(&Error::Fenced("the log was deleted".to_owned()));
            log.state.borrow_mut().forget_unsynced();
            ended.await;
            let (topic, partition) = (&log.dir.topic, log.dir.partition);
            let aside = folder_name_aside(topic, partition, FolderState::Deleted, id);
            let folder = log.dir.folder();
            let removal = folder::delete(&log.disk, &folder, aside).await?;
            log.cache.forget(&log.tails, &log.windows);
            log.forget_ahead();
            Ok(removal)
        })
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
            if state.doomed_unsynced.is_empty() {
                entry.recovery.offset = state.start_offset;
            } else {
                // Nothing of it is known to last.
                entry.log_start_offset = 0;
            }
            entry.set_epochs(state.epochs.entries());
            return entry;
        }
        state.describe_segments(&mut entry);
        let offset = entry.recovery.offset;
        // The start may be ahead of what a power cut leaves.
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
    /// Takes segments wholly below the start out of the log, unless compaction is just replacing some: then it does
    /// that afterwards. One with a tail stays until that is written: a crash must not find a gap behind its file.
    pub(super) fn doom_segments(&mut self, now_ms: i64) {
        if self.activities.has(Activity::Replace) {
            return;
        }
        let start_offset = self.start_offset;
        let goes = |pair: &&[Segment]| {
            pair[1].base_offset <= start_offset && pair[0].written_bytes() == pair[0].bytes
        };
        let count = self.segments.windows(2).take_while(goes).count();
        self.first_open = self.first_open.saturating_sub(count);
        for segment in self.segments.drain(..count) {
            let has_file = segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::Nothing));
            if has_file {
                let padded = segment.padded();
                self.doomed.push_back(Doomed { base_offset: segment.base_offset, since_ms: now_ms, padded });
            }
            let base_offset = segment.base_offset;
            let unsynced = segment.open.filter(|open| open.synced != open.durable);
            if let Some(file) = unsynced.and_then(|open| open.on_disk.file()) {
                self.doomed_unsynced.push(DoomedUnsynced { base_offset, file });
            }
        }
    }

    /// It went with its log.
    fn forget_unsynced(&mut self) {
        self.has_remains = false;
        self.doomed_unsynced.clear();
        for open in self.segments.iter_mut().filter_map(|segment| segment.open.as_mut()) {
            let written = open.tail.written();
            open.tail.truncate(written.end.position);
            (open.durable, open.synced) = (written, written);
        }
    }

    /// Lists segments up to the one that is not yet all on stable storage, and that one as far as it is.
    fn describe_segments(&self, entry: &mut Entry) {
        let unsynced = self.segments.iter().position(|segment| {
            segment.open.as_ref().is_some_and(|open| open.synced.end.position < segment.bytes)
        });
        let last = unsynced.unwrap_or(self.segments.len() - 1);
        // A segment without a file is none yet, unless nothing else says where the log goes on.
        let is_there = |segment: &Segment| {
            segment.open.as_ref().is_none_or(|open| !matches!(open.on_disk, OnDisk::Nothing))
        };
        let last = (0..=last).rev().find(|at| is_there(&self.segments[*at])).unwrap_or(0);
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
            recovery.open.as_ref().map_or(0, |open| open.room.reserved).max(described.bytes.into());
    }

    /// Producers without the batches from `offset` on; None if there are none such.
    fn producers_before(&self, offset: i64) -> Option<Producers> {
        let mut later = self.undo.iter().rev().take_while(|undo| undo.last_offset >= offset).peekable();
        later.peek()?;
        let mut producers = self.producers.clone();
        for undo in later {
            producers.take_back(undo.producer_id, undo.before.clone());
        }
        Some(producers)
    }
}

impl Segment {
    fn describe(&self, next: Option<i64>) -> catalogue::Segment {
        let described = |bytes: u32, next_offset: i64, latest: Latest| catalogue::Segment {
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
        let count = |entries: usize| u32::try_from(entries).expect("fewer than a segment's bytes");
        catalogue::Segment {
            first_timestamp: open.first_timestamp,
            offset_index_entries: count(open.indexes.offsets.len()),
            time_index_entries: count(open.indexes.times.len()),
            aborted_index_entries: count(aborted),
            ..described(mark.end.position, mark.end.offset, mark.latest)
        }
    }
}
