//! Makes the log start offset durable. The catalogue and Kafka's checkpoint file cover all logs of a
//! directory and lag by seconds, which is too late for an acknowledged DeleteRecords.

use std::io;
use std::rc::Rc;

use super::Log;
use super::activity::Activity;
use crate::Error;
use crate::checkpoint::{parse_log_start, print_log_start, read_small_file, write_atomically};
use crate::format::LOG_START;
use crate::lease::LeaseFiles;

/// Size limit of the file, which has one line.
const BYTES_MAX: usize = 4096;

impl Log {
    /// The log start offset that survives a crash.
    pub fn saved_start_offset(&self) -> i64 {
        self.state.borrow().start.saved()
    }

    /// Makes the next [`Self::maintain`] persist the log start offset.
    pub fn save_start_later(&self) {
        self.state.borrow_mut().start.request_save();
    }

    /// Makes the log start offset durable. If that fails, as on a full disk, [`Self::saved_start_offset`]
    /// lags until later maintenance succeeds. Do not cancel the future, because that may fence the log.
    pub async fn save_start(self: &Rc<Self>) {
        self.save_start_later();
        let is_saved = || !self.state.borrow().start.needs_save();
        self.activity_changes.until_true(|| is_saved() || !self.is_running(Activity::Maintenance)).await;
        if !is_saved() {
            self.maintain().await;
        }
    }

    pub(super) async fn write_start(&self) -> Result<(), Error> {
        let offset = self.start_offset();
        // Order: fsync the segments first, because recovery discards a start offset beyond the recovered end.
        self.sync_durable().await?;
        if !self.state.borrow().has_directory {
            // A tiered log has a start offset even if it has lost all its files.
            let _files = self.start(Activity::Open).await?;
            self.ensure_directory(&self.syncer()).await?;
        }
        write_atomically(&*self.disk, &self.start_path(), print_log_start(offset)).await?;
        self.state.borrow_mut().start.record_saved(offset);
        Ok(())
    }

    /// Restores the saved log start offset after recovery, and again after a replay that it had to await.
    pub(super) async fn restore_start(&self, now_ms: i64) -> Result<(), Error> {
        let is_replayed = self.state.borrow_mut().start.take_awaits_replay();
        let Some(bytes) = read_small_file(&*self.disk, &self.start_path(), BYTES_MAX).await? else {
            return Ok(());
        };
        match parse_log_start(&bytes) {
            Ok(Some(offset)) if offset <= self.durable_offset() => {
                self.delete_before(offset, now_ms)?;
                self.state.borrow_mut().start.mark_saved();
                Ok(())
            }
            // A segment has been lost, and the commit log may still have the deleted records.
            Ok(Some(_)) if !is_replayed && self.has_lease_file().await? => {
                self.state.borrow_mut().start.await_replay();
                Ok(())
            }
            // The file is invalid or from a longer log. It must not hide the records that get those offsets
            // next.
            _ => self.remove_durably(LOG_START).await,
        }
    }

    async fn has_lease_file(&self) -> Result<bool, Error> {
        let files = LeaseFiles::read(&*self.disk, &self.dir.directory()).await?;
        Ok(files.lease().is_some_and(|lease| lease.is_held()))
    }

    /// The saved log start offset, if there is a valid one.
    pub(super) async fn read_start(&self) -> Result<Option<i64>, Error> {
        let bytes = read_small_file(&*self.disk, &self.start_path(), BYTES_MAX).await?;
        Ok(bytes.and_then(|it| parse_log_start(&it).ok()?))
    }

    /// Removes the saved start offset before a truncation to `offset`, if that is below the log start offset.
    pub(super) async fn invalidate_saved_start(&self, offset: i64) -> Result<(), Error> {
        if offset < self.start_offset() {
            self.state.borrow_mut().start.forget_saved();
            self.remove_durably(LOG_START).await?;
        }
        Ok(())
    }

    /// Removes a file of the log's directory, if it exists.
    pub(super) async fn remove_durably(&self, name: &str) -> Result<(), Error> {
        let directory = self.dir.directory();
        let path = format!("{directory}/{name}");
        match self.disk.remove(&path).await {
            Ok(()) => self.disk.sync_dir(&directory).await.map_err(|error| Error::io(&directory, error)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::io(&path, error)),
        }
    }

    pub(super) fn start_path(&self) -> String {
        format!("{}/{LOG_START}", self.dir.directory())
    }
}
