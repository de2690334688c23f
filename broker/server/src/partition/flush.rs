//! Passes a partition's appends to its core's group commit, and handles their completion. With write caching,
//! a timer passes them on later.

use std::rc::Rc;
use std::time::Duration;

use reactor::{host, recent_ns};
use storage::disk::Class;
use storage::group_commit::FlushObserver;
use storage::log::{Flushed, Log};

use super::{Partition, maintenance_report};

impl Partition {
    /// Schedules everything appended to become durable. Followers replicate it meanwhile: their waiting
    /// fetches are woken, and run once the appending task has finished its request.
    pub(super) fn flush(self: &Rc<Self>, log: &Rc<Log>) {
        let (cache, limits) = (log.write_cache(), self.settings.borrow().write_cache);
        // A replica that catches up fetches old records, whose other copies a reassignment then deletes.
        let limits = limits.filter(|_| self.is_isr_member());
        let Some(limits) = limits.filter(|limits| cache.admit(*limits, host().now_ns())) else {
            if limits.is_some() && cache.start_waking(host().now_ns()) {
                host().spawn(Class::Background, Box::pin(self.clone().resume_caching(log.clone())));
            }
            self.schedule_flush(log);
            self.time_replicas(log);
            return self.notify_append();
        };
        if !cache.defers_flush() {
            self.schedule_flush(log);
        }
        if !cache.replace_timer(true) {
            host()
                .spawn(Class::Append, Box::pin(self.clone().flush_periodically(log.clone(), limits.age_ns)));
        }
        self.advance_high_watermark();
    }

    /// Schedules the records in the write cache to become durable now. Returns whether there are any.
    pub(super) fn flush_cache(self: &Rc<Self>, log: &Rc<Log>) -> bool {
        let has_records = log.write_cache().expire();
        if has_records {
            self.schedule_flush(log);
        }
        has_records
    }

    /// Passes the topic's setting on to the log's write cache.
    pub(super) fn update_write_cache(self: &Rc<Self>, log: &Rc<Log>) {
        let cache = log.write_cache();
        if self.settings.borrow().write_cache.is_none() {
            cache.disable();
        }
        if cache.is_marker_stale() {
            self.maintain(log);
        }
    }

    pub(crate) fn has_idle_write_cache(&self, now_ns: u64) -> bool {
        self.log().is_some_and(|log| log.write_cache().is_idle(now_ns))
    }

    /// Removes the marker of an idle write cache. No other replica relies on it: each marker stands for its
    /// own replica's acknowledgements, and all of this one's are durable.
    pub(crate) async fn rest_write_cache(&self) {
        let Some(log) = self.log() else { return };
        log.write_cache().rest_if_idle(host().now_ns());
        self.save_cache_marker(&log).await;
    }

    /// Appends do not wait for this, but for their fsync.
    async fn resume_caching(self: Rc<Self>, log: Rc<Log>) {
        let log_dir = self.log_dir();
        let _turn = log_dir.cache_marker_turn.acquire_one().await;
        log.write_cache().wake();
        self.save_cache_marker(&log).await;
    }

    async fn save_cache_marker(&self, log: &Rc<Log>) {
        if !self.is_log_replaced(log) {
            log.maintain().await;
            maintenance_report::report(log);
        }
    }

    /// A single node does not track the ISR.
    fn is_isr_member(&self) -> bool {
        self.is_sole_replica() || self.follower.is_in_isr()
    }

    #[inline]
    pub(super) fn schedule_flush(self: &Rc<Self>, log: &Rc<Log>) {
        self.log_dir.borrow().commit_logs.group_commit().schedule(log, self.clone());
    }

    async fn flush_periodically(self: Rc<Self>, log: Rc<Log>, mut age_ns: u64) {
        loop {
            host().sleep(flush_delay(age_ns, host().now_ns(), host().random())).await;
            if !self.flush_cache(&log) {
                break;
            }
            age_ns = self.settings.borrow().write_cache.map_or(age_ns, |limits| limits.age_ns);
        }
        log.write_cache().replace_timer(false);
    }
}

/// A quarter to a half of the age limit, which leaves the rest for the fsync. Logs share a few instants, and
/// so their group commits, but not all the same one: that burst would delay the appends of other topics.
fn flush_delay(age_ns: u64, now_ns: u64, random: u64) -> Duration {
    let step_ns = age_ns / 20;
    Duration::from_nanos((6 + random % 5) * step_ns - now_ns % step_ns)
}

impl FlushObserver for Partition {
    fn flush_began(&self) {
        let now_ns = recent_ns();
        self.progress().start_flush(now_ns);
        self.log_dir.borrow().health.record_flush_start(now_ns);
    }

    fn second_flush_began(&self) {
        self.progress().start_second_flush(recent_ns());
    }

    fn flush_ended(self: Rc<Self>, log: &Rc<Log>, flushed: Flushed) {
        let (log_dir, now_ns) = (self.log_dir(), recent_ns());
        self.meter.end_flush(log, &log_dir, flushed, now_ns);
        log_dir.health.record_flush();
        // No further flush may follow a failure or a truncation.
        let has_more = log.is_scheduled() && !log.is_fenced();
        log_dir.unflushed.release(self.id(), if has_more { log.acknowledged_offset() } else { i64::MAX });
        self.record_any_rollback(log);
        self.advance_timed_appends(log, None);
        self.advance_high_watermark();
        self.blocking_transaction.observe(log.producers().first_unstable_offset(), now_ns);
        log_dir.commit_logs.maintain(&log_dir.location.path);
        self.maintain(log);
    }
}
