//! The input and the outcome of one step of a server-side mechanism.

use cluster::access::UserGroups;
use cluster::metadata::Security;

use super::jwt::{Jwks, TokenError};
use super::scram_credential::{Credential, Hash};
use super::settings::Sasl;

/// Looks up a delegation token by id, returning its identity and SCRAM credential.
type FindToken<'a> = dyn Fn(&str, Hash) -> Option<(Authenticated, Credential)> + 'a;

/// Everything that a server-side mechanism may look up.
pub struct AuthContext<'a> {
    pub sasl: &'a Sasl,
    pub security: &'a Security,
    /// Finds a delegation token's owner and credential by token id.
    pub token: &'a FindToken<'a>,
    /// The identity provider's keys, if they are loaded.
    pub jwks: Option<&'a Jwks>,
    /// Called with the reason when a bearer token is rejected.
    pub on_invalid_token: &'a dyn Fn(TokenError),
    pub now_ms: i64,
    /// A fresh, printable and unpredictable nonce.
    pub nonce: &'a str,
}

/// The identity that a client has proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    pub user: String,
    pub groups: UserGroups,
    pub by_token: bool,
    /// When the credential expires.
    pub expires_ms: Option<i64>,
}

impl Authenticated {
    pub fn user(name: &str) -> Self {
        Self { user: name.to_owned(), groups: UserGroups::None, by_token: false, expires_ms: None }
    }
}

/// The result of a client message: a challenge, or the final response with the client's identity.
#[derive(Debug, PartialEq)]
pub enum Step {
    Continue(Vec<u8>),
    Done(Vec<u8>, Authenticated),
}

/// A failed authentication.
#[derive(Debug, PartialEq)]
pub struct AuthFailure {
    /// The message for the client; `None` for a generic one.
    pub message: Option<String>,
    /// The cause, which is only logged.
    pub cause: Option<String>,
}

impl AuthFailure {
    pub fn generic() -> Self {
        Self { message: None, cause: None }
    }

    pub fn with_message(message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), cause: None }
    }

    /// A failure whose cause is logged but hidden from the client.
    pub(crate) fn with_hidden_cause(cause: impl Into<String>) -> Self {
        Self { message: None, cause: Some(cause.into()) }
    }
}
