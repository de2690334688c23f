//! The SASL settings, and the exchange that authenticates a connection.

use std::fs;
use std::num::NonZeroU32;
use std::sync::{Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::rand::{GetRandomFlags, getrandom};
use security::Secret;
use security::jaas::JaasEntry;
use security::sasl::Mechanism;
use security::sasl::client::Client;
use security::sasl::credentials::ClientCredentials;
use security::sasl::scram::{Hash, salted_password};

use super::jaas;
use super::settings::Settings;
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
    pub(super) fn from_settings(settings: &mut Settings) -> Result<Self, String> {
        let name = settings.take(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
        match Mechanism::from_name(&name) {
            None | Some(Mechanism::Gssapi) => {
                Err("set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER".into())
            }
            Some(Mechanism::OauthBearer) => token_file(settings).map(Self::TokenFile),
            Some(mechanism) => Ok(Self::Password(credentials(mechanism, settings)?, Mutex::default())),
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

fn credentials(mechanism: Mechanism, settings: &mut Settings) -> Result<ClientCredentials, &'static str> {
    if let Some(text) = settings.take(&["sasl.jaas.config"]) {
        return jaas_credentials(mechanism, &text)
            .ok_or("sasl.jaas.config must have the form MODULE required username=\"...\" password=\"...\";");
    }
    let both = settings.take(&["sasl.username"]).zip(settings.take(&["sasl.password"]));
    both.map(|it| of_user(mechanism, it)).ok_or("set sasl.jaas.config, or sasl.username and sasl.password")
}

fn of_user(mechanism: Mechanism, (user, password): (String, String)) -> ClientCredentials {
    ClientCredentials { mechanism, user, password: Secret(Some(password)), is_delegation_token: false }
}

/// An entry with comments or further options must follow Java's rules.
fn jaas_credentials(mechanism: Mechanism, text: &str) -> Option<ClientCredentials> {
    if let Some(both) = jaas::credentials(text) {
        return Some(of_user(mechanism, both));
    }
    let mut entry = JaasEntry::parse(text).ok()?;
    entry.module = mechanism.module().to_owned();
    ClientCredentials::from_entry(mechanism, Some(entry)).ok()
}

fn token_file(settings: &mut Settings) -> Result<String, String> {
    let url = settings.take(&[TOKEN_URL]).unwrap_or_default();
    let path = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:"));
    let path = path.ok_or_else(|| format!("save a token in a file, and set {TOKEN_URL} to file:PATH"))?;
    read_token(path).map(|_| path.to_owned())
}

fn read_token(path: &str) -> Result<String, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("cannot read {TOKEN_URL}: {error}"))?;
    Ok(text.trim().to_owned())
}

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jaas_values_may_be_quoted_escaped_or_bare() {
        for (rest, password) in [
            (r#"required username="u" password="a \" username=b;";"#, Some("a \" username=b;")),
            ("required password = 'p'  username=u ;", Some("p")),
            ("required username='u' password=a//b;c==;", Some("a//b;c==")),
            ("required username = u\tpassword = #a;b=;", Some("#a;b=")),
            ("required username=u password=a/*b*/;", Some("a/*b*/")),
            (r"required username=u password='a\b';", Some("ab")),
            ("required /* c */ username=u password=p;", Some("p")),
            ("needed username=u password='a  b';", Some("a  b")),
            ("required username=u;", None),
        ] {
            let found = jaas_credentials(Mechanism::Plain, &format!("a.Module {rest}"));
            let expected = password.map(|it| ("u".to_owned(), Some(it.to_owned())));
            assert_eq!(found.map(|it| (it.user, it.password.0)), expected, "{rest}");
        }
        let token =
            jaas_credentials(Mechanism::ScramSha256, "M required username=u password=p tokenauth=true;");
        assert!(token.unwrap().is_delegation_token);
    }

    #[test]
    fn scram_hashes_again_only_for_another_salt_or_iteration_count() {
        let mut settings = Settings::parse("sasl.mechanism=SCRAM-SHA-256\nsasl.username=u\nsasl.password=p");
        let sasl = Sasl::from_settings(&mut settings).unwrap();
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
        let mut settings = Settings::parse("sasl.mechanism=SCRAM-SHA-256\nsasl.username=u\nsasl.password=p");
        let broker = |message: Vec<u8>| match str::from_utf8(&message).unwrap().strip_prefix("n,,n=u,") {
            Some(nonce) => Ok(format!("{nonce}x,s=AAAA,i=4096").into_bytes()),
            None => Ok(b"v=AAAA".to_vec()),
        };
        let error = Sasl::from_settings(&mut settings).unwrap().authenticate("b:1", broker).unwrap_err();
        assert!(error.to_string().ends_with("signature is invalid"), "{error}");
    }
}
