//! Drives a [`Connection`] on a blocking socket.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::Message;
use rustix::rand::{GetRandomFlags, getrandom};
use security::sasl::credentials::ClientCredentials;

use crate::connection::{Connection, Pending, ProtocolError, Received, Response, Step, api_of};
use crate::error::ClientError;
use crate::settings::{SecuritySettings, Stream};

const CLIENT_ID: &str = "millstream";
/// The maximum accepted response size. Fetch requests are limited to far less.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The most buffer space reserved for a response ahead of its arrival.
const READ_BYTES: usize = 64 << 10;

/// A connection to one broker. It re-authenticates before its SASL session expires.
pub struct BlockingConnection {
    address: String,
    stream: BufReader<Stream>,
    /// The timeout of each read and write.
    timeout: Duration,
    credentials: Option<ClientCredentials>,
    /// The zero of the clock that `connection` is given.
    opened: Instant,
    connection: Connection,
}

impl BlockingConnection {
    /// Connects, negotiates API versions and authenticates.
    pub fn open(address: &str, timeout: Duration, security: &SecuritySettings) -> Result<Self, ClientError> {
        let unreachable = |source| ClientError::Unreachable { address: address.to_owned(), source };
        let stream = connect(address, timeout).map_err(unreachable)?;
        let stream = security.wrap(stream, address).map_err(unreachable)?;
        let mut open = Self {
            address: address.to_owned(),
            stream: BufReader::with_capacity(READ_BYTES, stream),
            timeout,
            credentials: security.credentials.clone(),
            opened: Instant::now(),
            connection: Connection::new(CLIENT_ID, RESPONSE_BYTES_MAX),
        };
        let step = open.connection.negotiate();
        open.run_handshake(step)?;
        open.authenticate()?;
        Ok(open)
    }

    /// Sends a request in the highest version that both sides support, `version_max` at most. Requests may be
    /// pipelined.
    pub fn send<Q: Message>(&mut self, request: &Q, version_max: i16) -> Result<Pending, ClientError> {
        let version =
            self.connection.version(api_of::<Q>(), version_max).map_err(|error| self.failed(error))?;
        if self.connection.needs_reauthentication(|| self.now_ns()) {
            self.authenticate()?;
        }
        let (frame, pending) =
            self.connection.encode(request, version).map_err(|error| self.failed(error))?;
        self.write(&frame)?;
        Ok(pending)
    }

    /// Waits for the response to the oldest request in flight.
    pub fn receive<A: Message>(&mut self, pending: &Pending) -> Result<A, ClientError> {
        self.read(pending)?.decode().map_err(|error| self.failed(error))
    }

    /// Authenticates with SASL. Does nothing if no credentials are configured.
    fn authenticate(&mut self) -> Result<(), ClientError> {
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let step = self.connection.authenticate(credentials, nonce());
        self.run_handshake(step)
    }

    fn run_handshake(&mut self, mut step: Result<Step, ProtocolError>) -> Result<(), ClientError> {
        loop {
            step = match step.map_err(|error| self.failed(error))? {
                Step::Send { frame, pending, handshake } => {
                    self.write(&frame)?;
                    let response = self.read(&pending)?;
                    self.connection.on_response(handshake, &response)
                }
                Step::Evaluate(challenge) => {
                    self.connection.on_evaluated(challenge.evaluate(), self.now_ns())
                }
                Step::Done => return Ok(()),
            };
        }
    }

    fn write(&mut self, frame: &[u8]) -> Result<(), ClientError> {
        self.stream.get_mut().write_all(frame).map_err(|error| self.lost(error))
    }

    fn read(&mut self, pending: &Pending) -> Result<Response, ClientError> {
        loop {
            let missing = match self.connection.next_response(pending).map_err(|error| self.failed(error))? {
                Received::Complete(response) => return Ok(response),
                Received::Missing(bytes) => bytes,
            };
            let buffer = self.connection.read_buffer();
            let filled = buffer.len();
            buffer.resize(filled + missing.min(READ_BYTES), 0);
            if let Err(error) = self.stream.read_exact(&mut buffer[filled..]) {
                buffer.truncate(filled);
                return Err(self.lost(error));
            }
        }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn failed(&self, error: ProtocolError) -> ClientError {
        let address = self.address.clone();
        let malformed =
            |api: ApiKey, why| ClientError::Malformed { address: address.clone(), api: api.name(), why };
        let rejected = |what, code, message| ClientError::Rejected { what, code: ErrorCode(code), message };
        match error {
            ProtocolError::UnsupportedApi(api) => ClientError::Unsupported { address, api: api.name() },
            ProtocolError::Malformed { api, why } => malformed(api, why),
            ProtocolError::WrongCorrelationId { api, expected, received } => malformed(
                api,
                format!("received a response with correlation ID {received} instead of {expected}"),
            ),
            ProtocolError::NegotiationRejected { code } => {
                rejected(format!("ApiVersions request to {address} failed"), code, None)
            }
            ProtocolError::MechanismRejected { mechanism, code, offered } => {
                let offered = offered.join(", ");
                rejected(
                    format!("SASL handshake for {mechanism} failed (the broker offers {offered})"),
                    code,
                    None,
                )
            }
            ProtocolError::AuthenticationRejected { mechanism, code, message } => {
                rejected(format!("{mechanism} authentication failed"), code, message)
            }
            ProtocolError::InvalidChallenge(why) => malformed(ApiKey::SaslAuthenticate, why),
        }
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

fn nonce() -> String {
    let mut bytes = [0; 24];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("getrandom does not fail once Linux has booted");
    STANDARD_NO_PAD.encode(bytes)
}
