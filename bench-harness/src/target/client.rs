//! A minimal blocking Kafka client, for readiness probes and the `recovery` command.

use std::io::{self, Read};
use std::time::Duration;

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::{LENGTH_BYTES, RequestHead, decode_response_head, frame_len};
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, CreateTopicsRequest, CreateTopicsResponse, Message,
    ProduceRequest, ProduceResponse,
};
use protocol::primitives::Reader;

use crate::client::connection;
use crate::client::security::Security;
use crate::client::stream::Stream;
use crate::conditions::fixed::DEFAULT_REPLICATION;

/// A connection to one broker.
pub(crate) struct BlockingClient {
    stream: Stream,
    correlation_id: i32,
}

impl BlockingClient {
    /// Connects. `timeout` applies to connecting and to each later read and write.
    pub(crate) fn connect(address: &str, security: &Security, timeout: Duration) -> io::Result<Self> {
        let stream = connection::connect(address, security, timeout).map_err(io::Error::other)?;
        Ok(Self { stream, correlation_id: 0 })
    }

    pub(crate) fn call<Q: Message, A: Message>(&mut self, version: i16, request: &Q) -> io::Result<A> {
        self.send(version, request)?;
        self.receive(version)
    }

    /// Sends a request without waiting. Responses arrive in order, and the caller must match them.
    pub(crate) fn send<Q: Message>(&mut self, version: i16, request: &Q) -> io::Result<()> {
        let key = Q::KEY.and_then(ApiKey::from_i16).expect("only requests are sent");
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let client_id = Some("millstream-bench".into());
        let head = RequestHead { key, version, correlation_id: self.correlation_id, client_id };
        let frame = head.frame(request).map_err(io::Error::other)?;
        self.stream.write_all(&frame)
    }

    pub(crate) fn receive<A: Message>(&mut self, version: i16) -> io::Result<A> {
        let key = A::KEY.and_then(ApiKey::from_i16).expect("only responses are received");
        let mut prefix = [0; LENGTH_BYTES];
        self.stream.read_exact(&mut prefix)?;
        let len = frame_len(prefix, RESPONSE_BYTES_MAX).map_err(io::Error::other)?;
        let mut frame = vec![0; len];
        self.stream.read_exact(&mut frame)?;
        let mut reader = Reader::new(&frame);
        let malformed = |error| io::Error::other(format!("{}: {error}", A::NAME));
        decode_response_head(&mut reader, key, version).map_err(malformed)?;
        A::decode(&mut reader, version).map_err(malformed)
    }

    /// Sends ApiVersions to check that the broker is serving.
    pub(crate) fn api_versions(&mut self) -> io::Result<()> {
        let response: ApiVersionsResponse = self.call(0, &ApiVersionsRequest::default())?;
        checked("ApiVersions", response.error_code)
    }

    pub(crate) fn create_topic(&mut self, name: &str, partitions: i32) -> io::Result<()> {
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: DEFAULT_REPLICATION,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let response: CreateTopicsResponse = self.call(5, &request)?;
        checked("CreateTopics", only(response.topics)?.error_code)
    }

    /// Sends a batch with acks=all. Call [`Self::wait_for_ack`] for its response.
    pub(crate) fn produce(&mut self, topic: &str, partition: i32, batch: bytes::Bytes) -> io::Result<()> {
        let partition_data = vec![PartitionProduceData { index: partition, records: Some(batch) }];
        let topic = TopicProduceData { name: topic.to_owned(), partition_data, ..Default::default() };
        let request =
            ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() };
        self.send(PRODUCE_VERSION, &request)
    }

    /// Waits for the oldest outstanding Produce response, and returns its partition and base offset.
    pub(crate) fn wait_for_ack(&mut self) -> io::Result<(i32, i64)> {
        let response: ProduceResponse = self.receive(PRODUCE_VERSION)?;
        let response = only(only(response.responses)?.partition_responses)?;
        checked("Produce", response.error_code)?;
        Ok((response.index, response.base_offset))
    }
}

fn checked(api: &str, error_code: i16) -> io::Result<()> {
    match ErrorCode(error_code) {
        ErrorCode::NONE => Ok(()),
        code => Err(io::Error::other(format!("{api} failed with {}", code.name()))),
    }
}

fn only<T>(mut results: Vec<T>) -> io::Result<T> {
    match results.len() {
        1 => Ok(results.remove(0)),
        count => Err(io::Error::other(format!("expected one result in the response, got {count}"))),
    }
}

/// A flexible version that identifies topics by name, and that all recent brokers support.
const PRODUCE_VERSION: i16 = 9;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
