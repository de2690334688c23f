//! One replica on this core: its lazily opened log, and the Kafka semantics on top of the log.
//!
//! Each partition is owned by exactly one core. A closed partition holds no file and almost no memory. The
//! first request opens its log, and requests that arrive meanwhile are served in order.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::{Class, LocalFuture};
use storage::format::Corruption;
use storage::log::{DiscardedRange, Log, LogConfig, LogIdentity, Removal};
use storage::{Error, catalogue, partition_dir, retention};

pub(crate) mod append;
pub(crate) mod batch_headers;
pub(crate) mod core_move;
pub(crate) mod decision;
mod delete_records;
pub(crate) mod dir_move;
mod flush;
pub(crate) mod follower;
mod isr_changes;
pub(crate) mod kafka_checkpoints;
pub(crate) mod leftovers;
pub(crate) mod log_dir;
pub(crate) mod maintenance_report;
pub(crate) mod meter;
pub(crate) mod partitions;
pub(crate) mod read;
pub(crate) mod records;
pub(crate) mod recovery_report;
pub(crate) mod remote;
pub(crate) mod replica;
pub(crate) mod settings;
pub(crate) mod subscribers;
mod tiered;
pub(crate) mod transactions;
pub(crate) mod truncation;
pub(crate) mod validation;
mod waiters;

use crate::metrics::topics::TopicCounters;
use crate::promise::{Promise, promise};
use decision::Decision;
use dir_move::MoveState;
use follower::FollowerState;
use log_dir::LogDir;
use replica::ReplicationState;
use settings::TopicSettings;

/// A callback that runs once the log is open or has failed to open.
type OpenCallback = Box<dyn FnOnce(&Result<Rc<Log>, Error>)>;

enum State {
    Closed(Option<catalogue::Entry>),
    Opening(Vec<OpenCallback>),
    Open(Rc<Log>),
    /// The log is corrupt or unreadable. The broker keeps running, and the partition stays offline until it
    /// restarts.
    Offline(Error),
}

/// The longest sleep between checks of the next sweep time, which a shortage of disk space can bring forward.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// This broker's replica of a partition.
pub(crate) struct Partition {
    pub(crate) topic: Rc<str>,
    pub(crate) index: i32,
    pub(crate) leader_epoch: Cell<i32>,
    is_leader: Cell<bool>,
    /// True while the log is being truncated to match a leader.
    is_truncating: Cell<bool>,
    /// Counts truncations and replacements of the log. Anything learned about the log in an earlier
    /// generation is invalid.
    generation: Cell<u64>,
    /// A checkpoint file may hold an offset beyond the log's end. Nothing is fetched until it is rewritten.
    has_stale_checkpoints: Cell<bool>,
    follower: FollowerState,
    /// The log is corrupt and about to be recreated; nothing is fetched for it.
    pub(crate) is_awaiting_repair: Cell<bool>,
    /// An offset has changed since the periodic replication check last found nothing to wait for.
    pub(crate) needs_replication_check: Cell<bool>,
    /// Replication state; `None` while this is the only replica.
    replica: RefCell<Option<Rc<ReplicationState>>>,
    pub(crate) settings: RefCell<Rc<TopicSettings>>,
    dir: LogIdentity,
    /// The log directory that stores the replica. It changes when the replica is moved.
    log_dir: RefCell<Rc<LogDir>>,
    move_state: MoveState,
    core_move: core_move::CoreMoveState,
    /// Receives the controller decision that the log is waiting for, if any.
    decision: RefCell<Option<Promise<Decision>>>,
    state: RefCell<State>,
    queued_appends: RefCell<VecDeque<append::QueuedAppend>>,
    pending_markers: transactions::PendingMarkers,
    blocking_transaction: transactions::BlockingTransaction,
    topic_counters: Rc<TopicCounters>,
    meter: meter::PartitionMeter,
    subscribers: subscribers::Subscribers,
    flush_started_ns: Cell<u64>,
    sweeping: Cell<bool>,
}

impl Partition {
    pub(crate) fn new(
        dir: LogIdentity,
        leader_epoch: i32,
        settings: Rc<TopicSettings>,
        known: Option<catalogue::Entry>,
        log_dir: Rc<LogDir>,
    ) -> Self {
        Self {
            topic: Rc::from(dir.topic.as_str()),
            index: dir.partition,
            blocking_transaction: transactions::BlockingTransaction::of(known.as_ref()),
            topic_counters: log_dir.metrics.topics.find_or_add(dir.topic_id),
            leader_epoch: Cell::new(leader_epoch),
            is_leader: Cell::new(true),
            is_truncating: Cell::new(false),
            generation: Cell::new(0),
            has_stale_checkpoints: Cell::new(false),
            follower: FollowerState::default(),
            is_awaiting_repair: Cell::new(false),
            needs_replication_check: Cell::new(true),
            replica: RefCell::default(),
            settings: RefCell::new(settings),
            dir,
            log_dir: RefCell::new(log_dir),
            move_state: MoveState::default(),
            core_move: core_move::CoreMoveState::default(),
            decision: RefCell::default(),
            state: RefCell::new(State::Closed(known)),
            queued_appends: RefCell::default(),
            pending_markers: transactions::PendingMarkers::default(),
            meter: meter::PartitionMeter::default(),
            subscribers: subscribers::Subscribers::default(),
            flush_started_ns: Cell::new(0),
            sweeping: Cell::new(false),
        }
    }

    /// The log, if it is open.
    pub(crate) fn log(&self) -> Option<Rc<Log>> {
        match &*self.state.borrow() {
            State::Open(log) => Some(log.clone()),
            _ => None,
        }
    }

    /// The offset up to which consumers can read, if it is known without opening the log.
    pub(crate) fn known_end_offset(&self) -> Option<i64> {
        match &*self.state.borrow() {
            // A new leader's high watermark may be below what consumers have already read.
            State::Open(log) => self.is_high_watermark_current(log).then(|| self.high_watermark(log)),
            State::Closed(Some(known)) => known.is_clean.then_some(known.recovery.offset),
            State::Closed(None) => self.log_dir().is_catalogue_complete.get().then_some(0),
            State::Opening(_) | State::Offline(_) => None,
        }
    }

    /// Whether the log could not be opened, or has been fenced.
    pub(crate) fn has_failed(&self) -> bool {
        match &*self.state.borrow() {
            State::Open(log) => log.fenced().is_some(),
            State::Offline(_) => true,
            State::Closed(_) | State::Opening(_) => false,
        }
    }

    /// Runs `then` once the log is open: immediately if it is, otherwise in the order of the calls.
    pub(crate) fn when_open(self: &Rc<Self>, then: impl FnOnce(&Result<Rc<Log>, Error>) + 'static) {
        let ready = match &mut *self.state.borrow_mut() {
            State::Open(log) => Ok(log.clone()),
            State::Offline(error) => Err(error.clone()),
            State::Opening(waiting) => return waiting.push(Box::new(then)),
            state @ State::Closed(_) => {
                let State::Closed(known) = std::mem::replace(state, State::Opening(vec![Box::new(then)]))
                else {
                    unreachable!("the state was just matched as closed")
                };
                let this = self.clone();
                return host().spawn(Class::Append, Box::pin(async move { this.open(known).await }));
            }
        };
        then(&ready);
    }

    /// Returns the log, opening it if necessary.
    pub(crate) fn opened(self: &Rc<Self>) -> LocalFuture<'static, Result<Rc<Log>, Error>> {
        if let Some(log) = self.log() {
            return Box::pin(std::future::ready(Ok(log)));
        }
        let (promise, promised) = promise();
        self.when_open(move |opened| promise.fulfil(opened.clone()));
        Box::pin(promised)
    }

    async fn open(self: Rc<Self>, known: Option<catalogue::Entry>) {
        let opened = self.open_log(known).await;
        // The shutdown waits only for a log that a move has paused.
        if self.log_dir().is_closing.get() && !self.move_state.is_paused.get() {
            // Nothing would close this log, and a late marker would invalidate its clean catalogue entry.
            let error = Error::Fenced("the broker is shutting down".to_owned());
            return self.finish_opening(State::Offline(error.clone()), &Err(error));
        }
        let state = match &opened {
            Ok(log) => {
                if !self.settings.borrow().is_tier_metadata {
                    log.set_disk_full_flag(self.log_dir().is_full.clone());
                }
                self.report_when_fenced(log);
                self.lower_checkpoints(log.end_offset());
                self.apply_tiering(log);
                State::Open(log.clone())
            }
            Err(error) if error.is_transient() => {
                if self.log_dir().should_log_shortage() {
                    tracing::error!(partition = %self.dir, %error, "log cannot be opened now; the next request will retry");
                }
                State::Closed(self.log_dir().entries.borrow().get(&self.dir.directory()).cloned())
            }
            Err(error) => {
                tracing::error!(partition = %self.dir, %error, "log cannot be opened; the partition is offline");
                let is_corruption = matches!(error, Error::Corrupt { .. } | Error::Io { .. });
                if !self.is_sole_replica() && is_corruption && !self.log_dir().probe_failed().await {
                    self.log_dir().cluster().repair(self.clone());
                }
                State::Offline(error.clone())
            }
        };
        self.finish_opening(state, &opened);
    }

    /// Leaves the `Opening` state and runs the callbacks that waited for the log.
    fn finish_opening(&self, state: State, opened: &Result<Rc<Log>, Error>) {
        self.move_state.is_paused.set(false);
        let State::Opening(waiting) = self.state.replace(state) else {
            unreachable!("the log was being opened")
        };
        if let Ok(log) = opened {
            self.start_replication(log);
        }
        self.notify_all();
        for then in waiting {
            then(opened);
        }
    }

    async fn open_log(self: &Rc<Self>, known: Option<catalogue::Entry>) -> Result<Rc<Log>, Error> {
        let known_end = known.as_ref().map_or(0, |known| known.recovery.offset);
        let log_dir = self.log_dir();
        let config = self.log_config();
        let (disk, cache) = (log_dir.disk.clone(), log_dir.cache.clone());
        let mut known = known;
        if known.as_ref().is_none_or(|known| known.topic_id != self.dir.topic_id.0)
            && !leftovers::rename_if_stray(&*disk, &self.dir).await?
        {
            known = self.checkpointed_entry().await?;
        }
        let is_trusted = known.as_ref().is_some_and(|known| known.is_clean);
        let start_max = known.as_ref().and_then(|known| self.start_after_retention(known));
        let open = if self.is_tiered() { Log::open_tiered } else { Log::open };
        let log = open(disk, self.dir.clone(), config, known, cache, host().wall_ms()).await?;
        if is_trusted && !self.is_sole_replica() {
            // A replica that is never read never touches its files, and would claim records whose files are
            // gone.
            log.check_files().await?;
        }
        self.follower.on_open(start_max.is_some_and(|start_max| log.start_offset() > start_max));
        let lost_records = self.replay_commit_logs(&log).await?;
        let may_have_lost_tail = recovery_report::report(&log);
        if lost_records || may_have_lost_tail {
            // Order: raise the epoch before the lost offsets are reused, and before the commit log and the
            // catalogue forget that they were used.
            log_dir.cluster().start_leader_epoch(self.clone()).await?;
        }
        log_dir.unreplayed.borrow_mut().remove(&(self.dir.topic_id, self.dir.partition));
        if let Some(commit_log) = &*log_dir.commit_log.borrow() {
            log.commit_with(commit_log.clone());
        }
        if log_dir.discarded.borrow().contains(&(self.dir.topic_id, self.dir.partition)) {
            // Order: before the first append, or a crash would replay the old replica's records into this
            // one.
            log.revoke_discarded().await?;
            log_dir.discarded.borrow_mut().remove(&(self.dir.topic_id, self.dir.partition));
            // The catalogue file may still describe the old replica's segments.
            self.has_stale_checkpoints.set(true);
        }
        if lost_records && let Err(error) = log.revoke_discarded().await {
            tracing::warn!(partition = %self.dir, %error, "failed to revoke discarded records in the commit log; they may reappear after a crash");
        }
        if self.is_leader.get() {
            // Kafka: a leader epoch starts with the leadership, not with its first batch.
            log.assign_epoch(self.leader_epoch.get());
        }
        if log.end_offset() != known_end {
            log_dir.recovered.set(true);
        }
        Ok(log)
    }

    /// Builds an entry from Kafka's checkpoint files for a log that no catalogue describes. These files have
    /// no topic ids, so a replica without a directory ignores them; it would otherwise start at an offset
    /// that it never reached. If they show that it had records and it is electable, it counts as corrupt,
    /// because as leader it would truncate the other replicas.
    async fn checkpointed_entry(&self) -> Result<Option<catalogue::Entry>, Error> {
        let log_dir = self.log_dir();
        let entry =
            log_dir.checkpointed.borrow().get(&self.dir.directory()).map(|offsets| offsets.entry(&self.dir));
        let Some(entry) = entry else { return Ok(None) };
        if self.is_sole_replica() || leftovers::holds_segments(&*log_dir.disk, &self.dir).await? {
            return Ok(Some(entry));
        }
        if self.is_electable() && entry.recovery.offset > entry.log_start_offset {
            let found = format!("no segment file, but the log ended at offset {}", entry.recovery.offset);
            return Err(Corruption::new(0, found).at(&self.dir.directory()));
        }
        Ok(None)
    }

    /// The highest log start offset that retention can explain since the entry was written.
    fn start_after_retention(&self, known: &catalogue::Entry) -> Option<i64> {
        let segments: Vec<_> = known.segment_infos().collect();
        let (limits, now_ms) = (self.settings.borrow().retention_limits(), host().wall_ms());
        let due = retention::deletable_segments(&segments, known.log_start_offset, i64::MAX, &limits, now_ms);
        (!segments.is_empty()).then_some(due.start_offset)
    }

    /// Replays the records that commit logs of earlier runs hold for this log. Returns true if some could not
    /// be replayed.
    async fn replay_commit_logs(&self, log: &Rc<Log>) -> Result<bool, Error> {
        let id = (self.dir.topic_id, self.dir.partition);
        let Some(frames) = self.log_dir().unreplayed.borrow().get(&id).cloned() else { return Ok(false) };
        let lost_records = log.replay(frames, host().wall_ms()).await?;
        for DiscardedRange { first_offset, last_offset, why } in &lost_records {
            tracing::error!(partition = %self.dir, first_offset, last_offset, "acknowledged records are given up: {why}");
        }
        Ok(!lost_records.is_empty())
    }

    /// Logs one line when a failure fences the log, whichever operation hit it, and starts a repair if other
    /// replicas exist.
    fn report_when_fenced(self: &Rc<Self>, log: &Rc<Log>) {
        let (failed, this, log_dir) = (log.failed(), self.clone(), self.log_dir());
        let reporting = async move {
            // If the entire log directory has failed, one line covers all its logs.
            if let Some(error) = failed.await
                && !log_dir.probe_failed().await
            {
                tracing::error!(partition = %this.dir, %error, "the log has failed; records are refused until the broker is started again");
                if !this.is_sole_replica() {
                    log_dir.cluster().repair(this);
                }
            }
        };
        host().spawn(Class::Background, Box::pin(reporting));
    }

    /// Starts the log's background maintenance if any is due: preallocation, sealing and removing segments.
    pub(crate) fn maintain(self: &Rc<Self>, log: &Rc<Log>) {
        if !log.needs_maintenance() && (log.next_sweep_ms().is_none() || self.sweeping.get()) {
            return;
        }
        let (this, log) = (self.clone(), log.clone());
        host().spawn(
            Class::Background,
            Box::pin(async move {
                log.maintain().await;
                maintenance_report::report(&log);
                this.sweep(log).await;
            }),
        );
    }

    /// Deletes the files of removed segments once their delay has passed.
    async fn sweep(&self, log: Rc<Log>) {
        if log.next_sweep_ms().is_none() || self.sweeping.replace(true) {
            return;
        }
        while let Some(due_ms) = log.next_sweep_ms() {
            let wait_ms = u64::try_from(due_ms.saturating_sub(host().wall_ms())).unwrap_or(0);
            if wait_ms > 0 {
                host().sleep(Duration::from_millis(wait_ms).min(SWEEP_INTERVAL)).await;
            } else if let Err(error) = log.sweep(host().wall_ms()).await {
                tracing::warn!(partition = %self.dir, %error, "failed to delete the files of removed segments; they stay until the next start");
                break;
            }
        }
        self.sweeping.set(false);
    }

    /// Deletes the segments that are past the retention limits.
    pub(crate) async fn enforce_retention(self: &Rc<Self>) {
        let _guard = self.stay();
        let Ok(log) = self.opened().await else { return };
        // The config that disabled tiering may have been removed before this replica saw it.
        self.end_tiering(&log);
        let limits = self.settings.borrow().untiered_retention_limits();
        self.expire_unreachable_records(&log, &limits);
        let expired = log.expire_below(self.high_watermark(&log), limits, host().wall_ms()).await;
        self.notify_offsets();
        match expired {
            Ok(due) if due.segments > 0 => {
                tracing::info!(
                    partition = %self.dir,
                    segments = due.segments,
                    bytes = due.bytes,
                    log_start_offset = due.start_offset,
                    "deleted segments that are past retention"
                );
                self.log_dir().metrics.deleted_segments.add(due.segments as u64);
                self.log_dir().metrics.deleted_bytes.add(due.bytes);
                self.maintain(&log);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(partition = %self.dir, %error, "failed to delete segments that are past retention")
            }
        }
    }

    pub(crate) fn dir(&self) -> &LogIdentity {
        &self.dir
    }

    /// The log directory that stores this replica.
    pub(crate) fn log_dir(&self) -> Rc<LogDir> {
        self.log_dir.borrow().clone()
    }

    pub(crate) fn is_stored_in(&self, log_dir: &Rc<LogDir>) -> bool {
        Rc::ptr_eq(&self.log_dir.borrow(), log_dir)
    }

    /// Applies changed topic settings.
    pub(crate) fn apply_settings(self: &Rc<Self>, settings: Rc<TopicSettings>) {
        self.settings.replace(settings);
        self.configure_log();
        if let Some(log) = self.log() {
            self.apply_tiering(&log);
        }
    }

    fn configure_log(&self) {
        if let Some(log) = self.log() {
            log.set_config(self.log_config());
        }
    }

    fn log_config(&self) -> LogConfig {
        let settings = self.settings.borrow();
        settings.log_config(
            &self.log_dir(),
            settings.has_tail_readers(self.is_leader.get(), self.is_sole_replica()),
        )
    }

    /// Closes the log if it is open, and returns its catalogue entry.
    pub(crate) async fn close(self: &Rc<Self>) -> Result<Option<catalogue::Entry>, Error> {
        self.cancel_move_and_wait().await;
        match self.log() {
            Some(log) => Ok(Some(log.close().await?)),
            None => Ok(None),
        }
    }

    /// Removes the partition from the catalogue.
    pub(crate) fn remove_from_catalogue(&self) {
        self.log_dir().forget(&self.dir);
    }

    /// Deletes the replica of a deleted topic. Its directory is renamed durably, then emptied in small steps
    /// in the background.
    pub(crate) async fn delete(self: Rc<Self>) {
        self.cancel_move();
        self.stop_replication();
        self.complete_decision(Err(decision::topic_is_deleted()));
        match self.rename_for_deletion().await {
            Ok(Some(removal)) => host().spawn(Class::Background, Box::pin(leftovers::remove(removal))),
            Ok(None) => {}
            Err(error) => tracing::error!(partition = %self.dir, %error, "failed to delete the log"),
        }
    }

    /// Discards the log, so that it is recreated empty when it is next opened.
    pub(crate) async fn recreate(self: &Rc<Self>) -> Result<(), Error> {
        let removal = match self.rename_for_deletion().await {
            // `partition.metadata` is unreadable, which may be the very corruption that is being repaired.
            Err(Error::Corrupt { .. }) => Some(
                partition_dir::delete(&self.log_dir().disk, &self.dir.directory(), self.deleted_name())
                    .await?,
            ),
            set_aside => set_aside?,
        };
        if let Some(removal) = removal {
            host().spawn(Class::Background, Box::pin(leftovers::remove(removal)));
        }
        self.forget_offsets_from(0);
        self.log_dir().discard(&self.dir);
        *self.state.borrow_mut() = State::Closed(None);
        Ok(())
    }

    /// Renames the directory to a `-delete` name, which startup does not treat as a partition.
    async fn rename_for_deletion(self: &Rc<Self>) -> Result<Option<Removal>, Error> {
        let was_open = match &*self.state.borrow() {
            State::Opening(_) | State::Open(_) => true,
            State::Closed(_) | State::Offline(_) => false,
        };
        let log = if was_open { self.opened().await.ok() } else { None };
        *self.state.borrow_mut() = State::Offline(decision::topic_is_deleted());
        self.generation.set(self.generation.get() + 1);
        self.notify_all();
        let id = Uuid::from_u64_pair(host().random(), host().random());
        match log {
            Some(log) => log.delete(id).await.map(Some),
            // The log was never opened, or is corrupt.
            None => leftovers::rename_deleted(&self.log_dir().disk, &self.dir, id).await,
        }
    }
}

/// The only place where a storage error is mapped to a Kafka error code.
pub(crate) fn error_code(error: &Error) -> ErrorCode {
    match error {
        Error::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        Error::Io { .. } | Error::Short { .. } | Error::Corrupt { .. } | Error::Full | Error::Fenced(_) => {
            ErrorCode::KAFKA_STORAGE_ERROR
        }
    }
}
