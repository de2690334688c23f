//! Lets logs that start in a burst wait for the commit log's file, so that each takes its lease together with
//! its other files.

use std::rc::Rc;

use super::CommitLog;

impl CommitLog {
    /// Counts a flush that is being prepared towards creating the file.
    pub(crate) fn expect_flush(&self) {
        match &self.forwarder {
            Some(forwarder) => forwarder.count_missed_flush(),
            None => self.space.borrow_mut().count_missed_flushes(1),
        }
    }

    /// Waits for the shared file, or else this core's own, if enough flushes have needed it.
    pub(crate) async fn await_file(self: &Rc<Self>) {
        match &self.forwarder {
            Some(forwarder) if forwarder.file().is_some() => {}
            Some(forwarder) => forwarder.record_file(forwarder.request_file().await),
            None => self.create_if_due().await,
        }
    }

    /// Resolves when the file exists, is not needed yet, or cannot be created now.
    pub async fn create_if_due(self: &Rc<Self>) {
        let is_due = || !self.is_usable() && self.next_step().is_some();
        self.waiters.until_true(|| !is_due() || !self.space.borrow().is_running).await;
        if is_due() {
            // After a failure the logs write directly, and maintenance retries and reports it.
            let _ = self.prepare().await;
        }
    }
}
