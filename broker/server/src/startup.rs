//! The startup and shutdown of the cores. Startup order is ports, metadata, logs and clients; shutdown is the
//! reverse.

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use cluster::data_dirs::{Assignment, DataDir};
use cluster::groups::GroupCoordinator;
use cluster::share_state::ShareStates;
use cluster::transactions::Transactions;
use config::Config;
use protocol::ids::Uuid;
use reactor::{Handle, host};
use storage::disk::{Class, LocalFuture};
use tiering::store::Store;

use crate::ServerError;
use crate::auth::Auth;
use crate::context::CoreContext;
use crate::core_moves::Mover;
use crate::maintenance::catalogues::LastShutdown;
use crate::maintenance::unsynced;
use crate::metadata::service::Role;
use crate::metadata::{
    ControllerError, Epochs, MetadataService, Node, ReplayedMetadata, Voter, removed_topics,
};
use crate::metrics::Metrics;
use crate::partition::leftovers;
use crate::partition::log_dir::{DirLocation, LogDir};
use crate::shard::{Shard, current_shard, periodic, publisher};

mod controller;
pub mod data_dirs;
mod growth;
pub mod initial_quorum;
pub mod keys;
mod listeners;
mod membership;
mod placement;
mod strays;

use data_dirs::DataDirs;
use keys::AllKeys;
pub use listeners::BoundListener;
use listeners::accept;

/// The process exit code after a fatal error.
const EXIT_FAILURE: i32 = 1;

/// The startup state shared by all cores.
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

    /// The main future of a core, from startup to shutdown. It is boxed here, because a future is compiled
    /// in the crate that boxes it, with that crate's optimization level.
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

/// Signals every core to stop serving. May be called from any thread, any number of times.
pub fn stop(handle: &Handle) {
    for core in 0..handle.cores() {
        handle.send(core, Box::new(|| start_closing(&current_shard())));
    }
}

/// Starts this core's shutdown. A member of a cluster first hands over its partitions, so that clients move
/// to other brokers, and then the quorum; after that core 0 stops all cores.
pub(crate) fn start_closing(shard: &Rc<Shard>) {
    shard.replication.readiness.start_shutdown();
    if shard.context.is_single_node() {
        // No node may join any more.
        shard.connections.close_controller_listener();
        return shard.start_closing();
    }
    if shard.context.core != 0 {
        return;
    }
    let shard = shard.clone();
    let leaving = async move {
        let timeout = shard.context.config.shutdown_timeout() / 2;
        match (shard.controller.voter(), shard.controller.lifecycle()) {
            (Ok(voter), _) => controller::leave(&shard, voter, timeout).await,
            (Err(_), Some(lifecycle)) => lifecycle.controlled_shutdown(timeout).await,
            // Before the registration there is nothing to hand over.
            (Err(_), None) => {}
        }
        shard.start_closing();
    };
    host().spawn(Class::Append, Box::pin(leaving));
}

async fn run_core(start: Arc<Launch>, store: Option<Rc<dyn Store>>) {
    let metrics = Rc::new(Metrics::default());
    let log_dirs = LogDir::for_all_dirs(&start.config, &start.locations, &metrics);
    let context = Rc::new(CoreContext::new(start.config.clone(), &start.cluster_id, metrics));
    let auth = Auth::new(context.clone(), start.keys.of_listeners.clone(), start.keys.client_keys());
    let shard = Shard::install(context, log_dirs, auth, start.keys.to_brokers.clone(), store);
    // Order: no job may reach a core before its components are registered.
    start.cores_ready.fetch_add(1, Ordering::AcqRel);
    while start.cores_ready.load(Ordering::Acquire) < shard.context.cores {
        host().breathe().await;
    }
    if shard.context.core == 0 {
        let opened = start_node(&shard, &start).await;
        let failed = opened.is_err();
        let _ = start.progress.send(Progress::Finished(opened));
        if failed {
            shard.start_closing();
        } else if start.config.has_broker_role() {
            periodic::start(&shard).await;
        }
    }
    shard.context.closing.wait().await;
    if shard.context.core == 0 {
        shut_down(&shard, start.is_open.load(Ordering::Acquire) && start.config.has_broker_role()).await;
    }
    shard.context.released.wait().await;
}

/// Starts the node on core 0. Its roles and its metadata log determine what kind of node it is.
async fn start_node(shard: &Rc<Shard>, start: &Launch) -> Result<Vec<BoundListener>, ServerError> {
    // Order: bind before registering, because the registration contains the ports. Clients that connect
    // already are served later.
    let listening = listeners::bind(shard).await?;
    let ports: Vec<u16> = listening.iter().map(|it| it.addresses[0].port()).collect();
    let dirs = std::mem::take(&mut *start.dirs.lock().expect("the lock is not poisoned"));
    let DataDir { id, fresh_id, .. } = dirs[start.metadata_log];
    let mut node = Node::new(&start.config, &ports, &start.cluster_id, id.unwrap_or(fresh_id));
    node.is_founder = start.is_founder;
    if !start.config.has_controller_role() {
        membership::start(shard, start, node, dirs).await?;
        return Ok(listening);
    }
    let found = ReplayedMetadata::read(&shard.partitions.log_dirs[start.metadata_log], &node).await?;
    // Without a controller listener, the other registered nodes can never return.
    let is_alone =
        node.controller_endpoints.is_empty() || !growth::has_other_nodes(found.image(), start.config.node_id);
    match start.config.may_be_single_node() && found.is_sole_voter() && is_alone {
        true => start_single_node(shard, start, found, node, dirs).await?,
        false => controller::start(shard, start, found, node, dirs).await?,
    }
    Ok(listening)
}

/// Becomes the leader of the metadata log, loads the logs' state and finally accepts clients.
async fn start_single_node(
    shard: &Rc<Shard>,
    start: &Launch,
    found: ReplayedMetadata,
    mut node: Node,
    mut dirs: Vec<DataDir>,
) -> Result<(), ServerError> {
    let storage = |error: storage::Error| ServerError::Metadata(error.to_string());
    tracing::info!(topics = found.image().topics.len(), "loaded the metadata");
    let log_dirs = shard.partitions.log_dirs.iter().filter(|log_dir| log_dir.location.is_log_dir).count();
    let placement = placement::evaluate(shard, &mut dirs[..log_dirs], found.image()).await?;
    // Order: a start that is refused before this point has changed nothing. From here on a crash needs
    // recovery, and free space is needed.
    (start.ballast)(&start.locations[start.metadata_log].path);
    placement::apply(shard, &dirs, &placement).await.map_err(storage)?;
    node.metadata_dir = shard.partitions.log_dirs[start.metadata_log].directory_id.get();
    node.directory_ids = placement.ids;
    let stops = take_shutdown_markers(shard).await.map_err(storage)?;
    let (voter, replayed) = Voter::become_leader(found, &node, start.keys.to_controllers.clone()).await?;
    let epochs = voter.epochs();
    tracing::info!(
        epoch = epochs.current,
        ours_since = epochs.millstream_since,
        "became leader of the metadata log"
    );
    exit_on_failure(voter.failed());
    let removed = removed_topics(replayed.records.iter().map(|(_, record)| record));
    // Order: publish the metadata first, because a catalogue entry is valid only in the directory that the
    // metadata assigns.
    publisher::publish_replayed(&shard.context.mailbox, replayed).await;
    prepare_logs(shard, stops, epochs).await.map_err(storage)?;
    filter_checkpointed_offsets(shard, removed.keys().cloned().collect()).await;
    // Order: the raised leader epochs are durable before the marker that requests them is removed.
    let left_behind = unsynced::has_leftover_marker(&shard.partitions.log_dirs).await.map_err(storage)?;
    register(shard, voter.clone(), &node, placement.assignments, left_behind).await?;
    unsynced::mark_run(&shard.partitions.log_dirs).await.map_err(storage)?;
    clear_leftovers(shard, &removed).await?;
    start_periodic_tasks(shard).await;
    shard
        .auth
        .load_security_keys()
        .await
        .map_err(|(listener, source)| ServerError::Keys { listener, source })?;
    let open = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        shard.coordinators.own_coordinators::<GroupCoordinator>();
        shard.coordinators.own_coordinators::<Transactions>();
        shard.coordinators.own_coordinators::<ShareStates>();
        accept(shard);
        host().spawn(Class::Background, Box::pin(shard.replication.clone().resume_moves()));
        Box::pin(ready(()))
    };
    start.is_open.store(true, Ordering::Release);
    shard.context.mailbox.on_every_core(open).await;
    shard.maintenance.spawn_commit_log_replay();
    // Order: last, so that no node joins during the startup.
    if !node.controller_endpoints.is_empty() {
        controller::serve(shard, &voter, &node);
        growth::watch(shard, voter, node);
    }
    Ok(())
}

/// Starts the metadata service, reports the replicas' log directories, and registers and unfences this
/// broker.
async fn register(
    shard: &Shard,
    voter: Rc<Voter>,
    node: &Node,
    assignments: Vec<Assignment>,
    new_leader_epochs: bool,
) -> Result<(), ControllerError> {
    let subscriber = publisher::subscriber(shard);
    let subscriber =
        if node.controller_endpoints.is_empty() { subscriber } else { growth::guard(subscriber) };
    shard.controller.connect_local(MetadataService::new(
        shard.context.clone(),
        Role::Voter(voter),
        subscriber,
    ));
    // Order: assign before registering. The old registration lists the missing directories, and the new one
    // does not.
    shard.replication.assign_to_dirs(assignments).await?;
    // A log that was removed or replaced by an older one reuses offsets. In the same leader epoch, its new
    // records would count as copied, and be deleted.
    let new_leader_epochs = new_leader_epochs || shard.context.config.tiering.is_some();
    shard.controller.register_locally(node, new_leader_epochs).await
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

/// Removes the directories of deleted topics that earlier runs left behind.
async fn clear_leftovers(shard: &Shard, removed: &HashMap<String, Vec<Uuid>>) -> Result<(), ServerError> {
    for log_dir in &shard.partitions.log_dirs {
        let cleared = leftovers::clear(log_dir.disk.clone(), removed).await;
        cleared.map_err(|error| ServerError::DataDir(error.to_string()))?;
    }
    Ok(())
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

/// Reads and removes the clean shutdown marker of each directory.
async fn take_shutdown_markers(shard: &Rc<Shard>) -> Result<Vec<LastShutdown>, storage::Error> {
    let mut stops = Vec::new();
    for log_dir in &shard.partitions.log_dirs {
        stops.push(LastShutdown::take(&*log_dir.disk).await?);
    }
    Ok(stops)
}

/// Loads what earlier runs left: the catalogues that describe their logs, and the records that only their
/// commit logs hold.
async fn prepare_logs(
    shard: &Rc<Shard>,
    stops: Vec<LastShutdown>,
    epochs: Epochs,
) -> Result<(), storage::Error> {
    let gathered = shard.maintenance.gather_catalogues(epochs).await?;
    let loading = shard.context.mailbox.on_every_core(move |shard: &Rc<Shard>| {
        let (shard, stops) = (shard.clone(), stops.clone());
        Box::pin(async move { shard.maintenance.load_catalogues(stops, epochs).await })
    });
    for loaded in loading.await {
        loaded?;
    }
    let writing = shard.context.mailbox.on_every_core(move |shard: &Rc<Shard>| {
        let (shard, gathered) = (shard.clone(), gathered.clone());
        Box::pin(async move { shard.maintenance.rewrite_catalogues(&gathered).await })
    });
    for written in writing.await {
        written?;
    }
    shard.maintenance.remove_stale_catalogues().await?;
    shard.maintenance.load_commit_logs().await
}

/// Filters the offsets from Kafka's checkpoint files, which have no topic ids. An entry is kept only on the
/// core that owns the partition, and only if no deleted topic had the same name.
async fn filter_checkpointed_offsets(shard: &Rc<Shard>, removed: HashSet<String>) {
    let removed = Arc::new(removed);
    shard
        .context
        .mailbox
        .on_every_core(move |shard: &Rc<Shard>| {
            let is_here = |topic: &str, index: i32| {
                let is_stored = |id| shard.context.is_single_node() || shard.context.has_replica(id);
                shard
                    .context
                    .partition_id(topic, index)
                    .is_ok_and(|id| shard.context.owner(id) == shard.context.core && is_stored(id))
            };
            for log_dir in &shard.partitions.log_dirs {
                let mut checkpointed = log_dir.checkpointed.borrow_mut();
                checkpointed.retain(|_, it| !removed.contains(&it.topic) && is_here(&it.topic, it.partition));
            }
            Box::pin(ready(()))
        })
        .await;
}

/// Shuts the broker down from core 0: completes the requests in flight, then closes the logs so that the next
/// start has almost nothing to read. If a core hangs here, a second signal or the shutdown timeout ends the
/// process. `was_open` is whether a broker has served clients.
async fn shut_down(shard: &Rc<Shard>, was_open: bool) {
    let timeout = shard.context.config.shutdown_timeout() / 2;
    shard
        .context
        .mailbox
        .on_every_core(move |shard: &Rc<Shard>| {
            // This may reach the core before the stop signal does.
            shard.start_closing();
            let shard = shard.clone();
            Box::pin(async move { shard.connections.drain(timeout).await })
        })
        .await;
    // Order: before any core closes its logs, because a log in transit belongs to none.
    crate::mailbox::local::<Mover>().finish().await;
    if was_open {
        // Order: replay before this run's commit logs are removed, since they may record that batches of
        // earlier ones were truncated.
        shard.maintenance.replay_leftover_commit_logs().await;
    }
    let closing = shard.context.mailbox.on_every_core(|shard: &Rc<Shard>| {
        let shard = shard.clone();
        Box::pin(async move { shard.close_partitions().await })
    });
    let closed: Vec<_> = closing.await.into_iter().flatten().collect();
    if was_open {
        shard.maintenance.remove_commit_log_markers().await;
    }
    // Order: as late as possible, because the other controllers may need this one's vote.
    shard.connections.close_controller_listener();
    let broker_epoch = shard.context.broker_epoch();
    if let Some(metadata) = shard.controller.take_service() {
        metadata.close().await;
        if shard.context.config.has_broker_role()
            && let Err(error) = shard.maintenance.seal(&closed, broker_epoch).await
        {
            tracing::error!(%error, "failed to write the clean shutdown state: the stop is not marked clean; the next start \
                 recovers");
        }
    }
    shard
        .context
        .mailbox
        .on_every_core(|shard: &Rc<Shard>| {
            shard.context.released.set();
            Box::pin(ready(()))
        })
        .await;
}
