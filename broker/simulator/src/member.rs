//! A consumer group member that repeatedly joins and leaves. Checks that no partition has two owners in one
//! epoch, and that a member that has left cannot commit.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OffsetCommitRequest, OffsetCommitResponse,
};
use reactor::host;
use storage::disk::memory::Random;

use crate::client::{Client, CoordinatorType, check_error_code};
use crate::consumer::commit_request;
use crate::history::History;

pub(crate) struct Member {
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) topic: String,
    pub(crate) random: Random,
    pub(crate) history: Rc<History>,
    pub(crate) is_stopping: Rc<Cell<bool>>,
}

const GROUP: &str = "members";
const HEARTBEAT: i16 = 1;
const OFFSET_COMMIT: i16 = 9;
const LEAVE_GROUP_EPOCH: i32 = -1;

impl Member {
    pub(crate) async fn run(mut self) {
        let mut heartbeat = self.join_request();
        while !self.is_stopping.get() {
            if self.run_session(&mut heartbeat).await.is_ok() {
                heartbeat = self.join_request();
            }
            host().sleep(Duration::from_millis(self.random.below(2000))).await;
        }
    }

    fn join_request(&mut self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: format!("member-{:x}", self.random.any()),
            rebalance_timeout_ms: 5000,
            subscribed_topic_names: Some(vec![self.topic.clone()]),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    /// Sends heartbeats until the member leaves, is fenced or loses its coordinator.
    async fn run_session(&mut self, heartbeat: &mut ConsumerGroupHeartbeatRequest) -> io::Result<()> {
        let mut client = Client::connect_to_coordinator(&self.brokers, CoordinatorType::Group, GROUP).await?;
        while !self.is_stopping.get() {
            let response: ConsumerGroupHeartbeatResponse = client.call(HEARTBEAT, heartbeat).await?;
            let error = ErrorCode(response.error_code);
            // Kafka: a deposed coordinator may not know the group, as it may not know the member.
            let is_group_gone = error == ErrorCode::GROUP_ID_NOT_FOUND && heartbeat.member_epoch > 0;
            if is_group_gone || matches!(error, ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID)
            {
                return Ok(());
            }
            check_error_code(response.error_code)?;
            assert!(response.member_epoch >= heartbeat.member_epoch, "the member epoch decreased");
            heartbeat.member_epoch = response.member_epoch;
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter();
                let owned =
                    topics.map(|it| TopicPartitions { topic_id: it.topic_id, partitions: it.partitions });
                heartbeat.topic_partitions = Some(owned.collect());
            }
            for partition in heartbeat.topic_partitions.iter().flatten().flat_map(|it| &it.partitions) {
                self.history.observe_owner(*partition, heartbeat.member_epoch, &heartbeat.member_id);
            }
            if self.random.one_in(8) {
                return self.leave(&mut client, heartbeat).await;
            }
            host().sleep(Duration::from_millis(self.random.below(1000))).await;
        }
        Ok(())
    }

    async fn leave(&self, client: &mut Client, heartbeat: &ConsumerGroupHeartbeatRequest) -> io::Result<()> {
        let leaving = ConsumerGroupHeartbeatRequest { member_epoch: LEAVE_GROUP_EPOCH, ..heartbeat.clone() };
        let left: ConsumerGroupHeartbeatResponse = client.call(HEARTBEAT, &leaving).await?;
        let request = OffsetCommitRequest {
            member_id: heartbeat.member_id.clone(),
            generation_id_or_member_epoch: heartbeat.member_epoch,
            ..commit_request(GROUP, (&self.topic, 0), 0)
        };
        let response: OffsetCommitResponse = client.call(OFFSET_COMMIT, &request).await?;
        let is_committed = response.topics[0].partitions[0].error_code == 0;
        assert!(
            left.error_code != 0 || !is_committed,
            "a member committed an offset after leaving its group"
        );
        Ok(())
    }
}
