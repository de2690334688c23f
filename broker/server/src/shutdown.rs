//! The shutdown of the cores: hand over, complete the requests in flight, close the logs, and seal them.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::Broker;
use reactor::timeout::with_timeout;
use reactor::{Handle, host};
use storage::disk::Class;

use crate::context::Phase;
use crate::core_moves::Mover;
use crate::mailbox;
use crate::metadata::Voter;
use crate::replication::integrity;
use crate::shard::{Shard, current_shard};

/// How long a node waits for a controlled shutdown, its own or another's, while the whole cluster stops.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// How long the leader waits for a successor that no broker needs.
const IDLE_HANDOVER_MAX: Duration = Duration::from_millis(200);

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
            (Ok(voter), _) => leave(&shard, voter, timeout).await,
            (Err(_), Some(lifecycle)) => {
                integrity::unmark_running(&shard.partitions.log_dirs).await;
                lifecycle.controlled_shutdown(timeout).await;
            }
            // Before the registration there is nothing to hand over.
            (Err(_), None) => {}
        }
        shard.start_closing();
    };
    host().spawn(Class::Append, Box::pin(leaving));
}

/// At shutdown: hands over the broker's partitions, and then the quorum. Neither takes long if no other
/// broker is active, because then the whole cluster is stopping and the quorum may be gone already.
async fn leave(shard: &Shard, voter: &Voter, timeout: Duration) {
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

/// Shuts the broker down from core 0: completes the requests in flight, then closes the logs so that the next
/// start has almost nothing to read. If a core hangs here, a second signal or the shutdown timeout ends the
/// process. `was_open` is whether a broker has served clients.
pub(crate) async fn shut_down(shard: &Rc<Shard>, was_open: bool) {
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
    mailbox::local::<Mover>().finish().await;
    // Order: before the commit logs close, because a deleted log has its lease until it is renamed.
    shard.maintenance.finish_deletions(timeout / 2).await;
    if was_open {
        shard.maintenance.replay_leftover_commit_logs().await;
    }
    let closing = shard.context.mailbox.on_every_core(|shard: &Rc<Shard>| {
        let shard = shard.clone();
        Box::pin(async move {
            // Connections that have closed may have left appends.
            shard.context.mailbox.clients.finish_jobs().await;
            shard.close_partitions().await
        })
    });
    let closed = closing.await;
    shard.maintenance.close_commit_logs().await;
    if was_open {
        shard.maintenance.remove_commit_log_markers().await;
    }
    // Order: as late as possible, because the other controllers may need this one's vote.
    shard.connections.close_controller_listener();
    let broker_epoch = shard.context.broker_epoch();
    if let Some(metadata) = shard.controller.take_service() {
        metadata.close().await;
        if shard.context.config.has_broker_role()
            && let Err(error) = shard.maintenance.seal(closed, broker_epoch).await
        {
            tracing::error!(%error, "failed to write the clean shutdown state: the stop is not marked clean; the next start \
                 recovers");
        }
    }
    shard
        .context
        .mailbox
        .on_every_core(|shard: &Rc<Shard>| {
            shard.context.advance_to(Phase::Released);
            Box::pin(ready(()))
        })
        .await;
}
