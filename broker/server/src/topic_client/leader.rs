//! Queries the leaders of a topic. Another broker gets a consumer's requests, so it may be Apache Kafka.

use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::list_offsets::{
    CONSUMER_REPLICA_ID, DEBUGGING_REPLICA_ID, EARLIEST, LATEST, OffsetQuery, found_offset,
};
use cluster::controller::ApiError;
use cluster::metadata::NO_LEADER;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::{FetchRequest, FetchResponse, Message};
use reactor::host;
use reactor::timeout::with_timeout;

use super::local_log::{FETCH_BYTES, Leader, LocalLog, Position};
use crate::broker_connections::{BrokerConnections, Lane};
use crate::context::CoreContext;
use crate::metadata::ControllerClient;
use crate::placement::PartitionId;
use crate::promise::either;

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct LeaderClient {
    context: Rc<CoreContext>,
    controller: Rc<ControllerClient>,
    brokers: Rc<BrokerConnections>,
    local_log: LocalLog,
    topic: &'static str,
    lane: Lane,
}

impl LeaderClient {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        controller: Rc<ControllerClient>,
        brokers: Rc<BrokerConnections>,
        topic: &'static str,
        lane: Lane,
    ) -> Self {
        Self { local_log: LocalLog::new(context.clone()), context, controller, brokers, topic, lane }
    }

    /// Returns the leader according to this broker's metadata, or `None` if that lacks the topic.
    pub(crate) fn find(&self, index: i32) -> Result<Option<Leader>, ApiError> {
        let image = self.context.image.borrow();
        let Some(topic) = image.topics.by_name(self.topic) else { return Ok(None) };
        let state = topic.partition(index).filter(|state| state.leader != NO_LEADER);
        let state = state.ok_or_else(|| unavailable(format!("{}-{index} has no leader", self.topic)))?;
        let partition = PartitionId { topic: topic.id, index };
        Ok(Some(Leader { partition, broker: state.leader, epoch: state.leader_epoch }))
    }

    /// Checks that no later leader has acknowledged anything before this call. An isolated broker may not
    /// know that it was replaced, or that the topic was created.
    ///
    /// The ISR proves that within a round trip. Otherwise the next fetch of the metadata log does.
    pub(crate) async fn confirm(&self, index: i32, leader: Option<Leader>) -> Result<(), ApiError> {
        let (topic, started_ns) = (self.topic, host().now_ns());
        let by_metadata = async {
            while !self.controller.has_metadata_as_of(started_ns) {
                host().sleep(METADATA_POLL_INTERVAL).await;
            }
        };
        let by_isr = async {
            match leader {
                Some(leader) if self.is_followed_by_isr(leader).await => {}
                _ => pending().await,
            }
        };
        match with_timeout(CONFIRMATION_TIMEOUT, either(by_metadata, by_isr)).await {
            Some(()) if self.find(index)? == leader => Ok(()),
            Some(()) => Err(unavailable(format!("the leader of {topic} is changing"))),
            None => Err(unavailable(format!(
                "this broker reaches neither the replicas of {topic} nor the active controller"
            ))),
        }
    }

    /// Whether the ISR is a majority of the replicas, and all its followers are still in the leader's epoch.
    async fn is_followed_by_isr(&self, leader: Leader) -> bool {
        let state = self.context.partition_state(leader.partition);
        let Some(state) = state.filter(|it| it.isr.len() * 2 > it.replicas.len()) else { return false };
        for &broker in
            state.isr.iter().filter(|id| ![leader.broker, self.context.config.node_id].contains(id))
        {
            if self.list_offset(broker, leader, DEBUGGING_REPLICA_ID, EARLIEST).await.is_err() {
                return false;
            }
        }
        true
    }

    pub(crate) async fn start_offset(&self, leader: Leader) -> Result<i64, ApiError> {
        if self.is_local(leader) {
            return self
                .local_log
                .start_offset(leader)
                .await
                .map_err(|code| self.read_error(leader.broker, code));
        }
        self.list_offset(leader.broker, leader, CONSUMER_REPLICA_ID, EARLIEST).await
    }

    /// Fails while a new leader's high watermark may be below its predecessor's, which Fetch would not show.
    pub(crate) async fn high_watermark(&self, leader: Leader) -> Result<i64, ApiError> {
        if self.is_local(leader) {
            return self
                .local_log
                .high_watermark(leader)
                .await
                .map_err(|code| self.read_error(leader.broker, code));
        }
        self.list_offset(leader.broker, leader, CONSUMER_REPLICA_ID, LATEST).await
    }

    /// Fails with OFFSET_OUT_OF_RANGE if the log does not continue at `position`.
    pub(crate) async fn fetch(&self, leader: Leader, position: Position) -> Result<Vec<Bytes>, ApiError> {
        let failed = |code| self.read_error(leader.broker, code);
        if self.is_local(leader) {
            return self.local_log.fetch(leader, position).await.map_err(failed);
        }
        let partitions = vec![FetchPartition {
            partition: leader.partition.index,
            current_leader_epoch: leader.epoch,
            fetch_offset: position.offset,
            last_fetched_epoch: position.last_epoch.unwrap_or(-1),
            partition_max_bytes: FETCH_BYTES as i32,
            ..Default::default()
        }];
        let request = FetchRequest {
            replica_state: ReplicaState { replica_id: DEBUGGING_REPLICA_ID, ..Default::default() },
            topics: vec![FetchTopic { topic_id: leader.partition.topic, partitions, ..Default::default() }],
            ..Default::default()
        };
        let response: FetchResponse = self.send(leader.broker, &request).await?;
        // Kafka: a throttled fetch gets an empty response.
        let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let fetched = fetched.ok_or_else(|| failed(ErrorCode::THROTTLING_QUOTA_EXCEEDED))?;
        match ErrorCode(fetched.error_code) {
            ErrorCode::NONE if fetched.diverging_epoch.end_offset >= 0 => {
                Err(failed(ErrorCode::OFFSET_OUT_OF_RANGE))
            }
            ErrorCode::NONE => Ok(fetched.records.into_iter().collect()),
            code => Err(failed(code)),
        }
    }

    async fn list_offset(
        &self,
        broker: i32,
        leader: Leader,
        replica_id: i32,
        timestamp: i64,
    ) -> Result<i64, ApiError> {
        let (partition, leader_epoch) = (leader.partition.index, leader.epoch);
        let request =
            OffsetQuery { topic: self.topic, partition, leader_epoch, timestamp }.request(replica_id);
        found_offset(&self.send(broker, &request).await?)
            .and_then(|offset| offset.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR))
            .map_err(|code| self.read_error(broker, code))
    }

    async fn send<Q: Message, A: Message>(&self, broker: i32, request: &Q) -> Result<A, ApiError> {
        let response = self.brokers.send_to_broker(broker, self.lane, request).await;
        response
            .map_err(|error| unavailable(format!("cannot read {} from broker {broker}: {error}", self.topic)))
    }

    fn is_local(&self, leader: Leader) -> bool {
        leader.broker == self.context.config.node_id
    }

    fn read_error(&self, broker: i32, code: ErrorCode) -> ApiError {
        let message = format!("cannot read {} from broker {broker}: {code}", self.topic);
        match code {
            ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::KAFKA_STORAGE_ERROR => ApiError::new(code, message),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                ApiError::new(ErrorCode::INVALID_CONFIG, message + "; allow the brokers READ on the topic")
            }
            _ => unavailable(message),
        }
    }
}

fn unavailable(message: String) -> ApiError {
    ApiError::new(ErrorCode::LEADER_NOT_AVAILABLE, message)
}
