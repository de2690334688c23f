//! One login, from the first message to the last, whichever mechanism it is by.

use cluster::metadata::Security;

use super::jwt::{Jwks, Unfit};
use super::scram::{self, Credential, Hash};
use super::{gssapi, oauthbearer, plain};
use crate::config::sasl::{Gssapi, Mechanism, Sasl};

/// What a token's id proves, and for whom.
type FindToken<'a> = dyn Fn(&str, Hash) -> Option<(Shown, Credential)> + 'a;

/// What the server's side may look up.
pub(crate) struct Known<'a> {
    pub(crate) sasl: &'a Sasl,
    pub(crate) security: &'a Security,
    /// A delegation token's owner and what proves that one knows it, by its id.
    pub(crate) token: &'a FindToken<'a>,
    /// The identity provider's keys, if they are there.
    pub(crate) jwks: Option<&'a Jwks>,
    /// Hears why a token of the identity provider is refused.
    pub(crate) unfit: &'a dyn Fn(Unfit),
    pub(crate) now_ms: i64,
    /// Fresh, printable, and not to be guessed.
    pub(crate) nonce: &'a str,
}

/// Who a client has shown to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) user: String,
    pub(crate) by_token: bool,
    /// When what it has shown ends.
    pub(crate) until_ms: Option<i64>,
}

impl Shown {
    pub(crate) fn user(name: &str) -> Self {
        Self { user: name.to_owned(), by_token: false, until_ms: None }
    }
}

/// What comes of a client's message: an answer, and who it is if that was the last one.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    GoesOn(Vec<u8>),
    Done(Vec<u8>, Shown),
}

/// The login has failed.
#[derive(Debug, PartialEq)]
pub(crate) struct Refused {
    /// What the client is told; if none, no more than that.
    pub(crate) message: Option<String>,
    /// For the log only.
    pub(crate) cause: Option<String>,
}

impl Refused {
    pub(crate) fn plainly() -> Self {
        Self { message: None, cause: None }
    }

    pub(crate) fn because(message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), cause: None }
    }

    /// The client must not learn the cause.
    pub(crate) fn privately(cause: impl Into<String>) -> Self {
        Self { message: None, cause: Some(cause.into()) }
    }
}

/// The server's side.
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

    /// Whether a step reads files: it has no place on a core.
    pub(crate) fn blocks(&self) -> bool {
        matches!(self, Self::Gssapi(_))
    }

    /// Whether [`Known::unfit`] has been called, and the client has only to acknowledge the refusal.
    pub(crate) fn has_refused_token(&self) -> bool {
        matches!(self, Self::OauthBearer(server) if server.is_refused)
    }

    pub(crate) fn step(&mut self, message: &[u8], known: &Known<'_>) -> Result<Step, Refused> {
        match self {
            Self::Plain => {
                plain::judge(message, &known.sasl.users).map(|shown| Step::Done(Vec::new(), shown))
            }
            Self::Scram(server) => server.step(message, known),
            Self::OauthBearer(server) => server.step(message, known),
            Self::Gssapi(_) => Err(Refused::plainly()),
        }
    }

    /// That of a mechanism that blocks.
    pub(crate) fn step_aside(&mut self, message: &[u8], rules: &Gssapi) -> Result<Step, Refused> {
        match self {
            Self::Gssapi(server) => server.step(message, rules),
            _ => Err(Refused::plainly()),
        }
    }
}
