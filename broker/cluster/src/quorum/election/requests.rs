//! The requests of elections: Vote, BeginQuorumEpoch and EndQuorumEpoch.

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::voters_record::Endpoint;
use protocol::messages::*;

use crate::quorum::message::{Claim, TOPIC, endpoints, only};
use crate::quorum::{Quorum, ReplicaKey, Request};

/// The partition of a request, or else returns the response with the error. The three APIs have the same
/// layout in types of their own.
macro_rules! partition_or_return {
    ($quorum:ident, $request:ident, $response:ident) => {{
        if !$quorum.is_own_cluster($request.cluster_id.as_deref()) {
            return $response { error_code: ErrorCode::INCONSISTENT_CLUSTER_ID.0, ..Default::default() };
        }
        let topic = only(&$request.topics).filter(|topic| topic.topic_name == TOPIC);
        match topic.and_then(|topic| only(&topic.partitions)).filter(|it| it.partition_index == 0) {
            Some(partition) => partition,
            None => return $response { error_code: ErrorCode::INVALID_REQUEST.0, ..Default::default() },
        }
    }};
}

/// A response that names the current epoch and its leader.
macro_rules! response {
    ($quorum:ident, $listener:ident, $module:ident::$response:ident, $result:expr $(, $field:ident)?) => {{
        let (leader_id, endpoint) = $quorum.named_leader($listener);
        let partition = $module::PartitionData {
            partition_index: 0,
            error_code: $result.err().unwrap_or(ErrorCode::NONE).0,
            leader_id,
            leader_epoch: $quorum.election.epoch,
            $($field,)?
        };
        let node = |it: &Endpoint| {
            $module::NodeEndpoint { node_id: leader_id, host: it.host.clone(), port: it.port }
        };
        $response {
            error_code: 0,
            topics: vec![$module::TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
            node_endpoints: endpoint.map(node).into_iter().collect(),
        }
    }};
}

impl Quorum {
    pub(in crate::quorum) fn handle_vote(&mut self, listener: &str, request: &VoteRequest) -> VoteResponse {
        let partition = partition_or_return!(self, request, VoteResponse);
        let result = self.vote(request.voter_id, partition);
        let vote_granted = result == Ok(true);
        response!(self, listener, vote_response::VoteResponse, result, vote_granted)
    }

    fn vote(&mut self, voter_id: i32, request: &vote_request::PartitionData) -> Result<bool, ErrorCode> {
        let (epoch, last_epoch) = (request.replica_epoch, request.last_offset_epoch);
        // A pre-vote carries the sender's current epoch, and a vote the one that it wants to lead.
        let is_epoch_valid = last_epoch < epoch || last_epoch == epoch && request.pre_vote;
        if request.last_offset < 0 || last_epoch < 0 || !is_epoch_valid {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.check_sender(request.replica_id, epoch)?;
        // A replaced disk has forgotten its votes and records, so it must not vote in place of the old one.
        self.check_receiver(voter_id, request.voter_directory_id)?;
        let is_ahead = (last_epoch, request.last_offset) > (self.election.epoch, self.log.end_offset());
        if is_ahead && self.is_sole_voter() && self.established_epoch().is_some() {
            self.warn_of_other_quorum(request.replica_id);
            return Err(ErrorCode::INVALID_VOTER_KEY);
        }
        self.observe(Claim { epoch, leader_id: -1, endpoints: Vec::new() });
        let candidate = ReplicaKey { id: request.replica_id, directory_id: request.replica_directory_id };
        Ok(self.grant_vote(candidate, (last_epoch, request.last_offset), request.pre_vote))
    }

    pub(in crate::quorum) fn handle_begin(
        &mut self,
        listener: &str,
        request: &BeginQuorumEpochRequest,
    ) -> BeginQuorumEpochResponse {
        let partition = partition_or_return!(self, request, BeginQuorumEpochResponse);
        let endpoints = endpoints!(request.leader_endpoints, Endpoint);
        let (epoch, leader_id) = (partition.leader_epoch, partition.leader_id);
        // Order: a leader that means another replica is not followed. It may have another history.
        let addressed = self.check_receiver(request.voter_id, partition.voter_directory_id);
        if addressed.is_err() && request.voter_id == self.local.voter_id && self.is_sole_voter() {
            self.warn_of_other_quorum(leader_id);
        }
        let result = addressed.and_then(|()| self.accept_leader(Claim { epoch, leader_id, endpoints }));
        response!(self, listener, begin_quorum_epoch_response::BeginQuorumEpochResponse, result)
    }

    pub(in crate::quorum) fn handle_end(
        &mut self,
        listener: &str,
        request: &EndQuorumEpochRequest,
    ) -> EndQuorumEpochResponse {
        let partition = partition_or_return!(self, request, EndQuorumEpochResponse);
        let endpoints = endpoints!(request.leader_endpoints, Endpoint);
        let result = self.accept_leader(Claim {
            epoch: partition.leader_epoch,
            leader_id: partition.leader_id,
            endpoints,
        });
        if result.is_ok() {
            self.lose_leader(self.succession_delay_ms(partition));
        }
        response!(self, listener, end_quorum_epoch_response::EndQuorumEpochResponse, result)
    }

    /// Kafka: the first successor stands at once, and the delay doubles from one to the next.
    fn succession_delay_ms(&self, request: &end_quorum_epoch_request::PartitionData) -> u64 {
        let candidates = request.preferred_candidates.iter();
        let mut successors: Vec<ReplicaKey> = candidates
            .map(|it| ReplicaKey { id: it.candidate_id, directory_id: it.candidate_directory_id })
            .collect();
        if successors.is_empty() {
            let ids = request.preferred_successors.iter();
            successors.extend(ids.map(|&id| ReplicaKey { id, directory_id: Uuid::ZERO }));
        }
        let max_ms = self.settings.timeouts.election_backoff_max_ms;
        match successors.iter().position(|it| it.names(self.settings.local)) {
            Some(0) => 0,
            Some(position) => max_ms >> (successors.len() - position).min(63),
            None => max_ms,
        }
    }

    fn accept_leader(&mut self, claim: Claim) -> Result<(), ErrorCode> {
        self.check_sender(claim.leader_id, claim.epoch)?;
        let is_accepted = claim.leader_id != self.local.voter_id && self.observe(claim);
        if is_accepted { Ok(()) } else { Err(ErrorCode::INVALID_REQUEST) }
    }

    fn check_sender(&self, id: i32, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < self.election.epoch {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        if id < 0 || epoch == i32::MAX { Err(ErrorCode::INVALID_REQUEST) } else { Ok(()) }
    }

    /// Version 0 of the requests does not name the receiver.
    fn check_receiver(&self, id: i32, directory_id: Uuid) -> Result<(), ErrorCode> {
        let is_local = id < 0 || ReplicaKey { id, directory_id }.names(self.settings.local);
        if is_local { Ok(()) } else { Err(ErrorCode::INVALID_VOTER_KEY) }
    }

    pub(super) fn vote_request(&self, voter: ReplicaKey, pre_vote: bool) -> Request {
        let partition = vote_request::PartitionData {
            partition_index: 0,
            replica_epoch: self.election.epoch,
            replica_id: self.settings.local.id,
            replica_directory_id: self.settings.local.directory_id,
            voter_directory_id: voter.directory_id,
            last_offset_epoch: self.log.last_epoch(),
            last_offset: self.log.end_offset(),
            pre_vote,
        };
        Request::Vote(VoteRequest {
            cluster_id: Some(self.settings.cluster_id.clone()),
            voter_id: voter.id,
            topics: vec![vote_request::TopicData {
                topic_name: TOPIC.to_owned(),
                partitions: vec![partition],
            }],
        })
    }

    pub(in crate::quorum) fn begin_request(&self, voter: ReplicaKey) -> Request {
        use begin_quorum_epoch_request::{LeaderEndpoint, PartitionData, TopicData};
        let partition = PartitionData {
            partition_index: 0,
            voter_directory_id: voter.directory_id,
            leader_id: self.local.voter_id,
            leader_epoch: self.election.epoch,
        };
        Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
            cluster_id: Some(self.settings.cluster_id.clone()),
            voter_id: voter.id,
            topics: vec![TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
            leader_endpoints: endpoints!(self.local.endpoints, LeaderEndpoint),
        })
    }

    pub(super) fn end_request(&self, successors: &[ReplicaKey]) -> Request {
        use end_quorum_epoch_request::{LeaderEndpoint, PartitionData, ReplicaInfo, TopicData};
        let candidate =
            |it: &ReplicaKey| ReplicaInfo { candidate_id: it.id, candidate_directory_id: it.directory_id };
        let partition = PartitionData {
            partition_index: 0,
            leader_id: self.local.voter_id,
            leader_epoch: self.election.epoch,
            preferred_successors: successors.iter().map(|it| it.id).collect(),
            preferred_candidates: successors.iter().map(candidate).collect(),
        };
        Request::EndQuorumEpoch(EndQuorumEpochRequest {
            cluster_id: Some(self.settings.cluster_id.clone()),
            topics: vec![TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
            leader_endpoints: endpoints!(self.local.endpoints, LeaderEndpoint),
        })
    }
}
