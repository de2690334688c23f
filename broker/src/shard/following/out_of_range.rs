//! A follower whose log and its leader's have nothing in common: it begins anew where the leader's begins.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::partition::Partition;
use crate::partition::follow::{Cut, Wanted};
use crate::peer::Peer;
use crate::shard::Shard;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

impl Shard {
    /// Kafka: a log that is longer than the leader's is cut to its end; any other is behind the leader's start, and goes.
    pub(super) async fn restart(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        asked: Wanted,
        peer: &mut Peer,
    ) -> Result<(), String> {
        let leader_end = self.offset_of_leader(partition, LATEST, peer).await?;
        let start = self.offset_of_leader(partition, EARLIEST, peer).await?;
        let Some(log) = partition.log_as_asked(asked) else { return Ok(()) };
        let cut = if leader_end < log.end_offset() {
            tracing::warn!(partition = %partition.dir(), leader_end, end = log.end_offset(), "the leader has less: the log is cut");
            partition.cut(&log, Cut::To(leader_end)).await
        } else {
            if start <= log.end_offset() {
                return Ok(());
            }
            tracing::info!(partition = %partition.dir(), start, "the leader's log begins later: this one begins anew");
            partition.cut(&log, Cut::AnewAt(start)).await
        };
        cut.map_err(|error| error.to_string())
    }

    async fn offset_of_leader(
        &self,
        partition: &Partition,
        timestamp: i64,
        peer: &mut Peer,
    ) -> Result<i64, String> {
        let asked = ListOffsetsPartition {
            partition_index: partition.index,
            current_leader_epoch: partition.leader_epoch.get(),
            timestamp,
        };
        let topic = ListOffsetsTopic { name: partition.topic.to_string(), partitions: vec![asked] };
        let request = ListOffsetsRequest {
            replica_id: self.config.node_id,
            topics: vec![topic],
            ..ListOffsetsRequest::default()
        };
        let patience = self.config.replication.socket_timeout;
        let answer: ListOffsetsResponse =
            peer.ask(&request, patience).await.map_err(|error| error.to_string())?;
        let found = answer.topics.first().and_then(|topic| topic.partitions.first());
        match found {
            Some(found) if found.error_code == 0 => Ok(found.offset),
            Some(found) => Err(ErrorCode(found.error_code).name().to_owned()),
            None => Err("no answer for it".to_owned()),
        }
    }
}
