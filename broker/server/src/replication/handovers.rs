//! A leader's side of a [handover](crate::metadata::handovers): it lets its ISR catch up before the controller names
//! its successor.
//!
//! A healthy leader holds its appends meanwhile, so that no replica has records to truncate. A slow one may take too
//! long for that. It suspends its lease instead, so that it acknowledges only what its ISR has.

use std::rc::Rc;
use std::time::Duration;

use cluster::replication::IsrProposal;
use reactor::host;
use reactor::timeout::with_timeout;
use storage::disk::{Class, LocalFuture};

use super::Replication;
use crate::metadata::handovers::{CATCH_UP_MAX, DEMOTION_MAX, HOLD_MAX};
use crate::partition::Partition;
use crate::placement::PartitionId;

const CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl Replication {
    /// Runs on core 0 until the broker closes.
    pub(super) async fn prepare_handovers(self: Rc<Self>) {
        let Some(mut poller) = self.controller.handover_poller() else { return };
        let (mailbox, mut is_unprepared) = (&self.context.mailbox, true);
        while !self.context.is_closing() {
            let Some(response) = poller.poll(is_unprepared).await else {
                is_unprepared = true;
                continue;
            };
            let works = response
                .handovers
                .iter()
                .map(|it| (PartitionId { topic: it.topic_id, index: it.partition }, it.leader_epoch));
            let are_ready = mailbox.scatter(works.collect(), Self::prepare_handover).await;
            let partitions = are_ready.iter().filter(|is_ready| !**is_ready).count();
            if partitions > 0 {
                tracing::info!(
                    partitions,
                    "handing over leaderships although their followers have not caught up"
                );
            }
            is_unprepared =
                response.is_demotion && mailbox.on_every_core(Self::prepare_demotion).await.contains(&false);
        }
    }

    /// Sends a proposal by which this leader leaves the ISR, once its successor has what it has acknowledged.
    pub(super) fn step_down(self: &Rc<Self>, partition: Rc<Partition>, proposal: IsrProposal) {
        self.lease.borrow_mut().suspend();
        let (this, guard) = (self.clone(), partition.stay());
        let stepping_down = async move {
            catch_up(|| !partition.has_unreplicated_acks()).await;
            // A stale proposal would displace a later one.
            if partition.is_proposing(&proposal) {
                this.send_isr_proposal(partition, proposal);
            }
            drop(guard);
        };
        host().spawn(Class::Append, Box::pin(stepping_down));
    }

    /// Waits until the ISR has what this leader has acknowledged, or for a bounded time. Writes continue.
    pub(super) async fn await_replication(&self, partition: &Partition) {
        let replicating = async {
            self.lease.borrow_mut().suspend();
            while !catch_up(|| !partition.has_unreplicated_acks()).await {
                self.lease.borrow_mut().suspend();
            }
        };
        with_timeout(DEMOTION_MAX, replicating).await;
    }

    /// Resolves to false if the ISR has not caught up in time.
    fn prepare_handover(self: &Rc<Self>, id: PartitionId, leader_epoch: i32) -> LocalFuture<'static, bool> {
        let partition = self.partitions.get(id).ok().filter(|it| it.leader_epoch.get() == leader_epoch);
        if let Some(partition) = &partition {
            let (this, hold) = (self.clone(), partition.hold_appends());
            let holding = async move {
                // Order: the held appends run only after this task. The change may merely be late.
                if with_timeout(HOLD_MAX, hold.ended()).await.is_none() {
                    this.lease.borrow_mut().suspend();
                }
            };
            host().spawn(Class::Append, Box::pin(holding));
        }
        Box::pin(catch_up(move || partition.as_ref().is_none_or(|it| it.has_isr_caught_up())))
    }

    /// Resolves to false if an ISR of this core has not caught up in time. The controller then asks again.
    fn prepare_demotion(self: &Rc<Self>) -> LocalFuture<'static, bool> {
        self.lease.borrow_mut().suspend();
        let partitions = self.partitions.clone();
        Box::pin(async move {
            let mut behind = Vec::new();
            partitions.scan(&mut |it| behind.extend(it.has_unreplicated_acks().then(|| it.clone()))).await;
            catch_up(|| {
                while behind.pop_if(|it| !it.has_unreplicated_acks()).is_some() {}
                behind.is_empty()
            })
            .await
        })
    }
}

/// Resolves to false if the condition does not hold in time, which counts from this call.
fn catch_up(mut has_caught_up: impl FnMut() -> bool) -> impl Future<Output = bool> {
    let deadline_ns = host().now_ns() + CATCH_UP_MAX.as_nanos() as u64;
    async move {
        while !has_caught_up() {
            if host().now_ns() >= deadline_ns {
                return false;
            }
            host().sleep(CHECK_INTERVAL).await;
        }
        true
    }
}
