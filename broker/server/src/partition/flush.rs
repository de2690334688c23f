//! Passes a partition's appends to its core's group commit, and handles their completion.

use std::rc::Rc;

use reactor::host;
use storage::group_commit::FlushObserver;
use storage::log::{Flushed, Log};

use super::Partition;

impl Partition {
    /// Schedules everything appended to become durable. Followers replicate it meanwhile: their waiting
    /// fetches are woken, and run once the appending task has finished its request.
    pub(super) fn flush(self: &Rc<Self>, log: &Rc<Log>) {
        self.log_dir.borrow().commit_logs.group_commit().schedule(log, self.clone());
        self.notify_offsets();
    }
}

impl FlushObserver for Partition {
    fn flush_began(&self) {
        self.meter.start_flush();
    }

    fn flush_ended(self: Rc<Self>, log: &Rc<Log>, flushed: Flushed) {
        let (log_dir, now_ns) = (self.log_dir(), host().now_ns());
        self.meter.end_flush(log, &log_dir, flushed, now_ns);
        log_dir.health.record_flush();
        self.advance_timed_appends(log, None);
        self.advance_high_watermark();
        self.blocking_transaction.observe(log.producers().first_unstable_offset(), now_ns);
        log_dir.commit_logs.maintain(&log_dir.location.path);
        self.maintain(log);
    }
}
