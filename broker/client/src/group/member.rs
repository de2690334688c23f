//! A member of a consumer group, as a state machine without I/O or a clock.
//!
//! A driver sends what [`Member::next_request`] returns and passes on the response. It consumes while
//! [`Member::assignment`] is `Some`. When that changes, it stops, commits, and only then continues with the
//! next request, which gives up the partitions.

use std::collections::BTreeSet;

use bytes::Bytes;
use cluster::groups::consumer_protocol::{
    PROTOCOL_TYPE, assignment_bytes, parse_assignment, parse_subscription,
};
use protocol::error_code::ErrorCode;
use protocol::messages::consumer_protocol_assignment::TopicPartition;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::join_group_response::JoinGroupResponseMember;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, Message, OffsetCommitRequest,
    OffsetCommitResponse, SyncGroupRequest, SyncGroupResponse,
};
use protocol::primitives::Writer;

use super::assignor::{Assignor, PartitionCounts};
use crate::admin::groups::{CommittedOffsets, PartitionsByTopic};
use crate::error::ClientError;

#[derive(Clone, Debug)]
pub struct MemberSettings {
    pub group: String,
    pub session_timeout_ms: i32,
    /// How often the leader checks the group's topics for new partitions.
    pub metadata_interval_ms: u64,
}

pub struct Member {
    settings: MemberSettings,
    topics: Vec<String>,
    /// Empty until the coordinator assigns one.
    id: String,
    generation: i32,
    protocol: Option<String>,
    state: State,
    /// Present if this member leads the current generation.
    leadership: Option<Leadership>,
    heartbeat_at_ms: u64,
    /// When the coordinator removes this member unless a heartbeat succeeds.
    expires_at_ms: u64,
}

/// A request for the coordinator, or for any broker in the case of `Metadata`.
#[derive(Debug, PartialEq)]
pub enum Request {
    Join(JoinGroupRequest),
    /// The leader needs the partition counts of these topics.
    Metadata(BTreeSet<String>),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
}

enum State {
    Joining,
    /// The leader waits for partition counts.
    Assigning,
    Syncing(Vec<SyncGroupRequestAssignment>),
    Stable(PartitionsByTopic),
}

struct Leadership {
    assignor: Assignor,
    /// Member IDs and their topics, in the order in which assignors serve them.
    members: Vec<(String, Vec<String>)>,
    /// The counts that the assignment is based on.
    counts: PartitionCounts,
    metadata_at_ms: u64,
}

const NO_GENERATION: i32 = -1;
const HEARTBEAT_INTERVAL_MS_MAX: u64 = 1000;
/// How long the group waits for this member to rejoin.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
const SUBSCRIPTION_VERSION: i16 = 3;
/// Later versions add nothing to an assignment, and every client reads this one.
const ASSIGNMENT_VERSION: i16 = 0;

/// Whether an error means that the group has moved on, so that the member must join again.
pub fn is_fenced(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::STALE_MEMBER_EPOCH
            | ErrorCode::UNKNOWN_MEMBER_ID
    )
}

impl Member {
    pub fn new(settings: MemberSettings) -> Self {
        Self {
            settings,
            topics: Vec::new(),
            id: String::new(),
            generation: NO_GENERATION,
            protocol: None,
            state: State::Joining,
            leadership: None,
            heartbeat_at_ms: 0,
            expires_at_ms: 0,
        }
    }

    /// Changes when the group has evicted the member.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn group(&self) -> &str {
        &self.settings.group
    }

    /// Sets the topics. A change starts a rebalance.
    pub fn subscribe(&mut self, topics: Vec<String>) {
        if topics != self.topics {
            (self.topics, self.state) = (topics, State::Joining);
        }
    }

    /// Returns the partitions that this member may consume, or `None` during a rebalance.
    pub fn assignment(&self) -> Option<&PartitionsByTopic> {
        match &self.state {
            State::Stable(partitions) => Some(partitions),
            _ => None,
        }
    }

    /// Returns the request that is due. During a rebalance there always is one.
    pub(crate) fn next_request(&mut self, now_ms: u64) -> Option<Request> {
        let (group_id, member_id) = (&self.settings.group, &self.id);
        match &self.state {
            State::Joining => Some(Request::Join(self.join_request())),
            State::Syncing(assignments) => Some(Request::Sync(SyncGroupRequest {
                group_id: group_id.clone(),
                generation_id: self.generation,
                member_id: member_id.clone(),
                group_instance_id: None,
                protocol_type: Some(PROTOCOL_TYPE.to_owned()),
                protocol_name: self.protocol.clone(),
                assignments: assignments.clone(),
            })),
            State::Stable(_) if now_ms >= self.heartbeat_at_ms => {
                self.heartbeat_at_ms = now_ms + self.heartbeat_interval_ms();
                Some(Request::Heartbeat(self.heartbeat_request()))
            }
            state @ (State::Stable(_) | State::Assigning) => {
                let is_assigning = matches!(state, State::Assigning);
                let leadership =
                    self.leadership.as_mut().filter(|it| is_assigning || now_ms >= it.metadata_at_ms)?;
                leadership.metadata_at_ms = now_ms + self.settings.metadata_interval_ms;
                Some(Request::Metadata(leadership.members.iter().flat_map(|(_, all)| all.clone()).collect()))
            }
        }
    }

    /// Returns the heartbeat that is due from a member that must join again, but does so later. It keeps the
    /// member in the group for as long as the rebalance waits.
    pub(crate) fn next_waiting_heartbeat(&mut self, now_ms: u64) -> Option<HeartbeatRequest> {
        let is_due = self.generation != NO_GENERATION && now_ms >= self.heartbeat_at_ms;
        is_due.then(|| {
            self.heartbeat_at_ms = now_ms + self.heartbeat_interval_ms();
            self.heartbeat_request()
        })
    }

    pub(crate) fn on_join(&mut self, response: JoinGroupResponse) -> Result<(), ClientError> {
        if ErrorCode(response.error_code) == ErrorCode::MEMBER_ID_REQUIRED {
            self.id = response.member_id;
            return Ok(());
        }
        if !self.accepts(response.error_code, "join")? {
            return Ok(());
        }
        (self.id, self.generation) = (response.member_id, response.generation_id);
        self.protocol = response.protocol_name;
        (self.leadership, self.state) = (None, State::Syncing(Vec::new()));
        if response.leader == self.id {
            // The coordinator selects a protocol that every member offered.
            let selected = Assignor::ALL.into_iter().find(|it| Some(it.name()) == self.protocol.as_deref());
            self.leadership = Some(Leadership::new(selected.unwrap_or(Assignor::Range), response.members));
            self.state = State::Assigning;
        }
        Ok(())
    }

    pub(crate) fn on_metadata(&mut self, counts: PartitionCounts) {
        let Some(leadership) = &mut self.leadership else { return };
        if matches!(self.state, State::Assigning) {
            leadership.counts = counts;
            self.state = State::Syncing(leadership.assignments());
        } else if counts != leadership.counts {
            self.state = State::Joining;
        }
    }

    pub(crate) fn on_sync(&mut self, response: &SyncGroupResponse, now_ms: u64) -> Result<(), ClientError> {
        if !self.accepts(response.error_code, "join")? {
            return Ok(());
        }
        let mut partitions = PartitionsByTopic::new();
        // A leader may send nothing at all to a member without partitions.
        if !response.assignment.is_empty() {
            let assignment =
                parse_assignment(&response.assignment).map_err(|error| ClientError::Malformed {
                    address: format!("the leader of group {}", self.settings.group),
                    api: "SyncGroup",
                    why: error.to_string(),
                })?;
            for topic in assignment.assigned_partitions {
                partitions.entry(topic.topic).or_default().extend(topic.partitions);
            }
        }
        self.state = State::Stable(partitions);
        self.heartbeat_at_ms = now_ms + self.heartbeat_interval_ms();
        self.expires_at_ms = now_ms + self.session_timeout_ms();
        Ok(())
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        response: &HeartbeatResponse,
        now_ms: u64,
    ) -> Result<(), ClientError> {
        if self.accepts(response.error_code, "stay in")? {
            self.expires_at_ms = now_ms + self.session_timeout_ms();
        }
        Ok(())
    }

    /// Handles a retriable failure of a request. Once the session has expired, others own the partitions.
    pub(crate) fn on_failure(&mut self, now_ms: u64) {
        if self.assignment().is_none() || now_ms >= self.expires_at_ms {
            self.state = State::Joining;
        }
    }

    pub(crate) fn commit_request(
        &self,
        offsets: &CommittedOffsets,
    ) -> Result<OffsetCommitRequest, ClientError> {
        // The coordinator would take a commit without a generation for an administrator's.
        if self.generation == NO_GENERATION {
            return Err(self.rejection(ErrorCode::UNKNOWN_MEMBER_ID, "commit the offsets of"));
        }
        let partition = |(index, offset): (&i32, &i64)| OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *offset,
            committed_metadata: Some(String::new()),
            ..Default::default()
        };
        let topics = offsets.iter().map(|(name, partitions)| OffsetCommitRequestTopic {
            name: name.clone(),
            partitions: partitions.iter().map(partition).collect(),
            ..Default::default()
        });
        Ok(OffsetCommitRequest {
            group_id: self.settings.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: topics.collect(),
            ..Default::default()
        })
    }

    /// Fails unless all offsets were committed, apart from those of deleted topics.
    pub(crate) fn on_commit(&mut self, response: &OffsetCommitResponse) -> Result<(), ClientError> {
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let (code, action) = (ErrorCode(partition.error_code), "commit the offsets of");
            if code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && !self.accepts(code.0, action)? {
                return Err(self.rejection(code, action));
            }
        }
        Ok(())
    }

    /// Returns a request for version 2 at most, or `None` if the coordinator does not know this member.
    pub(crate) fn leave_request(&self) -> Option<LeaveGroupRequest> {
        (!self.id.is_empty()).then(|| LeaveGroupRequest {
            group_id: self.settings.group.clone(),
            member_id: self.id.clone(),
            members: Vec::new(),
        })
    }

    fn heartbeat_request(&self) -> HeartbeatRequest {
        HeartbeatRequest {
            group_id: self.settings.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
        }
    }

    fn join_request(&self) -> JoinGroupRequest {
        let subscription = ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
        let mut writer = Writer::new();
        writer.i16(SUBSCRIPTION_VERSION);
        subscription.encode(&mut writer, SUBSCRIPTION_VERSION).expect("topic names are short");
        let metadata: Bytes = writer.into_bytes();
        let offer = |it: Assignor| JoinGroupRequestProtocol {
            name: it.name().to_owned(),
            metadata: metadata.clone(),
        };
        JoinGroupRequest {
            group_id: self.settings.group.clone(),
            session_timeout_ms: self.settings.session_timeout_ms,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: Assignor::ALL.map(offer).to_vec(),
            ..Default::default()
        }
    }

    /// Returns whether a request succeeded. If the member was fenced, it prepares to join again.
    fn accepts(&mut self, code: i16, action: &str) -> Result<bool, ClientError> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(true),
            code if is_fenced(code) => {
                if code == ErrorCode::UNKNOWN_MEMBER_ID {
                    (self.id, self.generation) = (String::new(), NO_GENERATION);
                }
                self.state = State::Joining;
                Ok(false)
            }
            code => Err(self.rejection(code, action)),
        }
    }

    fn rejection(&self, code: ErrorCode, action: &str) -> ClientError {
        ClientError::Rejected {
            what: format!("cannot {action} group {}", self.settings.group),
            code,
            message: None,
        }
    }

    fn session_timeout_ms(&self) -> u64 {
        self.settings.session_timeout_ms.unsigned_abs().into()
    }

    fn heartbeat_interval_ms(&self) -> u64 {
        (self.session_timeout_ms() / 3).min(HEARTBEAT_INTERVAL_MS_MAX)
    }
}

impl Leadership {
    fn new(assignor: Assignor, mut members: Vec<JoinGroupResponseMember>) -> Self {
        // Kafka: static members come first, by instance ID, so that they keep their partitions over restarts.
        members.sort_by_key(|it| {
            (it.group_instance_id.is_none(), it.group_instance_id.clone(), it.member_id.clone())
        });
        // A member with an unreadable subscription gets no partitions, and does not stop the others.
        let topics = |metadata: &[u8]| parse_subscription(metadata).map(|it| it.topics).unwrap_or_default();
        let members = members.into_iter().map(|it| (it.member_id, topics(&it.metadata))).collect();
        Self { assignor, members, counts: PartitionCounts::new(), metadata_at_ms: 0 }
    }

    fn assignments(&self) -> Vec<SyncGroupRequestAssignment> {
        let topics: Vec<&[String]> = self.members.iter().map(|(_, topics)| topics.as_slice()).collect();
        let mut assignments = Vec::new();
        for ((id, _), assigned) in self.members.iter().zip(self.assignor.assign(&topics, &self.counts)) {
            let assigned =
                assigned.into_iter().map(|(topic, partitions)| TopicPartition { topic, partitions });
            let assignment =
                ConsumerProtocolAssignment { assigned_partitions: assigned.collect(), user_data: None };
            let assignment = assignment_bytes(&assignment, ASSIGNMENT_VERSION);
            assignments.push(SyncGroupRequestAssignment { member_id: id.clone(), assignment });
        }
        assignments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(partitions: i32) -> PartitionCounts {
        [("t".to_owned(), partitions)].into()
    }

    fn join(member: &mut Member) -> JoinGroupRequest {
        let Some(Request::Join(request)) = member.next_request(0) else { panic!("expected JoinGroup") };
        request
    }

    /// Returns member `b`, which leads generation 7 of a group with `a` and a topic of three partitions.
    fn leader() -> Member {
        let settings =
            MemberSettings { group: "g".to_owned(), session_timeout_ms: 9000, metadata_interval_ms: 2500 };
        let mut member = Member::new(settings);
        member.subscribe(vec!["t".to_owned()]);
        let named = JoinGroupResponse { member_id: "b".to_owned(), ..Default::default() };
        member
            .on_join(JoinGroupResponse { error_code: ErrorCode::MEMBER_ID_REQUIRED.0, ..named.clone() })
            .unwrap();
        let request = join(&mut member);
        assert_eq!(request.member_id, "b");
        let members = ["b", "a"].map(|id| JoinGroupResponseMember {
            member_id: id.to_owned(),
            group_instance_id: None,
            metadata: request.protocols[0].metadata.clone(),
        });
        let (leader, protocol_name) = ("b".to_owned(), Some("roundrobin".to_owned()));
        let joined =
            JoinGroupResponse { generation_id: 7, leader, protocol_name, members: members.to_vec(), ..named };
        member.on_join(joined).unwrap();
        assert_eq!(member.next_request(0), Some(Request::Metadata(["t".to_owned()].into())));
        member.on_metadata(counts(3));
        let Some(Request::Sync(sync)) = member.next_request(0) else { panic!("expected SyncGroup") };
        let assignment = sync.assignments[1].assignment.clone();
        member.on_sync(&SyncGroupResponse { assignment, ..Default::default() }, 0).unwrap();
        assert_eq!(member.assignment(), Some(&[("t".to_owned(), vec![1])].into()));
        member
    }

    fn heartbeat(member: &mut Member, code: ErrorCode, now_ms: u64) -> Result<(), ClientError> {
        assert!(matches!(member.next_request(now_ms), Some(Request::Heartbeat(_))));
        member.on_heartbeat(&HeartbeatResponse { error_code: code.0, ..Default::default() }, now_ms)
    }

    #[test]
    fn partitions_are_kept_until_the_session_expires() {
        let mut member = leader();
        assert_eq!(member.next_request(999), None);
        heartbeat(&mut member, ErrorCode::NONE, 1000).unwrap();
        assert!(heartbeat(&mut member, ErrorCode::NOT_COORDINATOR, 2000).unwrap_err().is_retriable());
        member.on_failure(9999);
        assert!(member.assignment().is_some());
        member.on_failure(10_000);
        assert_eq!(member.assignment(), None);
    }

    #[test]
    fn a_rebalance_allows_a_last_commit_but_a_removal_does_not() {
        let mut member = leader();
        heartbeat(&mut member, ErrorCode::REBALANCE_IN_PROGRESS, 1000).unwrap();
        assert_eq!(member.assignment(), None);
        let commit = member.commit_request(&CommittedOffsets::new()).unwrap();
        assert_eq!((commit.generation_id_or_member_epoch, &*join(&mut member).member_id), (7, "b"));

        let mut member = leader();
        heartbeat(&mut member, ErrorCode::UNKNOWN_MEMBER_ID, 1000).unwrap();
        assert!(member.commit_request(&CommittedOffsets::new()).is_err());
        assert_eq!((member.leave_request(), &*join(&mut member).member_id), (None, ""));
    }

    #[test]
    fn new_partitions_and_topics_start_a_rebalance() {
        let mut member = leader();
        heartbeat(&mut member, ErrorCode::NONE, 2500).unwrap();
        assert!(matches!(member.next_request(2500), Some(Request::Metadata(_))));
        member.on_metadata(counts(3));
        member.subscribe(vec!["t".to_owned()]);
        assert!(member.assignment().is_some());
        member.on_metadata(counts(4));
        assert_eq!(member.assignment(), None);

        let mut member = leader();
        member.subscribe(vec!["t".to_owned(), "u".to_owned()]);
        assert_eq!(parse_subscription(&join(&mut member).protocols[0].metadata).unwrap().topics, ["t", "u"]);
    }
}
