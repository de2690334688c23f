//! The log cleaner. Each core compacts its logs one at a time, the one with the highest dirty ratio first.
//!
//! The `log.cleaner.*` settings give the memory, the I/O rate and the backoff; running compactions share
//! the first two. They can change at any time: a backoff then ends, and a compaction in progress continues
//! at the new rate with the memory that it started with. A log that is not open is evaluated from its
//! catalogue entry. The compaction rules are in `storage::compaction`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use cluster::metadata::Partition as PartitionState;
use config::LogCleaner;
use reactor::host;
use reactor::offload::offload_to;
use reactor::timeout::with_timeout;
use storage::Error;
use storage::catalogue::Entry;
use storage::compaction::{Cleanable, CompactionHooks, CompactionStats, CompactionSummary, Task};
use storage::disk::Class;
use storage::log::Log;

use super::Maintenance;
use crate::memory::{Charge, Memory, Pace, Use};
use crate::metrics::state::CleanerMetrics;
use crate::partition::Partition;
use crate::partition::log_dir::LogDir;
use crate::partition::repair::FilesVersion;
use crate::partition::settings::TopicSettings;
use crate::placement::PartitionId;
use crate::promise::Notifier;

mod shares;

use shares::{Budget, Share, StepPriority};

/// How often the cleaner checks for a shutdown while it waits for memory, and for a hung disk while it has some.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many logs are evaluated before yielding to other tasks.
const LOGS_PER_STEP: usize = 16;

/// A partition, and the [version](Partition::files_version) of its log in which compaction failed.
type FailedLog = (Weak<Partition>, FilesVersion);

/// One core's log cleaner state.
pub(crate) struct CleanerState {
    /// The current settings.
    settings: Cell<LogCleaner>,
    /// Wakes the cleaner task while it backs off or is throttled.
    sleeper: Notifier,
    /// Uncleanable logs. They are not retried until the next startup, a truncation or a repair.
    failed: RefCell<BTreeMap<PartitionId, FailedLog>>,
    /// The highest dirty ratio of any log at the last check.
    dirty_ratio_max: Cell<f64>,
    /// The same for [`shares::backlog`]. That log waits for whichever is being compacted.
    backlog_max: Cell<f64>,
}

impl CleanerState {
    pub(super) fn new(settings: LogCleaner) -> Self {
        Self {
            settings: Cell::new(settings),
            sleeper: Notifier::default(),
            failed: RefCell::default(),
            dirty_ratio_max: Cell::default(),
            backlog_max: Cell::default(),
        }
    }

    /// Applies new settings.
    pub(crate) fn apply_settings(&self, settings: LogCleaner) {
        if self.settings.replace(settings) != settings {
            self.wake();
        }
    }

    /// Wakes the cleaner task if it is sleeping.
    pub(crate) fn wake(&self) {
        self.sleeper.notify_all();
    }

    /// Sleeps for `duration` or until [`Self::wake`] is called.
    async fn sleep(&self, duration: Duration) {
        with_timeout(duration, self.sleeper.notified()).await;
    }

    pub(crate) fn metrics(&self) -> CleanerMetrics {
        let failed_logs = self.failed.borrow().len();
        CleanerMetrics { failed_logs, dirty_ratio_max: self.dirty_ratio_max.get() }
    }
}

/// A log with uncompacted records, and its cleanable range.
struct Candidate {
    id: PartitionId,
    cleanable: Cleanable,
    is_due: bool,
    backlog: f64,
}

pub(super) fn start(maintenance: &Rc<Maintenance>) {
    if maintenance.context.config.dynamic.log_cleaner.enable {
        host().spawn(Class::Background, Box::pin(run_cleaner(maintenance.clone())));
    }
}

async fn run_cleaner(maintenance: Rc<Maintenance>) {
    while !maintenance.context.is_closing() {
        let made_progress = match dirtiest(&maintenance).await {
            Some(dirty) => clean_within_budget(&maintenance, &dirty).await,
            None => false,
        };
        if !made_progress {
            let backoff_ms = maintenance.log_cleaner.settings.get().backoff_ms;
            maintenance.log_cleaner.sleep(Duration::from_millis(backoff_ms)).await;
        }
    }
}

/// Returns the log with the highest dirty ratio among those that are due for compaction.
async fn dirtiest(maintenance: &Rc<Maintenance>) -> Option<Candidate> {
    let (mut dirtiest, mut ratio_max, mut backlog_max) = (None::<Candidate>, 0.0_f64, 0.0_f64);
    let is_same_log = |(partition, version): &FailedLog| {
        partition.upgrade().is_some_and(|partition| partition.files_version() == *version)
    };
    maintenance.log_cleaner.failed.borrow_mut().retain(|_, failed| is_same_log(failed));
    for log_dir in maintenance.partitions.log_dirs.iter().filter(|log_dir| !log_dir.health.hangs()) {
        let mut directory = None;
        loop {
            let (candidates, last) = candidates_after(maintenance, log_dir, directory.as_deref());
            for mut candidate in candidates {
                ratio_max = ratio_max.max(candidate.cleanable.dirty_ratio());
                backlog_max = backlog_max.max(candidate.backlog);
                candidate.is_due = candidate.is_due || is_overdue(maintenance, &candidate).await;
                let is_dirtier =
                    |other: &Candidate| candidate.cleanable.dirty_ratio() > other.cleanable.dirty_ratio();
                if candidate.is_due && dirtiest.as_ref().is_none_or(is_dirtier) {
                    dirtiest = Some(candidate);
                }
            }
            if last.is_none() || maintenance.context.is_closing() {
                break;
            }
            directory = last;
            host().yield_as(Class::Background).await;
        }
    }
    maintenance.log_cleaner.dirty_ratio_max.set(ratio_max);
    maintenance.log_cleaner.backlog_max.set(backlog_max);
    dirtiest
}

/// Evaluates the next few logs after the given directory name. Returns those with something to compact, and
/// the last name checked.
fn candidates_after(
    maintenance: &Maintenance,
    log_dir: &LogDir,
    directory: Option<&str>,
) -> (Vec<Candidate>, Option<String>) {
    let known = log_dir.catalogue.entries();
    let from = directory.map_or(Bound::Unbounded, Bound::Excluded);
    let (mut candidates, mut last) = (Vec::new(), None);
    for (directory, entry) in known.range::<str, _>((from, Bound::Unbounded)).take(LOGS_PER_STEP) {
        candidates.extend(candidate(maintenance, log_dir, entry));
        last = Some(directory);
    }
    (candidates, last.cloned())
}

fn candidate(maintenance: &Maintenance, log_dir: &LogDir, entry: &Entry) -> Option<Candidate> {
    let id = PartitionId::of_entry(entry);
    let settings = maintenance.partitions.topic_settings(id.topic)?;
    if !settings.config.cleanup_compact || maintenance.log_cleaner.failed.borrow().contains_key(&id) {
        return None;
    }
    let partition = maintenance.partitions.existing(id);
    if partition.as_ref().is_some_and(|partition| partition.is_being_copied()) {
        return None;
    }
    let facts = match partition.and_then(|partition| Some((partition.log()?, partition))) {
        Some((log, partition)) => facts_of(&partition, &log),
        // Skip a replicated log that is not open yet; replica fetches will open it.
        None if maintenance.context.partition_state(id)?.replicas.len() > 1 => return None,
        None => entry.compaction_summary(),
    };
    let checkpoint = log_dir.checkpoints.get(id).cleaner_offset.unwrap_or(0);
    let min_lag_ms = settings.config.min_compaction_lag_ms;
    let cleanable = Cleanable::of(&facts, checkpoint, min_lag_ms, host().wall_ms());
    let is_due = cleanable.dirty_ratio() > settings.config.min_cleanable_dirty_ratio;
    let backlog =
        shares::backlog(cleanable, settings.config.min_cleanable_dirty_ratio, settings.config.segment_bytes);
    cleanable.has_work().then_some(Candidate { id, cleanable, is_due, backlog })
}

fn facts_of(partition: &Partition, log: &Log) -> CompactionSummary {
    let stable_offset = log.last_stable_offset(partition.high_watermark(log));
    let mut facts = log.compaction_summary();
    // Records that other replicas lack may still be truncated, so they must not supersede older records.
    facts.stable_offset = facts.stable_offset.min(stable_offset);
    facts
}

/// Whether an uncompacted record is older than `max.compaction.lag.ms`.
async fn is_overdue(maintenance: &Rc<Maintenance>, dirty: &Candidate) -> bool {
    let Some(settings) = maintenance.partitions.topic_settings(dirty.id.topic) else { return false };
    let lag_max_ms = settings.config.max_compaction_lag_ms;
    if lag_max_ms == i64::MAX {
        return false;
    }
    let Ok(partition) = maintenance.partitions.get(dirty.id) else { return false };
    let Ok(log) = partition.opened().await else { return false };
    let first = log.first_timestamp(dirty.cleanable.first_dirty, dirty.cleanable.end).await;
    first.is_ok_and(|first| first.is_some_and(|first| first < host().wall_ms().saturating_sub(lag_max_ms)))
}

/// Compacts one log. Returns true if it made progress, in which case there may be more to do.
async fn clean_within_budget(maintenance: &Rc<Maintenance>, dirty: &Candidate) -> bool {
    let Some((charge, share)) = wait_for_memory(maintenance, dirty.cleanable).await else { return false };
    let (mut cleaning, log_dir) =
        (pin!(clean(maintenance, dirty.id, share)), maintenance.partitions.log_dir(dirty.id));
    while log_dir.as_ref().is_none_or(|it| !it.health.hangs()) {
        if let Some(made_progress) = with_timeout(CHECK_INTERVAL, cleaning.as_mut()).await {
            return made_progress;
        }
    }
    // A disk that hangs must not stop the other cores' compactions.
    drop(charge);
    cleaning.await
}

/// `None` if the broker shuts down first.
async fn wait_for_memory(maintenance: &Maintenance, cleanable: Cleanable) -> Option<(Charge, Share)> {
    let (context, cleaner) = (&maintenance.context, maintenance.log_cleaner.settings.get());
    let budget =
        Budget::new(cleaner.dedupe_buffer_size, context.config.memory.compaction_bytes, context.cores);
    Memory::limit_compaction(budget.bytes());
    let need = budget.need(cleanable.key_bytes_max(cleaner.io_buffer_load_factor));
    let mut acquiring = pin!(context.memory.acquire(Use::Compaction.at(Pace::Prompt), need, host().now_ns()));
    loop {
        let acquired = with_timeout(CHECK_INTERVAL, acquiring.as_mut()).await;
        if context.is_closing() {
            return None;
        }
        if let Some(charge) = acquired.flatten() {
            let share = budget.share(charge.bytes());
            return Some((charge, share));
        }
    }
}

async fn clean(maintenance: &Rc<Maintenance>, id: PartitionId, share: Share) -> bool {
    let Ok(partition) = maintenance.partitions.get(id) else { return false };
    let _guard = partition.stay();
    let log = match partition.opened().await {
        Ok(log) => log,
        Err(error) => return handle_failure(maintenance, id, &partition, &error),
    };
    let metadata_ms = maintenance.controller.metadata_as_of_ms().await;
    // Order: evaluate the log again with no await before compaction starts, because it may have been
    // truncated.
    let Some(generation) = partition.history.generation() else { return false };
    let settings = partition.settings.borrow().clone();
    // Either may have changed during the wait for memory.
    if !settings.config.cleanup_compact || partition.is_being_copied() {
        return false;
    }
    let (checkpoint, min_lag_ms) = (partition.cleaner_checkpoint(), settings.config.min_compaction_lag_ms);
    let cleanable = Cleanable::of(&facts_of(&partition, &log), checkpoint, min_lag_ms, host().wall_ms());
    let started_ns = host().now_ns();
    // A replica that misses a tombstone keeps the deleted key forever, and one that misses a transaction
    // marker keeps the transaction open. The ISR has both, so they are retained while any replica is, or may
    // be, outside the ISR.
    let lacks_replica = |it: PartitionState| it.replicas.iter().any(|id| !it.isr.contains(id));
    let retains_tombstones = maintenance.context.is_cluster_member()
        && maintenance.context.partition_state(id).is_none_or(lacks_replica);
    let expired_ms = if retains_tombstones { i64::MIN } else { metadata_ms };
    let compacted = clean_log(maintenance, &log, &settings, cleanable, expired_ms, share).await;
    partition.maintain(&log);
    match compacted {
        // The log was truncated meanwhile, so the result's offsets refer to records that are gone.
        _ if partition.history.generation() != Some(generation) => false,
        Ok(done) => {
            let took_ms = (host().now_ns() - started_ns) / 1_000_000;
            report_compaction(&partition, &done, took_ms);
            partition.log_dir().checkpoints.set_cleaner_offset(id, Some(done.first_dirty));
            done.first_dirty > cleanable.first_dirty
        }
        Err(error) => handle_failure(maintenance, id, &partition, &error),
    }
}

/// Handles a failed compaction. Returns true if the log was marked uncleanable, so that the cleaner moves on
/// to other logs.
fn handle_failure(
    maintenance: &Maintenance,
    id: PartitionId,
    partition: &Rc<Partition>,
    error: &Error,
) -> bool {
    // The log was closed, deleted or moved meanwhile, or the disk is full; the log itself is fine.
    let is_gone = maintenance.partitions.get(id).is_err() || partition.moved_to().is_some();
    if maintenance.context.is_closing() || is_gone || error.is_transient() {
        return false;
    }
    let topic = &*partition.dir().topic;
    tracing::error!(topic, partition = partition.dir().partition, %error, "log cannot be compacted; it is retried after a repair or the next start");
    maintenance
        .log_cleaner
        .failed
        .borrow_mut()
        .insert(id, (Rc::downgrade(partition), partition.files_version()));
    partition.repair_if_corrupt(error);
    true
}

async fn clean_log(
    maintenance: &Rc<Maintenance>,
    log: &Rc<Log>,
    settings: &TopicSettings,
    cleanable: Cleanable,
    expired_ms: i64,
    share: Share,
) -> Result<CompactionStats, Error> {
    let (cleaner, now_ms) = (maintenance.log_cleaner.settings.get(), host().wall_ms());
    let task = Task {
        cleanable,
        delete_retention_ms: settings.config.delete_retention_ms,
        now_ms,
        expired_ms: expired_ms.min(now_ms),
        key_bytes_max: share.key_bytes,
        key_load: cleaner.io_buffer_load_factor,
        secret: [host().random(), host().random()],
    };
    log.compact(task, compaction_hooks(maintenance, share)).await
}

/// Returns the compaction's hooks: it computes on a helper thread and its I/O is throttled.
fn compaction_hooks(maintenance: &Rc<Maintenance>, share: Share) -> CompactionHooks {
    let priority = StepPriority::new(maintenance.log_cleaner.backlog_max.get());
    let (maintenance, limiter) = (maintenance.clone(), Rc::new(Cell::new(RateLimiter::new(host().now_ns()))));
    CompactionHooks {
        offload: Rc::new(move |job| Box::pin(offload_to(priority.next_pool(), job))),
        pause: Rc::new(move |bytes| Box::pin(throttle(maintenance.clone(), limiter.clone(), share, bytes))),
    }
}

/// Yields to other tasks, then sleeps as long as `bytes` take at the cleaner's I/O rate.
async fn throttle(maintenance: Rc<Maintenance>, limiter: Rc<Cell<RateLimiter>>, share: Share, bytes: u64) {
    host().yield_as(Class::Background).await;
    let bytes_per_second =
        || maintenance.log_cleaner.settings.get().io_max_bytes_per_second / share.running_max as f64;
    let rate = bytes_per_second();
    let mut current = limiter.get();
    current.record(bytes, rate);
    while let Some(delay) = current.delay(host().now_ns()) {
        maintenance.log_cleaner.sleep(delay).await;
        if maintenance.context.is_closing() || bytes_per_second() != rate {
            // Forget the bytes that were counted at the old rate.
            current = RateLimiter::new(host().now_ns());
        }
    }
    current.discard_credit(host().now_ns());
    limiter.set(current);
}

/// Enforces a rate in bytes per second by tracking the time at which all bytes so far are paid for.
#[derive(Clone, Copy, Debug)]
struct RateLimiter {
    paid_ns: f64,
}

/// A shorter delay is not worth a timer.
const DELAY_NS_MIN: f64 = 1e6;

impl RateLimiter {
    fn new(now_ns: u64) -> Self {
        Self { paid_ns: now_ns as f64 }
    }

    fn record(&mut self, bytes: u64, bytes_per_second: f64) {
        self.paid_ns += bytes as f64 / bytes_per_second * 1e9;
    }

    /// Returns how much longer to wait to stay within the rate.
    fn delay(&self, now_ns: u64) -> Option<Duration> {
        let delay_ns = self.paid_ns - now_ns as f64;
        (delay_ns >= DELAY_NS_MIN).then(|| Duration::from_nanos(delay_ns as u64))
    }

    /// Discards credit, so that idle time does not allow a later burst.
    fn discard_credit(&mut self, now_ns: u64) {
        self.paid_ns = self.paid_ns.max(now_ns as f64);
    }
}

fn report_compaction(partition: &Partition, done: &CompactionStats, took_ms: u64) {
    let metrics = partition.log_dir().metrics.clone();
    metrics.cleaner_runs.add(1);
    metrics.cleaner_read_bytes.add(done.read_bytes);
    metrics.cleaner_written_bytes.add(done.written_bytes);
    metrics.cleaner_removed_bytes.add(done.bytes_before.saturating_sub(done.bytes_after));
    tracing::info!(
        topic = &*partition.dir().topic,
        partition = partition.dir().partition,
        first_dirty_offset = done.first_dirty,
        bytes_before = done.bytes_before,
        bytes_after = done.bytes_after,
        records_before = done.records_read,
        records_after = done.records_kept,
        took_ms,
        "log compaction finished"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    #[test]
    fn delay_follows_the_rate_limit() {
        let mut limiter = RateLimiter::new(5 * SECOND_NS);
        limiter.record(500, 1000.0);
        assert_eq!(limiter.delay(5 * SECOND_NS), Some(Duration::from_millis(500)));
        // Elapsed time counts towards the delay.
        assert_eq!(limiter.delay(5 * SECOND_NS + SECOND_NS / 4), Some(Duration::from_millis(250)));
        assert_eq!(limiter.delay(6 * SECOND_NS), None);
        // Idle time does not count.
        limiter.discard_credit(9 * SECOND_NS);
        limiter.record(1000, 1000.0);
        assert_eq!(limiter.delay(9 * SECOND_NS), Some(Duration::from_secs(1)));
    }

    #[test]
    fn small_delays_add_up_and_unlimited_rate_has_none() {
        let mut limiter = RateLimiter::new(0);
        for _ in 0..4 {
            limiter.record(1, 4000.0);
        }
        assert_eq!(limiter.delay(0), Some(Duration::from_millis(1)));
        assert_eq!(limiter.delay(1), None);
        let mut limiter = RateLimiter::new(0);
        limiter.record(u64::MAX, f64::INFINITY);
        assert_eq!(limiter.delay(0), None);
        // Even at the lowest rate, a delay of hundreds of years does not overflow.
        limiter.record(u64::MAX, 1.0);
        assert!(limiter.delay(0).is_some_and(|delay| delay > Duration::from_secs(1 << 32)));
    }
}
