//! The state that one core's partitions in one log directory share.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

use cluster::replication::Proposal;
use protocol::ids::Uuid;
use protocol::records::compression::Decompressor;
use reactor::host;
use storage::Error;
use storage::cache::TailCache;
use storage::catalogue;
use storage::checkpoint::PartitionOffset;
use storage::checkpoint::write_atomically;
use storage::commit_log::{CommitLog, Frame};
use storage::data_dir::folder_name;
use storage::disk::{Disk, LocalFuture};
use storage::group_commit::GroupCommit;
use storage::log::{Durability, LogDir};

use crate::config::{self, Config};
use crate::log_limit::LogLimit;
use crate::metrics::Metrics;
use crate::partition::Partition;
use crate::partition::noted::Noted;

/// The minimum time between two log lines about a resource shortage.
const TELL_EVERY_NS: u64 = 10_000_000_000;

/// A disk that is full for less than this is not worth a leader election.
const FULL_GRACE_NS: u64 = 1_000_000_000;

/// An empty file that is briefly created to test whether the directory is writable.
const TRIAL: &str = ".millstream_trial";

/// Requests a new leader epoch for a partition from the controller. On success the epoch is durable and the
/// partition has it.
pub(crate) type StartLeaderEpoch = fn(Rc<Partition>) -> LocalFuture<'static, Result<(), Error>>;

/// Callbacks through which a partition reaches the controller, which belongs to a higher layer.
#[derive(Clone, Copy)]
pub(crate) struct Cluster {
    pub(crate) start_leader_epoch: StartLeaderEpoch,
    /// Proposes a new ISR to the controller, and passes the result to the partition.
    pub(crate) propose_isr: fn(Rc<Partition>, Proposal),
    /// Discards a corrupt log and replicates it again from the other replicas.
    pub(crate) repair: fn(Rc<Partition>),
}

/// The path and role of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) path: PathBuf,
    /// Whether the directory is in `log.dirs`. Otherwise it holds only the metadata log.
    pub(crate) is_log_dir: bool,
}

/// One log directory as seen by one core.
pub(crate) struct Home {
    pub(crate) disk: Rc<dyn Disk>,
    pub(crate) place: Place,
    /// Zero until startup has determined the id.
    pub(crate) directory_id: Cell<Uuid>,
    pub(crate) cache: Rc<TailCache>,
    /// Catalogue entries of this core's logs, by partition directory name. Read from the catalogue at startup
    /// and updated at each checkpoint.
    pub(crate) known: RefCell<BTreeMap<String, catalogue::Entry>>,
    /// The contents of Kafka's checkpoint files at startup, by partition directory name, for the logs of all
    /// cores. Used for logs that `entries` lacks.
    pub(crate) noted: RefCell<BTreeMap<String, Noted>>,
    /// The log start offsets that this core last submitted for `log-start-offset-checkpoint`.
    pub(crate) moved_starts: RefCell<Vec<PartitionOffset>>,
    /// The last checkpointed high watermarks of replicated logs, by partition directory name.
    pub(crate) high_watermarks: RefCell<BTreeMap<String, i64>>,
    /// The leader epoch of the metadata log in this run.
    pub(crate) epoch: Cell<i32>,
    /// The cleaner checkpoints, where each log's compacted part ends, by partition directory name. May
    /// include logs of other cores.
    pub(crate) cleaned: RefCell<BTreeMap<String, i64>>,
    /// The last shutdown was clean, so `entries` listed every log that has a directory.
    pub(crate) knows_all: Cell<bool>,
    /// `entries` has changes that are not in the catalogue file.
    pub(crate) changed: Cell<bool>,
    /// The previous broker closed its logs cleanly.
    pub(crate) was_in_order: Cell<bool>,
    /// Some log was scanned to find its end. The catalogue should be written soon, so that another crash does
    /// not repeat the scan.
    pub(crate) recovered: Cell<bool>,
    /// On core 0: the last write of the high watermark checkpoint failed.
    pub(crate) has_unsaved_high_watermarks: Cell<bool>,
    /// Limits log lines about catalogues and checkpoint files that cannot be written.
    pub(crate) checkpoint_lines: LogLimit,
    /// The sequence number of the next catalogue file.
    pub(crate) sequence: Cell<u64>,
    /// Free space is below the reserve. Appends are rejected; everything else continues.
    pub(crate) is_full: Rc<Cell<bool>>,
    /// Since when free space has been too low to lead partitions.
    pub(crate) full_since_ns: Cell<Option<u64>>,
    /// Follower partitions for which the leader has sent records since the disk became full.
    pub(crate) refused: RefCell<BTreeSet<(Uuid, i32)>>,
    /// Partitions for which commit logs may still hold records of a discarded replica.
    pub(crate) discarded: RefCell<BTreeSet<(Uuid, i32)>>,
    /// This core has found the directory unwritable.
    pub(crate) has_failed: Cell<bool>,
    /// All cores know that the directory has failed. Nothing is served from it until the next start.
    pub(crate) is_offline: Cell<bool>,
    /// `None` until the catalogues are read, and if the commit log is disabled.
    pub(crate) commit_log: RefCell<Option<Rc<CommitLog>>>,
    pub(super) commit_log_lines: LogLimit,
    pub(super) group_commit: OnceCell<Rc<GroupCommit>>,
    /// Frames of this core's logs from commit logs of earlier runs, until they are replayed.
    pub(crate) left: RefCell<BTreeMap<(Uuid, i32), Vec<Frame>>>,
    /// When a resource shortage was last logged.
    told_of_shortage_ns: Cell<Option<u64>>,
    pub(crate) producer_expiry_ms: Cell<i64>,
    pub(crate) durability: Durability,
    pub(crate) metrics: Rc<Metrics>,
    pub(crate) cluster: Cluster,
    /// Decompresses produced batches for validation. Never borrowed across an await.
    pub(crate) decompressor: RefCell<Decompressor>,
}

impl Home {
    /// Creates one instance per data directory, all sharing the core's tail cache.
    pub(crate) fn all(
        config: &Config,
        places: &[Place],
        metrics: &Rc<Metrics>,
        cluster: Cluster,
    ) -> Vec<Rc<Self>> {
        let (host, disks) = (host(), host().disks());
        let cache = Rc::new(TailCache::new(config.tail_cache_bytes(host.core())));
        let home = |(disk, place): (&Rc<dyn Disk>, &Place)| Self {
            disk: disk.clone(),
            place: place.clone(),
            directory_id: Cell::default(),
            cache: cache.clone(),
            known: RefCell::default(),
            noted: RefCell::default(),
            moved_starts: RefCell::default(),
            high_watermarks: RefCell::default(),
            epoch: Cell::new(0),
            cleaned: RefCell::default(),
            knows_all: Cell::new(false),
            changed: Cell::new(false),
            was_in_order: Cell::new(false),
            recovered: Cell::new(false),
            has_unsaved_high_watermarks: Cell::new(false),
            checkpoint_lines: LogLimit::default(),
            sequence: Cell::new(0),
            is_full: Rc::default(),
            full_since_ns: Cell::new(None),
            refused: RefCell::default(),
            discarded: RefCell::default(),
            has_failed: Cell::new(false),
            is_offline: Cell::new(false),
            commit_log: RefCell::default(),
            commit_log_lines: LogLimit::default(),
            group_commit: OnceCell::new(),
            left: RefCell::default(),
            told_of_shortage_ns: Cell::new(None),
            producer_expiry_ms: Cell::new(config.live.producer_id_expiration_ms),
            durability: match config.durability {
                config::Durability::Synced => Durability::Synced,
                config::Durability::Written => Durability::Written,
            },
            metrics: metrics.clone(),
            cluster,
            decompressor: RefCell::default(),
        };
        disks.iter().zip(places).map(|pair| Rc::new(home(pair))).collect()
    }

    /// Rate-limits log lines about transient shortages, which affect many partitions at once.
    pub(crate) fn may_tell_of_shortage(&self) -> bool {
        let now_ns = host().now_ns();
        let is_due = self.told_of_shortage_ns.get().is_none_or(|told_ns| now_ns - told_ns >= TELL_EVERY_NS);
        if is_due {
            self.told_of_shortage_ns.set(Some(now_ns));
        }
        is_due
    }

    /// Whether the disk has been full long enough to hand its partitions over to other replicas.
    pub(crate) fn stays_full(&self) -> bool {
        self.full_since_ns.get().is_some_and(|since_ns| host().now_ns() - since_ns >= FULL_GRACE_NS)
    }

    /// Records that a leader has sent records for a log in this directory.
    pub(crate) fn note_fetched(&self, dir: &LogDir) {
        if self.stays_full() {
            self.refused.borrow_mut().insert((dir.topic_id, dir.partition));
        }
    }

    /// Probes whether the entire directory has failed rather than a single file. Called after a file
    /// operation fails.
    pub(crate) async fn fails(&self) -> bool {
        if !self.has_failed.get() {
            let written = write_atomically(&*self.disk, TRIAL, Vec::new()).await;
            let removed = self.disk.remove(TRIAL).await;
            self.has_failed.set(written.is_err_and(|error| !error.passes()) && removed.is_err());
        }
        self.has_failed.get()
    }

    /// Stores a catalogue entry. Returns false if it is unchanged.
    pub(crate) fn know(&self, entry: catalogue::Entry) -> bool {
        let folder = folder_name(&entry.topic, entry.partition);
        let mut known = self.known.borrow_mut();
        if known.get(&folder) == Some(&entry) {
            return false;
        }
        known.insert(folder, entry);
        true
    }

    /// Removes a log's entry, unless it belongs to another topic id. The cleaner checkpoint stays, because it
    /// is still in its file; the next log of that name lowers it when it is opened.
    pub(crate) fn forget(&self, dir: &LogDir) {
        let (folder, mut known) = (dir.folder(), self.known.borrow_mut());
        self.noted.borrow_mut().remove(&folder);
        if known.get(&folder).is_some_and(|entry| entry.topic_id == dir.topic_id.0) {
            known.remove(&folder);
            self.changed.set(true);
        }
    }

    /// Like [`Self::forget`], for a replica that may be recreated empty and must inherit nothing.
    pub(crate) fn discard(&self, dir: &LogDir) {
        self.forget(dir);
        self.left.borrow_mut().remove(&(dir.topic_id, dir.partition));
        self.discarded.borrow_mut().insert((dir.topic_id, dir.partition));
    }
}
