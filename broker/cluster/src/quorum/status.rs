//! What a node knows about its quorum, for metrics and operators.

use protocol::error_code::ErrorCode;
use protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse, describe_quorum_request};

use super::leader::{OBSERVER_TIMEOUT_MS, Progress};
use super::message::{TOPIC, endpoints, only};
use super::voters::key;
use super::{Leadership, Quorum, ReplicaKey, State};

/// A copy of the state of a [`Quorum`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub leadership: Leadership,
    pub is_voter: bool,
    pub voted: Option<ReplicaKey>,
    pub end_offset: i64,
    /// The epoch of the last record.
    pub last_epoch: i32,
    pub high_watermark: i64,
    pub kraft_version: i16,
    /// The latest voters, committed or not.
    pub voters: Vec<ReplicaStatus>,
    /// Only the leader knows them.
    pub observers: Vec<ReplicaStatus>,
    pub has_uncommitted_voter_change: bool,
}

/// The progress of a replica. Only the leader knows it; unknown values are -1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub key: ReplicaKey,
    pub end_offset: i64,
    pub last_fetch_wall_ms: i64,
    pub last_caught_up_wall_ms: i64,
}

impl Quorum {
    /// The state as of the last step.
    pub fn status(&self) -> Status {
        let leader = if let State::Leader(leader) = &self.state { Some(leader) } else { None };
        let (voters, local, now_ms) = (self.voter_set(), self.settings.local, self.now.monotonic_ms);
        let wall_ms = |at_ms: u64| self.now.wall_ms - (now_ms - at_ms) as i64;
        let status = |key: ReplicaKey, progress: Option<&Progress>| {
            let (end_offset, fetch_ms, caught_up_ms) = match progress {
                _ if leader.is_some() && key.names(local) => {
                    (self.log.end_offset(), Some(now_ms), Some(now_ms))
                }
                Some(it) => (it.end_offset, Some(it.fetch_ms), it.caught_up_ms),
                None => (-1, None, None),
            };
            let [last_fetch_wall_ms, last_caught_up_wall_ms] =
                [fetch_ms, caught_up_ms].map(|it| it.map_or(-1, wall_ms));
            ReplicaStatus { key, end_offset, last_fetch_wall_ms, last_caught_up_wall_ms }
        };
        let replicas = leader.iter().flat_map(|leader| &leader.replicas);
        let observers = replicas
            .filter(|(key, it)| !voters.contains(**key) && now_ms - it.fetch_ms < OBSERVER_TIMEOUT_MS)
            .map(|(key, it)| status(*key, Some(it)));
        let leaving = (leader.is_some() && !self.is_voter()).then(|| status(local, None));
        Status {
            leadership: self.leadership(),
            is_voter: self.is_voter(),
            voted: self.election.voted,
            end_offset: self.log.end_offset(),
            last_epoch: self.log.last_epoch(),
            high_watermark: self.high_watermark,
            kraft_version: self.kraft_version(),
            voters: voters
                .iter()
                .map(key)
                .map(|it| status(it, leader.and_then(|leader| leader.progress(it))))
                .collect(),
            observers: observers.chain(leaving).collect(),
            has_uncommitted_voter_change: self.log.changes_voters_from(self.high_watermark),
        }
    }

    pub(super) fn describe(&self, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
        let topic = only(&request.topics).filter(|topic| topic.topic_name == TOPIC);
        if topic.and_then(|topic| only(&topic.partitions)).is_none_or(|it| it.partition_index != 0) {
            return rejection(request, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_PARTITION);
        }
        if let Err(error) = self.check_leader(self.election.epoch) {
            return rejection(request, error, "This node is not the active controller.");
        }
        let state = |it: &ReplicaStatus| ReplicaState {
            replica_id: it.key.id,
            replica_directory_id: it.key.directory_id,
            log_end_offset: it.end_offset,
            last_fetch_timestamp: it.last_fetch_wall_ms,
            last_caught_up_timestamp: it.last_caught_up_wall_ms,
        };
        let status = self.status();
        let partition = PartitionData {
            leader_id: self.local.voter_id,
            leader_epoch: self.election.epoch,
            high_watermark: self.leader_high_watermark(),
            current_voters: status.voters.iter().map(state).collect(),
            observers: status.observers.iter().map(state).collect(),
            ..PartitionData::default()
        };
        let voters = self.voters().iter();
        DescribeQuorumResponse {
            topics: vec![TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
            nodes: voters
                .map(|it| Node { node_id: it.voter_id, listeners: endpoints!(it.endpoints, Listener) })
                .collect(),
            ..DescribeQuorumResponse::default()
        }
    }
}

fn rejection(request: DescribeQuorumRequest, error: ErrorCode, message: &str) -> DescribeQuorumResponse {
    let partition = |it: &describe_quorum_request::PartitionData| PartitionData {
        partition_index: it.partition_index,
        error_code: error.0,
        error_message: Some(message.to_owned()),
        ..PartitionData::default()
    };
    let topic = |it: describe_quorum_request::TopicData| TopicData {
        partitions: it.partitions.iter().map(partition).collect(),
        topic_name: it.topic_name,
    };
    DescribeQuorumResponse { topics: request.topics.into_iter().map(topic).collect(), ..Default::default() }
}

const UNKNOWN_PARTITION: &str = "This server does not host this topic-partition.";
