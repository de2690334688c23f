//! Startup of a controller that is part of a cluster, with or without a broker. The controller starts first
//! and does not depend on the broker, because the other nodes need its vote before any metadata is committed.

use std::future::ready;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::data_dirs::DataDir;
use cluster::metadata::Broker;
use reactor::host;
use reactor::timeout::with_timeout;
use storage::disk::{Class, LocalFuture};

use super::membership::{self, delete_catalogues};
use super::{EXIT_FAILURE, Launch, Progress, ServerError, exit_on_failure, growth, placement};
use crate::metadata::service::Role;
use crate::metadata::{MetadataService, Node, ReplayedMetadata, Voter, start_controller};
use crate::net::controller_listener;
use crate::shard::{Shard, periodic, publisher};

/// How long a new controller waits for a leader before it logs what to check.
const HINT_DELAY: Duration = Duration::from_secs(5);
/// How long a node waits for a controlled shutdown, its own or another's, while the whole cluster stops.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// How long the leader waits for a successor that no broker needs.
const IDLE_HANDOVER_MAX: Duration = Duration::from_millis(200);

/// Starts the controller on core 0, and then the broker if the node has one.
pub(super) async fn start(
    shard: &Rc<Shard>,
    start: &Launch,
    found: ReplayedMetadata,
    node: Node,
    mut dirs: Vec<DataDir>,
) -> Result<(), ServerError> {
    check_can_join(start, &found, &node)?;
    let become_member = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        shard.context.become_cluster_member();
        Box::pin(ready(()))
    };
    shard.context.mailbox.on_every_core(become_member).await;
    prepare_directory(shard, start, &found, &mut dirs[start.metadata_log]).await?;
    if !found.is_sole_voter() {
        growth::warn_if_founder(&node);
    }
    let voter = Voter::start(found, &node, start.keys.to_controllers.clone()).await?;
    exit_on_failure(voter.failed());
    serve(shard, &voter, &node);
    host().spawn(Class::Background, Box::pin(explain_missing_quorum(voter.clone(), node.clone())));
    if !start.config.has_broker_role() {
        run_without_broker(shard, start, voter);
        return Ok(());
    }
    let _ = start.progress.send(Progress::AwaitingQuorum);
    let replayed = membership::catch_up(&shard.context, voter.feed(), 0).await?;
    membership::join(shard, start, Role::Voter(voter), node, dirs, replayed).await
}

/// Serves other nodes on the controller listeners.
pub(super) fn serve(shard: &Rc<Shard>, voter: &Rc<Voter>, node: &Node) {
    shard.controller.connect_voter(voter.clone());
    start_controller(&shard.controller, voter, node);
    controller_listener::accept(shard, voter);
}

fn check_can_join(start: &Launch, found: &ReplayedMetadata, node: &Node) -> Result<(), ServerError> {
    let text = if node.controller_endpoints.is_empty() {
        let why = start.config.growth_obstacle.as_deref().unwrap_or("its address cannot be bound");
        format!(
            "the metadata log belongs to a quorum with other controllers, but this node's controller \
             listener is not opened: {why}"
        )
    } else if found.is_joining() && node.is_founder {
        "the data directory was formatted with --no-initial-controllers, but no other controller is \
         configured. List the quorum in `controller.quorum.bootstrap.servers`; or, for a new cluster, empty \
         the data directories and run `millstream format --config FILE --standalone`"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(ServerError::Membership(text))
}

/// Makes the changes that must precede the first write to the metadata log.
async fn prepare_directory(
    shard: &Rc<Shard>,
    start: &Launch,
    found: &ReplayedMetadata,
    dir: &mut DataDir,
) -> Result<(), ServerError> {
    let (log_dir, has_broker) =
        (&shard.partitions.log_dirs[start.metadata_log], start.config.has_broker_role());
    (start.ballast)(&log_dir.location.path);
    // Order: the directory id identifies a voter, so it is durable before the first vote. A broker's
    // directory that has a log gets its id with the placement, which may know an earlier one.
    if dir.id.is_none() && !(has_broker && dir.has_metadata_log) {
        placement::write_identity(shard, log_dir, dir.fresh_id).await?;
        dir.id = Some(dir.fresh_id);
    }
    // Order: before the voter starts, after which `quorum-state` records that Millstream ran last.
    if !found.millstream_ran_last() {
        delete_catalogues(shard).await?;
    }
    Ok(())
}

async fn explain_missing_quorum(voter: Rc<Voter>, node: Node) {
    host().sleep(HINT_DELAY).await;
    let status = voter.status();
    if status.voters.is_empty() && status.end_offset == 0 && status.leadership.leader_id.is_none() {
        let servers: Vec<_> = node.quorum.bootstrap.iter().map(ToString::to_string).collect();
        tracing::warn!(
            "this controller waits to join a quorum, but has found no leader at {}. If the cluster does not \
             exist yet, empty the data directories and run `millstream format --config FILE` with \
             --standalone on one controller, or with --initial-controllers on all",
            servers.join(", ")
        );
    }
}

/// A controller-only node has started once it listens, and is ready once it has the committed metadata.
fn run_without_broker(shard: &Rc<Shard>, start: &Launch, voter: Rc<Voter>) {
    let (feed, subscriber) = (voter.feed().clone(), publisher::subscriber(shard));
    shard.controller.connect_local(MetadataService::new(
        shard.context.clone(),
        Role::Voter(voter),
        subscriber,
    ));
    periodic::start_without_broker(shard);
    start.is_open.store(true, Ordering::Release);
    let shard = shard.clone();
    let becoming_ready = async move {
        while feed.first_high_watermark().is_none_or(|offset| feed.applied_offset() < offset - 1) {
            feed.changed().await;
        }
        if let Err((listener, error)) = shard.auth.load_security_keys().await {
            tracing::error!(listener, %error, "failed to apply the dynamic TLS settings; exiting");
            host().exit(EXIT_FAILURE);
        }
        tracing::info!("the controller has caught up with the metadata quorum");
        let open = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
            shard.replication.readiness.open();
            Box::pin(ready(()))
        };
        shard.context.mailbox.on_every_core(open).await;
    };
    host().spawn(Class::Background, Box::pin(becoming_ready));
}

/// At shutdown: hands over the broker's partitions, and then the quorum. Neither takes long if no other
/// broker is active, because then the whole cluster is stopping and the quorum may be gone already.
pub(super) async fn leave(shard: &Shard, voter: &Voter, timeout: Duration) {
    let is_any_other_broker = |check: fn(&Broker) -> bool| {
        voter.state().image().brokers.values().any(|it| it.id != shard.context.config.node_id && check(it))
    };
    let alone_for = async |duration| {
        while is_any_other_broker(Broker::is_active) {
            voter.changed().await;
        }
        host().sleep(duration).await;
    };
    if let Some(lifecycle) = shard.controller.lifecycle() {
        tokio::select! {
            biased;
            () = lifecycle.controlled_shutdown(timeout) => {}
            () = alone_for(LINGER_MAX) => tracing::info!("no other broker is active; stopping without a handover"),
        }
    }
    // Other brokers that are stopping too need a majority for their controlled shutdown.
    let lingering = async {
        while is_any_other_broker(|it| it.is_in_controlled_shutdown && !it.is_fenced)
            && voter.status().leadership.leader_id.is_some()
        {
            voter.changed().await;
        }
    };
    with_timeout(LINGER_MAX, lingering).await;
    tokio::select! {
        biased;
        () = voter.resign() => {}
        () = alone_for(IDLE_HANDOVER_MAX) => {}
    }
}
