//! One replica on this core: its lazily opened log, and the Kafka semantics on top of the log.
//!
//! Each partition is owned by exactly one core. A closed partition holds no file and almost no memory. The
//! first request opens its log, and requests that arrive meanwhile are served in order.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use storage::disk::Class;
use storage::log::{Log, LogConfig, LogIdentity};
use storage::{Error, catalogue};

pub(crate) mod append;
pub(crate) mod batch_headers;
pub(crate) mod core_move;
mod delete_records;
pub(crate) mod dir_move;
mod flush;
pub(crate) mod follower;
pub(crate) mod history;
mod isr_changes;
mod leader_epoch;
pub(crate) mod leftovers;
pub(crate) mod log_dir;
mod lost_cache;
pub(crate) mod maintenance_report;
pub(crate) mod meter;
pub(crate) mod mismatch;
pub(crate) mod old_log;
pub(crate) mod open;
pub(crate) mod partitions;
pub(crate) mod progress;
pub(crate) mod read;
mod read_memory;
pub(crate) mod ready_list;
pub(crate) mod records;
pub(crate) mod recovery_report;
pub(crate) mod remote;
pub(crate) mod repair;
pub(crate) mod replica;
pub(crate) mod set_aside;
pub(crate) mod settings;
pub(crate) mod subscribers;
mod sweep;
mod tiered;
pub(crate) mod trace;
pub(crate) mod transactions;
pub(crate) mod truncation;
pub(crate) mod validation;
mod waiters;

use crate::placement::PartitionId;
use append::hold::AppendGate;
use append::queue::AppendQueue;
use append::sequence_gaps::{RefusedBatches, RejectedBatches};
use core_move::CoreMoveState;
use dir_move::MoveState;
use follower::FollowerState;
use history::LogHistory;
use leader_epoch::LeaderEpoch;
use log_dir::LogDir;
use meter::PartitionMeter;
use open::Opening;
use replica::ReplicationState;
use settings::TopicSettings;
use subscribers::Subscribers;
use sweep::Sweep;
use transactions::{BlockingTransaction, PendingMarkers};
use validation::Expansion;

enum State {
    Closed(Option<catalogue::Entry>),
    Opening(Opening),
    Open(Rc<Log>),
    /// The log is corrupt or unreadable. The broker keeps running, and the partition stays offline until it
    /// is repaired or the broker restarts.
    Offline(Error),
}

/// This broker's replica of a partition.
pub(crate) struct Partition {
    dir: LogIdentity,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) settings: RefCell<Rc<TopicSettings>>,
    /// The log directory that stores the replica. It changes when the replica is moved.
    log_dir: RefCell<Rc<LogDir>>,
    state: RefCell<State>,
    pub(crate) history: LogHistory,
    /// The role and the replication state; `None` while this is the only replica, which leads.
    replica: RefCell<Option<Rc<ReplicationState>>>,
    follower: FollowerState,
    move_state: MoveState,
    core_move: CoreMoveState,
    queued_appends: AppendQueue,
    append_gate: AppendGate,
    /// Shared by the partitions of this core.
    refused_batches: Rc<RefusedBatches>,
    rejected_batches: RejectedBatches,
    expansion: Expansion,
    pending_markers: PendingMarkers,
    blocking_transaction: BlockingTransaction,
    meter: PartitionMeter,
    pub(crate) subscribers: Subscribers,
    sweep: Sweep,
    /// Its core no longer finds it by its id.
    is_removed: Cell<bool>,
}

impl Partition {
    pub(crate) fn new(
        dir: LogIdentity,
        leader_epoch: i32,
        settings: Rc<TopicSettings>,
        known: Option<catalogue::Entry>,
        log_dir: Rc<LogDir>,
        refused_batches: Rc<RefusedBatches>,
    ) -> Self {
        Self {
            blocking_transaction: BlockingTransaction::of(known.as_ref()),
            meter: PartitionMeter::new(log_dir.metrics.topics.find_or_add(dir.topic_id)),
            dir,
            leader_epoch: LeaderEpoch::new(leader_epoch),
            settings: RefCell::new(settings),
            log_dir: RefCell::new(log_dir),
            state: RefCell::new(State::Closed(known)),
            history: LogHistory::default(),
            replica: RefCell::default(),
            follower: FollowerState::default(),
            move_state: MoveState::default(),
            core_move: CoreMoveState::default(),
            queued_appends: AppendQueue::default(),
            append_gate: AppendGate::default(),
            refused_batches,
            rejected_batches: RejectedBatches::default(),
            expansion: Expansion::default(),
            pending_markers: PendingMarkers::default(),
            subscribers: Subscribers::default(),
            sweep: Sweep::default(),
            is_removed: Cell::new(false),
        }
    }

    /// Whether a lookup of its id would return it.
    pub(crate) fn is_served(&self) -> bool {
        !self.is_removed.get() && !self.log_dir.borrow().health.is_offline()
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
            State::Closed(None) => self.log_dir().catalogue.is_complete().then_some(0),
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

    /// Whether the log is offline because of its files, and not because of a deletion, a move or the shutdown.
    pub(crate) fn is_unreadable(&self) -> bool {
        matches!(&*self.state.borrow(), State::Offline(Error::Corrupt { .. } | Error::Io { .. }))
    }

    /// Why the log [has failed](Self::has_failed), unless a move, a repair or the shutdown has stopped it.
    pub(crate) fn failure(&self) -> Option<Error> {
        let error = match &*self.state.borrow() {
            State::Open(log) => log.fenced()?,
            State::Offline(Error::Fenced(_)) if self.history.is_awaiting_repair() => return None,
            State::Offline(error) => error.clone(),
            State::Closed(_) | State::Opening(_) => return None,
        };
        (self.moved_to().is_none() && !self.log_dir().catalogue.is_closing()).then_some(error)
    }

    /// Starts the log's background maintenance if any is due: preallocation, sealing and removing segments.
    #[inline]
    pub(crate) fn maintain(self: &Rc<Self>, log: &Rc<Log>) {
        if !log.needs_maintenance() && !self.sweep.is_needed(log) {
            return;
        }
        let (this, log) = (self.clone(), log.clone());
        host().spawn(
            Class::Background,
            Box::pin(async move {
                log.maintain().await;
                maintenance_report::report(&log);
                this.sweep.run(&log).await;
            }),
        );
    }

    /// Call this after a disk read or a timestamp lookup, either of which may have rebuilt an index.
    pub(crate) fn save_rebuilt_indexes(self: &Rc<Self>, log: &Rc<Log>) {
        if log.needs_maintenance() && !self.is_log_replaced(log) {
            self.maintain(log);
        }
    }

    /// Deletes the segments that are past the retention limits.
    pub(crate) async fn enforce_retention(self: &Rc<Self>) {
        let _guard = self.stay();
        let Ok(log) = self.opened().await else { return };
        // The config that disabled tiering may have been removed before this replica saw it.
        self.end_tiering(&log);
        let limits = self.settings.borrow().untiered_retention_limits();
        self.expire_unreachable_records(&log, &limits);
        let expired = log.expire(self.high_watermark(&log), limits, host().wall_ms()).await;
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

    pub(crate) fn id(&self) -> PartitionId {
        PartitionId::of(&self.dir)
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
            self.update_write_cache(&log);
        }
    }

    fn configure_log(&self) {
        if let Some(log) = self.log() {
            log.set_config(self.log_config());
            log.set_refuses_holes(self.follower.has_peers() && self.cleaner_checkpoint() == 0);
        }
    }

    pub(crate) fn log_config(&self) -> LogConfig {
        let settings = self.settings.borrow();
        settings
            .log_config(&self.log_dir(), settings.has_tail_readers(self.is_leader(), self.is_sole_replica()))
    }

    /// Removes the partition from the catalogue.
    pub(crate) fn remove_from_catalogue(&self) {
        self.log_dir().forget(&self.dir);
    }

    /// Ends the move and the waits of a partition that is about to be deleted.
    pub(crate) fn cancel_work(&self) {
        self.cancel_move();
        self.stop_replication();
        self.abandon_opening();
    }

    /// Deletes the replica of a deleted topic. Its directory is renamed durably, then emptied in small steps
    /// in the background.
    pub(crate) async fn delete(self: Rc<Self>) {
        self.cancel_work();
        let log = self.stop_log().await;
        let log_dir = self.log_dir();
        let _turn = log_dir.deletion_turns.rename().await;
        if let Err(error) = self.delete_directory(log).await {
            tracing::error!(partition = %self.dir, %error, "failed to delete the log");
        }
        if !self.is_sole_replica() {
            self.old_log().delete().await;
        }
    }

    /// Takes the log offline at once, however long its directory has to wait. Returns it if it was open.
    async fn stop_log(self: &Rc<Self>) -> Option<Rc<Log>> {
        let was_open = match &*self.state.borrow() {
            State::Opening(_) | State::Open(_) => true,
            State::Closed(_) | State::Offline(_) => false,
        };
        let log = if was_open { self.opened().await.ok() } else { None };
        *self.state.borrow_mut() = State::Offline(open::topic_is_deleted());
        self.history.start_generation();
        self.notify_all();
        if let Some(log) = &log {
            log.start_deletion().await;
        }
        log
    }

    /// Renames a stopped log's directory to a `-delete` name, which startup does not treat as a partition.
    async fn delete_directory(&self, log: Option<Rc<Log>>) -> Result<(), Error> {
        let id = Uuid::from_u64_pair(host().random(), host().random());
        let log_dir = self.log_dir();
        let removal = match log {
            Some(log) => Some(log.finish_deletion(id).await?),
            // The log was never opened, or is corrupt.
            None => leftovers::rename_deleted(&log_dir.disk, &self.dir, id).await?,
        };
        if let Some(removal) = removal {
            log_dir.deletion_turns.remove_in_background(removal);
        }
        Ok(())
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
