//! Finds a replica that takes records for remote although they have no copy: it has lost segment files in a
//! crash, or their copies were deleted while tiering was disabled. As leader, it would move the log start
//! offset past them, so it is repaired if another replica still has them.
//!
//! A leader copies and deletes nothing before this check.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use cluster::metadata::NO_LEADER;
use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use reactor::host;
use reactor::offload::offload;
use storage::disk::Class;
use storage::leader_epochs::LeaderEpochs;
use tiering::segment::RemotePartition;

use super::error::TaskError;
use super::led_partition::LedPartition;
use super::metadata::TierMetadata;
use super::status::{Operation, TierStatus};
use crate::broker_connections::{BrokerConnections, Lane};
use crate::context::CoreContext;
use crate::partition::Partition;
use crate::placement::PartitionId;

/// The replica id with which a follower responds to ListOffsets too.
const DEBUGGER: i32 = -2;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;

pub(super) struct GapChecker {
    context: Rc<CoreContext>,
    brokers: Rc<BrokerConnections>,
    metadata: Rc<TierMetadata>,
    status: Rc<TierStatus>,
    followers_in_progress: RefCell<BTreeSet<PartitionId>>,
}

impl GapChecker {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        brokers: &Rc<BrokerConnections>,
        metadata: &Rc<TierMetadata>,
        status: &Rc<TierStatus>,
    ) -> Rc<Self> {
        Rc::new(Self {
            context: context.clone(),
            brokers: brokers.clone(),
            metadata: metadata.clone(),
            status: status.clone(),
            followers_in_progress: RefCell::default(),
        })
    }

    /// Compares a leader with the other replicas, once per leadership.
    pub(super) async fn check_leader(&self, led: &LedPartition) -> Result<(), TaskError> {
        if led.has_checked_gap.get() || !led.settings()?.tiering.is_enabled {
            return Ok(());
        }
        let remote = match self.metadata.get(led.id) {
            Some(remote) => remote,
            None => self.metadata.catch_up(led.id).await?,
        };
        let log = match led.peek(remote.clone()) {
            Some(log) => log,
            None => led.describe(remote).await?,
        };
        if log.has_lost_epochs() {
            // Its copies are not recognized until the epochs are restored.
            return Ok(());
        }
        let state = self.context.partition_state(led.id).ok_or(TaskError::Interrupted)?;
        let mut peers = state.isr.to_vec();
        // A topic that allows unclean elections does not wait for a replica that is down.
        if !led.settings()?.config.unclean_leader_election_enable {
            peers.extend(state.replicas.iter().filter(|id| !state.isr.contains(id)));
        }
        peers.retain(|id| *id != self.context.config.node_id);
        let offsets = log.start_offset..log.local_start_offset();
        if let Some(peer) = self.find_complete_peer(&led.name, offsets.clone(), &log.history, &peers).await? {
            if !state.isr.contains(&peer) {
                return Err(TaskError::gap(offsets.end, peer, "it is not in sync"));
            }
            let (partition, _) = led.open().await?;
            repair(&partition, peer);
            return Err(TaskError::Interrupted);
        }
        // A log that is in no catalogue looks empty until it is opened.
        led.has_checked_gap.set(!log.local.is_empty());
        Ok(())
    }

    /// Starts to compare a follower with its leader, once after its log is opened. It replicates meanwhile,
    /// so that the ISR does not depend on the metadata topic.
    pub(super) fn check_follower(self: &Rc<Self>, id: PartitionId, partition: &Rc<Partition>) {
        if !partition.needs_gap_check().get() || !self.followers_in_progress.borrow_mut().insert(id) {
            return;
        }
        let (this, partition) = (self.clone(), partition.clone());
        let checking = async move {
            match this.compare_with_leader(id, &partition).await {
                Err(TaskError::Interrupted) => {}
                Err(_) if this.context.is_closing() => {}
                Err(error) => this.status.failed(&partition.remote_id(), Operation::Follow, &error),
                Ok(()) => this.status.succeeded(id, Operation::Follow),
            }
            this.followers_in_progress.borrow_mut().remove(&id);
        };
        host().spawn(Class::Background, Box::pin(checking));
    }

    async fn compare_with_leader(&self, id: PartitionId, partition: &Rc<Partition>) -> Result<(), TaskError> {
        let leader = self.context.partition_state(id).map_or(NO_LEADER, |it| it.leader);
        let is_following = ![NO_LEADER, self.context.config.node_id].contains(&leader);
        let log = partition.log().filter(|log| is_following && log.lost_epochs_end().is_none());
        let (log, generation) = log.zip(partition.generation()).ok_or(TaskError::Interrupted)?;
        let (offsets, history) = (log.start_offset()..log.local_start_offset(), log.leader_epochs());
        let peer = self.find_complete_peer(&partition.remote_id(), offsets, &history, &[leader]).await?;
        let is_unchanged = partition.generation() == Some(generation) && !partition.is_log_replaced(&log);
        if !is_unchanged || !partition.is_tiered() {
            return Err(TaskError::Interrupted);
        }
        partition.needs_gap_check().set(false);
        peer.into_iter().for_each(|peer| repair(partition, peer));
        Ok(())
    }

    /// If the remote `offsets` of a replica have a gap, returns one of `peers` that can fill it. A peer with
    /// a gap of its own does not count, because a replica that restarted from it would be repaired again.
    async fn find_complete_peer(
        &self,
        partition: &RemotePartition,
        offsets: Range<i64>,
        history: &LeaderEpochs,
        peers: &[i32],
    ) -> Result<Option<i32>, TaskError> {
        if offsets.is_empty() {
            return Ok(None);
        }
        let remote = self.metadata.cancel_deletions(partition, offsets.start).await?;
        let copied_end = |offset: i64| {
            let (remote, history) = (remote.clone(), history.clone());
            offload(move || remote.contiguous_end(offset, &history))
        };
        if copied_end(offsets.start).await >= offsets.end {
            return Ok(None);
        }
        for &peer in peers {
            let query = async |timestamp: i64| {
                let offset = self.list_offset(peer, partition, timestamp).await;
                offset.map_err(|reason| TaskError::gap(offsets.end, peer, &reason))
            };
            let local = query(EARLIEST_LOCAL).await?..query(LATEST).await?;
            // This replica may not have learned the latest log start offset yet.
            let gap_start = copied_end(query(EARLIEST).await?.max(offsets.start)).await;
            if gap_start < offsets.end && local.contains(&gap_start) {
                return Ok(Some(peer));
            }
        }
        Ok(None)
    }

    async fn list_offset(&self, broker: i32, id: &RemotePartition, timestamp: i64) -> Result<i64, String> {
        let query = ListOffsetsPartition { partition_index: id.index, current_leader_epoch: -1, timestamp };
        let topics = vec![ListOffsetsTopic { name: id.topic.to_string(), partitions: vec![query] }];
        let request = ListOffsetsRequest { replica_id: DEBUGGER, topics, ..Default::default() };
        let response = self.brokers.send_to_broker(broker, Lane::TierReads, &request).await;
        let response: ListOffsetsResponse = response.map_err(|error| error.to_string())?;
        match response.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(found) if found.error_code != 0 => Err(ErrorCode(found.error_code).to_string()),
            Some(found) if found.offset >= 0 => Ok(found.offset),
            _ => Err("ListOffsets returned no offset".to_owned()),
        }
    }
}

fn repair(partition: &Rc<Partition>, peer: i32) {
    if !partition.is_awaiting_repair.get() {
        tracing::error!(partition = %partition.dir(), broker = peer, "the replica lacks records that are not in the object store, and another broker has them");
        partition.repair();
    }
}
