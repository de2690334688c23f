//! The state that one core's partitions in one log directory share.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::{Rc, Weak};

use reactor::host;

use cluster::replication::IsrProposal;
use config::{self, Config};
use protocol::ids::Uuid;
use protocol::records::compression::Decompressor;
use storage::cache::TailCache;
use storage::checkpoint::{PartitionOffset, write_atomically};
use storage::commit_log::{CommitLog, Frame};
use storage::data_dir::partition_dir_name;
use storage::disk::{Disk, LocalFuture};
use storage::group_commit::GroupCommit;
use storage::log::{Durability, LogIdentity};
use storage::{Error, catalogue};
use tokio::sync::Mutex;

use super::Partition;
use super::kafka_checkpoints::CheckpointedOffsets;
use super::remote::TierHooks;
use super::validation::SchemaValidator;
use crate::metrics::Metrics;
use reactor::log_limit::LogLimit;

/// The minimum time between two log lines about a resource shortage.
const SHORTAGE_LOG_INTERVAL_NS: u64 = 10_000_000_000;

/// A disk that is full for less than this is not worth a leader election.
const FULL_GRACE_NS: u64 = 1_000_000_000;

/// An empty file that is briefly created to test whether the directory is writable.
const PROBE_FILE: &str = ".millstream_trial";

/// What a partition needs from the controller. Replication, which is a higher layer, implements it.
pub(crate) trait ClusterHooks {
    /// Requests a new leader epoch for a partition whose log is being opened. On success the epoch is durable
    /// and the partition has it.
    fn start_leader_epoch(
        self: Rc<Self>,
        partition: Rc<Partition>,
    ) -> LocalFuture<'static, Result<(), Error>>;

    /// Proposes a new ISR to the controller, and passes the result to the partition.
    fn propose_isr(&self, partition: Rc<Partition>, proposal: IsrProposal);

    /// Discards a corrupt log and replicates it again, once another broker can supply the records.
    fn repair(self: Rc<Self>, partition: Rc<Partition>);

    /// Has a leader give up its remote records, if the controller's latest metadata still disables tiering.
    fn confirm_end_of_tiering(&self, partition: Rc<Partition>);
}

/// The path and role of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct DirLocation {
    pub(crate) path: PathBuf,
    /// Whether the directory is in `log.dirs`. Otherwise it holds only the metadata log.
    pub(crate) is_log_dir: bool,
}

/// One log directory as seen by one core.
pub(crate) struct LogDir {
    pub(crate) disk: Rc<dyn Disk>,
    pub(crate) location: DirLocation,
    /// Zero until startup has determined the id.
    pub(crate) directory_id: Cell<Uuid>,
    pub(crate) cache: Rc<TailCache>,
    /// Catalogue entries of this core's logs, by partition directory name. Read from the catalogue at startup
    /// and updated at each checkpoint.
    pub(crate) entries: RefCell<BTreeMap<String, catalogue::Entry>>,
    /// The contents of Kafka's checkpoint files at startup, by partition directory name, for the logs of all
    /// cores. Used for logs that `entries` lacks.
    pub(crate) checkpointed: RefCell<BTreeMap<String, CheckpointedOffsets>>,
    /// The log start offsets that this core last submitted for `log-start-offset-checkpoint`.
    pub(crate) checkpointed_log_starts: RefCell<Vec<PartitionOffset>>,
    /// The last checkpointed high watermarks of replicated logs, by partition directory name.
    pub(crate) high_watermarks: RefCell<BTreeMap<String, i64>>,
    /// The leader epoch of the metadata log in this run.
    pub(crate) epoch: Cell<i32>,
    /// The cleaner checkpoints, where each log's compacted part ends, by partition directory name. May
    /// include logs of other cores.
    pub(crate) cleaner_checkpoints: RefCell<BTreeMap<String, i64>>,
    /// The last shutdown was clean, so `entries` listed every log that has a directory.
    pub(crate) is_catalogue_complete: Cell<bool>,
    /// `entries` has changes that are not in the catalogue file.
    pub(crate) is_catalogue_dirty: Cell<bool>,
    /// The previous broker closed its logs cleanly.
    pub(crate) was_closed_cleanly: Cell<bool>,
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
    /// The reserve is used up too.
    pub(crate) is_exhausted: Cell<bool>,
    /// Since when free space has been too low to lead partitions.
    pub(crate) full_since_ns: Cell<Option<u64>>,
    /// Follower partitions for which the leader has sent records since the disk became full.
    pub(crate) fetched_while_full: RefCell<BTreeSet<(Uuid, i32)>>,
    /// Partitions for which commit logs may still hold records of a discarded replica.
    pub(crate) discarded: RefCell<BTreeSet<(Uuid, i32)>>,
    /// This core has found the directory unwritable.
    pub(crate) has_failed: Cell<bool>,
    probe_lock: Mutex<()>,
    /// All cores know that the directory has failed. Nothing is served from it until the next start.
    pub(crate) is_offline: Cell<bool>,
    /// The shutdown is closing the open logs, so no other may come into use.
    pub(crate) is_closing: Cell<bool>,
    /// `None` until the catalogues are read, and if the commit log is disabled.
    pub(crate) commit_log: RefCell<Option<Rc<CommitLog>>>,
    pub(super) commit_log_lines: LogLimit,
    pub(super) group_commit: OnceCell<Rc<GroupCommit>>,
    /// Frames of this core's logs from commit logs of earlier runs, until they are replayed.
    pub(crate) unreplayed: RefCell<BTreeMap<(Uuid, i32), Vec<Frame>>>,
    /// When a resource shortage was last logged.
    shortage_logged_ns: Cell<Option<u64>>,
    pub(crate) producer_expiry_ms: Cell<i64>,
    pub(crate) durability: Durability,
    pub(crate) metrics: Rc<Metrics>,
    /// Weak, because the implementation owns the log directories.
    cluster: OnceCell<Weak<dyn ClusterHooks>>,
    tier: OnceCell<Weak<dyn TierHooks>>,
    validator: OnceCell<Rc<SchemaValidator>>,
    /// Decompresses produced batches for validation. Never borrowed across an await.
    pub(crate) decompressor: RefCell<Decompressor>,
}

impl LogDir {
    /// Creates one instance per data directory, all sharing the core's tail cache.
    pub(crate) fn for_all_dirs(
        config: &Config,
        locations: &[DirLocation],
        metrics: &Rc<Metrics>,
    ) -> Vec<Rc<Self>> {
        let (host, disks) = (host(), host().disks());
        let cache = Rc::new(TailCache::new(config.tail_cache_bytes(host.core())));
        let log_dir = |(disk, location): (&Rc<dyn Disk>, &DirLocation)| Self {
            disk: disk.clone(),
            location: location.clone(),
            directory_id: Cell::default(),
            cache: cache.clone(),
            entries: RefCell::default(),
            checkpointed: RefCell::default(),
            checkpointed_log_starts: RefCell::default(),
            high_watermarks: RefCell::default(),
            epoch: Cell::new(0),
            cleaner_checkpoints: RefCell::default(),
            is_catalogue_complete: Cell::new(false),
            is_catalogue_dirty: Cell::new(false),
            was_closed_cleanly: Cell::new(false),
            recovered: Cell::new(false),
            has_unsaved_high_watermarks: Cell::new(false),
            checkpoint_lines: LogLimit::default(),
            sequence: Cell::new(0),
            is_full: Rc::default(),
            is_exhausted: Cell::new(false),
            full_since_ns: Cell::new(None),
            fetched_while_full: RefCell::default(),
            discarded: RefCell::default(),
            has_failed: Cell::new(false),
            probe_lock: Mutex::default(),
            is_offline: Cell::new(false),
            is_closing: Cell::new(false),
            commit_log: RefCell::default(),
            commit_log_lines: LogLimit::default(),
            group_commit: OnceCell::new(),
            unreplayed: RefCell::default(),
            shortage_logged_ns: Cell::new(None),
            producer_expiry_ms: Cell::new(config.dynamic.producer_id_expiration_ms),
            durability: match config.durability {
                config::Durability::Synced => Durability::Synced,
                config::Durability::Written => Durability::Written,
            },
            metrics: metrics.clone(),
            cluster: OnceCell::new(),
            tier: OnceCell::new(),
            validator: OnceCell::new(),
            decompressor: RefCell::default(),
        };
        disks.iter().zip(locations).map(|pair| Rc::new(log_dir(pair))).collect()
    }

    /// The disk for the metadata log. Its I/O overtakes that of partitions, which could otherwise delay a
    /// vote or an acknowledgement until the quorum times out.
    pub(crate) fn urgent_disk(&self) -> Rc<dyn Disk> {
        self.disk.urgent().unwrap_or_else(|| self.disk.clone())
    }

    /// Installs the hooks. Called once, before any partition is created.
    pub(crate) fn set_cluster_hooks(&self, hooks: Weak<dyn ClusterHooks>) {
        assert!(self.cluster.set(hooks).is_ok(), "the cluster hooks are installed only once");
    }

    pub(super) fn cluster(&self) -> Rc<dyn ClusterHooks> {
        self.cluster.get().and_then(Weak::upgrade).expect("the cluster hooks exist as long as the core runs")
    }

    pub(crate) fn set_tier(&self, hooks: Weak<dyn TierHooks>) {
        assert!(self.tier.set(hooks).is_ok(), "the tier's hooks are installed only once");
    }

    /// `None` on a broker without tiered storage.
    pub(super) fn tier(&self) -> Option<Rc<dyn TierHooks>> {
        self.tier.get()?.upgrade()
    }

    /// Installs the core's validator. Called once, before any partition is created.
    pub(crate) fn set_validator(&self, validator: Rc<SchemaValidator>) {
        assert!(self.validator.set(validator).is_ok(), "the validator is installed only once");
    }

    pub(super) fn validator(&self) -> &SchemaValidator {
        self.validator.get().expect("the validator is installed with the core's components")
    }

    /// Rate-limits log lines about transient shortages, which affect many partitions at once.
    pub(crate) fn should_log_shortage(&self) -> bool {
        let now_ns = host().now_ns();
        let is_due = self
            .shortage_logged_ns
            .get()
            .is_none_or(|logged_ns| now_ns - logged_ns >= SHORTAGE_LOG_INTERVAL_NS);
        if is_due {
            self.shortage_logged_ns.set(Some(now_ns));
        }
        is_due
    }

    /// Whether the disk has been full long enough to hand its partitions over to other replicas.
    pub(crate) fn stays_full(&self) -> bool {
        self.full_since_ns.get().is_some_and(|since_ns| host().now_ns() - since_ns >= FULL_GRACE_NS)
    }

    /// Records that a leader has sent records for a log in this directory.
    pub(crate) fn record_fetched(&self, dir: &LogIdentity) {
        if self.stays_full() {
            self.fetched_while_full.borrow_mut().insert((dir.topic_id, dir.partition));
        }
    }

    /// Probes whether the entire directory has failed rather than a single file. Called after a file
    /// operation fails.
    pub(crate) async fn probe_failed(&self) -> bool {
        // Two probes with one file would rename and remove it under each other, and so fail a healthy disk.
        let _guard = self.probe_lock.lock().await;
        if !self.has_failed.get() {
            let name = format!("{PROBE_FILE}-{}", host().core());
            let written = write_atomically(&*self.disk, &name, Vec::new()).await;
            let removed = self.disk.remove(&name).await;
            self.has_failed.set(written.is_err_and(|error| !error.is_transient()) && removed.is_err());
        }
        self.has_failed.get()
    }

    /// Stores a catalogue entry. Returns false if it is unchanged.
    pub(crate) fn update_entry(&self, entry: catalogue::Entry) -> bool {
        let directory = partition_dir_name(&entry.topic, entry.partition);
        let mut entries = self.entries.borrow_mut();
        if entries.get(&directory) == Some(&entry) {
            return false;
        }
        entries.insert(directory, entry);
        true
    }

    /// Removes a log's entry, unless it belongs to another topic id. The cleaner checkpoint stays, because it
    /// is still in its file; the next log of that name lowers it when it is opened.
    pub(crate) fn forget(&self, dir: &LogIdentity) {
        let (directory, mut entries) = (dir.directory(), self.entries.borrow_mut());
        self.checkpointed.borrow_mut().remove(&directory);
        if entries.get(&directory).is_some_and(|entry| entry.topic_id == dir.topic_id.0) {
            entries.remove(&directory);
            self.is_catalogue_dirty.set(true);
        }
    }

    /// Like [`Self::forget`], for a replica that may be recreated empty and must inherit nothing.
    pub(crate) fn discard(&self, dir: &LogIdentity) {
        self.forget(dir);
        self.unreplayed.borrow_mut().remove(&(dir.topic_id, dir.partition));
        self.discarded.borrow_mut().insert((dir.topic_id, dir.partition));
    }
}
