//! Startup of a controller that is part of a cluster, with or without a broker. The controller starts first
//! and does not depend on the broker, because the other nodes need its vote before any metadata is committed.

use std::future::ready;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::{
    EXIT_FAILURE, Launch, Progress, Source, Startup, exit_on_failure, growth, logs, membership, placement,
};
use crate::metadata::service::Role;
use crate::metadata::{HealthChecker, MetadataService, Node, ReplayedMetadata, Voter, start_controller};
use crate::net::controller_listener;
use crate::shard::{Shard, periodic, publisher};
use crate::{ServerError, mailbox};

/// How long a new controller waits for a leader before it logs what to check.
const HINT_DELAY: Duration = Duration::from_secs(5);

/// Starts the controller, and waits for the quorum if the node also has a broker.
pub(super) async fn start(
    startup: &mut Startup<'_>,
    found: ReplayedMetadata,
) -> Result<Option<Source>, ServerError> {
    let (shard, launch) = (startup.shard, startup.launch);
    check_can_join(launch, &found, &startup.node)?;
    let become_member = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        shard.context.become_cluster_member();
        Box::pin(ready(()))
    };
    shard.context.mailbox.on_every_core(become_member).await;
    prepare_directory(startup, &found).await?;
    let node = &startup.node;
    if !found.is_sole_voter() {
        growth::warn_if_founder(node);
    }
    let voter = Voter::start(found, node, launch.keys.to_controllers.clone()).await?;
    exit_on_failure(voter.failed());
    serve(shard, &voter, node);
    host().spawn(Class::Background, Box::pin(explain_missing_quorum(voter.clone(), node.clone())));
    if !launch.config.has_broker_role() {
        run_without_broker(shard, launch, voter);
        return Ok(None);
    }
    let _ = launch.progress.send(Progress::AwaitingQuorum);
    let replayed = membership::catch_up(&shard.context, voter.feed(), 0).await?;
    Ok(Some(Source::Quorum(Role::Voter(voter), replayed)))
}

/// Serves other nodes on the controller listeners.
pub(super) fn serve(shard: &Rc<Shard>, voter: &Rc<Voter>, node: &Node) {
    shard.controller.connect_voter(voter.clone());
    start_controller(&shard.controller, voter, node);
    mailbox::local::<HealthChecker>().start(voter.feed());
    controller_listener::accept(shard, voter);
}

fn check_can_join(launch: &Launch, found: &ReplayedMetadata, node: &Node) -> Result<(), ServerError> {
    let text = if node.controller_endpoints.is_empty() {
        let why = launch.config.growth_obstacle.as_deref().unwrap_or("its address cannot be bound");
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
async fn prepare_directory(startup: &mut Startup<'_>, found: &ReplayedMetadata) -> Result<(), ServerError> {
    let (shard, log_dir, has_broker) =
        (startup.shard, startup.metadata_dir(), startup.launch.config.has_broker_role());
    startup.maintain_ballast();
    let dir = &mut startup.dirs[startup.launch.metadata_log];
    // Order: the directory id identifies a voter, so it is durable before the first vote. A broker's
    // directory that has a log gets its id with the placement, which may know an earlier one.
    if dir.id.is_none() && !(has_broker && dir.has_metadata_log) {
        placement::write_identity(shard, log_dir, dir.fresh_id).await?;
        dir.id = Some(dir.fresh_id);
    }
    // Order: before the voter starts, after which `quorum-state` records that Millstream ran last.
    if !found.millstream_ran_last() {
        logs::delete_catalogues(shard).await?;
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
fn run_without_broker(shard: &Rc<Shard>, launch: &Launch, voter: Rc<Voter>) {
    let (feed, subscriber) = (voter.feed().clone(), publisher::subscriber(shard));
    shard.controller.connect_local(MetadataService::new(
        shard.context.clone(),
        Role::Voter(voter),
        subscriber,
    ));
    periodic::start_without_broker(shard);
    launch.is_open.store(true, Ordering::Release);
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
