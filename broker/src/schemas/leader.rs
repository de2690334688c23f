//! Queries the leader of `_schemas-0`. Another broker gets a consumer's requests, so it may be Apache Kafka.

use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{EARLIEST, LATEST};
use cluster::controller::ApiError;
use cluster::metadata::NO_LEADER;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, Message};
use reactor::host;
use reactor::timeout::with_timeout;

use super::local_log::{FETCH_BYTES, LocalLog};
use super::snapshot::{Leader, Position};
use crate::broker_connections::{BrokerConnections, Lane};
use crate::config::schema_registry::SCHEMAS_TOPIC;
use crate::context::CoreContext;
use crate::coordinator::lag::DEBUGGING_REPLICA_ID;
use crate::metadata::ControllerClient;
use crate::placement::PartitionId;
use crate::promise::either;

const CONSUMER_REPLICA_ID: i32 = -1;
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct LeaderClient {
    context: Rc<CoreContext>,
    controller: Rc<ControllerClient>,
    brokers: Rc<BrokerConnections>,
    local_log: Rc<LocalLog>,
}

impl LeaderClient {
    pub(super) fn new(
        context: Rc<CoreContext>,
        controller: Rc<ControllerClient>,
        brokers: Rc<BrokerConnections>,
        local_log: Rc<LocalLog>,
    ) -> Self {
        Self { context, controller, brokers, local_log }
    }

    /// Returns the leader according to this broker's metadata, or `None` if that lacks the topic.
    pub(super) fn find(&self) -> Result<Option<Leader>, ApiError> {
        let image = self.context.image.borrow();
        let Some(topic) = image.topics.by_name(SCHEMAS_TOPIC) else { return Ok(None) };
        match topic.partitions() {
            [state] if state.leader != NO_LEADER => {
                let partition = PartitionId { topic: topic.id, index: 0 };
                Ok(Some(Leader { partition, broker: state.leader, epoch: state.leader_epoch }))
            }
            [] | [_] => Err(unavailable(format!("the topic {SCHEMAS_TOPIC} has no leader"))),
            partitions => {
                let message = format!(
                    "the topic {SCHEMAS_TOPIC} has {} partitions, but the schema registry needs exactly one; \
                     if it holds no schemas, delete it",
                    partitions.len()
                );
                Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
            }
        }
    }

    /// Checks that no later leader has acknowledged anything before this call. An isolated broker may not
    /// know that it was replaced, or that the topic was created.
    ///
    /// The ISR proves that within a round trip. Otherwise the next fetch of the metadata log does.
    pub(super) async fn confirm(&self, leader: Option<Leader>) -> Result<(), ApiError> {
        let started_ns = host().now_ns();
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
            Some(()) if self.find()? == leader => Ok(()),
            Some(()) => Err(unavailable(format!("the leader of {SCHEMAS_TOPIC} is changing"))),
            None => Err(unavailable(format!(
                "this broker reaches neither the replicas of {SCHEMAS_TOPIC} nor the active controller"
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
            if self.list_offset(broker, leader.epoch, DEBUGGING_REPLICA_ID, EARLIEST).await.is_err() {
                return false;
            }
        }
        true
    }

    pub(super) async fn start_offset(&self, leader: Leader) -> Result<i64, ApiError> {
        if self.is_local(leader) {
            return self.local_log.start_offset(leader).await.map_err(|code| read_error(leader.broker, code));
        }
        self.list_offset(leader.broker, leader.epoch, CONSUMER_REPLICA_ID, EARLIEST).await
    }

    /// Fails while a new leader's high watermark may be below its predecessor's, which Fetch would not show.
    pub(super) async fn high_watermark(&self, leader: Leader) -> Result<i64, ApiError> {
        if self.is_local(leader) {
            return self
                .local_log
                .high_watermark(leader)
                .await
                .map_err(|code| read_error(leader.broker, code));
        }
        self.list_offset(leader.broker, leader.epoch, CONSUMER_REPLICA_ID, LATEST).await
    }

    /// Fails with OFFSET_OUT_OF_RANGE if the log does not continue at `position`.
    pub(super) async fn fetch(&self, leader: Leader, position: Position) -> Result<Vec<Bytes>, ApiError> {
        let failed = |code| read_error(leader.broker, code);
        if self.is_local(leader) {
            return self.local_log.fetch(leader, position).await.map_err(failed);
        }
        let partitions = vec![FetchPartition {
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
        epoch: i32,
        replica_id: i32,
        timestamp: i64,
    ) -> Result<i64, ApiError> {
        let partitions =
            vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: epoch, timestamp }];
        let topics = vec![ListOffsetsTopic { name: SCHEMAS_TOPIC.to_owned(), partitions }];
        let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
        let response: ListOffsetsResponse = self.send(broker, &request).await?;
        match response.topics.iter().flat_map(|topic| &topic.partitions).next() {
            Some(found) if found.error_code == 0 => Ok(found.offset),
            Some(found) => Err(read_error(broker, ErrorCode(found.error_code))),
            None => Err(read_error(broker, ErrorCode::UNKNOWN_SERVER_ERROR)),
        }
    }

    async fn send<Q: Message, A: Message>(&self, broker: i32, request: &Q) -> Result<A, ApiError> {
        let response = self.brokers.send_to_broker(broker, Lane::Schemas, request).await;
        response.map_err(|error| {
            unavailable(format!("cannot read {SCHEMAS_TOPIC} from broker {broker}: {error}"))
        })
    }

    fn is_local(&self, leader: Leader) -> bool {
        leader.broker == self.context.config.node_id
    }
}

fn read_error(broker: i32, code: ErrorCode) -> ApiError {
    let message = format!("cannot read {SCHEMAS_TOPIC} from broker {broker}: {code}");
    match code {
        ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::KAFKA_STORAGE_ERROR => ApiError::new(code, message),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            ApiError::new(ErrorCode::INVALID_CONFIG, message + "; allow the brokers READ on the topic")
        }
        _ => unavailable(message),
    }
}

fn unavailable(message: String) -> ApiError {
    ApiError::new(ErrorCode::LEADER_NOT_AVAILABLE, message)
}
