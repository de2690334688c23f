//! Flushing makes pending batches durable, either through the core's group commit (`commit.rs`) or, in this
//! file, by writing directly to the segment. Batches appended during a flush join the next, which waits for
//! it unless both go to the commit log. The rules that recovery relies on are at the top of `write.rs`.

use std::rc::Rc;

use super::activity::Activity;
use super::write::WriteScope;
use super::{Flushed, Log, State};
use crate::Error;
use crate::commit_log::Staging;
use crate::disk::LocalFuture;
use crate::format::SegmentFile;
use crate::segment::Mark;

impl Log {
    /// Whether there are pending batches and a flush can start. If so, pass the log to a
    /// [`GroupCommit`](crate::group_commit::GroupCommit), or spawn [`Self::flush`].
    pub fn needs_flush(&self) -> bool {
        let state = self.state.borrow();
        state.allows_flush() && state.first_pending().is_some()
    }

    /// Flushes until all appended batches are durable. Returns immediately if another flush is running. Do
    /// not cancel the future, because that fences the log.
    pub fn flush(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        let log = Rc::clone(self);
        Box::pin(async move {
            while log.needs_flush() {
                log.flush_step().await;
            }
        })
    }

    async fn flush_step(&self) {
        if let Some(commit_log) = self.commit_log()
            && let Staging::Staged(group, _) = self.stage(commit_log.frame_bytes_max())
        {
            // Other ready tasks may join the group.
            futures_lite::future::yield_now().await;
            commit_log.commit(group).await;
        } else {
            self.flush_directly().await;
        }
    }

    /// Writes the oldest pending batches to their segment, together with any earlier batches in its tail.
    pub(crate) async fn flush_directly(&self) -> Flushed {
        let running = self.needs_flush().then(|| self.try_start(Activity::Flush));
        let Some(mut running) = running.flatten() else { return Flushed::default() };
        let flushing = async {
            match self.write_pending().await {
                Ok(flushed) => return flushed,
                Err(error) => self.fail_flush(&error),
            }
            match self.erase_rolled_back_data().await {
                // After a transient error, the next flush retries the cleanup before it writes anything.
                Err(error) if !error.is_transient() => self.fence(&error),
                _ => {}
            }
            Flushed::default()
        };
        running.critical(flushing).await
    }

    async fn write_pending(&self) -> Result<Flushed, Error> {
        self.erase_rolled_back_data().await?;
        let first = self.state.borrow().first_pending();
        let Some(base_offset) = first else { return Ok(Flushed::default()) };
        self.prepare_file(base_offset).await?;
        self.write_segment(base_offset, WriteScope::Pending).await
    }

    /// Writes every batch to its segment file or rolls it back, before the log is closed or truncated.
    pub(super) async fn flush_to_segments(&self) -> Result<(), Error> {
        self.resume();
        loop {
            self.activity_changes.until_true(|| !self.is_running(Activity::Flush)).await;
            if !self.needs_flush() {
                break;
            }
            self.flush_directly().await;
        }
        if self.is_stalled() {
            return Err(Error::Full);
        }
        self.fenced().map_or(Ok(()), Err)?;
        self.erase_rolled_back_data().await?;
        self.write_durable().await
    }

    /// Records that a segment is durable up to `mark`, which makes the data readable, and wakes the waiters.
    pub(super) fn advance_durable(&self, base_offset: i64, mark: Mark) {
        {
            let mut state = self.state.borrow_mut();
            if let Some(segment) = state.segment_mut(base_offset) {
                segment.set_durable(mark);
            }
            let before = state.end.advance_durable(mark.end.offset);
            state.prune_undo(before);
            state.write_cache.iter_mut().for_each(|cache| cache.advance_durable(mark.end.offset));
            state.pauses.resume();
        }
        self.waiters.advance(mark.end.offset);
    }

    /// Handles a failed flush. After a lack of space, file descriptors or memory, the pending appends are
    /// rolled back: their waiters get the error, and the next append reuses their offsets. Any other error
    /// fences the log.
    pub(super) fn fail_flush(&self, error: &Error) {
        if !error.is_transient() {
            return self.fence(error);
        }
        let durable_offset = {
            let mut state = self.state.borrow_mut();
            // Reusing offsets that a follower has fetched would make the replicas diverge within one leader
            // epoch.
            let is_replicated =
                state.end.is_pending_replicated() && !state.activities.has(Activity::Truncate);
            if is_replicated || state.has_cached() {
                state.is_stalled = true;
                return;
            }
            state.roll_back();
            state.has_rolled_back_data = true;
            state.has_unreported_rollback = true;
            state.end.durable()
        };
        let error = if error.is_full() { Error::Full } else { error.clone() };
        self.waiters.fail(durable_offset, false, &error);
    }

    /// Whether appends have been rolled back since the last call.
    #[inline]
    pub fn take_rollback(&self) -> bool {
        std::mem::take(&mut self.state.borrow_mut().has_unreported_rollback)
    }

    /// Whether a flush found no space for batches that are cached, or that a follower has already fetched.
    /// They stay pending, and appends are rejected until [`Self::resume`].
    #[inline]
    pub fn is_stalled(&self) -> bool {
        self.state.borrow().is_stalled
    }

    /// Clears the stall, so that the next flush retries.
    pub fn resume(&self) {
        self.state.borrow_mut().is_stalled = false;
    }

    /// Truncates or revokes any rolled-back data that reached the disk. This must happen before its offsets
    /// are reused, or a crash could bring it back after the new batches.
    async fn erase_rolled_back_data(&self) -> Result<(), Error> {
        if !self.state.borrow().has_rolled_back_data {
            return Ok(());
        }
        // Order: write the tail first, because truncating the file releases the space preallocated for it.
        self.write_durable().await?;
        let last = {
            let state = self.state.borrow();
            let files = state.open_segments().filter_map(|segment| {
                Some((segment.base_offset, segment.open.as_ref()?.on_disk.file()?, segment.written_bytes()))
            });
            files.last()
        };
        if let Some((base_offset, file, bytes)) = last {
            // Order: exclude preallocation by maintenance, which would rely on space that the truncation
            // releases.
            let _opening = self.start(Activity::Open).await?;
            let truncated = self.truncate_and_sync(&*file, bytes).await;
            if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
                open.preallocation.reserved = 0;
            }
            truncated.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        }
        self.revoke(self.durable_offset(), &self.syncer()).await?;
        self.state.borrow_mut().has_rolled_back_data = false;
        Ok(())
    }
}

impl State {
    pub(super) fn allows_flush(&self) -> bool {
        self.activities.allows(Activity::Flush) && self.fence.is_none() && !self.is_stalled
    }

    /// The base offset of the first segment with batches that are not durable.
    pub(super) fn first_pending(&self) -> Option<i64> {
        self.open_segments().find(|segment| segment.pending_bytes() > 0).map(|segment| segment.base_offset)
    }

    /// Rolls back to the durable offset, as if nothing had been appended since.
    fn roll_back(&mut self) {
        let durable_offset = self.end.durable();
        while self.segments.len() > 1 && self.active().base_offset > durable_offset {
            self.segments.pop();
        }
        self.first_open = self.first_open.min(self.segments.len() - 1);
        self.active_mut().roll_back();
        while self.undo.last().is_some_and(|undo| undo.last_offset >= durable_offset) {
            let undo = self.undo.pop().expect("the undo log is not empty");
            self.producers.roll_back(undo.producer_id, undo.before);
        }
        let epoch = self.epochs.latest();
        self.epochs_changed |= self.epochs.truncate_end(durable_offset);
        if let Some(epoch) = epoch {
            // The leader has not changed, so its epoch stays.
            self.epochs_changed |= self.epochs.assign(epoch, durable_offset);
        }
        self.end.roll_back();
        self.write_cache.iter_mut().for_each(|cache| cache.rewind());
    }

    /// Drops unneeded undo entries from `offset` on. Durable batches are undone only for a checkpoint, and
    /// only back to the end of a segment write, which needs just each producer's first batch after that
    /// write.
    fn prune_undo(&mut self, offset: i64) {
        let from = self.undo.iter().rposition(|undo| undo.last_offset < offset).map_or(0, |at| at + 1);
        let mut kept = from;
        for at in from..self.undo.len() {
            let undo = &self.undo[at];
            let previous = undo.before.as_ref().and_then(|before| before.last_batch());
            let is_covered = undo.last_offset < self.end.durable()
                && undo.has_sequence
                && previous.is_some_and(|previous| previous.last_offset >= self.end.last_write());
            if !is_covered {
                self.undo.swap(kept, at);
                kept += 1;
            }
        }
        self.undo.truncate(kept);
    }
}
