//! SASL authentication for commands, including re-authentication before the session expires.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use protocol::api_key::ApiKey;
use protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use rustix::rand::{GetRandomFlags, getrandom};
use security::sasl::client;
use security::sasl::credentials::ClientCredentials;

use super::BlockingConnection;
use crate::error::ClientError;

pub(super) struct SaslSession {
    credentials: ClientCredentials,
    /// When to re-authenticate. `None` if the session does not expire.
    reauthenticate_at: Option<Instant>,
}

/// The SaslHandshake version from which SASL messages are wrapped in SaslAuthenticate requests.
const HANDSHAKE_VERSION: i16 = 1;

impl SaslSession {
    pub(super) fn new(credentials: ClientCredentials) -> Self {
        Self { credentials, reauthenticate_at: None }
    }

    pub(super) fn needs_reauthentication(&self) -> bool {
        self.reauthenticate_at.is_some_and(|reauthenticate_at| Instant::now() >= reauthenticate_at)
    }
}

impl BlockingConnection {
    /// Authenticates with SASL. Does nothing if no credentials are configured.
    pub(super) fn authenticate(&mut self) -> Result<(), ClientError> {
        let Some(credentials) = self.sasl.as_ref().map(|session| session.credentials.clone()) else {
            return Ok(());
        };
        let mechanism = credentials.mechanism.name();
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let pending = self.write(ApiKey::SaslHandshake, HANDSHAKE_VERSION, &request)?;
        let response: SaslHandshakeResponse = self.receive(&pending)?;
        let offered = || {
            format!(
                "SASL handshake for {mechanism} failed (the broker offers {})",
                response.mechanisms.join(", ")
            )
        };
        ClientError::check(response.error_code, None, offered)?;
        let (mut client, mut next) = client::Client::new(&credentials, nonce());
        let lifetime_ms = loop {
            let response = self.send_sasl_message(next, mechanism)?;
            let why = |why: String| ClientError::Malformed {
                address: self.address.clone(),
                api: ApiKey::SaslAuthenticate.name(),
                why,
            };
            match client.step(&response.auth_bytes).map_err(why)? {
                Some(message) => next = message,
                None => break response.session_lifetime_ms,
            }
        };
        let lifetime = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        if let Some(session) = &mut self.sasl {
            session.reauthenticate_at =
                lifetime.map(|lifetime| Instant::now() + lifetime.mul_f64(REAUTHENTICATION_FRACTION));
        }
        Ok(())
    }

    fn send_sasl_message(
        &mut self,
        message: Vec<u8>,
        mechanism: &str,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let api = ApiKey::SaslAuthenticate;
        let served = self.supported_versions.get(&api.as_i16()).map_or(0, |(_, highest)| *highest);
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let pending = self.write(api, api.versions().1.min(served), &request)?;
        let response: SaslAuthenticateResponse = self.receive(&pending)?;
        let what = || format!("{mechanism} authentication failed");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        Ok(response)
    }
}

/// The fraction of the session lifetime after which the client re-authenticates, as in Kafka's clients.
const REAUTHENTICATION_FRACTION: f64 = 0.85;

fn nonce() -> String {
    let mut bytes = [0; 24];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("getrandom does not fail once Linux has booted");
    STANDARD_NO_PAD.encode(bytes)
}
