//! The exchanges that precede ordinary requests: API version negotiation, then SASL authentication, which is
//! repeated to re-authenticate.

use bytes::Bytes;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, Message, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use security::sasl::client::Client as SaslClient;
use security::sasl::credentials::ClientCredentials;

use super::{Connection, Pending, ProtocolError, Response, Software};

/// What the driver must do next to complete a handshake.
#[must_use = "the handshake is complete only after `Step::Done`"]
pub(crate) enum Step {
    /// Write `frame`, read the response to `pending`, and call [`Connection::on_response`].
    Send {
        frame: Bytes,
        pending: Pending,
        handshake: Handshake,
    },
    /// Call [`Challenge::evaluate`], then [`Connection::on_evaluated`].
    Evaluate(Challenge),
    Done,
}

/// A handshake that waits for a response.
pub(crate) struct Handshake(Awaited);

enum Awaited {
    ApiVersions,
    SaslHandshake { exchange: SaslExchange, initial_message: Vec<u8> },
    SaslAuthenticate(SaslExchange),
}

struct SaslExchange {
    mechanism: &'static str,
    client: SaslClient,
}

/// A SASL message from the server that has not been evaluated yet.
pub(crate) struct Challenge {
    exchange: SaslExchange,
    response: SaslAuthenticateResponse,
}

/// The result of [`Challenge::evaluate`].
pub(crate) struct ChallengeResult {
    exchange: SaslExchange,
    /// `None` if the exchange is complete.
    next_message: Result<Option<Vec<u8>>, String>,
    session_lifetime_ms: i64,
}

/// The ApiVersions version to send first, which every KRaft-based Kafka supports.
const API_VERSIONS_VERSION: i16 = 3;
/// The SaslHandshake version to send. From version 1, SASL messages are wrapped in SaslAuthenticate requests.
const SASL_HANDSHAKE_VERSION: i16 = 1;
/// Kafka: clients re-authenticate after 85 % of the session lifetime.
const REAUTHENTICATE_NS_PER_LIFETIME_MS: u64 = 850_000;

impl Connection {
    /// Starts the negotiation of API versions.
    pub(crate) fn negotiate(&mut self) -> Result<Step, ProtocolError> {
        self.send(&api_versions_request(), API_VERSIONS_VERSION, Awaited::ApiVersions)
    }

    /// Starts SASL authentication or re-authentication. `nonce` must be printable and unpredictable.
    pub(crate) fn authenticate(
        &mut self,
        credentials: &ClientCredentials,
        nonce: String,
    ) -> Result<Step, ProtocolError> {
        let mechanism = credentials.mechanism.name();
        let (client, initial_message) = SaslClient::new(credentials, nonce);
        let awaited =
            Awaited::SaslHandshake { exchange: SaslExchange { mechanism, client }, initial_message };
        self.send(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }, SASL_HANDSHAKE_VERSION, awaited)
    }

    /// Continues a handshake after [`Step::Send`].
    pub(crate) fn on_response(
        &mut self,
        handshake: Handshake,
        response: &Response,
    ) -> Result<Step, ProtocolError> {
        match handshake.0 {
            Awaited::ApiVersions => self.on_api_versions(response),
            Awaited::SaslHandshake { exchange, initial_message } => {
                let SaslHandshakeResponse { error_code: code, mechanisms: offered } = response.decode()?;
                if code != 0 {
                    return Err(ProtocolError::MechanismRejected {
                        mechanism: exchange.mechanism,
                        code,
                        offered,
                    });
                }
                self.send_sasl_message(exchange, initial_message)
            }
            Awaited::SaslAuthenticate(exchange) => {
                let response: SaslAuthenticateResponse = response.decode()?;
                match response.error_code {
                    0 => Ok(Step::Evaluate(Challenge { exchange, response })),
                    code => Err(ProtocolError::AuthenticationRejected {
                        mechanism: exchange.mechanism,
                        code,
                        message: response.error_message,
                    }),
                }
            }
        }
    }

    /// Continues a handshake after [`Step::Evaluate`]. `now_ns` is the time on the driver's monotonic clock.
    pub(crate) fn on_evaluated(
        &mut self,
        result: ChallengeResult,
        now_ns: u64,
    ) -> Result<Step, ProtocolError> {
        if let Some(message) = result.next_message.map_err(ProtocolError::InvalidChallenge)? {
            return self.send_sasl_message(result.exchange, message);
        }
        let lifetime_ms = u64::try_from(result.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        self.reauthenticate_at_ns =
            lifetime_ms.map(|ms| now_ns.saturating_add(ms.saturating_mul(REAUTHENTICATE_NS_PER_LIFETIME_MS)));
        Ok(Step::Done)
    }

    fn on_api_versions(&mut self, response: &Response) -> Result<Step, ProtocolError> {
        // Kafka: a server responds to an unsupported ApiVersions version with an error in version 0.
        if response.version > 0 && response.body.starts_with(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes())
        {
            return self.send(&ApiVersionsRequest::default(), 0, Awaited::ApiVersions);
        }
        let response: ApiVersionsResponse = response.decode()?;
        if response.error_code != 0 {
            return Err(ProtocolError::NegotiationRejected { code: response.error_code });
        }
        self.software = Software::of(&response);
        let rows = response.api_keys.iter();
        self.server_versions = rows.map(|row| (row.api_key, (row.min_version, row.max_version))).collect();
        Ok(Step::Done)
    }

    fn send_sasl_message(&mut self, exchange: SaslExchange, message: Vec<u8>) -> Result<Step, ProtocolError> {
        // A server that has accepted the SaslHandshake serves version 0, even if it does not advertise it.
        let version = self.version(ApiKey::SaslAuthenticate, i16::MAX).unwrap_or(0);
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        self.send(&request, version, Awaited::SaslAuthenticate(exchange))
    }

    fn send(
        &mut self,
        request: &impl Message,
        version: i16,
        awaited: Awaited,
    ) -> Result<Step, ProtocolError> {
        let (frame, pending) = self.encode(request, version)?;
        Ok(Step::Send { frame, pending, handshake: Handshake(awaited) })
    }
}

impl Challenge {
    /// Computes the client's next message. SCRAM's password hashing is deliberately slow, so a core must run
    /// this on a helper thread.
    pub(crate) fn evaluate(self) -> ChallengeResult {
        let Self { mut exchange, response } = self;
        let next_message = exchange.client.step(&response.auth_bytes);
        ChallengeResult { exchange, next_message, session_lifetime_ms: response.session_lifetime_ms }
    }
}

/// Returns an ApiVersions request that names this software.
pub fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: super::SOFTWARE_NAME.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    }
}
