//! What the partitions of one core and data directory share.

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

/// Between two lines about the same shortage.
const TELL_EVERY_NS: u64 = 10_000_000_000;

/// A disk that is full for a shorter time is not worth an election.
const FULL_GRACE_NS: u64 = 1_000_000_000;

/// An empty file, there for a moment.
const TRIAL: &str = ".millstream_trial";

/// Has the controller begin a new leader epoch of a partition. Done well, it is durable, and the partition has it.
pub(crate) type StartLeaderEpoch = fn(Rc<Partition>) -> LocalFuture<'static, Result<(), Error>>;

/// What a partition has the cluster do. Partitions do not know whom to ask.
#[derive(Clone, Copy)]
pub(crate) struct Cluster {
    pub(crate) start_leader_epoch: StartLeaderEpoch,
    /// Asks the controller for another set of replicas in sync, and tells the partition what came of it.
    pub(crate) propose_isr: fn(Rc<Partition>, Proposal),
    /// The log is damaged, and others have the partition: it begins anew, from what they have.
    pub(crate) repair: fn(Rc<Partition>),
}

/// Where a data directory is, and what for.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) path: PathBuf,
    /// One of `log.dirs`. Else it holds the metadata log alone.
    pub(crate) is_log_dir: bool,
}

/// One data directory as seen by one core.
pub(crate) struct Home {
    pub(crate) disk: Rc<dyn Disk>,
    pub(crate) place: Place,
    /// Zero until the start has found out.
    pub(crate) directory_id: Cell<Uuid>,
    pub(crate) cache: Rc<TailCache>,
    /// What is known of this core's logs here, by folder: at start from the catalogue, then as of the
    /// last checkpoint.
    pub(crate) known: RefCell<BTreeMap<String, catalogue::Entry>>,
    /// What Kafka's checkpoint files said at the start, by folder, of logs of all cores. For those that `known` lacks.
    pub(crate) noted: RefCell<BTreeMap<String, Noted>>,
    /// Of this core's logs, as it last had them written to `log-start-offset-checkpoint`.
    pub(crate) moved_starts: RefCell<Vec<PartitionOffset>>,
    /// Of logs that other brokers have, too, by folder, as they were last written down.
    pub(crate) high_watermarks: RefCell<BTreeMap<String, i64>>,
    /// In which the metadata log is led in this run.
    pub(crate) epoch: Cell<i32>,
    /// Where the compacted part of a log ends, by folder. May name folders of other cores.
    pub(crate) cleaned: RefCell<BTreeMap<String, i64>>,
    /// The last stop was clean, so `known` told of every log that has a folder.
    pub(crate) knows_all: Cell<bool>,
    /// Something in `known` is not in the catalogue's file.
    pub(crate) changed: Cell<bool>,
    /// Whoever ran last has closed its logs.
    pub(crate) was_in_order: Cell<bool>,
    /// Some log was read to find its end. Not to be done again if the broker is killed again at once.
    pub(crate) recovered: Cell<bool>,
    /// On core 0: the last write of their file failed.
    pub(crate) has_unsaved_high_watermarks: Cell<bool>,
    /// About catalogues and checkpoint files that cannot be written.
    pub(crate) checkpoint_lines: LogLimit,
    /// Of the next catalogue file.
    pub(crate) sequence: Cell<u64>,
    /// Free space is under the reserve: appends are refused, everything else goes on.
    pub(crate) is_full: Rc<Cell<bool>>,
    /// Since when there is too little space to lead partitions.
    pub(crate) full_since_ns: Cell<Option<u64>>,
    /// Followed partitions for which records have arrived since then.
    pub(crate) refused: RefCell<BTreeSet<(Uuid, i32)>>,
    /// Partitions of which commit logs may still hold records of a discarded replica.
    pub(crate) discarded: RefCell<BTreeSet<(Uuid, i32)>>,
    /// This core found that nothing can be written here.
    pub(crate) has_failed: Cell<bool>,
    /// Every core knows: nobody is served from here before the next start.
    pub(crate) is_offline: Cell<bool>,
    /// None before the catalogues are read, and if none is wanted.
    pub(crate) commit_log: RefCell<Option<Rc<CommitLog>>>,
    pub(super) commit_log_lines: LogLimit,
    pub(super) group_commit: OnceCell<Rc<GroupCommit>>,
    /// What commit logs of earlier runs hold of this core's logs, until these have taken it.
    pub(crate) left: RefCell<BTreeMap<(Uuid, i32), Vec<Frame>>>,
    /// When it was last said that records are refused for want of something.
    told_of_shortage_ns: Cell<Option<u64>>,
    pub(crate) producer_expiry_ms: Cell<i64>,
    pub(crate) durability: Durability,
    pub(crate) metrics: Rc<Metrics>,
    pub(crate) cluster: Cluster,
    /// Unpacks what producers compressed, to look at it. Never kept across an await.
    pub(crate) decompressor: RefCell<Decompressor>,
}

impl Home {
    /// One per data directory, all with the core's tail cache.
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

    /// True now and then: what passes concerns many partitions at once.
    pub(crate) fn may_tell_of_shortage(&self) -> bool {
        let now_ns = host().now_ns();
        let is_due = self.told_of_shortage_ns.get().is_none_or(|told_ns| now_ns - told_ns >= TELL_EVERY_NS);
        if is_due {
            self.told_of_shortage_ns.set(Some(now_ns));
        }
        is_due
    }

    /// Whether the disk has been full for long enough to leave its partitions to other replicas.
    pub(crate) fn stays_full(&self) -> bool {
        self.full_since_ns.get().is_some_and(|since_ns| host().now_ns() - since_ns >= FULL_GRACE_NS)
    }

    /// A leader has sent records for a log in this directory.
    pub(crate) fn note_fetched(&self, dir: &LogDir) {
        if self.stays_full() {
            self.refused.borrow_mut().insert((dir.topic_id, dir.partition));
        }
    }

    /// Whether the directory fails, and not one of its files alone. Asked when one did.
    pub(crate) async fn fails(&self) -> bool {
        if !self.has_failed.get() {
            let written = write_atomically(&*self.disk, TRIAL, Vec::new()).await;
            let removed = self.disk.remove(TRIAL).await;
            self.has_failed.set(written.is_err_and(|error| !error.passes()) && removed.is_err());
        }
        self.has_failed.get()
    }

    /// Remembers an entry; false if it said nothing new.
    pub(crate) fn know(&self, entry: catalogue::Entry) -> bool {
        let folder = folder_name(&entry.topic, entry.partition);
        let mut known = self.known.borrow_mut();
        if known.get(&folder) == Some(&entry) {
            return false;
        }
        known.insert(folder, entry);
        true
    }

    /// Another topic's entry for the folder stays. So does the cleaner's checkpoint, which is still in its
    /// file: the next log of that name lowers it when it is opened.
    pub(crate) fn forget(&self, dir: &LogDir) {
        let (folder, mut known) = (dir.folder(), self.known.borrow_mut());
        self.noted.borrow_mut().remove(&folder);
        if known.get(&folder).is_some_and(|entry| entry.topic_id == dir.topic_id.0) {
            known.remove(&folder);
            self.changed.set(true);
        }
    }

    /// As [`Self::forget`], of a replica that may come back, empty: the next log of it inherits nothing.
    pub(crate) fn discard(&self, dir: &LogDir) {
        self.forget(dir);
        self.left.borrow_mut().remove(&(dir.topic_id, dir.partition));
        self.discarded.borrow_mut().insert((dir.topic_id, dir.partition));
    }
}
