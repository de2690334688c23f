//! The steps of a move that run on the partition's old and new core.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::timeout::with_deadline;
use storage::disk::{Class, LocalFuture};

use super::{MoveError, Mover};
use crate::partition::Partition;
use crate::partition::partitions::transfer::Transfer;
use crate::placement::{PartitionId, PlacementReason};
use crate::share::deliveries::DeliveryTransfer;

/// How long to wait for the partition's work in progress: once before the pause, and once during it.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_micros(200);

impl Mover {
    /// On the old core: does what it can before the pause.
    pub(super) async fn prepare(&self, id: PartitionId, deadline_ns: u64) -> Result<(), MoveError> {
        let partition = self.local_replica(id)?;
        if partition.must_open_before_core_move() {
            with_deadline(deadline_ns, partition.opened()).await.ok_or(MoveError::TimedOut)??;
        }
        // A steady load may never leave a gap, and is drained during the pause.
        self.drain(&partition).await?;
        // If the disk hangs already, it does so here, while metadata is still applied.
        if partition.log_dir().probe_failed().await {
            return Err(MoveError::Storage("its log directory has failed".to_owned()));
        }
        if let Some(log) = partition.log() {
            // Closing would delete the files of removed segments.
            log.sweep(i64::MAX).await?;
            log.sync().await?;
        }
        Ok(())
    }

    /// On the old core, which gets no more work for the partition: closes its log.
    pub(super) async fn depart(&self, id: PartitionId) -> Result<(Transfer, DeliveryTransfer), MoveError> {
        let partition = self.local_replica(id)?;
        if !self.drain(&partition).await? {
            return Err(MoveError::Busy("its work in progress did not finish in time"));
        }
        // Order: no await since the drain, until the log is out of reach.
        self.replication.stop_fetching(id);
        let deliveries = self.deliveries.export(id);
        match partition.close_for_core_move().await {
            Ok(was_open) => Ok((self.partitions.export(id, &partition, was_open), deliveries)),
            Err(error) => {
                self.replication.resume_replica(id);
                self.deliveries.import(&partition, deliveries);
                Err(error.into())
            }
        }
    }

    /// On the new core.
    pub(super) async fn arrive(
        &self,
        id: PartitionId,
        reason: PlacementReason,
        (transfer, deliveries): (Transfer, DeliveryTransfer),
    ) {
        let was_open = transfer.was_open;
        self.context.placement.set_moved(id, self.context.core, reason);
        let partition = self.partitions.import(id, transfer);
        if was_open {
            // A failure to open has been logged, and is handled as on any core.
            let _ = partition.opened().await;
        }
        self.replication.resume_replica(id);
        self.deliveries.import(&partition, deliveries);
    }

    /// On the old core, once the new one serves the partition.
    pub(super) fn retire(self: Rc<Self>, id: PartitionId, core: usize, reason: PlacementReason) {
        self.context.placement.set_moved(id, core, reason);
        let partition = self.partitions.retire(id, core);
        if partition.first_awaited_offset().is_some() {
            host().spawn(Class::Append, Box::pin(self.relay_high_watermark(id, partition)));
        }
    }

    /// Rewrites this core's catalogue of the directory with the partition.
    pub(super) async fn checkpoint(&self, id: PartitionId) {
        if let Some(log_dir) = self.partitions.log_dir(id) {
            // A failure has been logged, and the periodic checkpoint tries again.
            let _ = self.maintenance.checkpoint(&log_dir).await;
        }
    }

    fn local_replica(&self, id: PartitionId) -> Result<Rc<Partition>, MoveError> {
        if self.replication.is_starting() {
            return Err(MoveError::Busy("the broker is starting"));
        }
        self.partitions.get(id).map_err(|error| match error {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => MoveError::UnknownPartition,
            ErrorCode::NOT_LEADER_OR_FOLLOWER => MoveError::NoReplica,
            _ => MoveError::Storage("its log directory is offline".to_owned()),
        })
    }

    /// Waits until the partition has no work in progress. Returns false if that takes too long.
    async fn drain(&self, partition: &Partition) -> Result<bool, MoveError> {
        let until_ns = host().now_ns() + DRAIN_TIMEOUT.as_nanos() as u64;
        loop {
            if partition.has_failed() {
                return Err(MoveError::Storage("it is offline".to_owned()));
            }
            if let Some(why) = partition.core_move_obstacle() {
                return Err(MoveError::Busy(why));
            }
            // A handover ends with a metadata record, which is not applied during the pause.
            if partition.is_handing_over() && self.context.placement.is_paused(partition.id()) {
                return Err(MoveError::HandingOver);
            }
            if partition.is_drained() || host().now_ns() >= until_ns {
                return Ok(partition.is_drained());
            }
            if let Some(log) = partition.log().filter(|log| log.saved_start_offset() < log.start_offset()) {
                log.save_start().await;
            }
            host().sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Completes the appends and markers that still wait here for the followers, which now fetch from
    /// another core. So a move never waits for another broker.
    async fn relay_high_watermark(self: Rc<Self>, id: PartitionId, retired: Rc<Partition>) {
        while let Some(offset) = retired.first_awaited_offset() {
            let awaited = vec![(id, (retired.leader_epoch.get(), offset))];
            let reached = self.context.mailbox.scatter(awaited, wait_for_high_watermark).await;
            reached.into_iter().for_each(|reached| retired.complete_waits(reached));
        }
    }
}

/// Resolves to an offset, at least the given one, that the high watermark has reached in this leader epoch.
fn wait_for_high_watermark(
    mover: &Rc<Mover>,
    id: PartitionId,
    (leader_epoch, offset): (i32, i64),
) -> LocalFuture<'static, Result<i64, ErrorCode>> {
    // In another leader epoch the offset may belong to other records.
    let is_same_leader =
        |it: &Rc<Partition>| it.check_leader().is_ok() && it.leader_epoch.get() == leader_epoch;
    let partition = mover.partitions.get(id).ok().filter(is_same_leader);
    let Some((log, partition)) = partition.and_then(|it| Some((it.log()?, it))) else {
        return Box::pin(ready(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    };
    let reached = partition.high_watermark(&log).max(offset);
    let replicated = partition.wait_replicated(&log, offset);
    Box::pin(async move { replicated.await.map(|()| reached) })
}
