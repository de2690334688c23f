//! A member of a share group, as a state machine without I/O or a clock.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::locks::PartitionId;
use crate::admin::groups::LEAVE_EPOCH;
use crate::error::ClientError;

pub(super) struct Member {
    pub(super) group: String,
    pub(super) id: String,
    epoch: i32,
    topics: Vec<String>,
    assignment: BTreeSet<PartitionId>,
    heartbeat_at_ms: u64,
}

const JOIN_EPOCH: i32 = 0;
/// The heartbeat interval after a failure, and until partitions are assigned. A new group gets them only once
/// their state exists, which takes far less than the coordinator's interval.
const RETRY_INTERVAL_MS: u64 = 200;

impl Member {
    pub(super) fn new(group: String, id: String) -> Self {
        let (topics, assignment) = Default::default();
        Self { group, id, epoch: JOIN_EPOCH, topics, assignment, heartbeat_at_ms: 0 }
    }

    pub(super) fn subscribe(&mut self, topics: Vec<String>) {
        if topics != self.topics {
            (self.topics, self.heartbeat_at_ms) = (topics, 0);
        }
    }

    pub(super) fn assignment(&self) -> &BTreeSet<PartitionId> {
        &self.assignment
    }

    /// Returns the heartbeat that is due. A member cannot join without topics.
    pub(super) fn next_request(&mut self, now_ms: u64) -> Option<ShareGroupHeartbeatRequest> {
        if now_ms < self.heartbeat_at_ms || (self.epoch == JOIN_EPOCH && self.topics.is_empty()) {
            return None;
        }
        self.heartbeat_at_ms = now_ms + RETRY_INTERVAL_MS;
        // With the topics, the coordinator repeats the assignment, so a lost response needs no handling.
        Some(self.request(self.epoch, Some(self.topics.clone())))
    }

    pub(super) fn on_response(
        &mut self,
        response: ShareGroupHeartbeatResponse,
        now_ms: u64,
    ) -> Result<(), ClientError> {
        let is_removed = matches!(
            ErrorCode(response.error_code),
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND
        );
        if is_removed && self.epoch != JOIN_EPOCH {
            (self.epoch, self.assignment) = (JOIN_EPOCH, BTreeSet::new());
            return Ok(());
        }
        let what = || format!("cannot join share group {}", self.group);
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment =
                topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect();
        }
        if !self.assignment.is_empty() || self.topics.is_empty() {
            self.heartbeat_at_ms = now_ms + u64::from(response.heartbeat_interval_ms.unsigned_abs());
        }
        Ok(())
    }

    /// Returns `None` if the member has not joined.
    pub(super) fn leave_request(&self) -> Option<ShareGroupHeartbeatRequest> {
        (self.epoch != JOIN_EPOCH).then(|| self.request(LEAVE_EPOCH, None))
    }

    fn request(&self, member_epoch: i32, topics: Option<Vec<String>>) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: topics,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};

    use super::*;

    fn response(code: ErrorCode, member_epoch: i32, partitions: Vec<i32>) -> ShareGroupHeartbeatResponse {
        let topic_partitions = vec![TopicPartitions { topic_id: Uuid::ONE, partitions }];
        ShareGroupHeartbeatResponse {
            error_code: code.0,
            member_epoch,
            heartbeat_interval_ms: 5000,
            assignment: Some(Assignment { topic_partitions }),
            ..Default::default()
        }
    }

    #[test]
    fn a_member_polls_for_its_partitions_and_joins_again_after_its_removal() {
        let mut member = Member::new("g".to_owned(), "m".to_owned());
        let epoch_at = |member: &mut Member, now_ms| member.next_request(now_ms).map(|it| it.member_epoch);
        assert_eq!(epoch_at(&mut member, 0), None);
        member.subscribe(vec!["t".to_owned()]);
        assert_eq!(epoch_at(&mut member, 0), Some(0));
        member.on_response(response(ErrorCode::NONE, 2, vec![]), 0).unwrap();
        assert_eq!([199, 200].map(|at| epoch_at(&mut member, at)), [None, Some(2)]);
        member.on_response(response(ErrorCode::NONE, 3, vec![1]), 200).unwrap();
        assert_eq!(member.assignment(), &BTreeSet::from([(Uuid::ONE, 1)]));
        assert_eq!([5199, 5200].map(|at| epoch_at(&mut member, at)), [None, Some(3)]);

        member.on_response(response(ErrorCode::GROUP_ID_NOT_FOUND, 0, vec![]), 5200).unwrap();
        assert!(member.assignment().is_empty() && member.leave_request().is_none());
        assert_eq!(epoch_at(&mut member, 5400), Some(0));
        member.on_response(response(ErrorCode::GROUP_ID_NOT_FOUND, 0, vec![]), 5400).unwrap_err();
    }
}
