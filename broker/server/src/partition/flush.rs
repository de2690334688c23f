//! Passes a partition's appends to its core's group commit, and handles their completion.

use std::rc::Rc;

use reactor::host;
use reactor::stalls::STALL_NS;
use storage::group_commit::FlushObserver;
use storage::log::{Flushed, Log};

use super::Partition;
use crate::flight_recorder::events::EventKind;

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
        self.progress().start_flush(host().now_ns());
    }

    fn flush_ended(self: Rc<Self>, log: &Rc<Log>, flushed: Flushed) {
        let (log_dir, now_ns) = (self.log_dir(), host().now_ns());
        let time = self.progress().end_flush(log.durable_offset(), now_ns);
        log_dir.metrics.flushed(flushed, time.end - time.start);
        if time.end - time.start > STALL_NS {
            let is_roll = self.progress().check_roll(log.active_base_offset());
            let kind = if is_roll { EventKind::SegmentRoll } else { EventKind::SlowWrite };
            log_dir.health.slow_writes.record(kind, time, || log_dir.location.path.display().to_string());
        }
        log_dir.health.record_flush();
        self.advance_timed_appends(log, None);
        self.advance_high_watermark();
        self.blocking_transaction.observe(log.producers().first_unstable_offset(), now_ns);
        log_dir.commit_logs.maintain(&log_dir.location.path);
        self.maintain(log);
    }
}
