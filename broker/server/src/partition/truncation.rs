//! Truncates a follower's log, and everything outside the log that stores its offsets.
//!
//! The log itself drops its producer snapshots, aborted transactions and leader epochs. The high watermark
//! and the cleaner checkpoint are stored in files of the log directory. They are lowered whenever they exceed
//! the log end offset, after a truncation and on opening, and the files are rewritten before the next fetch.
//! After a crash in between, the log is still as short, so they are lowered again.

use std::io::ErrorKind;
use std::rc::Rc;

use storage::Error;
use storage::log::{Log, RemotePrefix};

use super::Partition;

/// How a follower's log is truncated.
#[derive(Debug)]
pub(crate) enum Truncation {
    /// Removes all records from this offset on.
    To(i64),
    /// Removes all records and restarts the log at this offset.
    RestartAt(i64),
    /// Removes all records and continues after those in the object store.
    RestartAfter(RemotePrefix),
}

impl Partition {
    /// Truncates the log. Nothing is appended meanwhile, even if this broker becomes the leader.
    pub(crate) async fn truncate(self: &Rc<Self>, log: &Rc<Log>, truncate: Truncation) -> Result<(), Error> {
        // Invariant: a leader's log end offset and high watermark never decrease.
        assert!(!self.is_leader.get(), "only a follower truncates {}", self.dir);
        self.is_truncating.set(true);
        self.generation.set(self.generation.get() + 1);
        let result = match truncate {
            Truncation::To(offset) => log.truncate(offset).await,
            Truncation::RestartAt(offset) => log.restart_at(offset).await,
            Truncation::RestartAfter(prefix) => log.restart_after(prefix).await,
        };
        self.is_truncating.set(false);
        self.forget_offsets_from(log.end_offset());
        self.apply_tiering(log);
        // Have the catalogue and the log start offset checkpoint rewritten promptly.
        self.log_dir().recovered.set(true);
        if self.is_leader.get() {
            self.start_leadership(log);
        }
        result.inspect_err(|error| match error {
            Error::Io { source, .. } if source.kind() == ErrorKind::NotFound => self.repair(),
            error => self.repair_if_corrupt(error),
        })
    }

    /// Truncates records that the leader does not have.
    ///
    /// After an unclean election that can reach below the high watermark. Compaction may have removed older
    /// values in favor of those records, so a compacted log is fetched again from its start.
    pub(crate) async fn truncate_diverged(self: &Rc<Self>, log: &Rc<Log>, offset: i64) -> Result<(), Error> {
        let (partition, end_offset) = (&self.dir, log.end_offset());
        let high_watermark = self.high_watermark(log);
        let may_be_compacted = offset < self.cleaner_checkpoint()
            || (offset < high_watermark && self.settings.borrow().config.cleanup_compact);
        if may_be_compacted && !self.follower.is_electable.get() {
            tracing::warn!(%partition, offset, high_watermark, "the leader lacks committed records of a compacted log; fetching the entire log again");
            return self.truncate(log, Truncation::RestartAt(0)).await;
        }
        if offset < high_watermark {
            tracing::warn!(%partition, from = end_offset, to = offset, high_watermark, "truncating committed records that the leader lacks");
        } else if offset < end_offset {
            tracing::info!(%partition, from = end_offset, to = offset, "truncating the log to match the leader");
        }
        self.truncate(log, Truncation::To(offset)).await
    }

    /// Lowers all state outside the log to the new end offset, since the offsets above it will hold different
    /// records.
    pub(super) fn forget_offsets_from(&self, end_offset: i64) {
        self.follower.on_truncate();
        self.lower_high_watermark(end_offset);
        self.lower_checkpoints(end_offset);
        self.notify_all();
    }

    pub(super) fn lower_checkpoints(&self, end_offset: i64) {
        let (log_dir, directory) = (self.log_dir(), self.dir.directory());
        if self.cleaner_checkpoint() > end_offset {
            log_dir.cleaner_checkpoints.borrow_mut().remove(&directory);
            self.has_stale_checkpoints.set(true);
        }
        if let Some(checkpointed) = log_dir.high_watermarks.borrow_mut().get_mut(&directory)
            && *checkpointed > end_offset
        {
            // No log has this high watermark, so the next checkpoint sees a change and writes the file.
            *checkpointed = -1;
            self.has_stale_checkpoints.set(true);
        }
    }

    /// The offset at which the compacted part of the log ends.
    pub(crate) fn cleaner_checkpoint(&self) -> i64 {
        self.log_dir().cleaner_checkpoints.borrow().get(&self.dir.directory()).copied().unwrap_or(0)
    }

    /// A number that changes with every truncation; `None` during one.
    pub(crate) fn generation(&self) -> Option<u64> {
        (!self.is_truncating.get()).then(|| self.generation.get())
    }

    pub(crate) fn has_stale_checkpoints(&self) -> bool {
        self.has_stale_checkpoints.get()
    }

    /// Records that the checkpoint files were rewritten with the state of `generation`.
    pub(crate) fn checkpoints_saved(&self, generation: Option<u64>) {
        if generation.is_some() && generation == self.generation() {
            self.has_stale_checkpoints.set(false);
        }
    }
}
