//! The client side of SASL, used by the command line and between nodes.

use super::credentials::ClientCredentials;
use super::mechanism::Mechanism;
use super::scram::{self, Hash, PasswordHasher};
use super::{oauthbearer, plain};

/// The state of a client's SASL exchange.
#[derive(Debug)]
pub enum Client {
    /// A mechanism that sends only an initial response.
    SingleStep,
    Scram(scram::Client),
}

impl Client {
    /// Starts an exchange and returns the initial response. `nonce` must be printable and unpredictable.
    pub fn new(credentials: &ClientCredentials, nonce: String) -> (Self, Vec<u8>) {
        let ClientCredentials { mechanism, user, password, is_delegation_token: by_token } = credentials;
        let scram = |hash| {
            let client = scram::Client::new(hash, user, password.clone(), *by_token, nonce);
            let first = client.first();
            (Self::Scram(client), first)
        };
        match mechanism {
            Mechanism::Plain => {
                (Self::SingleStep, plain::response(user, password.0.as_deref().unwrap_or_default()))
            }
            // The bearer token is stored in the password field.
            Mechanism::OauthBearer | Mechanism::Gssapi => {
                (Self::SingleStep, oauthbearer::response(password.0.as_deref().unwrap_or_default().trim()))
            }
            Mechanism::ScramSha256 => scram(Hash::Sha256),
            Mechanism::ScramSha512 => scram(Hash::Sha512),
        }
    }

    /// Returns the response to a server challenge, or `None` when the exchange is complete.
    pub fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.step_with(challenge, &scram::salted_password)
    }

    /// Like [`Self::step`], for a caller with too many connections to hash SCRAM's password for each.
    pub fn step_with(
        &mut self,
        challenge: &[u8],
        hasher: &PasswordHasher<'_>,
    ) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::SingleStep if challenge.is_empty() => Ok(None),
            Self::SingleStep => {
                Err(format!("the server rejected the credentials: {}", String::from_utf8_lossy(challenge)))
            }
            Self::Scram(client) => client.step(challenge, hasher).map_err(str::to_owned),
        }
    }
}
