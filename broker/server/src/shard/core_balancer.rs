//! Runs `balance_cores` on core 0: samples the cores' loads, and makes the moves that
//! `placement/balancer.rs` decides on.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::controller::is_internal_topic;
use reactor::host;
use reactor::timeout::with_timeout;
use storage::disk::Class;

use super::Shard;
use crate::context::CoreContext;
use crate::core_moves::{MoveError, Mover};
use crate::mailbox;
use crate::placement::balancer::{Balancer, CoreSample, Move, PARTITIONS_PER_CORE, PartitionSample};
use crate::placement::{PartitionId, PlacementReason};

/// The length of an activity window, so that each sample is a new measurement.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts balancing, if it is enabled and there is a choice of cores.
pub(super) fn start(context: &Rc<CoreContext>) {
    let Some(threshold) = context.config.core_balance_threshold.filter(|_| context.cores > 1) else { return };
    let context = context.clone();
    let balancing = async move {
        let mut balancer = Balancer::new(threshold);
        while !context.is_closing() {
            host().sleep(SAMPLE_INTERVAL).await;
            let sampling = context.mailbox.on_every_core(|shard: &Rc<Shard>| Box::pin(ready(sample(shard))));
            // A core that is stuck could not take part in a move either.
            let Some(cores) = with_timeout(SAMPLE_TIMEOUT, sampling).await else { continue };
            if let Some(chosen) = balancer.observe(cores) {
                execute(&context, chosen).await;
            }
        }
    };
    host().spawn(Class::Background, Box::pin(balancing));
}

fn sample(shard: &Shard) -> CoreSample {
    let measured = shard.monitoring.activity.core_load();
    let busiest = measured.partitions.into_iter().take(PARTITIONS_PER_CORE);
    let partition = |(id, load)| PartitionSample { id, load, is_movable: is_movable(&shard.context, id) };
    CoreSample { load: measured.load, partitions: busiest.map(partition).collect() }
}

fn is_movable(context: &CoreContext, id: PartitionId) -> bool {
    matches!(context.placement.reason(id), PlacementReason::Hash | PlacementReason::Balanced)
        && context.topic_name(id.topic).is_some_and(|name| !is_internal_topic(&name))
}

async fn execute(context: &CoreContext, Move { id, from, to }: Move) {
    let Some(partition) = context.log_identity(id) else { return };
    let deadline_ns = host().now_ns() + MOVE_TIMEOUT.as_nanos() as u64;
    match mailbox::local::<Mover>().move_partition(id, to, PlacementReason::Balanced, deadline_ns).await {
        Ok(_) => tracing::info!(%partition, from, to, "balanced the load of two cores"),
        Err(error @ (MoveError::Storage(_) | MoveError::TimedOut)) => {
            tracing::warn!(%partition, from, to, %error, "failed to balance the load of two cores");
        }
        // The partition is busy or gone, which is no fault.
        Err(error) => tracing::debug!(%partition, %error, "left the partition on its core"),
    }
}
