//! Tiered storage on one core. The formats, the rules and the stores are in the `tiering` crate.
//!
//! `Tier` only wires its parts together. Each part may hold those that are listed before it.

use std::rc::Rc;

use tiering::store::Store;

use crate::auto_creation::AutoCreation;
use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::mailbox;
use crate::metadata::ControllerClient;
use crate::partition::partitions::Partitions;

mod backup;
pub mod cluster_backup;
mod copier;
mod error;
mod expiry;
mod gaps;
mod leader_tasks;
mod led_partition;
mod local_retention;
pub(crate) mod metadata;
mod monitor;
mod ownership;
mod quota;
mod reader;
pub(crate) mod remote_prefix;
mod remote_storage;
pub(crate) mod status;
mod store_probe;
mod sweeper;
mod topic_deletion;

use backup::BackupWriter;
use gaps::GapChecker;
use leader_tasks::LeaderTasks;
pub(crate) use led_partition::await_current_image;
use local_retention::LocalRetention;
use metadata::TierMetadata;
use monitor::TierMonitor;
use ownership::Ownership;
use reader::TierReader;
use remote_prefix::PrefixLoader;
use remote_storage::RemoteStorage;
use status::TierStatus;
use store_probe::StoreProbe;

/// Exists only on a broker that has tiered storage enabled.
pub(crate) struct Tier {
    pub(crate) status: Rc<TierStatus>,
    pub(crate) metadata: Rc<TierMetadata>,
    pub(crate) prefixes: Rc<PrefixLoader>,
    local_retention: Rc<LocalRetention>,
    leader_tasks: Rc<LeaderTasks>,
    backup: Rc<BackupWriter>,
    reader: Rc<TierReader>,
    pub(crate) monitor: Rc<TierMonitor>,
}

impl Tier {
    pub(crate) fn new(
        context: &Rc<CoreContext>,
        partitions: &Rc<Partitions>,
        controller: &Rc<ControllerClient>,
        auto_creation: &Rc<AutoCreation>,
        brokers: &Rc<BrokerConnections>,
        store: Rc<dyn Store>,
    ) -> Rc<Self> {
        let status = Rc::new(TierStatus::default());
        let metadata = Rc::new(TierMetadata::new(context, partitions, controller, auto_creation, brokers));
        let ownership = Rc::new(Ownership::new(context, &store, &metadata));
        let remote = RemoteStorage::new(context, &store, &status, &metadata, &ownership);
        let gaps = GapChecker::new(context, brokers, &metadata, &status);
        let leader_tasks = Rc::new(LeaderTasks::new(remote, partitions, &gaps));
        let backup = BackupWriter::new(context, &store, &ownership, &status);
        let reader = TierReader::install(context, partitions, &store, &metadata, &status);
        let monitor = TierMonitor::new(context, partitions, &metadata, &status);
        let prefixes = PrefixLoader::new(&store, &metadata);
        let probe = StoreProbe::new(context.config.node_id, &store, &status);
        let local_retention =
            LocalRetention::new(context, partitions, &metadata, &prefixes, probe, gaps, &status);
        Rc::new(Self { status, metadata, reader, prefixes, local_retention, leader_tasks, backup, monitor })
    }

    pub(crate) fn register_components(self: &Rc<Self>) {
        mailbox::register(self);
        self.metadata.register_components();
        self.reader.register_components();
        self.leader_tasks.register_components();
    }

    /// Starts this core's tasks. They open logs, so catalogues and commit logs must be loaded first.
    pub(crate) fn start(&self) {
        self.metadata.start();
        self.local_retention.start();
        self.leader_tasks.start();
        self.backup.start();
        self.monitor.start();
    }

    /// Wakes the tasks and requests that wait, so that they see the shutdown.
    pub(crate) fn start_closing(&self) {
        self.metadata.start_closing();
    }
}
