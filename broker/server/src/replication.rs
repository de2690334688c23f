//! Keeps this core's replicas in line with the metadata and their leaders: roles, replica fetchers, ISR
//! changes, directory assignments, moves between log directories and repair.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use cluster::health::LeaderLease;
use cluster::metadata::MetadataRecord;
use cluster::replication::IsrProposal;
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::disk::{Class, LocalFuture};
use storage::log::{Log, LogIdentity};

use crate::broker_connections::BrokerConnections;
use crate::context::CoreContext;
use crate::coordinator::Coordinators;
use crate::healing;
use crate::maintenance::Maintenance;
use crate::metadata::ControllerClient;
use crate::partition::Partition;
use crate::partition::history::Replaced;
use crate::partition::log_dir::ClusterHooks;
use crate::partition::partitions::Partitions;
use crate::partition::replica::timing::ReplicaTiming;
use crate::placement::PartitionId;
use crate::tier::{Tier, await_current_image};

mod assignments;
mod cordons;
mod decisions;
mod handovers;
pub(crate) mod integrity;
mod isr;
mod lease;
mod log_dir_failures;
mod log_dir_moves;
pub(crate) mod log_reports;
mod lost_partitions;
mod missing_start;
mod new_replicas;
pub(crate) mod readiness;
mod release;
mod repair;
mod replica_counts;
mod replica_fetcher;
mod roles;
pub(crate) mod throttles;

use assignments::DirectoryAssignments;
use log_dir_moves::LogMoves;
use new_replicas::NewReplicas;
use readiness::Readiness;
use replica_fetcher::ReplicaFetchers;
use throttles::Throttles;

/// One core's replication state.
pub(crate) struct Replication {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    controller: Rc<ControllerClient>,
    coordinators: Rc<Coordinators>,
    maintenance: Rc<Maintenance>,
    brokers: Rc<BrokerConnections>,
    tier: Option<Rc<Tier>>,
    pub(crate) throttles: Rc<Throttles>,
    pub(crate) readiness: Readiness,
    /// Replication has started: followers are fetching, and it is known which partitions this core leads.
    is_started: Cell<bool>,
    replica_fetchers: ReplicaFetchers,
    assignments: DirectoryAssignments,
    moves: LogMoves,
    timing: ReplicaTiming,
    lease: RefCell<lease::CoreLease>,
    new_replicas: NewReplicas,
}

impl Replication {
    /// Also installs itself as the cluster hooks of the log directories.
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        controller: Rc<ControllerClient>,
        coordinators: Rc<Coordinators>,
        maintenance: Rc<Maintenance>,
        brokers: Rc<BrokerConnections>,
        tier: Option<Rc<Tier>>,
    ) -> Rc<Self> {
        let replication = Rc::new(Self {
            throttles: Rc::new(Throttles::new(context.clone())),
            readiness: Readiness::new(context.clone(), partitions.clone()),
            is_started: Cell::new(false),
            replica_fetchers: ReplicaFetchers::default(),
            assignments: DirectoryAssignments::default(),
            moves: LogMoves::default(),
            timing: ReplicaTiming::new(context.clone()),
            lease: RefCell::default(),
            new_replicas: NewReplicas::default(),
            context,
            partitions,
            controller,
            coordinators,
            maintenance,
            brokers,
            tier,
        });
        for log_dir in &replication.partitions.log_dirs {
            log_dir.set_cluster_hooks(Rc::<Self>::downgrade(&replication));
        }
        replication
    }

    /// Updates the replicas that a record affects. Call after the record is applied to the image.
    pub(crate) fn on_metadata_record(self: &Rc<Self>, record: &MetadataRecord) {
        self.update_timing_for_record(record);
        self.update_replica_for_record(record);
        self.new_replicas.on_record(self, record);
    }
}

impl ClusterHooks for Replication {
    fn start_leader_epoch(
        self: Rc<Self>,
        partition: Rc<Partition>,
    ) -> LocalFuture<'static, Result<(), Error>> {
        Box::pin(async move { self.request_leader_epoch(&partition).await })
    }

    fn claim_name(&self, dir: usize, log: &LogIdentity) -> LocalFuture<'static, Result<(), Error>> {
        self.maintenance.claim_name(dir, log)
    }

    fn propose_isr(&self, partition: Rc<Partition>, proposal: IsrProposal) {
        self.send_isr_proposal(partition, proposal);
    }

    fn leader_lease(&self) -> LeaderLease {
        self.lease.borrow().get()
    }

    fn record_acks_1(&self, topic: Uuid) {
        self.announce_acks_1(topic);
    }

    fn replica_timing(&self) -> &ReplicaTiming {
        &self.timing
    }

    fn start_judging_replicas(self: Rc<Self>) {
        host().spawn(Class::Append, Box::pin(self.judge_replicas()));
    }

    fn suspect(&self, partition: PartitionId, base_offset: i64) {
        healing::suspect(&self.context, partition, base_offset);
    }

    fn replace(self: Rc<Self>, partition: Rc<Partition>, cause: Replaced) {
        repair::start(self, partition, cause);
    }

    fn resolve_missing_start(self: Rc<Self>, partition: Rc<Partition>, log: Rc<Log>) {
        host().spawn(Class::Background, Box::pin(self.watch_missing_start(partition, log)));
    }

    /// A broker that catches up may apply a disabling long after tiering was enabled again.
    fn confirm_end_of_tiering(&self, partition: Rc<Partition>) {
        let (context, settings) = (self.context.clone(), partition.settings.borrow().clone());
        // Without that consent, the metadata may be a backup from before the topic was tiered.
        let witness = self.tier.clone().filter(|_| !settings.tiering.deletes_on_disable);
        let confirming = async move {
            if let Some(tier) = witness
                && tier.prefixes.has_segments(&partition.remote_id()).await.unwrap_or(true)
            {
                return partition.report_kept_remote_records();
            }
            // After a timeout, the next retention check tries again.
            let is_current = await_current_image(&context).await.is_ok();
            let is_unchanged = Rc::ptr_eq(&settings, &partition.settings.borrow());
            if is_current
                && is_unchanged
                && partition.check_leader().is_ok()
                && !context.is_closing()
                && let Some(log) = partition.log()
            {
                partition.give_up_remote_records(&log);
            }
        };
        host().spawn(Class::Background, Box::pin(confirming));
    }
}
