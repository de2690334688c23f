//! The startup of the cores. [`Startup::run`] lists its steps in order, for every kind of node. Where a
//! single node, a controller and a member of a cluster differ, each has the step in its own module.

use std::future::ready;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use cluster::controller::Integrity;
use cluster::data_dirs::{Assignment, DataDir};
use cluster::groups::GroupCoordinator;
use cluster::share_state::ShareStates;
use cluster::transactions::Transactions;
use config::Config;
use reactor::host;
use storage::disk::{Class, LocalFuture};
use tiering::store::Store;

use crate::ServerError;
use crate::auth::Auth;
use crate::context::{CoreContext, Phase};
use crate::healing;
use crate::maintenance::catalogues::LastShutdown;
use crate::metadata::service::Role;
use crate::metadata::{BrokerLifecycle, CommittedRecords, Epochs, Node, ReplayedMetadata, Voter};
use crate::metrics::Metrics;
use crate::partition::log_dir::{DirLocation, LogDir};
use crate::shard::{Shard, periodic};
use crate::shutdown::shut_down;

mod controller;
pub mod data_dirs;
mod growth;
pub mod initial_quorum;
mod initial_topics;
pub mod keys;
mod listeners;
mod logs;
mod membership;
mod missing_disks;
mod placement;
mod restored;
mod single_node;
mod strays;

use data_dirs::DataDirs;
pub use growth::stored_nodes;
use keys::AllKeys;
pub use listeners::BoundListener;
use strays::Obsolete;

/// The process exit code after a fatal error.
const EXIT_FAILURE: i32 = 1;

/// What the cores of one run start from, and share until they serve.
pub struct Launch {
    config: Arc<Config>,
    cluster_id: String,
    /// What was found in the data directories. Core 0 takes it.
    dirs: Mutex<Vec<DataDir>>,
    locations: Vec<DirLocation>,
    /// See [`Node::is_founder`].
    is_founder: bool,
    /// The index of the directory with the metadata log.
    metadata_log: usize,
    /// Creates or releases the ballast file in the metadata log's directory.
    ballast: fn(&Path),
    keys: AllKeys,
    /// The number of cores that have created their shard.
    cores_ready: AtomicUsize,
    /// Set once clients are accepted, or other nodes by a controller-only node. From then on a stop is
    /// graceful.
    is_open: AtomicBool,
    progress: mpsc::Sender<Progress>,
}

impl Launch {
    /// Also returns the receiver of core 0's reports.
    pub fn new(
        config: Arc<Config>,
        dirs: DataDirs,
        keys: AllKeys,
        ballast: fn(&Path),
    ) -> (Arc<Self>, mpsc::Receiver<Progress>) {
        let (progress, reports) = mpsc::channel();
        let launch = Self {
            config,
            locations: dirs.locations(),
            cluster_id: dirs.cluster_id,
            dirs: Mutex::new(dirs.found),
            is_founder: dirs.is_founder,
            metadata_log: dirs.metadata_log,
            ballast,
            keys,
            cores_ready: AtomicUsize::new(0),
            is_open: AtomicBool::new(false),
            progress,
        };
        (Arc::new(launch), reports)
    }

    /// The main future of a core, from startup to shutdown.
    pub fn run_core(self: Arc<Self>, store: Option<Rc<dyn Store>>) -> LocalFuture<'static, ()> {
        Box::pin(run_core(self, store))
    }

    /// Whether every core has created its shard.
    pub fn has_shards(&self) -> bool {
        self.cores_ready.load(Ordering::Acquire) == self.config.cores.len()
    }

    /// Whether the node serves requests. From then on a stop is graceful.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }
}

/// What core 0 reports to the main thread.
pub enum Progress {
    /// The controller is running, and the broker waits for a quorum. That may take indefinitely long.
    AwaitingQuorum,
    Finished(Result<Vec<BoundListener>, ServerError>),
}

async fn run_core(launch: Arc<Launch>, store: Option<Rc<dyn Store>>) {
    let metrics = Rc::new(Metrics::default());
    let log_dirs = LogDir::for_all_dirs(&launch.config, &launch.locations, &metrics);
    let memory = log_dirs[0].memory.clone();
    let context = Rc::new(CoreContext::new(launch.config.clone(), &launch.cluster_id, metrics, memory));
    host().spawn(Class::Append, Box::pin(context.memory.clone().run()));
    let auth = Auth::new(context.clone(), launch.keys.of_listeners.clone(), launch.keys.client_keys());
    let shard = Shard::install(context, log_dirs, auth, launch.keys.to_brokers.clone(), store);
    // Order: no job may reach a core before its components are registered.
    launch.cores_ready.fetch_add(1, Ordering::AcqRel);
    while launch.cores_ready.load(Ordering::Acquire) < shard.context.cores {
        host().yield_as(Class::Background).await;
    }
    if shard.context.core == 0 {
        let opened = Startup::run(&shard, &launch).await;
        let failed = opened.is_err();
        let _ = launch.progress.send(Progress::Finished(opened));
        if failed {
            shard.start_closing();
        } else if launch.config.has_broker_role() {
            periodic::start(&shard).await;
        }
    }
    shard.context.wait_for(Phase::Closing).await;
    if shard.context.core == 0 {
        shut_down(&shard, launch.is_open() && launch.config.has_broker_role()).await;
    }
    shard.context.wait_for(Phase::Released).await;
}

/// The startup of a node, on core 0.
struct Startup<'a> {
    shard: &'a Rc<Shard>,
    launch: &'a Launch,
    node: Node,
    dirs: Vec<DataDir>,
}

/// Where a broker's metadata comes from.
enum Source {
    /// A single node's own log, which is not yet written to.
    Own(Box<ReplayedMetadata>),
    /// The quorum. The cores have applied the records.
    Quorum(Role, CommittedRecords),
}

/// How a broker reaches the active controller.
enum Controller {
    /// A single node is its own.
    Local(Rc<Voter>),
    Remote(Role, Rc<BrokerLifecycle>),
}

/// What the metadata shows about the stored logs, once it is known to be current.
struct History {
    epochs: Epochs,
    obsolete: Obsolete,
    /// By directory. Empty on a single node.
    integrity: Arc<[Integrity]>,
    /// The indexes of the directories that this startup found to be restored from a backup.
    restored: Vec<usize>,
}

impl<'a> Startup<'a> {
    async fn run(shard: &'a Rc<Shard>, launch: &'a Launch) -> Result<Vec<BoundListener>, ServerError> {
        // Order: bind before registering, because the registration contains the ports. Clients are refused
        // until the broker is about to serve them.
        let listening = listeners::bind(shard).await?;
        let mut startup = Self::new(shard, launch, &listening);
        if let Some(source) = startup.open_metadata().await? {
            startup.start_broker(source).await?;
        }
        Ok(listening)
    }

    fn new(shard: &'a Rc<Shard>, launch: &'a Launch, listening: &[BoundListener]) -> Self {
        let ports: Vec<u16> = listening.iter().map(|it| it.addresses[0].port()).collect();
        let dirs = std::mem::take(&mut *launch.dirs.lock().expect("the lock is not poisoned"));
        let DataDir { id, fresh_id, .. } = dirs[launch.metadata_log];
        let mut node = Node::new(&launch.config, &ports, &launch.cluster_id, id.unwrap_or(fresh_id));
        node.is_founder = launch.is_founder;
        Self { shard, launch, node, dirs }
    }

    /// The node's roles and its metadata log determine what kind of node it is. Returns `None` for a
    /// controller without a broker, whose startup is then complete.
    async fn open_metadata(&mut self) -> Result<Option<Source>, ServerError> {
        let config = &self.launch.config;
        if !config.has_controller_role() {
            return membership::observe(self).await.map(Some);
        }
        let found = ReplayedMetadata::read(self.metadata_dir(), &self.node).await;
        let found = found.map_err(ServerError::reading_metadata)?;
        // Without a controller listener, the other registered nodes can never return.
        let is_alone = self.node.controller_endpoints.is_empty()
            || !growth::has_other_nodes(found.image(), config.node_id);
        match config.may_be_single_node() && found.is_sole_voter() && is_alone {
            true => Ok(Some(Source::Own(Box::new(found)))),
            false => controller::start(self, found).await,
        }
    }

    async fn start_broker(&mut self, source: Source) -> Result<(), ServerError> {
        let layout = match &source {
            Source::Own(found) => single_node::locate_replicas(self, found.image()).await?,
            Source::Quorum(..) => membership::locate_replicas(self).await?,
        };
        self.node.directory_ids = layout.ids;
        let stops = logs::take_shutdown_markers(self.shard).await?;
        let (controller, history) = match source {
            Source::Own(found) => single_node::lead(self, *found).await?,
            Source::Quorum(role, replayed) => membership::register(self, role, replayed, &stops).await?,
        };
        self.load_logs(&controller, stops, &history).await?;
        self.connect(&controller, layout.assignments, history).await?;
        record_takeovers(self.shard).await;
        start_periodic_tasks(self.shard).await;
        healing::start().await;
        let keys = self.shard.auth.load_security_keys().await;
        keys.map_err(|(listener, source)| ServerError::Keys { listener, source })?;
        initial_topics::create(self.shard).await?;
        listeners::listen(self.shard).await?;
        if let Controller::Remote(_, lifecycle) = &controller {
            // Order: unfence last, because the controller assigns leaderships immediately.
            lifecycle.unfence().await.map_err(ServerError::membership)?;
        }
        self.accept_clients(matches!(controller, Controller::Local(_))).await;
        if let Controller::Local(voter) = controller {
            // Order: last, so that no node joins during the startup.
            single_node::admit_other_nodes(self, voter);
        }
        Ok(())
    }

    async fn load_logs(
        &self,
        controller: &Controller,
        stops: Vec<LastShutdown>,
        history: &History,
    ) -> Result<(), ServerError> {
        let (shard, obsolete) = (self.shard, &history.obsolete);
        let is_member = matches!(controller, Controller::Remote(..));
        if is_member {
            strays::rename_unassigned(shard, obsolete).await?;
        }
        logs::prepare_logs(shard, stops, history.epochs, obsolete.topics.keys().cloned().collect()).await?;
        if is_member {
            strays::forget(shard, obsolete).await;
        }
        logs::clear_leftovers(shard, &obsolete.topics).await
    }

    /// Starts the metadata service, and reports the replicas' log directories.
    async fn connect(
        &self,
        controller: &Controller,
        assignments: Vec<Assignment>,
        history: History,
    ) -> Result<(), ServerError> {
        match controller {
            Controller::Local(voter) => single_node::connect(self, voter, assignments).await,
            Controller::Remote(role, lifecycle) => {
                membership::connect(self, role, lifecycle, assignments, history.integrity).await?;
                if !history.restored.is_empty() {
                    restored::report(self.shard, history.restored).await;
                }
                Ok(())
            }
        }
    }

    /// A member takes over its coordinators when it is elected to lead their partitions.
    async fn accept_clients(&self, owns_all_coordinators: bool) {
        let open = move |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
            if owns_all_coordinators {
                shard.coordinators.own_coordinators::<GroupCoordinator>();
                shard.coordinators.own_coordinators::<Transactions>();
                shard.coordinators.own_coordinators::<ShareStates>();
            }
            listeners::accept(shard);
            host().spawn(Class::Background, Box::pin(shard.replication.clone().resume_moves()));
            Box::pin(ready(()))
        };
        self.launch.is_open.store(true, Ordering::Release);
        self.shard.context.mailbox.on_every_core(open).await;
        self.shard.maintenance.spawn_commit_log_replay();
    }

    fn metadata_dir(&self) -> &'a Rc<LogDir> {
        &self.shard.partitions.log_dirs[self.launch.metadata_log]
    }

    /// Creates or releases the ballast file, before the first write to the metadata log.
    fn maintain_ballast(&self) {
        (self.launch.ballast)(&self.metadata_dir().location.path);
    }

    /// How many leading directories hold partitions.
    fn log_dir_count(&self) -> usize {
        self.launch.locations.iter().filter(|it| it.is_log_dir).count()
    }
}

/// Producers may still retry batches that the previous run refused or lost.
async fn record_takeovers(shard: &Rc<Shard>) {
    let recording = shard.context.mailbox.on_every_core(|shard: &Rc<Shard>| {
        shard.context.own_replicas().into_iter().for_each(|id| shard.partitions.record_takeover(id));
        Box::pin(ready(()))
    });
    recording.await;
}

/// Starts the periodic tasks on every core except core 0, which starts its own when startup is complete.
async fn start_periodic_tasks(shard: &Rc<Shard>) {
    let starting = shard.context.mailbox.on_every_core(|shard: &Rc<Shard>| {
        let shard = shard.clone();
        Box::pin(async move {
            if shard.context.core != 0 {
                periodic::start(&shard).await;
            }
        })
    });
    starting.await;
}

/// Exits the process if the metadata log fails, since the broker cannot continue without it.
fn exit_on_failure(failed: LocalFuture<'static, Option<storage::Error>>) {
    let watching = async move {
        if let Some(error) = failed.await {
            // Kafka: halts too.
            tracing::error!(%error, "the metadata log has failed: the broker ends; check the disk of its data directory");
            host().exit(EXIT_FAILURE);
        }
    };
    host().spawn(Class::Background, Box::pin(watching));
}
