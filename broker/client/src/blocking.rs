//! Drives a [`Connection`] on a blocking socket.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::io::{self, BufReader, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{Message, SaslHandshakeRequest, SaslHandshakeResponse};
use rustix::rand::{GetRandomFlags, getrandom};
use rustls::AlertDescription;
use security::tls::configs;
use security::tls::failure::{explain, explain_io};
use security::tls::settings::SslSettings;

use crate::connection::{Connection, Pending, ProtocolError, Received, Response, Software, Step, api_of};
use crate::error::{ClientError, Mismatch};
use crate::settings::ClientSettings;

pub(crate) mod roster;
mod socket;
mod stream;
#[cfg(test)]
mod tests;
mod witnesses;

use roster::{Remote, Roster, Silence};
use socket::{GivenUp, Socket};
use stream::Stream;
use witnesses::Witnesses;

/// The timeout of the second connection that finds out why a server closed the first.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum accepted response size. Fetch requests are limited to far less.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The most buffer space reserved for a response ahead of its arrival.
const READ_BYTES: usize = 64 << 10;

/// A connection to one broker. It re-authenticates before its SASL session expires.
pub(crate) struct BlockingConnection {
    address: String,
    stream: BufReader<Stream>,
    /// The timeout of each read and write.
    timeout: Duration,
    settings: ClientSettings,
    /// Whether the server has responded to a request other than those of the handshake.
    is_admitted: bool,
    /// The zero of the clock that `connection` is given.
    opened: Instant,
    connection: Connection,
}

impl BlockingConnection {
    /// Connects, negotiates API versions and authenticates.
    pub(crate) fn open(
        address: &str,
        connect_timeout: Duration,
        timeout: Duration,
        settings: &ClientSettings,
        roster: Option<&Roster>,
    ) -> Result<Self, ClientError> {
        let mut open = Self::connect(address, connect_timeout, timeout, settings, roster)?;
        open.negotiate().map_err(|error| open.explain_failed_negotiation(error))?;
        open.authenticate()?;
        Ok(open)
    }

    fn connect(
        address: &str,
        connect_timeout: Duration,
        timeout: Duration,
        settings: &ClientSettings,
        roster: Option<&Roster>,
    ) -> Result<Self, ClientError> {
        let (destination, tls) = settings.route(address);
        let remote =
            roster.cloned().map(|roster| Remote { roster, address: address.to_owned(), is_opening: true });
        let stream = Socket::connect(destination, connect_timeout, timeout, remote)
            .and_then(|socket| Stream::new(socket, destination, tls))
            .map_err(|source| ClientError::Unreachable { address: address.to_owned(), source })?;
        Ok(Self {
            address: address.to_owned(),
            stream: BufReader::with_capacity(READ_BYTES, stream),
            timeout,
            settings: settings.clone(),
            is_admitted: false,
            opened: Instant::now(),
            connection: Connection::new(settings.client_id.clone(), RESPONSE_BYTES_MAX),
        })
    }

    fn negotiate(&mut self) -> Result<(), ClientError> {
        let reply = self.stream.get_mut().start_tls().map_err(|error| self.lost(error))?;
        match reply.as_deref().map(Mismatch::of_reply) {
            None | Some(Mismatch::TlsRequired) => {}
            Some(cause) => return Err(self.mismatch(cause)),
        }
        let step = self.connection.negotiate();
        self.run_handshake(step)
    }

    fn explain_failed_negotiation(&mut self, error: ClientError) -> ClientError {
        let cause = match (&error, &self.connection.read_buffer()[..]) {
            (ClientError::Malformed { .. }, start @ [_, ..]) => Mismatch::of_reply(start),
            (ClientError::Disconnected { .. }, []) if self.settings.tls.is_none() => {
                if !responds_to_tls(&self.address, self.timeout.min(PROBE_TIMEOUT)) {
                    return error;
                }
                Mismatch::TlsRequired
            }
            _ => return error,
        };
        self.mismatch(cause)
    }

    /// Sends a request in the highest version that both sides support, `version_max` at most. Requests may be
    /// pipelined.
    pub(crate) fn send<Q: Message>(&mut self, request: &Q, version_max: i16) -> Result<Pending, ClientError> {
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
    pub(crate) fn receive<A: Message>(&mut self, pending: &Pending) -> Result<A, ClientError> {
        let response = self.read(pending).map_err(|error| self.explain_rejected_request(error))?;
        self.is_admitted = true;
        response.decode().map_err(|error| self.failed(error))
    }

    /// A SASL listener closes the connection at the first request of a client that has not authenticated.
    fn explain_rejected_request(&self, error: ClientError) -> ClientError {
        let is_anonymous = !self.is_admitted && self.settings.credentials.is_none();
        if !is_anonymous || !matches!(error, ClientError::Disconnected { .. }) {
            return error;
        }
        match self.offered_mechanisms() {
            Ok(offered) if !offered.is_empty() => self.mismatch(Mismatch::SaslRequired { offered }),
            _ => error,
        }
    }

    /// Queries the listener's SASL mechanisms on a new connection, without authenticating.
    fn offered_mechanisms(&self) -> Result<Vec<String>, ClientError> {
        let timeout = self.timeout.min(PROBE_TIMEOUT);
        let mut probe = Self::connect(&self.address, timeout, timeout, &self.settings, None)?;
        probe.negotiate()?;
        let pending = probe.send(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, i16::MAX)?;
        let response: SaslHandshakeResponse =
            probe.read(&pending)?.decode().map_err(|error| self.failed(error))?;
        Ok(response.mechanisms)
    }

    /// Whether the socket receives data or fails within a tenth of a second.
    pub(crate) fn becomes_readable(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let wait = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
        poll(&mut [PollFd::new(&self.socket(), PollFlags::IN)], Some(&wait)).is_ok_and(|ready| ready > 0)
    }

    /// Waits for the first bytes of the only response in flight. A cancellation counts as a timeout.
    pub(crate) fn await_response(&self, is_cancelled: &dyn Fn() -> bool) -> Result<(), ClientError> {
        let mut silence = Silence::start();
        while !self.becomes_readable() {
            if is_cancelled() || silence.elapsed() >= self.timeout || self.is_given_up(&mut silence) {
                return Err(self.lost(io::ErrorKind::TimedOut.into()));
            }
        }
        Ok(())
    }

    pub(crate) fn software(&self) -> Option<&Software> {
        self.connection.software()
    }

    pub(crate) fn socket(&self) -> BorrowedFd<'_> {
        self.stream.get_ref().socket().as_fd()
    }

    /// For a caller that waits by itself: whether the cluster has given up on this broker.
    pub(crate) fn is_given_up(&self, silence: &mut Silence) -> bool {
        self.stream.get_ref().socket().is_given_up(silence)
    }

    /// Authenticates with SASL. Does nothing if no credentials are configured.
    fn authenticate(&mut self) -> Result<(), ClientError> {
        let Some(credentials) = &self.settings.credentials else { return Ok(()) };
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
            ProtocolError::UnsupportedApi(_) if self.is_controller() => self.mismatch(Mismatch::Controller),
            ProtocolError::UnsupportedApi(api) => ClientError::Unsupported { address, api: api.name() },
            ProtocolError::Malformed { api, why } => malformed(api, why),
            ProtocolError::WrongCorrelationId { api, expected, received } => malformed(
                api,
                format!("received a response with correlation ID {received} instead of {expected}"),
            ),
            ProtocolError::NegotiationRejected { code } => {
                rejected(format!("ApiVersions request to {address} failed"), code, None)
            }
            ProtocolError::MechanismRejected { code, offered, .. } if offered.is_empty() => {
                rejected(format!("the listener at {address} does not use SASL"), code, None)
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

    fn is_controller(&self) -> bool {
        let serves = |api| self.connection.version(api, i16::MAX).is_ok();
        serves(ApiKey::Vote) && !serves(ApiKey::Produce)
    }

    fn lost(&self, source: io::Error) -> ClientError {
        let address = self.address.clone();
        let tls_error = source.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        if let Some(error) = tls_error.filter(|_| !self.is_admitted) {
            let has_key =
                self.settings.tls.as_ref().is_some_and(|it| it.client_auth_cert_resolver.has_certs());
            return self.mismatch(Mismatch::Tls(match error {
                // Java sends this alert for a missing certificate too.
                rustls::Error::AlertReceived(AlertDescription::BadCertificate) if !has_key => {
                    explain(&rustls::Error::AlertReceived(AlertDescription::CertificateRequired))
                }
                error => explain(error),
            }));
        }
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                let fenced = source.get_ref().and_then(|inner| inner.downcast_ref::<GivenUp>());
                ClientError::TimedOut { address, timeout: fenced.map_or(self.timeout, |it| it.0) }
            }
            io::ErrorKind::UnexpectedEof => {
                let source = io::Error::new(source.kind(), "the server closed it");
                ClientError::Disconnected { address, source }
            }
            _ => ClientError::Disconnected { address, source: explain_io(source) },
        }
    }

    fn mismatch(&self, cause: Mismatch) -> ClientError {
        ClientError::Mismatch { address: self.address.clone(), cause, uses_tls: self.settings.tls.is_some() }
    }
}

pub(crate) fn new_roster(bootstrap: &[String], settings: ClientSettings) -> Roster {
    let mut witnesses = Witnesses::new(settings);
    Roster::new(bootstrap, move |witness, question| witnesses.ask(witness, question))
}

/// Formats an advertised host and port as an address.
pub fn address_of(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Whether the server replies to a ClientHello with a TLS record. The handshake is not completed.
fn responds_to_tls(address: &str, timeout: Duration) -> bool {
    let Ok(config) = configs::unverified_client(&SslSettings::default()) else { return false };
    let reply = Socket::connect(address, timeout, timeout, None)
        .and_then(|socket| Stream::new(socket, address, Some(&config))?.start_tls());
    reply.is_ok_and(|start| Mismatch::of_reply(&start.unwrap_or_default()) == Mismatch::TlsRequired)
}

fn nonce() -> String {
    STANDARD_NO_PAD.encode(random_bytes::<24>())
}

pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("getrandom does not fail once Linux has booted");
    bytes
}
