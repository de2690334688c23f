//! Restarts a follower at the end of a remote segment, when its leader no longer has the records locally
//! (OFFSET_MOVED_TO_TIERED_STORAGE).
//!
//! The fetcher must not wait for this. The store may be slow, and reading the metadata topic may need this very
//! fetcher to replicate it.

use std::rc::Rc;

use client::list_offsets::{EARLIEST, EARLIEST_LOCAL};
use protocol::error_code::ErrorCode;
use protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;
use storage::wait::Semaphore;

use super::failures::FetchError;
use crate::broker_connections::Lane;
use crate::partition::Partition;
use crate::partition::follower::FetchPosition;
use crate::partition::truncation::Truncation;
use crate::placement::PartitionId;
use crate::replication::Replication;
use crate::tier::Tier;
use crate::tier::remote_prefix::{PrefixError, PrefixQuery};
use crate::tier::status::Operation;

/// Limits a core's concurrent restarts, each of which has a download.
pub(super) struct RemoteStarts(Semaphore);

impl Default for RemoteStarts {
    fn default() -> Self {
        Self(Semaphore::new(CONCURRENT_STARTS))
    }
}

impl Replication {
    pub(super) async fn start_from_tier(
        self: &Rc<Self>,
        leader_id: i32,
        partition: &Rc<Partition>,
    ) -> Result<(), FetchError> {
        // Fetching from the leader's local start offset instead is not safe: if elected, this replica would
        // announce that offset as the log start offset, and the others would delete everything below it.
        let tier = self.tier.clone().ok_or(FetchError::Tiered)?;
        let Some(position) = partition.position() else { return Ok(()) };
        let _permit = self.replica_fetchers.remote_starts.0.acquire_one().await;
        self.restart_follower(&tier, leader_id, partition, position).await
    }

    /// Whether a follower skips all tiered records, including those that its leader still has (KIP-1023).
    pub(super) fn skips_tiered_records(&self, partition: &Partition) -> bool {
        self.tier.is_some()
            && self.context.live.get().tiering.follower_starts_at_last_tiered
            && partition.is_tiered()
            && partition.log().is_some_and(|log| log.size_bytes() == 0)
    }

    async fn restart_follower(
        self: &Rc<Self>,
        tier: &Tier,
        leader_id: i32,
        partition: &Rc<Partition>,
        position: FetchPosition,
    ) -> Result<(), FetchError> {
        let unchanged_log = || partition.log_if_at(position).filter(|_| !self.context.is_closing());
        if unchanged_log().is_none() {
            return Ok(());
        }
        let start_offset = self.query_leader_offset(leader_id, partition, position, EARLIEST).await?;
        let local_start = self.query_leader_offset(leader_id, partition, position, EARLIEST_LOCAL).await?;
        let required_offset = (local_start - 1).max(start_offset);
        let epochs = self.query_leader_epochs(leader_id, partition, position, required_offset).await?;
        let (remote_id, leader) =
            (partition.remote_id(), PrefixQuery { start_offset, required_offset, epochs });
        let prefix = match tier.prefixes.load(&remote_id, &leader, self.skips_tiered_records(partition)).await
        {
            // The leader has all records, so the follower can fetch them.
            Err(PrefixError::NoSegment(_)) if local_start <= start_offset => return Ok(()),
            loaded => loaded.inspect_err(|error| tier.status.failed(&remote_id, Operation::Follow, error))?,
        };
        tier.status
            .succeeded(PartitionId { topic: remote_id.topic_id, index: remote_id.index }, Operation::Follow);
        let offset = prefix.offsets.end;
        let Some(log) = unchanged_log().filter(|_| offset > position.offset) else { return Ok(()) };
        if !partition.is_tiered() {
            // This broker's metadata lags, and the log would give up its remote records again.
            return Err(FetchError::Rejected(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE));
        }
        tracing::info!(partition = %partition.dir(), start_offset, offset, "restarting the log after the records in the object store");
        Ok(partition.truncate(&log, Truncation::RestartAfter(prefix)).await?)
    }

    /// Queries the leader's epochs from `offset` on. Kafka uses only the first, which does not show whether
    /// an unclean election has replaced the end of a remote segment.
    async fn query_leader_epochs(
        &self,
        leader_id: i32,
        partition: &Partition,
        position: FetchPosition,
        offset: i64,
    ) -> Result<LeaderEpochs, FetchError> {
        let (mut newest_first, mut epoch, mut known_from) = (Vec::new(), position.leader_epoch, i64::MAX);
        while known_from > offset {
            let (previous, start_offset) = match epoch {
                ..=0 => (-1, 0),
                _ => self.query_epoch_end(leader_id, partition, position, epoch - 1).await?,
            };
            if start_offset >= known_from {
                // The leader has no earlier epoch.
                break;
            }
            newest_first.push(EpochStart { epoch, start_offset });
            (epoch, known_from) = (previous, start_offset);
        }
        Ok(LeaderEpochs::new(newest_first.into_iter().rev()))
    }

    /// The leader's largest epoch that is not above `leader_epoch`, and its end offset.
    async fn query_epoch_end(
        &self,
        leader_id: i32,
        partition: &Partition,
        position: FetchPosition,
        leader_epoch: i32,
    ) -> Result<(i32, i64), FetchError> {
        let (config, current_leader_epoch) = (&self.context.config, position.leader_epoch);
        let query = OffsetForLeaderPartition {
            partition: partition.dir().partition,
            current_leader_epoch,
            leader_epoch,
        };
        let topic =
            OffsetForLeaderTopic { topic: partition.dir().topic.to_string(), partitions: vec![query] };
        let request = OffsetForLeaderEpochRequest { replica_id: config.node_id, topics: vec![topic] };
        let response: OffsetForLeaderEpochResponse =
            self.brokers.send_to_broker(leader_id, Lane::LeaderOffsets, &request).await?;
        match response.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(it) if it.error_code != 0 => Err(FetchError::of_partition(ErrorCode(it.error_code))),
            Some(it) if it.end_offset >= 0 && it.leader_epoch <= leader_epoch => {
                Ok((it.leader_epoch, it.end_offset))
            }
            _ => Err(FetchError::Malformed("OffsetForLeaderEpoch returned no offset".to_owned())),
        }
    }
}

const CONCURRENT_STARTS: usize = 8;
