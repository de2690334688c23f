//! A connection to one broker: framing and API version negotiation.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::{self, RequestHead};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, Message};
use protocol::primitives::Reader;

use crate::error::ClientError;
use crate::settings::{SecuritySettings, Stream};
use sasl::SaslSession;

mod sasl;

const CLIENT_ID: &str = "millstream";
/// The maximum accepted response size. Fetch requests are limited to far less.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

pub struct BlockingConnection {
    address: String,
    stream: BufReader<Stream>,
    timeout: Duration,
    /// The lowest and highest version that the broker supports, by API key.
    supported_versions: BTreeMap<i16, (i16, i16)>,
    correlation_id: i32,
    /// The number of requests whose responses have not been read yet.
    in_flight: usize,
    sasl: Option<SaslSession>,
}

/// A request whose response has not been read yet. Responses arrive in request order.
#[must_use = "the response must be read"]
pub struct Pending {
    api: ApiKey,
    version: i16,
    correlation_id: i32,
}

impl BlockingConnection {
    /// Connects, negotiates API versions and authenticates.
    pub fn open(address: &str, timeout: Duration, security: &SecuritySettings) -> Result<Self, ClientError> {
        let unreachable = |source| ClientError::Unreachable { address: address.to_owned(), source };
        let stream = connect(address, timeout).map_err(unreachable)?;
        let stream = security.wrap(stream, address).map_err(unreachable)?;
        let supported_versions = BTreeMap::new();
        let stream = BufReader::with_capacity(64 << 10, stream);
        let sasl = security.credentials.clone().map(SaslSession::new);
        let address = address.to_owned();
        let mut connection =
            Self { address, stream, timeout, supported_versions, correlation_id: 0, in_flight: 0, sasl };
        connection.negotiate()?;
        connection.authenticate()?;
        Ok(connection)
    }

    fn negotiate(&mut self) -> Result<(), ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..ApiVersionsRequest::default()
        };
        let pending = self.write(ApiKey::ApiVersions, 3, &request)?;
        let response = self.read(&pending)?;
        // Kafka: a broker responds to an unsupported ApiVersions version with an error in version 0.
        let code = response.get(..2).map(|code| i16::from_be_bytes([code[0], code[1]]));
        let response = if code == Some(ErrorCode::UNSUPPORTED_VERSION.0) {
            let pending = self.write(ApiKey::ApiVersions, 0, &ApiVersionsRequest::default())?;
            let response = self.read(&pending)?;
            self.decode::<ApiVersionsResponse>(&pending, &response)?
        } else {
            self.decode::<ApiVersionsResponse>(&pending, &response)?
        };
        ClientError::check(response.error_code, None, || {
            format!("ApiVersions request to {} failed", self.address)
        })?;
        let keys = response.api_keys.iter();
        self.supported_versions = keys.map(|row| (row.api_key, (row.min_version, row.max_version))).collect();
        Ok(())
    }

    /// Sends a request in the highest version that both sides support, `version_max` at most. Requests may be
    /// pipelined.
    pub fn send<Q: Message>(&mut self, request: &Q, version_max: i16) -> Result<Pending, ClientError> {
        let api = Q::KEY.and_then(ApiKey::from_i16).expect("only requests are sent");
        let (ours, theirs) = (api.versions(), self.supported_versions.get(&api.as_i16()).copied());
        let version = theirs.and_then(|(lowest, highest)| {
            let version = ours.1.min(highest).min(version_max);
            (version >= ours.0.max(lowest)).then_some(version)
        });
        let unsupported = || ClientError::Unsupported { address: self.address.clone(), api: api.name() };
        let version = version.ok_or_else(unsupported)?;
        if self.in_flight == 0 && self.sasl.as_ref().is_some_and(SaslSession::needs_reauthentication) {
            self.authenticate()?;
        }
        self.write(api, version, request)
    }

    pub fn receive<A: Message>(&mut self, pending: &Pending) -> Result<A, ClientError> {
        let response = self.read(pending)?;
        self.decode(pending, &response)
    }

    fn write<Q: Message>(&mut self, api: ApiKey, version: i16, request: &Q) -> Result<Pending, ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let correlation_id = self.correlation_id;
        let head = RequestHead { key: api, version, correlation_id, client_id: Some(Cow::from(CLIENT_ID)) };
        let frame = head.frame(request).map_err(|error| self.malformed(api, &error))?;
        self.stream.get_mut().write_all(&frame).map_err(|error| self.lost(error))?;
        self.in_flight += 1;
        Ok(Pending { api, version, correlation_id })
    }

    /// Reads a response and returns its body.
    fn read(&mut self, pending: &Pending) -> Result<Vec<u8>, ClientError> {
        self.in_flight = self.in_flight.saturating_sub(1);
        let mut prefix = [0; frame::LENGTH_BYTES];
        self.stream.read_exact(&mut prefix).map_err(|error| self.lost(error))?;
        let bytes = frame::frame_len(prefix, RESPONSE_BYTES_MAX)
            .map_err(|error| self.malformed(pending.api, &error))?;
        // The buffer grows as bytes arrive, because the length prefix is not trusted.
        let mut response = Vec::new();
        (&mut self.stream).take(bytes as u64).read_to_end(&mut response).map_err(|error| self.lost(error))?;
        if response.len() < bytes {
            return Err(self.lost(io::ErrorKind::UnexpectedEof.into()));
        }
        let mut reader = Reader::new(&response);
        let correlation_id = frame::decode_response_head(&mut reader, pending.api, pending.version)
            .map_err(|error| self.malformed(pending.api, &error))?;
        if correlation_id != pending.correlation_id {
            let why = format!(
                "received a response with correlation ID {correlation_id} instead of {}",
                pending.correlation_id
            );
            return Err(self.malformed(pending.api, &why));
        }
        let head_bytes = response.len() - reader.remaining();
        response.drain(..head_bytes);
        Ok(response)
    }

    fn decode<A: Message>(&self, pending: &Pending, response: &[u8]) -> Result<A, ClientError> {
        debug_assert_eq!(A::KEY, Some(pending.api.as_i16()));
        A::from_bytes(response, pending.version).map_err(|error| self.malformed(pending.api, &error))
    }

    fn malformed(&self, api: ApiKey, why: &dyn std::fmt::Display) -> ClientError {
        ClientError::Malformed { address: self.address.clone(), api: api.name(), why: why.to_string() }
    }

    fn lost(&self, source: io::Error) -> ClientError {
        let address = self.address.clone();
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                ClientError::TimedOut { address, timeout: self.timeout }
            }
            _ => ClientError::Disconnected { address, source },
        }
    }
}

fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut failed = io::Error::other("the host name resolves to no address");
    for candidate in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&candidate, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                return Ok(stream);
            }
            Err(error) => failed = error,
        }
    }
    Err(failed)
}
