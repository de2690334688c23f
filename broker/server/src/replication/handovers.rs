//! A leader's side of a [planned handover](crate::metadata::handovers): it stops appending, and lets its ISR
//! catch up before the controller names its successor. No replica then has records to truncate.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use reactor::timeout::with_timeout;
use storage::disk::{Class, LocalFuture};

use super::Replication;
use crate::metadata::handovers::{CATCH_UP_MAX, HOLD_MAX};
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

const CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl Replication {
    /// Runs on core 0 until the broker closes.
    pub(super) async fn prepare_handovers(self: Rc<Self>) {
        let Some(mut poller) = self.controller.handover_poller() else { return };
        while !self.context.is_closing() {
            let handovers = poller.poll().await;
            let works = handovers
                .iter()
                .map(|it| (PartitionId { topic: it.topic_id, index: it.partition }, it.leader_epoch));
            let are_ready = self.context.mailbox.scatter(works.collect(), prepare).await;
            let partitions = are_ready.iter().filter(|is_ready| !**is_ready).count();
            if partitions > 0 {
                tracing::info!(
                    partitions,
                    "handing over leaderships although their followers have not caught up"
                );
            }
        }
    }
}

/// Resolves to false if the ISR has not caught up in time.
fn prepare(partitions: &Rc<Partitions>, id: PartitionId, leader_epoch: i32) -> LocalFuture<'static, bool> {
    let partition = partitions.get(id).ok().filter(|it| it.leader_epoch.get() == leader_epoch);
    let deadline_ns = host().now_ns() + CATCH_UP_MAX.as_nanos() as u64;
    if let Some(partition) = &partition {
        let hold = partition.hold_appends();
        host().spawn(Class::Append, Box::pin(async move { _ = with_timeout(HOLD_MAX, hold.ended()).await }));
    }
    Box::pin(async move {
        while partition.as_ref().is_some_and(|it| !it.has_isr_caught_up()) {
            if host().now_ns() >= deadline_ns {
                return false;
            }
            host().sleep(CHECK_INTERVAL).await;
        }
        true
    })
}
