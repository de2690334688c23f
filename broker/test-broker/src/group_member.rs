//! The only member of a consumer group. It commits offsets, but fetches nothing, and sends no heartbeats once
//! it has joined.

use client::Client;
use client::admin::Target;
use client::error::ClientError;
use client::group::{GroupSession, MemberSettings};
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, LeaveGroupRequest, LeaveGroupResponse,
    Message, OffsetCommitRequest, OffsetCommitResponse,
};
use test_support::polling::wait_until;

use crate::server::{Server, TIMEOUT};

const SESSION_TIMEOUT_MS: i32 = 600_000;

pub struct GroupMember {
    client: Client,
    group: String,
    is_classic: bool,
    /// Empty until it has joined.
    id: String,
    /// The generation of a classic group.
    epoch: i32,
}

impl GroupMember {
    /// `protocol` is `classic` or `consumer`. Offsets can be committed without joining.
    pub fn new(broker: &Server, group: &str, protocol: &str) -> Self {
        let is_classic = protocol == "classic";
        Self { client: broker.client(), group: group.to_owned(), is_classic, id: String::new(), epoch: -1 }
    }

    /// Returns when the member has partitions.
    pub fn join(&mut self, topic: &str) {
        if self.is_classic { self.join_classic(topic) } else { self.join_by_heartbeats(topic) }
    }

    /// Commits an offset for each of the first partitions.
    pub fn commit(&mut self, topic: &str, offsets: &[i64]) {
        for (partition_index, &committed_offset) in (0..).zip(offsets) {
            let partitions = vec![OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                ..Default::default()
            }];
            let request = OffsetCommitRequest {
                group_id: self.group.clone(),
                member_id: self.id.clone(),
                generation_id_or_member_epoch: self.epoch,
                topics: vec![OffsetCommitRequestTopic {
                    name: topic.to_owned(),
                    partitions,
                    ..Default::default()
                }],
                ..Default::default()
            };
            self.call(9, &request, |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code);
        }
    }

    pub fn leave(mut self) {
        let (group_id, member_id) = (self.group.clone(), self.id.clone());
        if self.is_classic {
            let request = LeaveGroupRequest { group_id, member_id, ..Default::default() };
            self.call(2, &request, |it: &LeaveGroupResponse| it.error_code);
        } else {
            let request =
                ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch: -1, ..Default::default() };
            self.call(1, &request, |it: &ConsumerGroupHeartbeatResponse| it.error_code);
        }
    }

    fn join_classic(&mut self, topic: &str) {
        let mut session = GroupSession::new(MemberSettings {
            group: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            metadata_interval_ms: SESSION_TIMEOUT_MS as u64,
        });
        session.subscribe(vec![topic.to_owned()]);
        assert!(session.join(&mut self.client, &|| false).unwrap().is_some_and(|it| !it.is_empty()));
        let request = session.commit_request().unwrap();
        (self.id, self.epoch) = (request.member_id, request.generation_id_or_member_epoch);
    }

    fn join_by_heartbeats(&mut self, topic: &str) {
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        wait_until(TIMEOUT, "the member has partitions", || {
            let response = self.call(1, &request, |it: &ConsumerGroupHeartbeatResponse| it.error_code);
            request.member_epoch = response.member_epoch;
            response.assignment.is_some_and(|it| !it.topic_partitions.is_empty())
        });
        (self.id, self.epoch) = (request.member_id, request.member_epoch);
    }

    /// Sends a request to the coordinator until it succeeds.
    fn call<A: Message>(&mut self, version: i16, request: &impl Message, error: fn(&A) -> i16) -> A {
        let attempt = |client: &mut Client| {
            let coordinator = client.coordinator(&self.group)?;
            let response = client.request(Target::Node(coordinator), request, version)?;
            ClientError::check(error(&response), None, || A::NAME.to_owned())?;
            Ok(response)
        };
        self.client.retry(attempt).unwrap()
    }
}
