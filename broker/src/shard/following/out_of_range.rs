//! Handles a follower whose offsets do not fit its leader's log (OFFSET_OUT_OF_RANGE), using ListOffsets to
//! get the leader's log start and end offsets.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use super::failures::FetchError;
use crate::partition::Partition;
use crate::partition::follow::Wanted;
use crate::partition::truncation::Cut;
use crate::peer::Peer;
use crate::shard::Shard;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

impl Shard {
    /// Kafka: a log that is longer than the leader's is truncated to the leader's end. A log that ends before
    /// the leader's start is discarded and restarts there.
    pub(super) async fn restart(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        asked: Wanted,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let end = self.offset_of_leader(partition, asked, LATEST, peer).await?;
        let start = self.offset_of_leader(partition, asked, EARLIEST, peer).await?;
        let Some(log) = partition.log_as_asked(asked) else { return Ok(()) };
        if end < asked.offset {
            return Ok(partition.truncate_diverged(&log, end).await?);
        }
        if start > asked.offset {
            tracing::info!(partition = %partition.dir(), start, "the local log ends before the leader's log start offset; discarding it and restarting there");
            partition.cut(&log, Cut::AnewAt(start)).await?;
            return Ok(partition.check_start(&log, asked.leader_epoch, start).await?);
        }
        // A leader cannot look up an epoch later than its own, and rejects every fetch that names one.
        if asked.last_epoch > asked.leader_epoch
            && !partition.is_electable()
            && let Some((_, offset)) = log.end_offset_for_epoch(asked.leader_epoch)
        {
            return Ok(partition.truncate_diverged(&log, offset).await?);
        }
        Err(FetchError::OutOfRange { start, end })
    }

    /// Verifies the log's start against the leader's log start offset.
    pub(super) async fn check_start(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let Some(asked) = partition.position() else { return Ok(()) };
        let start = match self.offset_of_leader(partition, asked, EARLIEST, peer).await {
            // This precaution needs more permissions than fetching does, and Kafka does without it.
            Err(FetchError::Unauthorized(_)) => asked.offset,
            start => start?,
        };
        let Some(log) = partition.log_as_asked(asked).filter(|_| !self.is_closing()) else { return Ok(()) };
        let checked = partition.check_start(&log, asked.leader_epoch, start).await;
        self.resume_leading(partition);
        Ok(checked?)
    }

    async fn offset_of_leader(
        &self,
        partition: &Partition,
        asked: Wanted,
        timestamp: i64,
        peer: &mut Peer,
    ) -> Result<i64, FetchError> {
        let asked = ListOffsetsPartition {
            partition_index: partition.index,
            current_leader_epoch: asked.leader_epoch,
            timestamp,
        };
        let topic = ListOffsetsTopic { name: partition.topic.to_string(), partitions: vec![asked] };
        let request = ListOffsetsRequest {
            replica_id: self.config.node_id,
            topics: vec![topic],
            ..ListOffsetsRequest::default()
        };
        let answer: ListOffsetsResponse = peer.ask(&request, self.config.replication.socket_timeout).await?;
        match answer.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(found) if found.error_code != 0 => {
                Err(FetchError::of_partition(ErrorCode(found.error_code)))
            }
            Some(found) if found.offset >= 0 => Ok(found.offset),
            _ => Err(FetchError::Malformed("ListOffsets returned no offset".to_owned())),
        }
    }
}
