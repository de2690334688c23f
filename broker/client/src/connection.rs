//! The client side of one Kafka connection, as a state machine without I/O or a clock.
//!
//! A driver writes the frames that [`Connection::encode`] returns, reads into [`Connection::read_buffer`],
//! and calls [`Connection::next_response`] until the response is complete. On a new connection it first runs
//! the [`Step`]s of [`Connection::negotiate`] and, with SASL, of [`Connection::authenticate`].

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use protocol::api_key::ApiKey;
use protocol::frame::{self, LENGTH_BYTES, RequestHead};
use protocol::messages::Message;
use protocol::primitives::Reader;

mod handshake;
mod software;

pub(crate) use handshake::Step;
pub use handshake::api_versions_request;
pub use software::Software;

/// The client software name in ApiVersions. Brokers advertise their private APIs only to this software.
pub const SOFTWARE_NAME: &str = "millstream";

/// The protocol state of one connection.
pub struct Connection {
    client_id: String,
    response_bytes_max: usize,
    /// The lowest and highest version that the server supports, by API key.
    server_versions: BTreeMap<i16, (i16, i16)>,
    software: Option<Software>,
    /// The correlation id of the latest request.
    correlation_id: i32,
    /// The number of requests whose responses have not been received yet.
    in_flight: usize,
    read_buffer: BytesMut,
    /// When the SASL session is about to expire, on the driver's clock. `None` if it never expires.
    reauthenticate_at_ns: Option<u64>,
}

/// A request whose response has not been received yet. Responses arrive in request order.
#[must_use = "the response must be read"]
#[derive(Clone, Copy, Debug)]
pub struct Pending {
    pub(crate) api: ApiKey,
    version: i16,
    correlation_id: i32,
}

/// How much of a response has been received.
#[derive(Debug)]
pub(crate) enum Received {
    Complete(Response),
    /// At least this many more bytes are needed. The number comes from the server, so a driver allocates for
    /// only a part of it at a time.
    Missing(usize),
}

/// An undecoded response.
#[derive(Debug)]
pub struct Response {
    pub api: ApiKey,
    pub version: i16,
    /// The bytes after the header. They share the memory of the read buffer, so records are not copied.
    pub body: Bytes,
}

/// A failure of the protocol. Each driver converts it to its own error, which names the server.
#[derive(Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// The client and the server have no version of this API in common.
    UnsupportedApi(ApiKey),
    /// A request cannot be encoded, or a response cannot be decoded.
    Malformed { api: ApiKey, why: String },
    /// The response belongs to another request.
    WrongCorrelationId { api: ApiKey, expected: i32, received: i32 },
    /// The ApiVersions response has an error code.
    NegotiationRejected { code: i16 },
    /// The SaslHandshake response has an error code.
    MechanismRejected { mechanism: &'static str, code: i16, offered: Vec<String> },
    /// A SaslAuthenticate response has an error code.
    AuthenticationRejected { mechanism: &'static str, code: i16, message: Option<String> },
    /// The SASL mechanism does not accept the server's challenge.
    InvalidChallenge(String),
}

impl Connection {
    pub fn new(client_id: impl Into<String>, response_bytes_max: usize) -> Self {
        Self {
            client_id: client_id.into(),
            response_bytes_max,
            server_versions: BTreeMap::new(),
            software: None,
            correlation_id: 0,
            in_flight: 0,
            read_buffer: BytesMut::new(),
            reauthenticate_at_ns: None,
        }
    }

    /// Returns the highest version of `api` that both sides support, `version_max` at most.
    pub fn version(&self, api: ApiKey, version_max: i16) -> Result<i16, ProtocolError> {
        let (our_min, our_max) = api.versions();
        let version = self.server_versions.get(&api.as_i16()).and_then(|&(server_min, server_max)| {
            let version = our_max.min(server_max).min(version_max);
            (version >= our_min.max(server_min)).then_some(version)
        });
        version.ok_or(ProtocolError::UnsupportedApi(api))
    }

    pub(crate) fn software(&self) -> Option<&Software> {
        self.software.as_ref()
    }

    /// Encodes a request as a frame, which the driver must write. Requests may be pipelined.
    pub fn encode<Q: Message>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Result<(Bytes, Pending), ProtocolError> {
        let api = api_of::<Q>();
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let correlation_id = self.correlation_id;
        let client_id = Some(Cow::from(&*self.client_id));
        let head = RequestHead { key: api, version, correlation_id, client_id };
        let frame = head.frame(request).map_err(|error| malformed(api, &error))?;
        self.in_flight += 1;
        Ok((frame, Pending { api, version, correlation_id }))
    }

    /// The buffer to which the driver appends the bytes that it receives.
    pub(crate) fn read_buffer(&mut self) -> &mut BytesMut {
        &mut self.read_buffer
    }

    /// Removes the response to `pending`, the oldest request in flight, from the read buffer if it is
    /// complete.
    pub(crate) fn next_response(&mut self, pending: &Pending) -> Result<Received, ProtocolError> {
        let buffered = self.read_buffer.len();
        let Some(prefix) = self.read_buffer.first_chunk() else {
            return Ok(Received::Missing(LENGTH_BYTES - buffered));
        };
        let bytes = frame::frame_len(*prefix, self.response_bytes_max)
            .map_err(|error| malformed(pending.api, &error))?;
        if buffered < LENGTH_BYTES + bytes {
            return Ok(Received::Missing(LENGTH_BYTES + bytes - buffered));
        }
        self.read_buffer.advance(LENGTH_BYTES);
        let frame = self.read_buffer.split_to(bytes).freeze();
        self.parse_response(pending, frame).map(Received::Complete)
    }

    /// Like [`Self::next_response`], for a driver that reads frames itself. `frame` has no length prefix.
    pub(crate) fn parse_response(
        &mut self,
        pending: &Pending,
        mut frame: Bytes,
    ) -> Result<Response, ProtocolError> {
        self.in_flight = self.in_flight.saturating_sub(1);
        let Pending { api, version, correlation_id: expected } = *pending;
        let mut reader = Reader::new(&frame);
        let received =
            frame::decode_response_head(&mut reader, api, version).map_err(|error| malformed(api, &error))?;
        if received != expected {
            return Err(ProtocolError::WrongCorrelationId { api, expected, received });
        }
        let head_bytes = frame.len() - reader.remaining();
        frame.advance(head_bytes);
        Ok(Response { api, version, body: frame })
    }

    /// Whether the SASL session is about to expire. The driver then authenticates again or reconnects. This
    /// is false while requests are in flight, because their responses would arrive within the SASL exchange.
    pub(crate) fn needs_reauthentication(&self, now_ns: impl FnOnce() -> u64) -> bool {
        self.in_flight == 0 && self.is_expiring(now_ns)
    }

    pub(crate) fn is_expiring(&self, now_ns: impl FnOnce() -> u64) -> bool {
        self.reauthenticate_at_ns.is_some_and(|at_ns| now_ns() >= at_ns)
    }
}

impl Response {
    /// Decodes the body within the protocol's default memory budget.
    pub fn decode<A: Message>(&self) -> Result<A, ProtocolError> {
        self.decode_from(Reader::new(&self.body))
    }

    /// Decodes the body into values that take at most `budget` bytes of memory.
    pub(crate) fn decode_with_budget<A: Message>(&self, budget: usize) -> Result<A, ProtocolError> {
        self.decode_from(Reader::with_budget(&self.body, budget))
    }

    fn decode_from<A: Message>(&self, mut reader: Reader<'_>) -> Result<A, ProtocolError> {
        debug_assert_eq!(A::KEY, Some(self.api.as_i16()));
        A::decode(&mut reader, self.version).map_err(|error| malformed(self.api, &error))
    }
}

/// Returns the API that a request or response belongs to.
pub(crate) fn api_of<M: Message>() -> ApiKey {
    M::KEY.and_then(ApiKey::from_i16).expect("requests and responses have an API key")
}

fn malformed(api: ApiKey, error: &dyn std::error::Error) -> ProtocolError {
    ProtocolError::Malformed { api, why: error.to_string() }
}

#[cfg(test)]
mod tests;
