//! The local part of a tiered log. Its records below the *local log start offset* are only in an object
//! store, but the log still has their leader epochs and the producer state that they led to.
//!
//! Remote segments are deleted once the log start offset passes them, so a missing segment file must not
//! raise that offset. The file [`TIERED`] marks such a log for those who open it without the topic's config.

use super::activity::Activity;
use super::{Log, has_timestamp};
use crate::Error;
use crate::checkpoint::write_atomically;
use crate::format::{TIERED, TIERED_VERSION};
use crate::leader_epochs::LeaderEpochs;
use crate::retention::{DeletableSegments, Limits, deletable_segments};

impl Log {
    /// The first offset that may be read from this log's own files. Unless the log is tiered, it equals
    /// [`Self::start_offset`].
    pub fn local_start_offset(&self) -> i64 {
        self.state.borrow().start.local()
    }

    /// Whether `offset` is in the log, but only in the object store.
    #[inline]
    pub fn is_remote(&self, offset: i64) -> bool {
        let state = self.state.borrow();
        (state.start.offset()..state.start.local()).contains(&offset)
    }

    pub fn is_tiered(&self) -> bool {
        self.state.borrow().start.is_tiered()
    }

    /// The leader epochs from the log start offset on.
    pub fn leader_epochs(&self) -> LeaderEpochs {
        self.state.borrow().epochs.clone()
    }

    /// Allows the local log start offset to pass the log start offset. Copies are recognized by their leader
    /// epochs, so messages of the old formats, which have none, get the epoch 0.
    pub fn enable_tiering(&self) {
        let end_offset = self.end_offset();
        let mut state = self.state.borrow_mut();
        state.start.set_tiered(true);
        let known_from = state.epochs.entries().first().map_or(end_offset, |first| first.start_offset);
        if state.start.offset() == state.start.local() && state.start.offset() < known_from {
            let mut epochs = LeaderEpochs::default();
            epochs.assign(0, state.start.offset());
            epochs.extend_from(&state.epochs, 0, i64::MAX);
            (state.epochs, state.epochs_changed) = (epochs, true);
        }
    }

    /// Gives up the records that are only in the object store: the log start offset becomes the local one.
    pub fn disable_tiering(&self) {
        let mut state = self.state.borrow_mut();
        let offset = state.start.local();
        if offset > state.start.offset() {
            state.advance_start(offset);
        }
        state.start.set_tiered(false);
    }

    /// Keeps a running [`Self::expire_local`] from deleting, because the copies that it relies on may go.
    pub fn cancel_local_retention(&self) {
        self.state.borrow_mut().start.cancel_local_retention();
    }

    /// The offset below which the epochs of remote records are unknown, because their file was lost.
    pub fn lost_epochs_end(&self) -> Option<i64> {
        let state = self.state.borrow();
        let known_from = state.epochs.entries().first().map_or(i64::MAX, |first| first.start_offset);
        Some(known_from.min(state.start.local())).filter(|offset| *offset > state.start.offset())
    }

    /// Takes the epochs below [`Self::lost_epochs_end`] from the history that a remote segment has.
    pub fn restore_epochs(&self, history: &LeaderEpochs) {
        let Some(end_offset) = self.lost_epochs_end() else { return };
        let mut state = self.state.borrow_mut();
        let mut epochs = LeaderEpochs::default();
        epochs.extend_from(history, 0, end_offset);
        epochs.extend_from(&state.epochs, 0, i64::MAX);
        epochs.truncate_start(state.start.offset());
        (state.epochs, state.epochs_changed) = (epochs, true);
    }

    /// Applies local retention: deletes the sealed segments that are beyond `limits` and end at or below
    /// `copied_offset`. The result's `start_offset` is the local log start offset. An active segment beyond
    /// `limits` is rolled, so that it can be copied. Do not cancel the future.
    pub async fn expire_local(
        &self,
        copied_offset: i64,
        limits: Limits,
        now_ms: i64,
    ) -> Result<DeletableSegments, Error> {
        // A truncation invalidates `copied_offset`, and so does disabling tiering, which deletes the copies.
        let version = || (self.swap_count(), self.state.borrow().start.tiering_changes());
        let first_version = version();
        let _running = self.start(Activity::Maintenance).await?;
        // Kafka: one record from the future must not keep all later segments on the disk.
        let is_usable = |timestamp| has_timestamp(timestamp) && timestamp <= now_ms;
        let times = self.modification_times(&limits, is_usable).await?;
        self.fenced().map_or(Ok(()), Err)?;
        let none = DeletableSegments { segments: 0, bytes: 0, start_offset: self.local_start_offset() };
        let is_valid =
            || self.is_tiered() && version() == first_version && !self.is_running(Activity::Truncate);
        if !is_valid() {
            return Ok(none);
        }
        let segments = self.dated_segments(&times, is_usable, now_ms);
        let due_below = |bound| deletable_segments(&segments, none.start_offset, bound, &limits, now_ms);
        let due = due_below(copied_offset.min(self.sealed_offset()));
        let is_active_due = due_below(self.durable_offset()).segments == segments.len();
        if due.segments > 0 {
            self.save_state_below(due.start_offset).await?;
            if !is_valid() {
                return Ok(none);
            }
            self.state.borrow_mut().advance_local_start(due.start_offset, now_ms);
        }
        if is_active_due {
            self.roll_idle_segment(now_ms).await?;
        }
        Ok(due)
    }

    /// Saves what recovery could otherwise only derive from the segments below `offset`.
    async fn save_state_below(&self, offset: i64) -> Result<(), Error> {
        self.save_tiered_marker().await?;
        self.save_epochs(&self.syncer()).await?;
        self.save_snapshot(offset).await?;
        if self.stored_snapshot(offset).await?.is_none() {
            self.write_snapshot(offset, self.rebuild_snapshot(offset).await?).await?;
        }
        Ok(())
    }

    /// Rolls the active segment, so that it can be copied: now if it is idle, and otherwise with the next
    /// append. Do not cancel the future.
    pub async fn roll_soon(&self, now_ms: i64) -> Result<(), Error> {
        let _running = self.start(Activity::Maintenance).await?;
        self.fenced().map_or(Ok(()), Err)?;
        if self.is_running(Activity::Truncate) {
            return Ok(());
        }
        if let Some(active) = self.state.borrow_mut().segments.last_mut().filter(|it| it.bytes > 0) {
            active.open.iter_mut().for_each(|open| open.age.expire());
        }
        self.roll_idle_segment(now_ms).await
    }

    async fn roll_idle_segment(&self, now_ms: i64) -> Result<(), Error> {
        let end_offset = self.end_offset();
        {
            let mut state = self.state.borrow_mut();
            if state.end.durable() < end_offset || state.has_rolled_back_data || state.active().bytes == 0 {
                return Ok(());
            }
            state.roll(end_offset, &self.config(), now_ms);
        }
        // Without a later file, the rolled segment would be active again after a restart.
        match self.create(end_offset).await {
            // It is unknown whether the file's directory entry is durable, so it must not receive records.
            Err(error) if !error.is_transient() && self.is_open(end_offset) => {
                self.fence(&error);
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Writes or removes [`TIERED`], if it is out of date.
    pub(super) async fn save_tiered_marker(&self) -> Result<(), Error> {
        if !self.state.borrow_mut().start.take_stale_marker() {
            return Ok(());
        }
        let saving = async {
            if !self.is_tiered() {
                return self.remove_durably(TIERED).await;
            }
            // Order: with the marker, the first segment no longer implies the log start offset.
            self.write_start().await?;
            self.write_tiered_marker().await
        };
        saving.await.inspect_err(|_| self.state.borrow_mut().start.invalidate_marker())
    }

    pub(super) async fn write_tiered_marker(&self) -> Result<(), Error> {
        let path = format!("{}/{TIERED}", self.dir.directory());
        write_atomically(&*self.disk, &path, format!("{TIERED_VERSION}\n").into_bytes()).await
    }
}
