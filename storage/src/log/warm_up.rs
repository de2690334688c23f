//! Prepares a log for its first flush, [in bulk](crate::bulk): its directory and segment file, and for a
//! small flush also a lease and preallocated space. The flush then goes to the commit log like any other.
//!
//! A new log needs two rounds of fsyncs: one for the content of `partition.metadata`, and one for its
//! directory and the parent. An existing log needs one, for its lease.

use std::rc::Rc;

use super::Log;
use super::activity::Activity;
use crate::Error;
use crate::bulk::{BulkQueue, Rank};
use crate::commit_log::CommitLog;
use crate::segment::{OnDisk, PREALLOCATION_BYTES_MIN};
use crate::syncer::Syncer;

impl Log {
    /// Whether the log has yet to prepare its files for its first flush.
    pub fn is_cold(&self) -> bool {
        self.bulk.is_some() && !self.state.borrow().is_warm
    }

    /// Whether appends become durable only after files are created or prepared.
    #[inline]
    pub fn needs_file_work(&self) -> bool {
        self.is_cold() || self.lacks_file(self.state.borrow().active().base_offset)
    }

    /// Counts as a flush that makes nothing durable, and fails like one. Do not cancel the future.
    pub(crate) async fn warm_up(&self) {
        let queue = self.bulk.as_ref().expect("a cold log has a queue");
        let running = self.needs_flush().then(|| self.try_start(Activity::Flush));
        let Some(mut running) = running.flatten() else { return };
        if let Some(commit_log) = self.commit_log_for_pending().filter(|_| queue.taken_slots() > 0) {
            commit_log.expect_flush();
        }
        match running.critical(self.prepare_first_flush(queue)).await {
            Ok(()) => self.state.borrow_mut().is_warm = true,
            Err(error) => self.fail_flush(&error),
        }
    }

    /// Order: take this before the activities `Open`, `Lease`, `SaveEpochs`, `Write` and `Sync`, and after all
    /// others. A slot's holder could otherwise wait for a task that waits for a slot.
    pub(super) async fn bulk_syncer(&self, rank: Rank) -> Syncer<'_> {
        Syncer::in_bulk(&*self.disk, self.bulk.as_ref(), rank).await
    }

    pub(super) fn syncer(&self) -> Syncer<'_> {
        Syncer::alone(&*self.disk)
    }

    async fn prepare_first_flush(&self, queue: &BulkQueue) -> Result<(), Error> {
        let syncer = self.bulk_syncer(Rank::Last).await.deferring_dirs();
        self.fenced().map_or(Ok(()), Err)?;
        let Some(base_offset) = self.state.borrow().first_pending() else { return Ok(()) };
        let creating = self.start(Activity::Open).await?;
        if self.lacks_file(base_offset) {
            let file = self.create_unsynced(base_offset, &syncer).await?;
            // Order: after the segment file, so that a directory with a held lease has a log.
            self.take_first_lease(queue, &syncer).await?;
            self.finish_creation(base_offset, &file, &syncer).await?;
            self.state.borrow_mut().lacks_epoch_file = base_offset == 0;
            drop(creating);
        } else {
            drop(creating);
            self.prepare_file(base_offset).await?;
            // After a failure the log writes directly, and maintenance retries and reports it.
            let _ = self.take_first_lease(queue, &syncer).await;
        }
        if self.holds_lease() {
            self.preallocate(base_offset).await?;
            if let Some(open) = self.state.borrow_mut().open_mut(base_offset) {
                // The doubled step would be due at once, although the log may never grow.
                open.preallocation.step = PREALLOCATION_BYTES_MIN;
            }
        }
        Ok(())
    }

    async fn take_first_lease(&self, queue: &BulkQueue, syncer: &Syncer<'_>) -> Result<(), Error> {
        let Some(commit_log) = self.commit_log_for_pending() else { return Ok(()) };
        if queue.taken_slots() > 1 {
            commit_log.await_file().await;
        }
        if commit_log.usable_files().next().is_some() { self.take_lease(syncer).await } else { Ok(()) }
    }

    fn commit_log_for_pending(&self) -> Option<&Rc<CommitLog>> {
        self.commit_log().filter(|it| self.pending_bytes() <= it.frame_bytes_max())
    }

    pub(super) fn lacks_file(&self, base_offset: i64) -> bool {
        let state = self.state.borrow();
        let open = state.segment(base_offset).and_then(|segment| segment.open.as_ref());
        open.is_some_and(|open| matches!(open.on_disk, OnDisk::NotCreated))
    }
}
