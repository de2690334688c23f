//! Log truncation: a follower discards the records that its new leader does not have.
//!
//! Files are removed and truncated newest first, so that a crash at any step leaves a log without a hole. The
//! log is then reloaded as after a crash, so that no in-memory state refers to removed data. Before any of
//! this, the truncation is recorded for older catalogues (`recovery/truncation.rs`) and in the commit log.
//! A change of leaders truncates many logs at once, so they share their fsyncs [in bulk](crate::bulk).

use std::cmp::Reverse;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::activity::{Activity, ActivityGuard};
use super::read::BatchValidator;
use super::{Log, State};
use crate::Error;
use crate::bulk::Rank;
use crate::catalogue::Entry;
use crate::checkpoint::{Truncation, print_epochs, print_log_start};
use crate::disk::{LocalFuture, Mode};
use crate::format::{Corruption, FileState, LEADER_EPOCHS, SegmentFile, parse_segment_file_name};
use crate::leader_epochs::LeaderEpochs;
use crate::producers::{SnapshotEntry, encode_snapshot};
use crate::recovery::{Found, Occasion, Recovered, recover, truncation};
use crate::syncer::Syncer;

/// The records of a log that are in an object store, as far as a replica must know them to continue.
#[derive(Clone, Debug)]
pub struct RemotePrefix {
    /// From the log start offset to the end of a remote segment.
    pub offsets: Range<i64>,
    /// Epochs outside of `offsets` are ignored.
    pub epochs: LeaderEpochs,
    /// The producer state at the end of `offsets`.
    pub producers: Vec<SnapshotEntry>,
}

/// The point at which a log is truncated.
struct TruncationPoint {
    /// Base offset of the segment.
    segment: i64,
    position: u32,
    /// Everything below this offset is kept, and no record exists between it and `position`.
    offset: i64,
}

impl Log {
    /// Kafka's `truncateTo`: removes every batch that contains an offset at or above `offset`, and all state
    /// derived from it. The log then ends at `offset`, or at the end of the last remaining batch. Below the
    /// log start offset this is [`Self::restart_at`]. The producer state at a remote offset is unknown, so
    /// the log then restarts at its start offset.
    ///
    /// Once this returns `Ok`, the removed data never comes back; do not append before then. After an error
    /// it may be retried, unless the log is fenced.
    pub fn truncate(self: &Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            if offset < log.local_start_offset() {
                return log.restart_at(offset.min(log.start_offset())).await;
            }
            let (_running, syncer) = log.start_truncation(offset).await?;
            if offset < log.end_offset() {
                let point = log.find_truncation_point(offset).await?;
                log.record_truncation(point.offset, &syncer).await?;
                log.invalidate_saved_start(point.offset).await?;
                log.change_files_and_reload(log.truncate_files(&point, &syncer)).await?;
            }
            log.truncate_epochs(&syncer).await
        })
    }

    /// Kafka's `truncateFullyAndStartAt`: removes all records and starts the log at `offset`, whatever its
    /// previous range. Otherwise as [`Self::truncate`].
    pub fn restart_at(self: &Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>> {
        let log = Rc::clone(self);
        Box::pin(async move {
            if offset < 0 {
                let (start, end) = (log.start_offset(), log.end_offset());
                return Err(Error::OutOfRange { offset, start, end });
            }
            let (_running, syncer) = log.start_truncation(i64::MIN).await?;
            log.clear(offset, &syncer).await
        })
    }

    /// Removes all records and continues as a tiered log after `prefix`. A crash leaves a part of the old
    /// log, an empty log at the start of `prefix`, or the result. Otherwise as [`Self::truncate`].
    pub async fn restart_after(&self, prefix: RemotePrefix) -> Result<(), Error> {
        let RemotePrefix { offsets: Range { start, end }, mut epochs, producers } = prefix;
        if !(0..=end).contains(&start) {
            return Err(Error::OutOfRange { offset: start, start: 0, end });
        }
        epochs.truncate_start(start);
        epochs.truncate_end(end);
        let (_running, syncer) = self.start_truncation(i64::MIN).await?;
        self.clear(start, &syncer).await?;
        let file_changes = async {
            syncer.write_atomically(&self.start_path(), print_log_start(start)).await?;
            self.write_tiered_marker().await?;
            let path = format!("{}/{LEADER_EPOCHS}", self.dir.directory());
            syncer.write_atomically(&path, print_epochs(epochs.entries())).await?;
            self.write_snapshot(end, encode_snapshot(&producers)).await?;
            // Order: last, because recovery ignores epochs and snapshots beyond the log's end.
            self.rename_segment(start, end, &syncer).await
        };
        self.change_files_and_reload(file_changes).await?;
        let mut state = self.state.borrow_mut();
        (state.epochs, state.epochs_changed) = (epochs, false);
        state.start.record_marker_written();
        Ok(())
    }

    /// Leaves an empty log that starts at `offset`.
    async fn clear(&self, offset: i64, syncer: &Syncer<'_>) -> Result<(), Error> {
        let first = self.first_file(offset, syncer).await?;
        self.record_truncation(first.min(offset), syncer).await?;
        self.invalidate_saved_start(offset).await?;
        self.change_files_and_reload(self.replace_files(first, offset, syncer)).await?;
        {
            let mut state = self.state.borrow_mut();
            state.start.restart();
            state.epochs.clear();
        }
        self.save_tiered_marker().await?;
        self.truncate_epochs(syncer).await
    }

    /// Waits for running activities, then fsyncs everything in the log's own files. Waiters for appends
    /// beyond `offset` get an error.
    async fn start_truncation(&self, offset: i64) -> Result<(ActivityGuard<'_>, Syncer<'_>), Error> {
        let fail_waiters =
            || self.waiters.fail(offset, false, &Error::Fenced("the log is being truncated".to_owned()));
        // Order: fail the waiters first, so that a flush in flight cannot acknowledge data that is about to
        // be removed.
        if self.state.borrow().activities.allows(Activity::Truncate) {
            fail_waiters();
        }
        let running = self.start(Activity::Truncate).await?;
        fail_waiters();
        self.flush_to_segments().await?;
        // Writes with acks=all wait for this replica.
        let syncer = self.bulk_syncer(Rank::First).await;
        self.sync_written(&syncer).await?;
        self.sync_durable().await?;
        self.fenced().map_or(Ok((running, syncer)), Err)
    }

    /// Runs `file_changes` and reloads the log. A failure fences the log, and the next open recovers from
    /// there.
    async fn change_files_and_reload(
        &self,
        file_changes: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let _opening = self.start(Activity::Open).await?;
        let mut swapping = self.start(Activity::Swap).await?;
        let file_changes = async {
            file_changes.await?;
            self.reload().await
        };
        swapping.critical(file_changes).await.inspect_err(|error| self.fence(error))
    }

    /// Finds the start of the first batch with an offset at or above `offset`, or else the end of the segment
    /// that would hold it.
    async fn find_truncation_point(&self, offset: i64) -> Result<TruncationPoint, Error> {
        let extent = self.extent_of(offset)?.expect("the offset is within the log");
        let segment = extent.base_offset;
        let path = self.path(segment, SegmentFile::Log);
        let mut cursor = self.seek(extent, offset, SEARCH_BYTES).await?;
        let mut validator = BatchValidator::new(&path, extent);
        loop {
            let expected = validator.next_offset();
            let step = cursor.next().await.map_err(|error| Error::io(&path, error))?;
            match validator.batch(step)? {
                Some((_, batch)) if batch.last_offset < offset => {}
                Some((position, _)) => return Ok(TruncationPoint { segment, position, offset: expected }),
                None => return Ok(TruncationPoint { segment, position: extent.bytes, offset: expected }),
            }
        }
    }

    /// Ensures that neither a catalogue nor a commit log restores data from `offset` on. That data is all in
    /// the log's own files, so nothing is lost if the truncation then does not happen.
    async fn record_truncation(&self, offset: i64, syncer: &Syncer<'_>) -> Result<(), Error> {
        let truncation = Truncation { offset, end_offset: self.end_offset() };
        truncation::record(syncer, &self.dir.directory(), truncation).await?;
        self.truncate_journal(offset).await?;
        self.revoke(offset, syncer).await
    }

    async fn truncate_files(&self, point: &TruncationPoint, syncer: &Syncer<'_>) -> Result<(), Error> {
        let is_kept_type = |file| matches!(file, SegmentFile::Log | SegmentFile::Snapshot);
        let is_kept = |base_offset, file| {
            base_offset < point.segment || (base_offset == point.segment && is_kept_type(file))
        };
        self.remove_all_but(is_kept, syncer).await?;
        self.truncate_segment(point.segment, point.position, syncer).await
    }

    /// The base offset of the oldest segment with a file. If there is none, creates one at `offset`.
    async fn first_file(&self, offset: i64, syncer: &Syncer<'_>) -> Result<i64, Error> {
        self.ensure_directory(syncer).await?;
        let files = self.files().await?;
        if let Some((first, _)) = files.iter().rfind(|(_, file)| *file == SegmentFile::Log) {
            return Ok(*first);
        }
        let path = self.path(offset, SegmentFile::Log);
        self.disk.open(&path, Mode::DirectCreate).await.map_err(|error| Error::opening(&path, error))?;
        Ok(offset)
    }

    /// Empties the first segment and renames it to `offset`, so that some file always records where the log
    /// continues.
    async fn replace_files(&self, first: i64, offset: i64, syncer: &Syncer<'_>) -> Result<(), Error> {
        let is_kept_type = |file| matches!(file, SegmentFile::Log | SegmentFile::Snapshot);
        self.remove_all_but(|base_offset, file| base_offset == first && is_kept_type(file), syncer).await?;
        self.truncate_segment(first, 0, syncer).await?;
        // Order: a tiered log that still has its epochs may continue from here, and needs its producers.
        let epochs = format!("{}/{LEADER_EPOCHS}", self.dir.directory());
        for path in [epochs, self.path(first, SegmentFile::Snapshot)] {
            match self.disk.remove(&path).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io(&path, error)),
                _ => {}
            }
        }
        self.rename_segment(first, offset, syncer).await
    }

    /// Durably gives an empty segment another base offset.
    async fn rename_segment(&self, from: i64, to: i64, syncer: &Syncer<'_>) -> Result<(), Error> {
        let directory = self.dir.directory();
        let failed = |error| Error::io(&directory, error);
        if from != to {
            let (from, to) = (self.path(from, SegmentFile::Log), self.path(to, SegmentFile::Log));
            self.disk.rename(&from, &to).await.map_err(failed)?;
        }
        syncer.sync_dir(&directory).await
    }

    /// Lists the segment files, newest segment first, with each `.log` before its auxiliary files.
    async fn files(&self) -> Result<Vec<(i64, SegmentFile)>, Error> {
        let directory = self.dir.directory();
        let entries = self.disk.list(&directory).await.map_err(|error| Error::io(&directory, error))?;
        let names = entries.iter().filter_map(|entry| parse_segment_file_name(&entry.name));
        let in_use = names.filter(|(_, _, state)| *state == FileState::InUse);
        let mut files: Vec<(i64, SegmentFile)> =
            in_use.map(|(base_offset, file, _)| (base_offset, file)).collect();
        files.sort_unstable_by_key(|(base_offset, file)| (Reverse(*base_offset), *file));
        Ok(files)
    }

    async fn remove_all_but(
        &self,
        is_kept: impl Fn(i64, SegmentFile) -> bool,
        syncer: &Syncer<'_>,
    ) -> Result<(), Error> {
        let mut has_removed = false;
        // Order: changes to a directory become durable in order, so a crash leaves no hole in the log.
        for (base_offset, file) in self.files().await? {
            if !is_kept(base_offset, file) {
                let path = self.path(base_offset, file);
                self.disk.remove(&path).await.map_err(|error| Error::io(&path, error))?;
                has_removed = true;
            }
        }
        if has_removed { syncer.sync_dir(&self.dir.directory()).await } else { Ok(()) }
    }

    async fn truncate_segment(&self, base_offset: i64, bytes: u32, syncer: &Syncer<'_>) -> Result<(), Error> {
        let path = self.path(base_offset, SegmentFile::Log);
        let file = self.disk.open(&path, Mode::Direct).await.map_err(|error| Error::opening(&path, error))?;
        let failed = |error| Error::io(&path, error);
        file.truncate(u64::from(bytes)).await.map_err(failed)?;
        self.run_fsync(syncer.sync_file(&*file, &path)).await.map_err(failed)
    }

    /// Reloads the log's state from its files.
    async fn reload(&self) -> Result<(), Error> {
        let (log_start_offset, created_ms) = {
            let state = self.state.borrow();
            (state.start.offset(), state.active().open.as_ref().map_or(0, |open| open.age.created_ms()))
        };
        let known = Entry { log_start_offset, ..Entry::default() };
        let recovered = recover(
            &*self.disk,
            Occasion::Reload,
            &self.dir,
            &self.config(),
            Some(&known),
            self.is_tiered(),
            created_ms,
        )
        .await?;
        let Found::Log(recovered) = recovered else {
            return Err(Corruption::new(0, "no segment is left").at(&self.dir.directory()));
        };
        let end_offset = recovered.end_offset;
        let start_offset = self.start_offset().min(end_offset);
        self.state.borrow_mut().reset_to(*recovered);
        self.cache.evict_tails();
        self.forget_reads();
        self.waiters.advance(end_offset);
        self.delete_before(start_offset, created_ms).map(drop)
    }

    /// Kafka: also removes an epoch that starts at the log end offset. Its leader never wrote in it, and the
    /// next leader's batches at that offset may have an older epoch.
    async fn truncate_epochs(&self, syncer: &Syncer<'_>) -> Result<(), Error> {
        let is_on_disk = {
            let mut state = self.state.borrow_mut();
            let end_offset = state.end.offset();
            state.epochs_changed |= state.epochs.truncate_end(end_offset);
            state.is_on_disk()
        };
        // Order: save now, because recovery trusts the file over the batches that are appended next.
        if is_on_disk { self.save_epochs(syncer).await } else { Ok(()) }
    }
}

impl State {
    fn reset_to(&mut self, recovered: Recovered) {
        let mut read = Self::from_recovered(recovered);
        let later = std::mem::replace(&mut self.producers, read.producers);
        self.producers.inherit_from(&later);
        let holes = read.rare.take().map(|it| it.holes).unwrap_or_default();
        if self.rare.is_some() || !holes.is_empty() {
            let rare = self.rare.get_or_insert_default();
            (rare.recent_writers, rare.refused_gap, rare.holes) = (None, None, holes);
        }
        for segment in read.segments.iter_mut().filter(|it| it.open.is_none()) {
            let before =
                self.segment(segment.base_offset).filter(|it| it.open.is_none() && it.bytes == segment.bytes);
            segment.aborted = before.map(|it| it.aborted).unwrap_or(segment.aborted);
        }
        self.segments = read.segments;
        self.first_open = read.first_open;
        self.end = read.end;
        self.start.reload(&read.start, self.end.durable());
        self.write_cache.iter_mut().for_each(|cache| cache.rewind());
        self.epochs_changed = true;
        self.undo.clear();
        self.deletions.reload(read.deletions.pending());
        self.snapshots = read.snapshots;
    }
}

/// The read size for a search that starts at an index entry.
const SEARCH_BYTES: usize = 64 << 10;
