//! Startup and shutdown of a cluster member. They match those of a standalone broker, except that remote
//! controllers make the decisions.

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::data_dirs::member::superseded;
use cluster::data_dirs::reassigned::stale_replicas;
use cluster::data_dirs::{Assignment, DataDir, DirLayout};
use protocol::ids::Uuid;
use reactor::host;
use storage::catalogue;
use storage::disk::{Class, Disk, LocalFuture};

use super::strays::{self, Obsolete};
use super::{
    BoundListener, ServerError, Startup, accept, bind, clear_leftovers, exit_on_failure,
    filter_checkpointed_offsets, placement, prepare_logs, start_periodic_tasks, take_shutdown_markers,
};
use crate::config::membership::Membership;
use crate::context::CoreContext;
use crate::maintenance::catalogues::LastShutdown;
use crate::metadata::feed::CatchUpError;
use crate::metadata::observer::Observer;
use crate::metadata::service::{self, Role};
use crate::metadata::{
    BrokerLifecycle, CommittedRecords, ControllerError, Epochs, MetadataFeed, MetadataService, Node,
    removed_topics,
};
use crate::shard::{Shard, publisher};

/// Starts a cluster member on core 0: binds the ports, fetches the metadata, registers, and accepts clients
/// once it is unfenced.
pub(super) async fn join(shard: &Rc<Shard>, start: &Startup) -> Result<Vec<BoundListener>, ServerError> {
    let settings = shard.context.config.membership.clone().expect("only a cluster member joins");
    let timeout = Duration::from_millis(settings.registration_timeout_ms);
    let listening = bind(shard).await?;
    let ports: Vec<u16> = listening.iter().map(|it| it.addresses[0].port()).collect();
    let mut dirs = std::mem::take(&mut *start.dirs.lock().expect("the lock is not poisoned"));
    let found = &dirs[start.metadata_log];
    let mut node =
        Node::new(&shard.context.config, &ports, &start.cluster_id, found.id.unwrap_or(found.fresh_id));
    let (observer, replayed) = fetch_metadata(shard, start, &node, &settings).await?;
    exit_on_failure(observer.failed());
    let placement = locate_replicas(shard, start, &mut dirs).await?;
    node.directory_ids = placement.ids;
    let stops = take_shutdown_markers(shard).await.map_err(storage)?;
    let lifecycle = BrokerLifecycle::new(shard.context.config.node_id, settings, observer.feed().clone());
    let incarnation = Uuid::from_u64_pair(host().random(), host().random());
    let registration = node.registration_request(incarnation, previous_epoch(&stops));
    let broker_epoch = lifecycle.register(registration).await.map_err(membership)?;
    // Order: discard no replica before the metadata contains this registration. That proves the metadata to
    // be current, and the previous run can no longer join an ISR.
    let (newer, next_offset) =
        catch_up(&shard.context, observer.feed(), broker_epoch + 1, timeout).await.map_err(membership)?;
    let obsolete = obsolete(shard, [replayed, newer], observer.feed().has_gap());
    load_logs(shard, stops, observer.epochs(), &obsolete).await?;
    observer.feed().set_applied(next_offset);
    let subscriber = publisher::subscriber(shard);
    let service = MetadataService::new(shard.context.clone(), Role::Observer(observer), subscriber);
    shard.controller.connect_remote(service.clone(), lifecycle.clone());
    shard.coordinators.producer_ids.allocate_producer_ids();
    service.start();
    serve(shard, start, &lifecycle, placement.assignments).await?;
    Ok(listening)
}

fn storage(error: storage::Error) -> ServerError {
    ServerError::DataDir(error.to_string())
}

fn membership(error: impl std::fmt::Display) -> ServerError {
    ServerError::Membership(error.to_string())
}

/// Opens the local metadata log and catches up with the controllers. A log that has diverged from theirs is
/// replaced.
async fn fetch_metadata(
    shard: &Rc<Shard>,
    start: &Startup,
    node: &Node,
    settings: &Membership,
) -> Result<(Rc<Observer>, CommittedRecords), ServerError> {
    let metadata = |error: ControllerError| ServerError::Metadata(error.to_string());
    let (log_dir, timeout) = (
        &shard.partitions.log_dirs[start.metadata_log],
        Duration::from_millis(settings.registration_timeout_ms),
    );
    (start.ballast)(&log_dir.location.path);
    let mut is_replaced = false;
    loop {
        let opened = Observer::open(log_dir, node, &settings.controllers, &start.keys.to_controllers).await;
        let observer = opened.map_err(metadata)?;
        // Order: before the first fetch, after which `quorum-state` records that Millstream ran last.
        if !observer.millstream_ran_last() {
            delete_catalogues(shard).await.map_err(storage)?;
        }
        observer.start();
        tracing::info!(controllers = ?settings.controllers.len(), "fetching the cluster's metadata from the controllers");
        match catch_up(&shard.context, observer.feed(), 0, timeout).await {
            Ok((replayed, _)) => return Ok((observer, replayed)),
            Err(CatchUpError::Diverged(why)) if !std::mem::replace(&mut is_replaced, true) => {
                observer.discard(&why).await.map_err(metadata)?;
            }
            Err(error) => return Err(membership(error)),
        }
    }
}

/// Applies on every core all that the controllers have committed, and at least the records below `offset`.
/// Returns the applied records and the offset after them.
async fn catch_up(
    context: &CoreContext,
    feed: &MetadataFeed,
    offset: i64,
    timeout: Duration,
) -> Result<(CommittedRecords, i64), CatchUpError> {
    let (committed, next_offset) = service::catch_up(context, feed, offset, timeout).await?;
    publisher::publish_replayed(&context.mailbox, committed.clone()).await;
    Ok((committed, next_offset))
}

/// Determines where each replica is stored, and publishes that to every core.
async fn locate_replicas(
    shard: &Rc<Shard>,
    start: &Startup,
    dirs: &mut [DataDir],
) -> Result<DirLayout, ServerError> {
    let log_dirs = start.locations.iter().filter(|place| place.is_log_dir).count();
    let image = shard.context.image.borrow().clone();
    tracing::info!(topics = image.topics.len(), "loaded the metadata");
    strays::recognize_reformatted(shard, &mut dirs[..log_dirs], &image).await.map_err(storage)?;
    let placement = placement::evaluate(shard, &mut dirs[..log_dirs], &image).await?;
    // Order: before the registration, after which nothing shows that these replicas' disk was absent.
    let superseded = superseded(&dirs[..log_dirs], &image, shard.context.config.node_id);
    strays::rename_superseded(shard, dirs, superseded).await.map_err(storage)?;
    placement::apply(shard, dirs, &placement).await.map_err(storage)?;
    Ok(placement)
}

fn obsolete(shard: &Shard, history: [CommittedRecords; 2], has_gap: bool) -> Obsolete {
    let records = || history.iter().flat_map(|it| it.records.iter().map(|(_, record)| record));
    let replicas =
        stale_replicas(records(), has_gap, &shard.context.image.borrow(), shard.context.config.node_id);
    Obsolete { topics: removed_topics(records()), replicas: Arc::new(replicas) }
}

async fn load_logs(
    shard: &Rc<Shard>,
    stops: Vec<LastShutdown>,
    epochs: Epochs,
    obsolete: &Obsolete,
) -> Result<(), ServerError> {
    strays::rename_unassigned(shard, obsolete).await.map_err(storage)?;
    prepare_logs(shard, stops, epochs).await.map_err(storage)?;
    filter_checkpointed_offsets(shard, obsolete.topics.keys().cloned().collect()).await;
    strays::forget(shard, obsolete).await;
    clear_leftovers(shard, &obsolete.topics).await
}

async fn serve(
    shard: &Rc<Shard>,
    start: &Startup,
    lifecycle: &BrokerLifecycle,
    assignments: Vec<Assignment>,
) -> Result<(), ServerError> {
    shard.replication.assign_to_dirs(assignments).await.map_err(membership)?;
    lifecycle.resign_inherited_leaderships(&shard.context).await.map_err(membership)?;
    shard
        .context
        .mailbox
        .on_every_core(|shard: &Rc<Shard>| {
            shard.replication.start_replication();
            Box::pin(ready(()))
        })
        .await;
    start_periodic_tasks(shard).await;
    shard
        .auth
        .load_security_keys()
        .await
        .map_err(|(listener, source)| ServerError::Keys { listener, source })?;
    // Order: unfence last, because the controller assigns leaderships immediately.
    lifecycle.unfence().await.map_err(membership)?;
    let open = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        accept(shard);
        host().spawn(Class::Background, Box::pin(shard.replication.clone().resume_moves()));
        Box::pin(ready(()))
    };
    start.is_open.store(true, Ordering::Release);
    shard.context.mailbox.on_every_core(open).await;
    shard.maintenance.spawn_commit_log_replay();
    Ok(())
}

/// The broker epoch of the last clean shutdown, or -1. Kafka: a shutdown is clean only if all directories
/// have a marker with the same epoch.
fn previous_epoch(stops: &[LastShutdown]) -> i64 {
    let epochs: BTreeSet<Option<i64>> = stops.iter().map(LastShutdown::broker_epoch).collect();
    match epochs.into_iter().collect::<Vec<_>>()[..] {
        [Some(epoch)] => epoch,
        _ => -1,
    }
}

/// Deletes the catalogues, because Apache Kafka may have changed the logs since they were written.
async fn delete_catalogues(shard: &Rc<Shard>) -> Result<(), storage::Error> {
    for log_dir in &shard.partitions.log_dirs {
        let disk: &dyn Disk = &*log_dir.disk;
        for entry in disk.list("").await.map_err(|error| storage::Error::io("", error))? {
            if catalogue::parse_file_name(&entry.name).is_some() && !entry.is_dir {
                disk.remove(&entry.name).await.map_err(|error| storage::Error::io(&entry.name, error))?;
            }
        }
        disk.sync_dir("").await.map_err(|error| storage::Error::io("", error))?;
    }
    Ok(())
}

/// Starts this core's shutdown. A cluster member first hands its leaderships over, so that clients move to
/// other brokers; then core 0 stops all cores.
pub(super) fn start_closing(shard: &Rc<Shard>) {
    shard.replication.readiness.start_shutdown();
    let Some(lifecycle) = shard.controller.lifecycle() else {
        // Before registration there is nothing to hand over.
        if shard.context.is_single_node() || shard.context.core == 0 {
            shard.start_closing();
        }
        return;
    };
    let (shard, timeout) = (shard.clone(), shard.context.config.shutdown_timeout() / 2);
    let leaving = async move {
        lifecycle.controlled_shutdown(timeout).await;
        shard.start_closing();
    };
    host().spawn(Class::Append, Box::pin(leaving));
}
