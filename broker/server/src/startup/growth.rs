//! Turns a running single node into a member of a cluster, as soon as its metadata shows another node. Its
//! broker keeps its epoch and its leaderships, so clients notice nothing.

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;

use cluster::machine::Decision;
use cluster::metadata::Image;
use cluster::metadata::features::{KRAFT_VERSION, SCHEMA_VALIDATION};
use config::deployment::StoredNodes;
use reactor::host;
use storage::disk::{Class, LocalFuture};

use crate::metadata::service::Subscriber;
use crate::metadata::{BrokerLifecycle, Node, Voter, was_registered_by_millstream};
use crate::shard::{Shard, current_shard};

/// Whether a broker or a controller other than this node is registered.
pub(super) fn has_other_nodes(image: &Image, node_id: i32) -> bool {
    image.brokers.keys().chain(image.controllers.keys()).any(|id| *id != node_id)
}

/// Evaluates the registrations and the voters of this node's metadata log.
pub fn stored_nodes(image: &Image, mut voters: BTreeSet<i32>, node_id: i32) -> StoredNodes {
    voters.remove(&node_id);
    let others = || image.brokers.values().filter(|it| it.id != node_id);
    // Once there are other brokers, a node registers as a single node only with its listener closed.
    let newest = image.brokers.values().max_by_key(|it| it.epoch);
    let ran_alone = newest.is_some_and(|it| it.id == node_id) && was_registered_by_millstream(image, node_id);
    let is_copy = !image.controllers.is_empty() && !image.controllers.contains_key(&node_id);
    StoredNodes {
        has_registrations: !image.brokers.is_empty() || !image.controllers.is_empty(),
        other_brokers: others().map(|it| it.id).collect(),
        other_voters: voters,
        has_running_broker: others().any(|it| !it.is_fenced),
        is_detached: ran_alone || is_copy,
    }
}

/// Returns a subscriber that changes every core's rules before it passes on records that show another node.
/// Otherwise a partition could get a second replica while its writes are still acknowledged by one.
pub(super) fn guard(subscriber: Subscriber) -> Subscriber {
    Box::new(move |committed| {
        grow_if_due(&current_shard());
        subscriber(committed)
    })
}

/// Also watches the voters, which no metadata record shows.
pub(super) fn watch(shard: &Rc<Shard>, voter: Rc<Voter>, node: Node) {
    let shard = shard.clone();
    let watching = async move {
        while shard.context.is_single_node() {
            voter.changed().await;
            if shard.context.is_closing() {
                return;
            }
            grow_if_due(&shard);
        }
        warn_if_founder(&node);
        join_fast_failover(&voter, &node).await;
    };
    host().spawn(Class::Append, Box::pin(watching));
}

/// A single node's registration lists only Kafka's features, which implies the two that are added as well.
async fn join_fast_failover(voter: &Rc<Voter>, node: &Node) {
    if node.failover_features.is_empty() {
        return;
    }
    let features = [&node.failover_features[..], &[KRAFT_VERSION, SCHEMA_VALIDATION]].concat();
    let amending = voter.decide_with(|controller, _| {
        let records = Vec::from_iter(controller.add_broker_features(node.settings.node_id, &features));
        Decision { records, reply: () }
    });
    if let Err(error) = amending.await {
        tracing::warn!(%error, "failed to update this broker's registration; it fails over slowly until a restart");
    }
}

/// Warns of a configuration that is only safe while the node keeps its disk.
pub(super) fn warn_if_founder(node: &Node) {
    if node.is_founder {
        tracing::warn!(
            "this controller's configuration names no other controller, so with empty data directories it \
             would start a new cluster. Once the quorum has other voters, list all of them in \
             `controller.quorum.bootstrap.servers`"
        );
    }
}

/// Core 0 only. It does not wait: messages to a core run in order, so every core has changed its rules before
/// it applies the next record.
fn grow_if_due(shard: &Rc<Shard>) {
    let (context, node_id) = (&shard.context, shard.context.config.node_id);
    let (Ok(voter), Some(membership)) = (shard.controller.voter(), &context.config.membership) else {
        return;
    };
    if !context.is_single_node() || context.is_closing() || !voter.knows_others_than(node_id) {
        return;
    }
    tracing::info!("another node has joined: this single node is now a member of a cluster");
    let lifecycle = BrokerLifecycle::new(node_id, membership.clone(), voter.feed().clone());
    lifecycle.adopt(context.broker_epoch());
    let service = shard.controller.take_service().expect("the service exists until the node closes");
    shard.controller.connect_remote(service, lifecycle);
    for core in 0..context.cores {
        drop(context.mailbox.on(core, become_member));
    }
}

fn become_member(shard: &Rc<Shard>) -> LocalFuture<'static, ()> {
    shard.context.become_cluster_member();
    shard.replication.start_replication();
    Box::pin(ready(()))
}
