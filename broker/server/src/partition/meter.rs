//! Counts a partition's work for the activity accounting, and times a sample of its appends.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use reactor::host;
use reactor::stalls::STALL_NS;
use storage::log::{Flushed, Log};

use super::Partition;
use super::log_dir::LogDir;
use super::progress::Progress;
use crate::flight_recorder::events::EventKind;
use crate::metrics::recent::{PartitionCounts, Slot};
use crate::metrics::topics::TopicCounters;

/// Most appends of one partition that are timed at once.
const TIMED_MAX: usize = 32;

/// The counts themselves are the core's, so that they outlive a partition that moves or is deleted.
pub(super) struct PartitionMeter {
    topic: Rc<TopicCounters>,
    progress: Progress,
    slot: Cell<Option<Slot>>,
    /// The appends' futures cannot time them: one is polled only when those before it are complete.
    timed: RefCell<Vec<TimedAppend>>,
}

/// How produced records reached their partition's core.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Transit {
    /// When the request was read from its socket.
    pub(crate) read_ns: u64,
    /// The time in the mailbox; 0 if the connection is on the same core.
    pub(crate) hop_ns: u64,
}

struct TimedAppend {
    next_offset: i64,
    leader_epoch: i32,
    /// When the current stage began.
    since_ns: u64,
    is_durable: bool,
    awaits_replicas: bool,
}

impl PartitionMeter {
    pub(super) fn new(topic: Rc<TopicCounters>) -> Self {
        Self { topic, progress: Progress::default(), slot: Cell::default(), timed: RefCell::default() }
    }

    #[inline]
    pub(super) fn end_flush(&self, log: &Log, log_dir: &LogDir, flushed: Flushed, now_ns: u64) {
        let time = self.progress.end_flush(log.durable_offset(), now_ns);
        log_dir.metrics.flushed(flushed, time.end - time.start);
        if time.end - time.start > STALL_NS {
            let is_roll = self.progress.check_roll(log.active_base_offset());
            let kind = if is_roll { EventKind::SegmentRoll } else { EventKind::SlowWrite };
            log_dir.health.slow_writes.record(kind, time, || log_dir.location.path.display().to_string());
        }
    }
}

impl Partition {
    pub(crate) fn progress(&self) -> &Progress {
        &self.meter.progress
    }

    pub(crate) fn count_read(&self, bytes: usize) {
        if bytes > 0 {
            self.count_operation(|counts| counts.read_bytes += bytes as u64);
        }
    }

    /// Counts a write of a follower or a coordinator.
    pub(super) fn count_write(&self, bytes: usize) {
        self.count_operation(|counts| counts.written_bytes += bytes as u64);
    }

    pub(super) fn count_producer_write(&self, records: u64, bytes: u64) {
        self.meter.topic.produced_records.add(records);
        self.meter.topic.produced_bytes.add(bytes);
        self.count_operation(|counts| {
            counts.written_bytes += bytes;
            counts.produced_records += records;
            counts.produced_bytes += bytes;
        });
    }

    fn count_operation(&self, add: impl FnOnce(&mut PartitionCounts)) {
        let (id, log_dir) = (self.id(), self.log_dir.borrow());
        let mut active = log_dir.metrics.recent.partitions.borrow_mut();
        let counts = active.counts_of(id, &self.meter.slot);
        counts.operations += 1;
        add(counts);
    }

    /// Starts timing an append that has just entered the log, if it belongs to the sample.
    #[inline]
    pub(super) fn time_append(&self, transit: Transit, next_offset: i64, awaits_replicas: bool) {
        if self.log_dir.borrow().metrics.recent.should_time_append() {
            self.start_timed_append(transit, next_offset, awaits_replicas);
        }
    }

    #[cold]
    fn start_timed_append(&self, transit: Transit, next_offset: i64, awaits_replicas: bool) {
        let log_dir = self.log_dir.borrow();
        let recent = &log_dir.metrics.recent;
        let now_ns = host().now_ns();
        let (mut stages, mut timed) = (recent.stages.borrow_mut(), self.meter.timed.borrow_mut());
        stages.hop.record(transit.hop_ns);
        stages.queue.record(now_ns.saturating_sub(transit.read_ns + transit.hop_ns));
        if timed.len() < TIMED_MAX {
            let (leader_epoch, since_ns) = (self.leader_epoch.get(), now_ns);
            timed.push(TimedAppend {
                next_offset,
                leader_epoch,
                since_ns,
                is_durable: false,
                awaits_replicas,
            });
        }
    }

    /// Ends the stages that timed appends have completed. `high_watermark` is set if it has advanced.
    #[inline]
    pub(super) fn advance_timed_appends(&self, log: &Log, high_watermark: Option<i64>) {
        let mut timed = self.meter.timed.borrow_mut();
        if timed.is_empty() {
            return;
        }
        let (log_dir, now_ns) = (self.log_dir.borrow(), host().now_ns());
        let mut stages = log_dir.metrics.recent.stages.borrow_mut();
        timed.retain_mut(|append| {
            let has_failed =
                append.leader_epoch != self.leader_epoch.get() || append.next_offset > log.end_offset();
            if has_failed || append.next_offset > log.acknowledged_offset() {
                return !has_failed;
            }
            if !append.is_durable {
                stages.fsync.record(now_ns - append.since_ns);
                (append.is_durable, append.since_ns) = (true, now_ns);
            }
            let is_complete = !append.awaits_replicas || high_watermark >= Some(append.next_offset);
            if is_complete {
                stages.replication.record(now_ns - append.since_ns);
            }
            !is_complete
        });
    }
}
