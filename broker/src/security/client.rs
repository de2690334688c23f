//! The client's side of a login: of the command line, and of brokers among themselves.

use super::scram::{self, Hash};
use super::{oauthbearer, plain};
use crate::config::sasl::{ClientLogin, Mechanism};

/// What a client says next.
#[derive(Debug)]
pub(crate) enum Client {
    /// Nothing but the first message.
    Once,
    Scram(scram::Client),
}

impl Client {
    /// With the first message. `nonce`: printable, and nobody can guess it.
    pub(crate) fn new(login: &ClientLogin, nonce: String) -> (Self, Vec<u8>) {
        let ClientLogin { mechanism, user, password, by_token } = login;
        let scram = |hash| {
            let client = scram::Client::new(hash, user, password.clone(), *by_token, nonce);
            let first = client.first();
            (Self::Scram(client), first)
        };
        match mechanism {
            Mechanism::Plain => {
                (Self::Once, plain::response(user, password.0.as_deref().unwrap_or_default()))
            }
            // The token stands where others have their password.
            Mechanism::OauthBearer | Mechanism::Gssapi => {
                (Self::Once, oauthbearer::response(password.0.as_deref().unwrap_or_default().trim()))
            }
            Mechanism::ScramSha256 => scram(Hash::Sha256),
            Mechanism::ScramSha512 => scram(Hash::Sha512),
        }
    }

    /// The answer to what the server said; none if nothing more is to be said.
    pub(crate) fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::Once if challenge.is_empty() => Ok(None),
            Self::Once => Err(format!("refused: {}", String::from_utf8_lossy(challenge))),
            Self::Scram(client) => client.step(challenge).map_err(str::to_owned),
        }
    }
}
