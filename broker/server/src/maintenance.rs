//! The background work on a core's logs: catalogues and checkpoint files, commit log replay, retention,
//! compaction and the free space reserve.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use reactor::host;
use tokio::sync::Mutex;

use crate::context::CoreContext;
use crate::metadata::ControllerClient;
use crate::partition::partitions::Partitions;

pub(crate) mod catalogues;
mod checkpoints;
pub(crate) mod commit_logs;
mod disk_space;
mod log_cleaner;
mod log_sizes;
mod retention;
pub(crate) mod unsynced;

use commit_logs::files::LeftoverFiles;
use log_cleaner::CleanerState;

/// One core's state of log maintenance.
pub(crate) struct Maintenance {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    controller: Rc<ControllerClient>,
    pub(crate) log_cleaner: CleanerState,
    /// Core 0 only: the commit logs of earlier runs, by log directory, until they are replayed and removed.
    leftover_commit_logs: RefCell<Vec<LeftoverFiles>>,
    /// When the catalogues were last written.
    checkpointed_ns: Cell<u64>,
    /// How many times the catalogues have been written.
    checkpoint_count: Cell<u64>,
    /// Serializes writes of the checkpoint files; see `lock_checkpoints`.
    checkpoint_lock: Mutex<()>,
    log_sizes: Cell<log_sizes::LogSizes>,
}

impl Maintenance {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        controller: Rc<ControllerClient>,
    ) -> Self {
        Self {
            log_cleaner: CleanerState::new(context.config.dynamic.log_cleaner),
            leftover_commit_logs: RefCell::default(),
            checkpointed_ns: Cell::new(host().now_ns()),
            checkpoint_count: Cell::new(0),
            checkpoint_lock: Mutex::default(),
            log_sizes: Cell::default(),
            context,
            partitions,
            controller,
        }
    }

    /// Spawns the retention task and the log cleaner.
    pub(crate) fn start(self: &Rc<Self>) {
        retention::start(self);
        log_cleaner::start(self);
    }

    pub(crate) fn tick_writes(&self) {
        self.partitions
            .log_dirs
            .iter()
            .filter(|log_dir| !log_dir.is_offline.get())
            .for_each(|log_dir| log_dir.tick_writes());
    }

    /// Retries failed writes of the logs' auxiliary files.
    pub(crate) fn retry_maintenance(&self) {
        for partition in self.partitions.created().values() {
            if let Some(log) = partition.log() {
                log.retry_maintenance();
                partition.maintain(&log);
            }
        }
    }
}
