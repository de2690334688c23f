//! Broker startup and shutdown. Startup order is data directories, cores, ports, metadata, clients and
//! control thread; shutdown is the reverse.

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};

use cluster::data_dirs::DataDir;
use cluster::groups::Groups;
use cluster::transactions::Transactions;
use protocol::ids::Uuid;
use reactor::{Handle, Plan, host};
use storage::disk::{Class, LocalFuture};

use crate::admin::{self, systemd};
use crate::config::Config;
use crate::controller::{Controller, ControllerError, Epochs, Node, Replayed, removed_topics};
use crate::metrics::Metrics;
use crate::net::listener::{accept_all, open};
use crate::partition::home::{Cluster, Home, Place};
use crate::partition::leftovers;
use crate::shard::catalogues::LastStop;
use crate::shard::member::alter_partition::propose;
use crate::shard::repair::repair;
use crate::shard::{self, Shard, chores, here, leader_epochs, unsynced};
use crate::transport::stores::StoreError;

mod ballast;
pub(crate) mod banner;
pub(crate) mod data_dirs;
pub(crate) mod dir_lock;
mod judgement;
pub(crate) mod keys;
mod membership;
pub(crate) mod recover;
mod signals;
pub mod simulated;
mod strays;

use keys::AllKeys;

/// The process exit code after a fatal error.
const FAILED: i32 = 1;

/// Why the broker failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerError {
    #[error("{0}")]
    DataDir(String),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: io::Error },
    #[error("listener {listener}: {source}")]
    Keys { listener: String, source: StoreError },
    #[error("{0}")]
    Machine(#[from] io::Error),
    #[error("metadata log: {0}")]
    Metadata(String),
    #[error("{0}")]
    Membership(String),
}

/// The startup state shared by all cores.
struct Start {
    config: Arc<Config>,
    cluster_id: String,
    /// What was found in the data directories. Core 0 takes it.
    dirs: Mutex<Vec<DataDir>>,
    places: Vec<Place>,
    /// The index of the directory with the metadata log.
    metadata_log: usize,
    /// Creates or releases the ballast file in the metadata log's directory.
    ballast: fn(&Path),
    keys: AllKeys,
    /// The number of cores that have created their shard.
    cores_ready: AtomicUsize,
    /// Set once clients are accepted. From then on a stop is graceful.
    is_open: Arc<AtomicBool>,
    /// Core 0 reports the result of startup to the main thread.
    started: mpsc::Sender<Result<Vec<Listening>, ServerError>>,
}

/// A bound listener.
#[derive(Debug)]
struct Listening {
    /// One or more addresses, all with the same port.
    addresses: Vec<SocketAddr>,
    /// The core that the listener is dedicated to, if any.
    core: Option<usize>,
}

/// Runs the broker until it is stopped.
pub(crate) fn run(mut config: Config) -> Result<(), ServerError> {
    let keys = AllKeys::read(&mut config)?;
    let config = Arc::new(config);
    signals::outlive_file_size_limit()?;
    let mut dirs = data_dirs::prepare(&config)?;
    let places = dirs.places();
    let data_dirs = places.iter().map(|place| place.path.clone()).collect();
    let plan = Plan { data_dirs, ..config.machine_plan() };
    let (started, when_started) = mpsc::channel();
    let is_open = Arc::new(AtomicBool::new(false));
    let start = Arc::new(Start {
        ballast: ballast::look_after,
        cores_ready: AtomicUsize::new(0),
        cluster_id: dirs.cluster_id.clone(),
        dirs: Mutex::new(std::mem::take(&mut dirs.found)),
        places,
        metadata_log: dirs.metadata_log,
        config: config.clone(),
        keys,
        is_open: is_open.clone(),
        started,
    });
    // Order: start the signal thread before the cores, whose helpers may use up a thread limit, and which
    // accept clients.
    let cores = Arc::new(OnceLock::new());
    signals::stop_on_signal(cores.clone(), is_open, config.shutdown_timeout())?;
    let machine = reactor::start(plan, Arc::new(move || Box::pin(core(start.clone()))))?;
    cores.get_or_init(|| machine.handle());
    let listening = match when_started.recv() {
        Ok(Ok(listening)) => listening,
        Ok(Err(error)) => {
            stop(&machine.handle());
            let _ = machine.join();
            return Err(error);
        }
        Err(_) => return machine.join().map_err(ServerError::from),
    };
    let control = admin::start(&config, machine.handle())?;
    banner::print(&config, machine.found(), &listening, control.address());
    systemd::ready();
    let joined = machine.join();
    control.stop();
    drop(dirs);
    joined.map_err(ServerError::from)
}

/// Signals every core to stop serving. May be called from any thread, any number of times.
fn stop(handle: &Handle) {
    for core in 0..handle.cores() {
        handle.send(core, Box::new(|| membership::begin_closing(&here())));
    }
}

const CLUSTER: Cluster = Cluster { start_leader_epoch: leader_epochs::start, propose_isr: propose, repair };

/// The main function of a core, from startup to shutdown.
async fn core(start: Arc<Start>) {
    let metrics = Rc::new(Metrics::default());
    let homes = Home::all(&start.config, &start.places, &metrics, CLUSTER);
    let shard = Rc::new(Shard::new(start.config.clone(), &start.cluster_id, homes, metrics));
    *shard.keys.borrow_mut() = start.keys.of_listeners.clone();
    *shard.own_keys.borrow_mut() = start.keys.own();
    *shard.credentials.borrow_mut() = start.keys.to_brokers.clone();
    shard::set_here(&shard);
    // Order: no job may reach a core before its shard is set.
    start.cores_ready.fetch_add(1, Ordering::AcqRel);
    while start.cores_ready.load(Ordering::Acquire) < shard.cores {
        host().breathe().await;
    }
    if shard.core == 0 {
        let opened = match shard.config.membership.is_some() {
            true => membership::join(&shard, &start).await,
            false => lead(&shard, &start).await,
        };
        let failed = opened.is_err();
        let _ = start.started.send(opened);
        if failed {
            shard.begin_closing();
        }
        chores::start(&shard).await;
    }
    shard.until_closing().await;
    if shard.core == 0 {
        close(&shard, start.is_open.load(Ordering::Acquire)).await;
    }
    shard.until_released().await;
}

/// Starts a standalone broker on core 0: binds the ports, loads the metadata and finally accepts clients.
async fn lead(shard: &Rc<Shard>, start: &Start) -> Result<Vec<Listening>, ServerError> {
    let metadata = |error: ControllerError| ServerError::Metadata(error.to_string());
    let storage = |error: storage::Error| ServerError::Metadata(error.to_string());
    // Order: bind before registering, because the registration contains the ports. Clients that connect
    // already are served later.
    let listening = bind(shard).await?;
    let ports: Vec<u16> = listening.iter().map(|it| it.addresses[0].port()).collect();
    let mut dirs = std::mem::take(&mut *start.dirs.lock().expect("the lock is not poisoned"));
    let (metadata_home, found) = (&shard.homes[start.metadata_log], &dirs[start.metadata_log]);
    let metadata_dir = found.id.unwrap_or(found.fresh_id);
    let mut node = Node::of(&start.config, &ports, &start.cluster_id, metadata_dir);
    let found = Replayed::read(metadata_home, &node).await.map_err(metadata)?;
    tracing::info!(topics = found.image().topics.len(), "loaded the metadata");
    let log_dirs = shard.homes.iter().filter(|home| home.place.is_log_dir).count();
    let judged = judgement::judge(shard, &mut dirs[..log_dirs], found.image()).await?;
    // Order: a start that is refused before this point has changed nothing. From here on a crash needs
    // recovery, and free space is needed.
    (start.ballast)(&start.places[start.metadata_log].path);
    judgement::settle(shard, &dirs, &judged).await.map_err(storage)?;
    node.metadata_dir = metadata_home.directory_id.get();
    node.directory_ids = judged.ids;
    let stops = last_stops(shard).await.map_err(storage)?;
    let (controller, replayed) = Controller::lead(found, &node).await.map_err(metadata)?;
    let epochs = controller.epochs();
    tracing::info!(epoch = epochs.current, ours_since = epochs.ours_since, "became leader of the metadata log");
    end_with(controller.failed());
    let removed = removed_topics(replayed.records.iter().map(|(_, record)| record));
    // Order: publish the metadata first, because a catalogue entry is valid only in the directory that the
    // metadata assigns.
    shard.publish_replayed(replayed).await;
    prepare_logs(shard, stops, epochs).await.map_err(storage)?;
    forget_noted(shard, removed.keys().cloned().collect()).await;
    // Order: the raised leader epochs are durable before the marker that requests them is removed.
    let left_behind = unsynced::left_behind(&shard.homes).await.map_err(storage)?;
    shard.take_office(controller, &node, judged.assignments, left_behind).await.map_err(metadata)?;
    unsynced::begin(&shard.homes).await.map_err(storage)?;
    clear_leftovers(shard, &removed).await?;
    start_chores(shard).await;
    shard.prepare_keys().await.map_err(|(listener, source)| ServerError::Keys { listener, source })?;
    let open = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        shard.own_coordinators::<Groups>();
        shard.own_coordinators::<Transactions>();
        accept(shard);
        host().spawn(Class::Background, Box::pin(shard.clone().resume_moves()));
        Box::pin(ready(()))
    };
    start.is_open.store(true, Ordering::Release);
    shard.on_every_core(open).await;
    shard.settle_left();
    Ok(listening)
}

/// Starts the periodic tasks on every core except core 0, which starts its own when startup is complete.
async fn start_chores(shard: &Rc<Shard>) {
    let starting = shard.on_every_core(|shard| {
        let shard = shard.clone();
        Box::pin(async move {
            if shard.core != 0 {
                chores::start(&shard).await;
            }
        })
    });
    starting.await;
}

/// Removes the directories of deleted topics that earlier runs left behind.
async fn clear_leftovers(shard: &Shard, removed: &HashMap<String, Vec<Uuid>>) -> Result<(), ServerError> {
    for home in &shard.homes {
        let cleared = leftovers::clear(home.disk.clone(), removed).await;
        cleared.map_err(|error| ServerError::DataDir(error.to_string()))?;
    }
    Ok(())
}

/// Exits the process if the metadata log fails, since the broker cannot continue without it.
fn end_with(failed: LocalFuture<'static, Option<storage::Error>>) {
    let watching = async move {
        if let Some(error) = failed.await {
            // Kafka: halts too.
            tracing::error!(%error, "the metadata log has failed: the broker ends; check the disk of its data directory");
            host().exit(FAILED);
        }
    };
    host().spawn(Class::Background, Box::pin(watching));
}

/// Binds every listener on the core that will accept on it: its dedicated core, or core 0.
async fn bind(shard: &Rc<Shard>) -> Result<Vec<Listening>, ServerError> {
    let mut bound = Vec::new();
    for (index, listener) in shard.config.listeners.iter().enumerate() {
        let opening = shard.on(listener.core.unwrap_or(0), move |shard| {
            let shard = shard.clone();
            Box::pin(async move {
                let config = &shard.config;
                let sockets = open(&config.listeners[index], config.socket_listen_backlog).await?;
                let addresses: Vec<SocketAddr> = sockets.iter().map(|socket| socket.local()).collect();
                shard.bound.borrow_mut().extend(sockets.into_iter().map(|socket| (index, socket)));
                Ok(addresses)
            })
        });
        let addresses =
            opening.await.map_err(|source| ServerError::Listen { address: listener.to_string(), source })?;
        bound.push(Listening { addresses, core: listener.core });
    }
    Ok(bound)
}

/// Starts accepting clients on this core's sockets.
fn accept(shard: &Rc<Shard>) {
    for (index, socket) in shard.bound.take() {
        host().spawn(Class::Append, Box::pin(accept_all(shard.clone(), socket, index)));
    }
}

/// Reads and removes the clean shutdown marker of each directory.
async fn last_stops(shard: &Rc<Shard>) -> Result<Vec<LastStop>, storage::Error> {
    let mut stops = Vec::new();
    for home in &shard.homes {
        stops.push(LastStop::take(&*home.disk).await?);
    }
    Ok(stops)
}

/// Loads what earlier runs left: the catalogues that describe their logs, and the records that only their
/// commit logs hold.
async fn prepare_logs(shard: &Rc<Shard>, stops: Vec<LastStop>, epochs: Epochs) -> Result<(), storage::Error> {
    let gathered = shard.gather_catalogues(epochs).await?;
    let loading = shard.on_every_core(move |shard| {
        let (shard, stops) = (shard.clone(), stops.clone());
        Box::pin(async move { shard.load_catalogues(stops, epochs).await })
    });
    for loaded in loading.await {
        loaded?;
    }
    let writing = shard.on_every_core(move |shard| {
        let (shard, gathered) = (shard.clone(), gathered.clone());
        Box::pin(async move { shard.rewrite_catalogues(&gathered).await })
    });
    for written in writing.await {
        written?;
    }
    shard.remove_stale_catalogues().await?;
    shard.load_commit_logs().await
}

/// Filters the offsets from Kafka's checkpoint files, which have no topic ids. An entry is kept only on the
/// core that owns the partition, and only if no deleted topic had the same name.
async fn forget_noted(shard: &Rc<Shard>, removed: HashSet<String>) {
    let removed = Arc::new(removed);
    shard
        .on_every_core(move |shard| {
            let is_here = |topic: &str, index: i32| {
                let is_stored = |id| shard.config.membership.is_none() || shard.has_replica(id);
                shard
                    .partition_id(topic, index)
                    .is_ok_and(|id| shard.owner(id) == shard.core && is_stored(id))
            };
            for home in &shard.homes {
                let mut noted = home.noted.borrow_mut();
                noted.retain(|_, it| !removed.contains(&it.topic) && is_here(&it.topic, it.partition));
            }
            Box::pin(ready(()))
        })
        .await;
}

/// Shuts the broker down from core 0: completes the requests in flight, then closes the logs so that the next
/// start has almost nothing to read. If a core hangs here, a second signal or the shutdown timeout ends the
/// process.
async fn close(shard: &Rc<Shard>, was_open: bool) {
    let patience = shard.config.shutdown_timeout() / 2;
    shard
        .on_every_core(move |shard| {
            // This may reach the core before the stop signal does.
            shard.begin_closing();
            let shard = shard.clone();
            Box::pin(async move { shard.drain(patience).await })
        })
        .await;
    if was_open {
        // Order: replay before this run's commit logs are removed, since they may record that batches of
        // earlier ones were truncated.
        shard.replay_left().await;
    }
    let closing = shard.on_every_core(|shard| {
        let shard = shard.clone();
        Box::pin(async move { shard.close_partitions().await })
    });
    let closed: Vec<_> = closing.await.into_iter().flatten().collect();
    if was_open {
        shard.remove_commit_log_markers().await;
    }
    let broker_epoch = shard.broker_epoch();
    if shard.controller.borrow().is_some() || membership::leave(shard).await {
        shard.leave_office().await;
        if let Err(error) = shard.seal(&closed, broker_epoch).await {
            tracing::error!(%error, "failed to write the clean shutdown state: the stop is not marked clean; the next start \
                 recovers");
        }
    }
    shard
        .on_every_core(|shard| {
            shard.release();
            Box::pin(ready(()))
        })
        .await;
}
