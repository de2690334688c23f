//! Handles a follower whose offsets do not fit its leader's log (OFFSET_OUT_OF_RANGE), using ListOffsets to
//! get the leader's log start and end offsets.

use std::rc::Rc;

use client::peer::Peer;
use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::failures::FetchError;
use crate::partition::Partition;
use crate::partition::follower::FetchPosition;
use crate::partition::truncation::Truncation;
use crate::replication::Replication;

const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

impl Replication {
    /// Kafka: a log that is longer than the leader's is truncated to the leader's end. A log that ends before
    /// the leader's start is discarded and restarts there.
    pub(super) async fn handle_offset_out_of_range(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        position: FetchPosition,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let end = self.query_leader_offset(partition, position, LATEST, peer).await?;
        let start = self.query_leader_offset(partition, position, EARLIEST, peer).await?;
        let Some(log) = partition.log_if_at(position) else { return Ok(()) };
        if end < position.offset {
            return Ok(partition.truncate_diverged(&log, end).await?);
        }
        if start > position.offset {
            tracing::info!(partition = %partition.dir(), start, "the local log ends before the leader's log start offset; discarding it and restarting there");
            partition.truncate(&log, Truncation::RestartAt(start)).await?;
            return Ok(partition.check_start(&log, position.leader_epoch, start).await?);
        }
        // A leader cannot look up an epoch later than its own, and rejects every fetch that names one.
        if position.last_epoch > position.leader_epoch
            && !partition.is_electable()
            && let Some((_, offset)) = log.end_offset_for_epoch(position.leader_epoch)
        {
            return Ok(partition.truncate_diverged(&log, offset).await?);
        }
        Err(FetchError::OutOfRange { start, end })
    }

    /// Verifies the log's start against the leader's log start offset.
    pub(super) async fn verify_log_start(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let Some(position) = partition.position() else { return Ok(()) };
        let start = match self.query_leader_offset(partition, position, EARLIEST, peer).await {
            // This precaution needs more permissions than fetching does, and Kafka does without it.
            Err(FetchError::Unauthorized(_)) => position.offset,
            start => start?,
        };
        let Some(log) = partition.log_if_at(position).filter(|_| !self.context.is_closing()) else {
            return Ok(());
        };
        let checked = partition.check_start(&log, position.leader_epoch, start).await;
        self.resume_leading(partition);
        Ok(checked?)
    }

    pub(super) async fn query_leader_offset(
        &self,
        partition: &Partition,
        position: FetchPosition,
        timestamp: i64,
        peer: &mut Peer,
    ) -> Result<i64, FetchError> {
        let position = ListOffsetsPartition {
            partition_index: partition.index,
            current_leader_epoch: position.leader_epoch,
            timestamp,
        };
        let topic = ListOffsetsTopic { name: partition.topic.to_string(), partitions: vec![position] };
        let request = ListOffsetsRequest {
            replica_id: self.context.config.node_id,
            topics: vec![topic],
            ..ListOffsetsRequest::default()
        };
        let response: ListOffsetsResponse =
            peer.send(&request, self.context.config.replication.socket_timeout).await?;
        match response.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(result) if result.error_code != 0 => {
                Err(FetchError::of_partition(ErrorCode(result.error_code)))
            }
            Some(result) if result.offset >= 0 => Ok(result.offset),
            _ => Err(FetchError::Malformed("ListOffsets returned no offset".to_owned())),
        }
    }
}
