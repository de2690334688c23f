//! What one core knows of a log directory's disk: whether it is full, hangs or has failed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use reactor::host;
use storage::checkpoint::write_atomically;
use storage::disk::{Disk, LocalFuture, Space};
use storage::log::Log;
use storage::wait::Lock;

use super::watched_disk::{DiskWatch, Operation, Stall};
use crate::flight_recorder::events::Events;
use crate::placement::PartitionId;

/// The minimum time between two log lines about a resource shortage.
const SHORTAGE_LOG_INTERVAL_NS: u64 = 10_000_000_000;
/// A disk that is full for less than this is not worth a leader election.
const FULL_GRACE_NS: u64 = 1_000_000_000;
/// Below this much free space writes fail, however small the reserve is.
const WRITABLE_FREE_BYTES_MIN: u64 = 1 << 20;
/// The most that a core accepts for a disk that has stalled, until a flush ends.
const STALLED_BYTES_MAX: usize = 64 << 20;
/// An empty file that is briefly created to test whether the directory is writable.
const PROBE_FILE: &str = ".millstream_trial";

pub(crate) struct DiskHealth {
    watch: Rc<DiskWatch>,
    pub(crate) slow_writes: Events,
    condition: Cell<Condition>,
    /// This core has an operation that is past its deadline.
    is_overdue: Cell<bool>,
    /// While an operation stalls: the bytes that were appended since the last flush ended.
    stalled_bytes: Cell<Option<usize>>,
    /// The start of the first flush since one last ended.
    flushing_since_ns: Cell<Option<u64>>,
    /// How many cores have an overdue operation.
    overdue_cores: Cell<usize>,
    /// Free space is below the reserve. Appends are rejected; everything else continues.
    is_full: Rc<Cell<bool>>,
    /// The reserve is used up too.
    is_exhausted: Cell<bool>,
    /// Since when free space has been too low to lead partitions.
    full_since_ns: Cell<Option<u64>>,
    /// Follower partitions for which the leader has sent records since the disk became full.
    fetched_while_full: RefCell<BTreeSet<PartitionId>>,
    /// Two probes with one file would rename and remove it under each other, and so fail a healthy disk.
    probe_lock: Lock,
    shortage_logged_ns: Cell<Option<u64>>,
}

/// It only ever advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Working,
    /// This core has found the directory unwritable.
    Failed,
    /// All cores know of the failure. Nothing is served from the directory until the next start.
    Offline,
}

impl DiskHealth {
    pub(super) fn new(watch: Rc<DiskWatch>) -> Self {
        Self {
            watch,
            slow_writes: Events::default(),
            condition: Cell::new(Condition::Working),
            is_overdue: Cell::new(false),
            stalled_bytes: Cell::new(None),
            flushing_since_ns: Cell::new(None),
            overdue_cores: Cell::new(0),
            is_full: Rc::default(),
            is_exhausted: Cell::new(false),
            full_since_ns: Cell::new(None),
            fetched_while_full: RefCell::default(),
            probe_lock: Lock::default(),
            shortage_logged_ns: Cell::new(None),
        }
    }

    /// Watches a write that another core makes for this one.
    pub(crate) async fn watch_write<T>(&self, path: Rc<str>, write: LocalFuture<'_, T>) -> T {
        self.watch.watch(Operation { name: "write", path, is_urgent: false }, write).await
    }

    /// Compares the free space with the reserve, above which each of `cores` gets a share. Returns whether
    /// the disk has become full, or has ceased to be.
    pub(crate) fn record_space(&self, space: Space, reserve_bytes: u64, cores: usize) -> bool {
        // Some filesystems report no size at all, which means unknown rather than full.
        let free_bytes = if space.total_bytes > 0 { space.free_bytes } else { u64::MAX };
        let is_full = free_bytes < reserve_bytes;
        self.watch.set_spare_bytes(free_bytes.saturating_sub(reserve_bytes) / cores as u64);
        self.is_exhausted.set(free_bytes < WRITABLE_FREE_BYTES_MIN);
        let is_short = is_full || self.is_exhausted.get();
        self.full_since_ns.set(is_short.then(|| self.full_since_ns.get().unwrap_or(host().now_ns())));
        self.is_full.replace(is_full) != is_full
    }

    /// Makes a log reject appends while the disk is full.
    pub(crate) fn protect_reserve_from(&self, log: &Log) {
        log.set_disk_full_flag(self.is_full.clone());
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.get()
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.get()
    }

    /// Whether the disk has been full long enough to hand its partitions over to other replicas.
    pub(crate) fn stays_full(&self) -> bool {
        self.full_since_ns.get().is_some_and(|since_ns| host().now_ns() - since_ns >= FULL_GRACE_NS)
    }

    /// Records that a leader has sent records for a log in this directory.
    pub(crate) fn record_fetched(&self, id: PartitionId) {
        if self.stays_full() {
            self.fetched_while_full.borrow_mut().insert(id);
        }
    }

    pub(crate) fn take_fetched_while_full(&self) -> BTreeSet<PartitionId> {
        self.fetched_while_full.take()
    }

    /// Rate-limits log lines about transient shortages, which affect many partitions at once.
    pub(crate) fn should_log_shortage(&self) -> bool {
        let (now_ns, logged_ns) = (host().now_ns(), self.shortage_logged_ns.get());
        let is_due = logged_ns.is_none_or(|logged_ns| now_ns - logged_ns >= SHORTAGE_LOG_INTERVAL_NS);
        if is_due {
            self.shortage_logged_ns.set(Some(now_ns));
        }
        is_due
    }

    /// Whether this core has written segments or prepared its commit log, which may have delayed a commit.
    pub(crate) fn has_written_in_background_since(&self, time_ns: u64) -> bool {
        self.watch.has_written_in_background_since(time_ns)
    }

    /// Whether a producer, consumer or follower has recently waited for this core's I/O on the disk.
    pub(crate) fn has_clients(&self) -> bool {
        self.watch.has_clients()
    }

    /// See [`DiskWatch::tick`].
    pub(crate) fn tick(&self) -> Vec<Stall> {
        let stalls = self.watch.tick();
        self.stalled_bytes.set((!stalls.is_empty()).then(|| self.stalled_bytes.get().unwrap_or(0)));
        stalls
    }

    /// Whether an operation of this core had stalled at the last tick.
    pub(crate) fn stalls(&self) -> bool {
        self.stalled_bytes.get().is_some()
    }

    /// Whether to take produced records. Retries would pile up in memory while the disk writes nothing.
    pub(crate) fn admit(&self, bytes: usize) -> bool {
        let before = self.stalled_bytes.get();
        self.stalled_bytes.set(before.map(|it| it + bytes));
        !self.hangs() && before.is_none_or(|it| it < STALLED_BYTES_MAX)
    }

    /// Has a stalled disk take no more records until a flush ends.
    pub(crate) fn stop_admitting(&self) {
        self.stalled_bytes.update(|it| it.and(Some(STALLED_BYTES_MAX)));
    }

    /// Since when this core has been flushing without completing a flush.
    pub(crate) fn flushing_since_ns(&self) -> Option<u64> {
        self.flushing_since_ns.get()
    }

    pub(crate) fn record_flush_start(&self, now_ns: u64) {
        self.flushing_since_ns.update(|it| it.or(Some(now_ns)));
    }

    pub(crate) fn record_flush(&self) {
        self.flushing_since_ns.set(None);
        self.stalled_bytes.set(self.stalled_bytes.get().map(|_| 0));
    }

    /// Returns whether that is a change, which every core must then [count](Self::count_overdue_core).
    pub(crate) fn set_overdue(&self, is_overdue: bool) -> bool {
        self.is_overdue.replace(is_overdue) != is_overdue
    }

    /// Returns whether the disk has begun or ceased to hang.
    pub(crate) fn count_overdue_core(&self, is_overdue: bool) -> bool {
        let (was_hung, cores) = (self.hangs(), self.overdue_cores.get());
        assert!(is_overdue || cores > 0, "a core reports the end of a hang after its start");
        self.overdue_cores.set(if is_overdue { cores + 1 } else { cores - 1 });
        self.hangs() != was_hung
    }

    /// Whether any core has an operation that is past its deadline.
    pub(crate) fn hangs(&self) -> bool {
        self.overdue_cores.get() > 0
    }

    /// Probes whether the entire directory has failed rather than a single file.
    pub(super) async fn probe_failed(&self, disk: &dyn Disk) -> bool {
        let _guard = self.probe_lock.lock().await;
        if self.condition.get() == Condition::Working {
            let name = format!("{PROBE_FILE}-{}", host().core());
            let written = write_atomically(disk, &name, Vec::new()).await;
            let removed = disk.remove(&name).await;
            if written.is_err_and(|error| !error.is_transient()) && removed.is_err() {
                self.condition.set(self.condition.get().max(Condition::Failed));
            }
        }
        self.condition.get() != Condition::Working
    }

    /// Whether this core has found a failure of which the others do not know.
    pub(crate) fn has_unreported_failure(&self) -> bool {
        self.condition.get() == Condition::Failed
    }

    /// Returns whether the directory was online.
    pub(crate) fn take_offline(&self) -> bool {
        self.condition.replace(Condition::Offline) != Condition::Offline
    }

    pub(crate) fn is_offline(&self) -> bool {
        self.condition.get() == Condition::Offline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_disk_takes_a_bounded_amount_until_a_flush_ends() {
        let health = DiskHealth::new(DiskWatch::new());
        let admitted = || (0..100).filter(|_| health.admit(1 << 20)).count();
        assert_eq!(admitted(), 100);
        health.stalled_bytes.set(Some(0));
        assert_eq!(admitted(), 64);
        health.record_flush();
        assert_eq!(admitted(), 64);
        health.tick();
        assert_eq!(admitted(), 100);
    }
}
