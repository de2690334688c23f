//! Serves Fetch and FetchSnapshot, and tracks the progress of the replicas.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::FetchPartition;
use protocol::messages::fetch_response::{self, EpochEndOffset, FetchableTopicResponse, PartitionData};
use protocol::messages::fetch_snapshot_response::{self, PartitionSnapshot, TopicSnapshot};
use protocol::messages::{FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse};

use super::{OBSERVER_TIMEOUT_MS, Progress};
use crate::quorum::message::{TOPIC, TOPIC_ID, only};
use crate::quorum::{
    Effect, Quorum, RecordsRead, ReplicaKey, Response, SnapshotId, SnapshotRead, State, Token,
};

/// The fetches that wait for records or for a new high watermark.
#[derive(Debug, Default)]
pub(super) struct ParkedFetches {
    by_deadline: BTreeMap<(u64, Token), Fetch>,
    /// The end offset and the high watermark that they have seen.
    seen: (i64, i64),
}

#[derive(Debug)]
struct Fetch {
    listener: String,
    replica_id: i32,
    offset: i64,
    bytes_max: usize,
}

/// How a replica's log relates to the leader's.
enum Position {
    Prefix,
    Diverged(EpochEndOffset),
    BeforeStart(SnapshotId),
}

impl Quorum {
    /// Returns the response, unless it needs records or has to wait.
    pub(in crate::quorum) fn handle_fetch(
        &mut self,
        token: Token,
        listener: String,
        request: &FetchRequest,
    ) -> Option<FetchResponse> {
        let rejected = |error: ErrorCode| Some(FetchResponse { error_code: error.0, ..Default::default() });
        if !self.is_own_cluster(request.cluster_id.as_deref()) {
            return rejected(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let topic = only(&request.topics).filter(|topic| topic.topic_id == TOPIC_ID);
        let Some(partition) = topic.and_then(|it| only(&it.partitions)).filter(|it| it.partition == 0) else {
            return rejected(ErrorCode::INVALID_REQUEST);
        };
        let FetchPartition { current_leader_epoch: epoch, fetch_offset: offset, last_fetched_epoch, .. } =
            *partition;
        // Version 15 moved the replica id. The other field is -1.
        let replica_id = request.replica_id.max(request.replica_state.replica_id);
        let fetch = Fetch { listener, replica_id, offset, bytes_max: bytes_max(request.max_bytes) };
        let is_valid = request.max_wait_ms >= 0 && offset >= 0 && (0..=epoch).contains(&last_fetched_epoch);
        if let Err(error) = if is_valid { self.check_leader(epoch) } else { Err(ErrorCode::INVALID_REQUEST) }
        {
            return Some(self.fetch_response(&fetch, error, Position::Prefix));
        }
        let position = self.position(offset, last_fetched_epoch);
        let matching = matches!(position, Position::Prefix).then_some(offset);
        // A new replica has no vote until it has learned that it has caught up. Old versions send the
        // maximum.
        let is_informed =
            (0..=offset).contains(&partition.high_watermark) || partition.high_watermark == i64::MAX;
        let replica = ReplicaKey { id: replica_id, directory_id: partition.replica_directory_id };
        self.record_fetch(replica, matching, is_informed);
        if matching.is_none() {
            return Some(self.fetch_response(&fetch, ErrorCode::NONE, position));
        }
        self.advance_high_watermark();
        self.poll_fetches();
        let has_news =
            offset < self.log.end_offset() || partition.high_watermark < self.leader_high_watermark();
        let deadline_ms = self.after(WAIT_MAX_MS.min(request.max_wait_ms as u64));
        match &mut self.state {
            State::Leader(leader) if !has_news && leader.parked.by_deadline.len() < REPLICAS_MAX => {
                leader.parked.by_deadline.insert((deadline_ms, token), fetch);
            }
            _ => self.complete_fetch(token, &fetch),
        }
        None
    }

    /// Rule 3. One leader writes one record per offset in its epoch, and replicas only append to a matching
    /// log. So two logs that have the same epoch at an offset are identical up to it.
    fn position(&self, offset: i64, last_epoch: i32) -> Position {
        let found = self.log.end_of_epoch(last_epoch);
        // Kafka: an empty replica starts from the snapshot even if the log is complete.
        // A replica whose last epoch the leader lacks truncates first, or the snapshot could be less recent.
        let is_before_start = offset == 0
            || found.is_none_or(|(epoch, _)| epoch == last_epoch && offset < self.log.start_offset());
        if let Some(snapshot) = self.log.snapshot().filter(|_| is_before_start) {
            return Position::BeforeStart(snapshot);
        }
        match found.unwrap_or_default() {
            (epoch, end_offset) if epoch == last_epoch && offset <= end_offset => Position::Prefix,
            (epoch, end_offset) => Position::Diverged(EpochEndOffset { epoch, end_offset }),
        }
    }

    /// `matching` is the offset below which the replica has the leader's records.
    fn record_fetch(&mut self, replica: ReplicaKey, matching: Option<i64>, is_informed: bool) {
        let (voters, now_ms, end_offset) =
            (self.voter_set().clone(), self.now.monotonic_ms, self.log.end_offset());
        let is_unreachable = self.is_unreachable(replica);
        let State::Leader(leader) = &mut self.state else { return };
        if replica.id < 0 || replica == self.settings.local {
            return;
        }
        if !leader.replicas.contains_key(&replica) {
            leader
                .replicas
                .retain(|key, it| now_ms - it.fetch_ms < OBSERVER_TIMEOUT_MS || voters.contains(*key));
            if leader.replicas.len() >= REPLICAS_MAX && !voters.contains(replica) {
                return;
            }
        }
        let new =
            Progress { end_offset: -1, fetch_ms: now_ms, leader_end_offset: end_offset, caught_up_ms: None };
        let progress = leader.replicas.entry(replica).or_insert(new);
        if let Some(offset) = matching {
            if is_unreachable || !is_informed {
                // It could not vote, so operators must not count on it.
            } else if offset >= end_offset {
                progress.caught_up_ms = Some(now_ms);
            } else if offset >= progress.leader_end_offset {
                progress.caught_up_ms = Some(progress.fetch_ms);
            }
            progress.end_offset = offset;
        }
        (progress.fetch_ms, progress.leader_end_offset) = (now_ms, end_offset);
    }

    /// Completes all parked fetches if there is news, and otherwise those whose time is up.
    pub(super) fn poll_fetches(&mut self) {
        let current = (self.log.end_offset(), self.leader_high_watermark());
        let State::Leader(leader) = &mut self.state else { return };
        let has_news = std::mem::replace(&mut leader.parked.seen, current) != current;
        let mut parked = std::mem::take(&mut leader.parked.by_deadline);
        while let Some(first) = parked.first_entry()
            && (has_news || self.is_due(first.key().0))
        {
            let ((_, token), fetch) = first.remove_entry();
            self.complete_fetch(token, &fetch);
        }
        if let State::Leader(leader) = &mut self.state {
            leader.parked.by_deadline = parked;
        }
    }

    pub(super) fn release_fetches(&mut self, parked: ParkedFetches) {
        for ((_, token), fetch) in parked.by_deadline {
            let response = self.fetch_response(&fetch, ErrorCode::NOT_LEADER_OR_FOLLOWER, Position::Prefix);
            self.emit(Effect::Respond { token, response: Response::Fetch(response) });
        }
    }

    fn complete_fetch(&mut self, token: Token, fetch: &Fetch) {
        let response = self.fetch_response(fetch, ErrorCode::NONE, Position::Prefix);
        self.emit(if fetch.offset < self.log.end_offset() {
            let read = RecordsRead { offset: fetch.offset, bytes_max: fetch.bytes_max, response };
            Effect::RespondWithRecords { token, read }
        } else {
            Effect::Respond { token, response: Response::Fetch(response) }
        });
    }

    /// -1 until the epoch is established: an earlier leader may have committed more than this one knows.
    pub(in crate::quorum) fn leader_high_watermark(&self) -> i64 {
        self.established_epoch().map_or(-1, |_| self.high_watermark)
    }

    fn fetch_response(&self, fetch: &Fetch, error: ErrorCode, position: Position) -> FetchResponse {
        let (leader_id, endpoint) = match self.named_leader(&fetch.listener) {
            // Kafka: a node exits if it is named as the leader when it is not.
            (id, _) if id == fetch.replica_id && error.is_err() => (-1, None),
            named => named,
        };
        let mut partition = PartitionData {
            error_code: error.0,
            high_watermark: if error.is_err() { -1 } else { self.leader_high_watermark() },
            log_start_offset: self.log.start_offset(),
            current_leader: fetch_response::LeaderIdAndEpoch { leader_id, leader_epoch: self.election.epoch },
            records: Some(Bytes::new()),
            ..PartitionData::default()
        };
        match position {
            Position::Prefix => {}
            Position::Diverged(end) => partition.diverging_epoch = end,
            Position::BeforeStart(SnapshotId { end_offset, epoch }) => {
                partition.snapshot_id = fetch_response::SnapshotId { end_offset, epoch };
            }
        }
        let node = endpoint.map(|it| fetch_response::NodeEndpoint {
            node_id: leader_id,
            host: it.host.clone(),
            port: it.port.into(),
            rack: None,
        });
        let topic =
            FetchableTopicResponse { topic_id: TOPIC_ID, partitions: vec![partition], ..Default::default() };
        FetchResponse {
            responses: vec![topic],
            node_endpoints: node.into_iter().collect(),
            ..Default::default()
        }
    }

    /// Returns the response, unless it needs bytes of the snapshot.
    pub(in crate::quorum) fn handle_fetch_snapshot(
        &mut self,
        token: Token,
        listener: &str,
        request: &FetchSnapshotRequest,
    ) -> Option<FetchSnapshotResponse> {
        let rejected =
            |error: ErrorCode| Some(FetchSnapshotResponse { error_code: error.0, ..Default::default() });
        if !self.is_own_cluster(request.cluster_id.as_deref()) {
            return rejected(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let Some((topic, wanted)) = only(&request.topics).and_then(|it| Some((it, only(&it.partitions)?)))
        else {
            return rejected(ErrorCode::INVALID_REQUEST);
        };
        let id = SnapshotId { end_offset: wanted.snapshot_id.end_offset, epoch: wanted.snapshot_id.epoch };
        let error = match self.check_leader(wanted.current_leader_epoch) {
            _ if topic.name != TOPIC || wanted.partition != 0 => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Err(error) => error,
            // The bootstrap snapshot is not replicated.
            Ok(()) if id.end_offset <= 0 || id.epoch < 0 => ErrorCode::SNAPSHOT_NOT_FOUND,
            Ok(()) if wanted.position < 0 => ErrorCode::POSITION_OUT_OF_RANGE,
            Ok(()) => ErrorCode::NONE,
        };
        let (leader_id, endpoint) = self.named_leader(listener);
        let partition = PartitionSnapshot {
            index: wanted.partition,
            error_code: error.0,
            snapshot_id: fetch_snapshot_response::SnapshotId { end_offset: id.end_offset, epoch: id.epoch },
            current_leader: fetch_snapshot_response::LeaderIdAndEpoch {
                leader_id,
                leader_epoch: self.election.epoch,
            },
            ..PartitionSnapshot::default()
        };
        let node = endpoint.map(|it| fetch_snapshot_response::NodeEndpoint {
            node_id: leader_id,
            host: it.host.clone(),
            port: it.port,
        });
        let response = FetchSnapshotResponse {
            topics: vec![TopicSnapshot { name: topic.name.clone(), partitions: vec![partition] }],
            node_endpoints: node.into_iter().collect(),
            ..FetchSnapshotResponse::default()
        };
        if error.is_err() {
            return Some(response);
        }
        self.record_fetch(
            ReplicaKey { id: request.replica_id, directory_id: wanted.replica_directory_id },
            None,
            false,
        );
        let (position, bytes_max) = (wanted.position as u64, bytes_max(request.max_bytes));
        self.emit(Effect::RespondWithSnapshot {
            token,
            read: SnapshotRead { id, position, bytes_max, response },
        });
        None
    }
}

fn bytes_max(requested: i32) -> usize {
    requested.clamp(1, RESPONSE_BYTES_MAX) as usize
}

const RESPONSE_BYTES_MAX: i32 = 8 << 20;
const WAIT_MAX_MS: u64 = 30_000;
/// The most observers that are tracked, and the most fetches that are parked.
const REPLICAS_MAX: usize = 10_000;
