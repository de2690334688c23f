//! The server side of one SASL exchange, for any mechanism.

use cluster::metadata::Security;

use super::jwt::{Jwks, TokenError};
use super::scram::{self, Credential, Hash};
use super::{gssapi, oauthbearer, plain};
use crate::config::sasl::{Gssapi, Mechanism, Sasl};

/// Looks up a delegation token by id, returning its identity and SCRAM credential.
type FindToken<'a> = dyn Fn(&str, Hash) -> Option<(Authenticated, Credential)> + 'a;

/// Everything that a server-side mechanism may look up.
pub(crate) struct AuthContext<'a> {
    pub(crate) sasl: &'a Sasl,
    pub(crate) security: &'a Security,
    /// Finds a delegation token's owner and credential by token id.
    pub(crate) token: &'a FindToken<'a>,
    /// The identity provider's keys, if they are loaded.
    pub(crate) jwks: Option<&'a Jwks>,
    /// Called with the reason when a bearer token is rejected.
    pub(crate) on_invalid_token: &'a dyn Fn(TokenError),
    pub(crate) now_ms: i64,
    /// A fresh, printable and unpredictable nonce.
    pub(crate) nonce: &'a str,
}

/// The identity that a client has proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Authenticated {
    pub(crate) user: String,
    pub(crate) by_token: bool,
    /// When the credential expires.
    pub(crate) expires_ms: Option<i64>,
}

impl Authenticated {
    pub(crate) fn user(name: &str) -> Self {
        Self { user: name.to_owned(), by_token: false, expires_ms: None }
    }
}

/// The result of a client message: a challenge, or the final response with the client's identity.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    Continue(Vec<u8>),
    Done(Vec<u8>, Authenticated),
}

/// A failed authentication.
#[derive(Debug, PartialEq)]
pub(crate) struct AuthFailure {
    /// The message for the client; `None` for a generic one.
    pub(crate) message: Option<String>,
    /// The cause, which is only logged.
    pub(crate) cause: Option<String>,
}

impl AuthFailure {
    pub(crate) fn generic() -> Self {
        Self { message: None, cause: None }
    }

    pub(crate) fn with_message(message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), cause: None }
    }

    /// A failure whose cause is logged but hidden from the client.
    pub(crate) fn with_hidden_cause(cause: impl Into<String>) -> Self {
        Self { message: None, cause: Some(cause.into()) }
    }
}

/// The server's state, by mechanism.
#[derive(Clone, Debug)]
pub(crate) enum Exchange {
    Plain,
    Scram(scram::Server),
    OauthBearer(oauthbearer::Server),
    Gssapi(gssapi::Server),
}

impl Exchange {
    pub(crate) fn new(mechanism: Mechanism) -> Self {
        match mechanism {
            Mechanism::Plain => Self::Plain,
            Mechanism::Gssapi => Self::Gssapi(gssapi::Server::default()),
            Mechanism::OauthBearer => Self::OauthBearer(oauthbearer::Server::default()),
            Mechanism::ScramSha256 => Self::Scram(scram::Server::new(Hash::Sha256)),
            Mechanism::ScramSha512 => Self::Scram(scram::Server::new(Hash::Sha512)),
        }
    }

    /// Whether a step reads files, and so must not run on a core.
    pub(crate) fn blocks(&self) -> bool {
        matches!(self, Self::Gssapi(_))
    }

    /// Whether [`AuthContext::on_invalid_token`] has been called, and the client only has to acknowledge the
    /// rejection.
    pub(crate) fn has_rejected_token(&self) -> bool {
        matches!(self, Self::OauthBearer(server) if server.is_rejected)
    }

    pub(crate) fn step(&mut self, message: &[u8], context: &AuthContext<'_>) -> Result<Step, AuthFailure> {
        match self {
            Self::Plain => {
                plain::verify(message, &context.sasl.users).map(|identity| Step::Done(Vec::new(), identity))
            }
            Self::Scram(server) => server.step(message, context),
            Self::OauthBearer(server) => server.step(message, context),
            Self::Gssapi(_) => Err(AuthFailure::generic()),
        }
    }

    /// Performs a step of a blocking mechanism.
    pub(crate) fn step_blocking(&mut self, message: &[u8], config: &Gssapi) -> Result<Step, AuthFailure> {
        match self {
            Self::Gssapi(server) => server.step(message, config),
            _ => Err(AuthFailure::generic()),
        }
    }
}
