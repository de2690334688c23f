//! Tiered storage on one core. The formats, the rules and the stores are in the `tiering` crate.
//!
//! `Tier` only wires its parts together. Each part may hold those that are listed before it.

use std::rc::Rc;

use cluster::metadata::MetadataRecord;
use tiering::store::Store;

use crate::auto_creation::AutoCreation;
use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::mailbox;
use crate::metadata::ControllerClient;
use crate::partition::partitions::Partitions;

mod backup;
mod clearance;
pub mod cluster_backup;
mod cluster_check;
mod copier;
mod copy_check;
mod elections;
mod error;
mod expiry;
mod gaps;
mod leader_tasks;
mod led_partition;
mod local_retention;
pub(crate) mod metadata;
mod missing_copies;
mod monitor;
mod ownership;
mod quota;
mod reader;
pub(crate) mod remote_prefix;
mod remote_storage;
pub(crate) mod status;
mod store_check;
mod sweeper;
mod topic_deletion;
mod waiting;

use backup::BackupWriter;
use clearance::Clearance;
use copy_check::CopyCheck;
use gaps::GapChecker;
use leader_tasks::LeaderTasks;
use local_retention::LocalRetention;
use metadata::TierMetadata;
use monitor::TierMonitor;
use ownership::Ownership;
use reader::TierReader;
use remote_prefix::PrefixLoader;
use remote_storage::RemoteStorage;
use status::TierStatus;
use topic_deletion::TopicDeletion;
pub(crate) use waiting::await_current_image;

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
        let (prefixes, clearance) = (PrefixLoader::new(&store, &metadata), Clearance::new(context));
        let ownership = Rc::new(Ownership::new(context, &store, &metadata, &clearance));
        let remote = Rc::new(RemoteStorage::new(context, &store, &status, &metadata, &ownership));
        let gaps = GapChecker::new(context, brokers, &metadata, &status);
        let copy_check = CopyCheck::new(&remote);
        let leader_tasks = Rc::new(LeaderTasks::new(remote, partitions, &gaps, &clearance, &prefixes));
        let backup = BackupWriter::new(context, &store, &ownership, &status);
        let reader = TierReader::install(context, partitions, &store, &metadata, &prefixes, &status);
        let monitor = TierMonitor::new(context, partitions, &metadata, &status);
        let local_retention =
            LocalRetention::new(context, partitions, &metadata, &prefixes, copy_check, gaps, &status);
        Rc::new(Self { status, metadata, reader, prefixes, local_retention, leader_tasks, backup, monitor })
    }

    /// Call this before the image changes.
    pub(crate) fn on_metadata_record(&self, record: &MetadataRecord) {
        self.leader_tasks.elections.on_metadata_record(record);
        if let (MetadataRecord::RemoveTopic(removal), Some(deletion)) =
            (record, &self.leader_tasks.topic_deletion)
        {
            deletion.record_removal(removal.topic_id);
        }
    }

    /// The image has the records of earlier runs, and none of this one.
    pub(crate) fn on_replayed_metadata(&self) {
        self.leader_tasks.cluster_check.on_replayed_metadata();
        self.backup.on_replayed_metadata();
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
        self.leader_tasks.topic_deletion.iter().for_each(TopicDeletion::start);
        self.leader_tasks.start();
        self.backup.start();
        self.monitor.start();
    }

    /// Wakes the tasks and requests that wait, so that they see the shutdown.
    pub(crate) fn start_closing(&self) {
        self.metadata.start_closing();
    }
}
