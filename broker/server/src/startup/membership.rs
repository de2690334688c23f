//! Startup of a broker in a cluster. It matches that of a single node, except that the active controller
//! makes the decisions.

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::data_dirs::member::superseded;
use cluster::data_dirs::reassigned::stale_replicas;
use cluster::data_dirs::{Assignment, DataDir, DirLayout};
use config::Config;
use config::membership::Membership;
use protocol::ids::Uuid;
use reactor::host;
use storage::catalogue;
use storage::disk::{Class, Disk, LocalFuture};

use super::strays::{self, Obsolete};
use super::{
    Launch, ServerError, accept, clear_leftovers, exit_on_failure, filter_checkpointed_offsets, placement,
    prepare_logs, start_periodic_tasks, take_shutdown_markers,
};
use crate::context::CoreContext;
use crate::maintenance::catalogues::LastShutdown;
use crate::metadata::feed::CatchUpError;
use crate::metadata::observer::Observer;
use crate::metadata::service::{self, Role};
use crate::metadata::{
    BrokerLifecycle, CommittedRecords, Epochs, MetadataFeed, MetadataService, Node, removed_topics,
};
use crate::shard::{Shard, publisher};

const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Starts a broker-only node on core 0.
pub(super) async fn start(
    shard: &Rc<Shard>,
    start: &Launch,
    node: Node,
    dirs: Vec<DataDir>,
) -> Result<(), ServerError> {
    let (observer, replayed) = fetch_metadata(shard, start, &node).await?;
    exit_on_failure(observer.failed());
    join(shard, start, Role::Observer(observer), node, dirs, replayed).await
}

/// Registers the broker, loads its logs' state, and accepts clients once it is unfenced. `replayed` are the
/// records that the cores have applied so far.
pub(super) async fn join(
    shard: &Rc<Shard>,
    start: &Launch,
    role: Role,
    mut node: Node,
    mut dirs: Vec<DataDir>,
    replayed: CommittedRecords,
) -> Result<(), ServerError> {
    let (context, mut history) = (&shard.context, vec![replayed]);
    let (feed, epochs) = match &role {
        Role::Voter(voter) => (voter.feed().clone(), voter.epochs()),
        Role::Observer(observer) => (observer.feed().clone(), observer.epochs()),
    };
    let placement = locate_replicas(shard, start, &mut dirs).await?;
    node.directory_ids = placement.ids;
    let stops = take_shutdown_markers(shard).await?;
    let lifecycle =
        BrokerLifecycle::new(context.config.node_id, settings(&start.config).clone(), feed.clone());
    let incarnation = Uuid::from_u64_pair(host().random(), host().random());
    let registration = node.registration_request(incarnation, previous_epoch(&stops));
    let broker_epoch = lifecycle.register(registration).await.map_err(membership)?;
    // Order: discard no replica before the metadata contains this registration. That proves the metadata to
    // be current, and the previous run can no longer join an ISR. Its record may come well after the epoch.
    while feed.delivered_offset() <= broker_epoch || context.broker_epoch() < broker_epoch {
        history.push(catch_up(context, &feed, feed.delivered_offset().max(broker_epoch) + 1).await?);
    }
    load_logs(shard, stops, epochs, &obsolete(shard, history, feed.has_gap())).await?;
    feed.set_applied(feed.delivered_offset());
    let service = MetadataService::new(context.clone(), role, publisher::subscriber(shard));
    shard.controller.connect_remote(service.clone(), lifecycle.clone());
    shard.coordinators.producer_ids.allocate_producer_ids();
    service.start();
    serve(shard, start, &lifecycle, placement.assignments).await
}

fn settings(config: &Config) -> &Membership {
    config.membership.as_ref().expect("the configuration of a broker in a cluster is complete")
}

fn membership(error: impl std::fmt::Display) -> ServerError {
    ServerError::Membership(error.to_string())
}

/// Opens the local metadata log and catches up with the controllers. A log that has diverged from theirs is
/// replaced.
async fn fetch_metadata(
    shard: &Rc<Shard>,
    start: &Launch,
    node: &Node,
) -> Result<(Rc<Observer>, CommittedRecords), ServerError> {
    let (log_dir, settings) = (&shard.partitions.log_dirs[start.metadata_log], settings(&start.config));
    (start.ballast)(&log_dir.location.path);
    let mut is_replaced = false;
    loop {
        let opened = Observer::open(log_dir, node, &settings.controllers, &start.keys.to_controllers).await;
        let observer = opened?;
        // Order: before the first fetch, after which `quorum-state` records that Millstream ran last.
        if !observer.millstream_ran_last() {
            delete_catalogues(shard).await?;
        }
        observer.start();
        tracing::info!(controllers = ?settings.controllers.len(), "fetching the cluster's metadata from the controllers");
        match try_catch_up(&shard.context, observer.feed(), 0).await {
            Ok(replayed) => return Ok((observer, replayed)),
            Err(CatchUpError::Diverged(why)) if !std::mem::replace(&mut is_replaced, true) => {
                observer.discard(&why).await?;
            }
            Err(error) => return Err(membership(error)),
        }
    }
}

/// Applies on every core all that the controllers have committed, and at least the records below `offset`.
/// Returns the applied records. A node that is itself a controller waits without a limit, because the quorum
/// may need it.
pub(super) async fn catch_up(
    context: &CoreContext,
    feed: &MetadataFeed,
    offset: i64,
) -> Result<CommittedRecords, ServerError> {
    loop {
        match try_catch_up(context, feed, offset).await {
            Err(CatchUpError::TimedOut { cause, .. }) if context.config.has_controller_role() => {
                tracing::warn!(cause, "the broker is still waiting for the cluster's metadata");
            }
            outcome => return outcome.map_err(membership),
        }
    }
}

async fn try_catch_up(
    context: &CoreContext,
    feed: &MetadataFeed,
    offset: i64,
) -> Result<CommittedRecords, CatchUpError> {
    let timeout = match context.config.has_controller_role() {
        true => WAITING_LOG_INTERVAL,
        false => Duration::from_millis(settings(&context.config).registration_timeout_ms),
    };
    let (committed, _) = service::catch_up(context, feed, offset, timeout).await?;
    publisher::publish_replayed(&context.mailbox, committed.clone()).await;
    Ok(committed)
}

/// Determines where each replica is stored, and publishes that to every core.
async fn locate_replicas(
    shard: &Rc<Shard>,
    start: &Launch,
    dirs: &mut [DataDir],
) -> Result<DirLayout, ServerError> {
    let log_dirs = start.locations.iter().filter(|place| place.is_log_dir).count();
    let image = shard.context.image.borrow().clone();
    tracing::info!(topics = image.topics.len(), "loaded the metadata");
    strays::recognize_reformatted(shard, &mut dirs[..log_dirs], &image).await?;
    let placement = placement::evaluate(shard, &mut dirs[..log_dirs], &image).await?;
    // Order: before the registration, after which nothing shows that these replicas' disk was absent.
    let superseded = superseded(&dirs[..log_dirs], &image, shard.context.config.node_id);
    strays::rename_superseded(shard, dirs, superseded).await?;
    placement::apply(shard, dirs, &placement).await?;
    Ok(placement)
}

fn obsolete(shard: &Shard, history: Vec<CommittedRecords>, has_gap: bool) -> Obsolete {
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
    strays::rename_unassigned(shard, obsolete).await?;
    prepare_logs(shard, stops, epochs).await?;
    filter_checkpointed_offsets(shard, obsolete.topics.keys().cloned().collect()).await;
    strays::forget(shard, obsolete).await;
    clear_leftovers(shard, &obsolete.topics).await
}

async fn serve(
    shard: &Rc<Shard>,
    start: &Launch,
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
pub(super) async fn delete_catalogues(shard: &Rc<Shard>) -> Result<(), storage::Error> {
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
