//! The SASL settings, and the exchange that authenticates a connection.

use std::num::NonZeroU32;
use std::sync::{Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::rand::{GetRandomFlags, getrandom};
use security::client_settings::{ClientProperties, MECHANISM, password_credentials};
use security::jaas::JaasEntry;
use security::sasl::Mechanism;
use security::sasl::client::Client;
use security::sasl::credentials::ClientCredentials;
use security::sasl::scram::{Hash, salted_password};

use crate::client::error::ClientError;

pub(crate) enum Sasl {
    Password(ClientCredentials, Mutex<Option<SaltedPassword>>),
    /// Read for each connection, because a comparison may outlast a token.
    TokenFile(String),
}

/// SCRAM's last hash of the password. It takes milliseconds, and a load may have thousands of connections.
pub(crate) struct SaltedPassword {
    salt: Vec<u8>,
    iterations: NonZeroU32,
    bytes: Vec<u8>,
}

impl Sasl {
    pub(super) fn from_properties(properties: &ClientProperties) -> Result<Self, String> {
        let name = properties.get(MECHANISM).unwrap_or_default().to_uppercase();
        match Mechanism::from_name(&name) {
            None | Some(Mechanism::Gssapi) => {
                Err("set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER".into())
            }
            Some(Mechanism::OauthBearer) => token_file(properties).map(Self::TokenFile),
            Some(mechanism) => Ok(Self::Password(credentials(mechanism, properties)?, Mutex::default())),
        }
    }

    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::Password(credentials, _) => credentials.mechanism.name(),
            Self::TokenFile(_) => Mechanism::OauthBearer.name(),
        }
    }

    /// `exchange` sends one message to the broker at `address` and returns its reply.
    pub(crate) fn authenticate(
        &self,
        address: &str,
        mut exchange: impl FnMut(Vec<u8>) -> Result<Vec<u8>, ClientError>,
    ) -> Result<(), ClientError> {
        let failed = |why: String| ClientError::Authentication { address: address.into(), why };
        let (credentials, cache) = match self {
            Self::Password(credentials, cache) => (credentials, cache),
            Self::TokenFile(path) => {
                (&ClientCredentials::bearer(read_token(path).map_err(failed)?), &Mutex::default())
            }
        };
        let hasher = |hash: Hash, password: &str, salt: &[u8], iterations: NonZeroU32| {
            let mut last = cache.lock().unwrap_or_else(PoisonError::into_inner);
            last.take_if(|it| it.salt != salt || it.iterations != iterations);
            let salted = last.get_or_insert_with(|| {
                let bytes = salted_password(hash, password, salt, iterations);
                SaltedPassword { salt: salt.to_vec(), iterations, bytes }
            });
            salted.bytes.clone()
        };
        let mut nonce = [0_u8; 24];
        getrandom(&mut nonce, GetRandomFlags::empty())
            .map_err(|error| failed(format!("cannot generate a nonce: {error}")))?;
        let (mut client, mut message) = Client::new(credentials, STANDARD.encode(nonce));
        loop {
            message = match (client.step_with(&exchange(message)?, &hasher), credentials.mechanism) {
                (Ok(Some(next)), _) => next,
                // PLAIN fails with an error code, so the content of its reply means nothing.
                (Ok(None), _) | (Err(_), Mechanism::Plain) => return Ok(()),
                // The broker's reason is left out, because it may quote the token.
                (Err(_), Mechanism::OauthBearer) => {
                    return Err(failed("the broker rejected the token".into()));
                }
                (Err(why), _) => return Err(failed(why)),
            };
        }
    }
}

/// Unlike the commands, this accepts any login module, so that one entry serves to measure every mechanism.
fn credentials(mechanism: Mechanism, properties: &ClientProperties) -> Result<ClientCredentials, String> {
    let Some(text) = properties.get("sasl.jaas.config") else {
        return password_credentials(mechanism.name(), properties);
    };
    let mut entry = JaasEntry::parse(text)?;
    entry.module = mechanism.module().to_owned();
    ClientCredentials::from_entry(mechanism, Some(entry))
}

fn token_file(properties: &ClientProperties) -> Result<String, String> {
    let url = properties.get(TOKEN_URL).unwrap_or_default();
    let path = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:"));
    let path = path.ok_or_else(|| format!("save a token in a file, and set {TOKEN_URL} to file:PATH"))?;
    read_token(path).map(|_| path.to_owned())
}

fn read_token(path: &str) -> Result<String, String> {
    let text = security::text::read(path).map_err(|error| format!("cannot read {TOKEN_URL}: {error}"))?;
    Ok(text.trim().to_owned())
}

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

#[cfg(test)]
mod tests {
    use super::*;

    fn scram() -> Sasl {
        let file = b"sasl.mechanism=SCRAM-SHA-256\nsasl.username=u\nsasl.password=p";
        Sasl::from_properties(&ClientProperties::parse_file(file).unwrap()).unwrap()
    }

    #[test]
    fn scram_hashes_again_only_for_another_salt_or_iteration_count() {
        let sasl = scram();
        let Sasl::Password(_, cache) = &sasl else { unreachable!() };
        let has_hashed = ["s=AAAA,i=4096", "s=AAAA,i=4096", "s=BBBB,i=4096", "s=BBBB,i=4097"].map(|rest| {
            let broker =
                |message: Vec<u8>| Ok([&message["n,,n=u,".len()..], b"x,", rest.as_bytes()].concat());
            sasl.authenticate("b:1", broker).unwrap_err();
            // Only hashing fills the emptied entry again.
            !std::mem::take(&mut cache.lock().unwrap().as_mut().unwrap().bytes).is_empty()
        });
        assert_eq!(has_hashed, [true, false, true, true]);
    }

    #[test]
    fn scram_rejects_a_broker_that_does_not_know_the_password() {
        let broker = |message: Vec<u8>| match str::from_utf8(&message).unwrap().strip_prefix("n,,n=u,") {
            Some(nonce) => Ok(format!("{nonce}x,s=AAAA,i=4096").into_bytes()),
            None => Ok(b"v=AAAA".to_vec()),
        };
        let error = scram().authenticate("b:1", broker).unwrap_err();
        assert!(error.to_string().ends_with("signature is invalid"), "{error}");
    }
}
