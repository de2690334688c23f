//! A raw protocol client: sends any bytes, well-formed or not, and returns what the broker sends back.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use protocol::api_key::ApiKey;
use protocol::frame::{RequestHead, decode_response_head};
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::produce_response::PartitionProduceResponse;
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse, Message, ProduceRequest,
    ProduceResponse,
};
use protocol::primitives::Reader;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use rustix::net::{self, AddressFamily, SocketType};

/// The timeout for a response that must arrive.
const TIMEOUT: Duration = Duration::from_secs(60);
/// No response in any test is larger.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The memory budget for decoding a response. It is generous, because tests request large responses.
const DECODE_BUDGET_BYTES: usize = 1 << 30;
const CLIENT_ID: &str = "hostile";

/// The result of waiting for a frame.
#[derive(Debug)]
pub enum Received {
    /// A complete frame without its length prefix.
    Frame(Vec<u8>),
    Closed,
    TimedOut,
}

/// One connection.
pub struct Wire {
    stream: TcpStream,
    /// The correlation id of the latest call.
    correlation_id: i32,
}

impl Wire {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the broker accepts connections")
    }

    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self::new(stream))
    }

    fn new(stream: TcpStream) -> Self {
        Self { stream, correlation_id: 0 }
    }

    /// Connects from the given loopback address.
    pub fn connect_from(host: Ipv4Addr, address: SocketAddr) -> Self {
        let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
        net::bind(&socket, &SocketAddr::from((host, 0))).expect("an address of the loopback");
        net::connect(&socket, &address).expect("the broker accepts connections");
        Self::new(TcpStream::from(socket))
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends a body with a length prefix.
    pub fn send_frame(&mut self, body: &[u8]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(body.len() + 4);
        bytes.extend_from_slice(&(body.len() as i32).to_be_bytes());
        bytes.extend_from_slice(body);
        self.send(&bytes)
    }

    /// Shuts down the write side. Responses can still be received.
    pub fn finish(&self) {
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Resets the connection. Data in flight is lost, and the broker notices when it writes.
    pub fn reset(self) {
        net::sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO)).expect("an open socket");
    }

    pub fn set_write_timeout(&self, timeout: Duration) {
        self.stream.set_write_timeout(Some(timeout)).expect("a timeout that is not zero");
    }

    /// Waits for the next frame. A reset counts as closed.
    pub fn receive(&mut self, timeout: Duration) -> Received {
        self.stream.set_read_timeout(Some(timeout)).expect("a timeout that is not zero");
        match self.read_frame() {
            Ok(Some(frame)) => Received::Frame(frame),
            Ok(None) => Received::Closed,
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => Received::TimedOut,
                _ => Received::Closed,
            },
        }
    }

    fn read_frame(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut length = [0; 4];
        if self.stream.read(&mut length[..1])? == 0 {
            return Ok(None);
        }
        self.stream.read_exact(&mut length[1..])?;
        let length = usize::try_from(i32::from_be_bytes(length)).expect("the broker's lengths are positive");
        assert!(length <= RESPONSE_BYTES_MAX, "a response of {length} bytes is too large");
        let mut frame = vec![0; length];
        self.stream.read_exact(&mut frame)?;
        Ok(Some(frame))
    }

    /// Sends a request and waits for its response.
    ///
    /// # Panics
    /// If no response arrives, or it cannot be decoded.
    pub fn call<Q: Message, A: Message>(&mut self, version: i16, request: &Q) -> A {
        match self.try_call(version, request) {
            Ok(response) => response,
            Err(received) => panic!("{} {version} got no response: {received:?}", Q::NAME),
        }
    }

    pub fn try_call<Q: Message, A: Message>(&mut self, version: i16, request: &Q) -> Result<A, Received> {
        self.correlation_id += 1;
        self.send(&frame(version, self.correlation_id, request)).map_err(|_| Received::Closed)?;
        let body = match self.receive(TIMEOUT) {
            Received::Frame(body) => body,
            other => return Err(other),
        };
        let (correlation_id, response) = decode_response(&body, version);
        assert_eq!(correlation_id, self.correlation_id, "responses arrive in the order of the requests");
        Ok(response)
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32) {
        assert_eq!(self.try_create_topic(name, partitions), 0, "{name} is created");
    }

    /// Returns the error code.
    pub fn try_create_topic(&mut self, name: &str, partitions: i32) -> i16 {
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let response: CreateTopicsResponse = self.call(5, &request);
        response.topics[0].error_code
    }

    /// Produces one batch to one partition with acks=all, and returns that partition's response.
    pub fn produce(&mut self, topic: &str, index: i32, batch: &[u8]) -> PartitionProduceResponse {
        let mut response: ProduceResponse = self.call(9, &produce_request(topic, index, Some(batch), -1));
        response.responses.remove(0).partition_responses.remove(0)
    }

    /// Fetches one partition from an offset, without waiting for new records.
    pub fn fetch(&mut self, topic: &str, index: i32, offset: i64, bytes_max: i32) -> PartitionData {
        let mut response: FetchResponse = self.call(12, &fetch_request(topic, index, offset, bytes_max));
        assert_eq!(response.error_code, 0);
        response.responses.remove(0).partitions.remove(0)
    }
}

/// Encodes a request as a complete frame, with client id `hostile`.
pub fn frame<Q: Message>(version: i16, correlation_id: i32, request: &Q) -> Vec<u8> {
    let key = ApiKey::from_i16(Q::KEY.expect("a request")).expect("an API");
    let head = RequestHead { key, version, correlation_id, client_id: Some(CLIENT_ID.into()) };
    head.frame(request).expect("the request can be encoded").to_vec()
}

/// Decodes a response frame into its correlation id and body.
pub fn decode_response<A: Message>(frame: &[u8], version: i16) -> (i32, A) {
    let key = ApiKey::from_i16(A::KEY.expect("a response")).expect("an API");
    let mut reader = Reader::with_budget(frame, DECODE_BUDGET_BYTES);
    let correlation_id = decode_response_head(&mut reader, key, version).expect("a response header");
    (correlation_id, A::decode(&mut reader, version).expect("a response that can be read"))
}

pub fn produce_request(topic: &str, index: i32, batch: Option<&[u8]>, acks: i16) -> ProduceRequest {
    let records = batch.map(|batch| batch.to_vec().into());
    let partition_data = vec![PartitionProduceData { index, records }];
    let topic = TopicProduceData { name: topic.to_owned(), partition_data, ..TopicProduceData::default() };
    ProduceRequest { acks, timeout_ms: 30_000, topic_data: vec![topic], ..ProduceRequest::default() }
}

pub fn fetch_request(topic: &str, index: i32, offset: i64, bytes_max: i32) -> FetchRequest {
    let partition = FetchPartition {
        partition: index,
        fetch_offset: offset,
        partition_max_bytes: bytes_max,
        ..FetchPartition::default()
    };
    let topic = FetchTopic { topic: topic.to_owned(), partitions: vec![partition], ..FetchTopic::default() };
    FetchRequest { max_bytes: bytes_max, topics: vec![topic], ..FetchRequest::default() }
}

/// A batch of one value.
pub fn batch_of(codec: Codec, value: &[u8]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() });
    batch.append(-1, None, Some(value), &[]).expect("one record fits");
    batch.build().expect("one record fits")
}
