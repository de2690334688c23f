//! The server side of one SASL exchange, for any mechanism.

use super::mechanism::Mechanism;
use super::scram::{self, Hash};
use super::settings::Gssapi;
use super::step::{AuthContext, AuthFailure, Step};
use super::{gssapi, oauthbearer, plain};

/// The server's state, by mechanism.
#[derive(Clone, Debug)]
pub enum Exchange {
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
    pub fn blocks(&self) -> bool {
        matches!(self, Self::Gssapi(_))
    }

    /// Whether [`AuthContext::on_invalid_token`] has been called, and the client only has to acknowledge the
    /// rejection.
    pub fn has_rejected_token(&self) -> bool {
        matches!(self, Self::OauthBearer(server) if server.is_rejected)
    }

    pub fn step(&mut self, message: &[u8], context: &AuthContext<'_>) -> Result<Step, AuthFailure> {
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
    pub fn step_blocking(&mut self, message: &[u8], config: &Gssapi) -> Result<Step, AuthFailure> {
        match self {
            Self::Gssapi(server) => server.step(message, config),
            _ => Err(AuthFailure::generic()),
        }
    }
}
