//! The state that one core's partitions in one log directory share.

use std::cell::{Cell, OnceCell};
use std::path::PathBuf;
use std::rc::{Rc, Weak};

use cluster::health::LeaderLease;
use cluster::replication::IsrProposal;
use config::{self, Config};
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::bulk::BulkQueue;
use storage::cache::TailCache;
use storage::catalogue::Entry;
use storage::disk::{Class, Disk, LocalFuture};
use storage::log::{Durability, Log, LogIdentity};
use storage::wait::Semaphore;

use super::Partition;
use super::history::Replaced;
use super::remote::TierHooks;
use super::replica::timing::ReplicaTiming;
use super::validation::SchemaValidator;
use crate::memory::{DiskGate, Memory};
use crate::metrics::Metrics;
use crate::placement::PartitionId;

pub(crate) mod catalogue;
pub(crate) mod checkpoints;
pub(crate) mod commit_logs;
mod decompression;
mod deletion_turns;
mod health;
mod unflushed;
pub(crate) mod watched_disk;

use catalogue::Catalogue;
use checkpoints::Checkpoints;
use commit_logs::{CommitLogs, Leftovers};
use decompression::Decompression;
use deletion_turns::DeletionTurns;
use health::DiskHealth;
use unflushed::Unflushed;
use watched_disk::{DiskWatch, WatchedDisk};

/// What a partition needs from the controller and from other cores. Replication, which is a higher layer,
/// implements it.
pub(crate) trait ClusterHooks {
    /// Requests a new leader epoch for a partition whose log is being opened. On success the epoch is durable
    /// and the partition has it.
    fn start_leader_epoch(
        self: Rc<Self>,
        partition: Rc<Partition>,
    ) -> LocalFuture<'static, Result<(), Error>>;

    /// Resolves when nothing in the log directory with the index `dir` describes an earlier log of this name.
    fn claim_name(&self, dir: usize, log: &LogIdentity) -> LocalFuture<'static, Result<(), Error>>;

    /// Proposes a new ISR to the controller, and passes the result to the partition.
    fn propose_isr(&self, partition: Rc<Partition>, proposal: IsrProposal);

    fn leader_lease(&self) -> LeaderLease;

    /// Call for each write with acks=1 to a replicated topic.
    fn record_acks_1(&self, topic: Uuid);

    fn replica_timing(&self) -> &ReplicaTiming;

    /// Starts the ticks of [`ReplicaTiming`].
    fn start_judging_replicas(self: Rc<Self>);

    /// Has a segment examined, and repaired if it is damaged.
    fn suspect(&self, partition: PartitionId, base_offset: i64);

    /// Repairs a log that cannot be opened. Failing that, or for any other, it replicates the log again once
    /// another broker leads.
    fn replace(self: Rc<Self>, partition: Rc<Partition>, cause: Replaced);

    /// Whenever the replica leads without its oldest segments, looks for a replica that has them.
    fn resolve_missing_start(self: Rc<Self>, partition: Rc<Partition>, log: Rc<Log>);

    /// Has a leader give up its remote records, if the controller's latest metadata still disables tiering.
    fn confirm_end_of_tiering(&self, partition: Rc<Partition>);
}

/// The path and role of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct DirLocation {
    /// Its place among the node's directories, which is the same on all cores.
    pub(crate) index: usize,
    pub(crate) path: PathBuf,
    /// Whether the directory is in `log.dirs`. Otherwise it holds only the metadata log.
    pub(crate) is_log_dir: bool,
}

/// One log directory as seen by one core.
pub(crate) struct LogDir {
    pub(crate) disk: Rc<dyn Disk>,
    pub(crate) location: DirLocation,
    /// Zero until startup has determined it.
    id: Cell<Uuid>,
    pub(crate) cache: Rc<TailCache>,
    pub(crate) memory: Rc<Memory>,
    pub(crate) unflushed: Unflushed,
    pub(crate) catalogue: Catalogue,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) health: DiskHealth,
    pub(crate) commit_logs: CommitLogs,
    /// Logs that resume write caching write their markers one at a time.
    pub(super) cache_marker_turn: Semaphore,
    bulk_queue: OnceCell<Rc<BulkQueue>>,
    producer_expiry_ms: Cell<i64>,
    pub(crate) durability: Durability,
    pub(crate) metrics: Rc<Metrics>,
    /// Weak, because the implementation owns the log directories.
    cluster: OnceCell<Weak<dyn ClusterHooks>>,
    tier: OnceCell<Weak<dyn TierHooks>>,
    validator: OnceCell<Rc<SchemaValidator>>,
    pub(super) decompression: Rc<Decompression>,
    pub(super) deletion_turns: DeletionTurns,
}

impl LogDir {
    /// Creates one instance per data directory, all sharing the core's memory.
    pub(crate) fn for_all_dirs(
        config: &Config,
        locations: &[DirLocation],
        metrics: &Rc<Metrics>,
    ) -> Vec<Rc<Self>> {
        let cache_bytes_max = config.tail_cache_bytes(host().core());
        let memory = Memory::new(&config.memory, host().cores(), host().buffers(), cache_bytes_max);
        let decompression = Rc::new(Decompression::default());
        let watched = |disk: Rc<dyn Disk>| {
            let watch = DiskWatch::new();
            let gate = DiskGate::new(memory.clone());
            (Rc::new(WatchedDisk::new(disk, watch.clone(), gate)) as Rc<dyn Disk>, watch)
        };
        let (disks, watches): (Vec<_>, Vec<_>) = host().disks().into_iter().map(watched).unzip();
        let leftovers = Rc::new(Leftovers::new(disks.clone()));
        let log_dir = |((disk, watch), location): ((Rc<dyn Disk>, Rc<DiskWatch>), &DirLocation)| Self {
            disk,
            location: location.clone(),
            id: Cell::default(),
            cache: memory.cache().clone(),
            memory: memory.clone(),
            unflushed: Unflushed::default(),
            catalogue: Catalogue::default(),
            checkpoints: Checkpoints::default(),
            health: DiskHealth::new(watch),
            commit_logs: CommitLogs::new(leftovers.clone()),
            cache_marker_turn: Semaphore::new(1),
            bulk_queue: OnceCell::new(),
            producer_expiry_ms: Cell::new(config.dynamic.producer_id_expiration_ms),
            durability: match config.durability {
                config::Durability::Synced => Durability::Synced,
                config::Durability::Written => Durability::Written,
            },
            metrics: metrics.clone(),
            cluster: OnceCell::new(),
            tier: OnceCell::new(),
            validator: OnceCell::new(),
            decompression: decompression.clone(),
            deletion_turns: DeletionTurns::new(),
        };
        disks.into_iter().zip(watches).zip(locations).map(|it| Rc::new(log_dir(it))).collect()
    }

    /// The directory id.
    pub(crate) fn id(&self) -> Uuid {
        self.id.get()
    }

    pub(crate) fn set_id(&self, id: Uuid) {
        self.id.set(id);
    }

    pub(super) fn producer_expiry_ms(&self) -> i64 {
        self.producer_expiry_ms.get()
    }

    pub(crate) fn set_producer_expiry_ms(&self, expiry_ms: i64) {
        self.producer_expiry_ms.set(expiry_ms);
    }

    /// The disk for the metadata log. Its I/O overtakes that of partitions, which could otherwise delay a
    /// vote or an acknowledgement until the quorum times out.
    pub(crate) fn urgent_disk(&self) -> Rc<dyn Disk> {
        self.disk.urgent().unwrap_or_else(|| self.disk.clone())
    }

    /// Its task is started by the first use.
    pub(crate) fn bulk_queue(&self) -> &Rc<BulkQueue> {
        self.bulk_queue.get_or_init(|| {
            let queue = BulkQueue::new(self.disk.clone(), host().cores());
            host().spawn(Class::Append, queue.run());
            queue
        })
    }

    /// Called twice a second.
    pub(crate) fn tick_writes(&self) {
        self.bulk_queue.get().inspect(|queue| queue.tick());
        self.commit_logs.tick(&self.location.path);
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

    /// Probes whether the entire directory has failed rather than a single file. Called after a file
    /// operation fails.
    pub(crate) async fn probe_failed(&self) -> bool {
        self.health.probe_failed(&*self.disk).await
    }

    /// Takes a log's entry from a catalogue file.
    pub(crate) fn load_entry(&self, entry: Entry) {
        self.checkpoints.follow(&entry);
        self.catalogue.load(entry);
    }

    /// Records a log's current state, for the catalogue and the checkpoint files.
    pub(crate) fn update_entry(&self, entry: Entry) {
        self.checkpoints.follow(&entry);
        self.catalogue.update(entry);
    }

    /// As [`Self::update_entry`], for an open log.
    pub(crate) fn checkpoint(&self, log: &Log) {
        self.checkpoints.follow(&self.catalogue.checkpoint(log));
    }

    /// Call when a log has left this directory or this core.
    pub(crate) fn forget(&self, log: &LogIdentity) {
        self.catalogue.forget(log);
        self.checkpoints.forget(PartitionId::of(log));
    }

    /// Like [`Self::forget`], for a replica that may be recreated empty and must inherit nothing.
    pub(crate) fn discard(&self, log: &LogIdentity) {
        self.forget(log);
        self.catalogue.discard(log);
        self.commit_logs.leftovers.drop_frames(PartitionId::of(log));
    }
}
