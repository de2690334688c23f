//! SASL authentication for commands, including re-authentication before the session expires.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use protocol::api_key::ApiKey;
use protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use rustix::rand::{GetRandomFlags, getrandom};

use super::{ClientError, Connection};
use crate::config::sasl::ClientLogin;
use crate::security::client;

pub(super) struct Login {
    with: ClientLogin,
    /// When to re-authenticate. `None` if the session does not expire.
    due: Option<Instant>,
}

/// The SaslHandshake version from which SASL messages are wrapped in SaslAuthenticate requests.
const HANDSHAKE: i16 = 1;

impl Login {
    pub(super) fn new(with: ClientLogin) -> Self {
        Self { with, due: None }
    }

    pub(super) fn is_due(&self) -> bool {
        self.due.is_some_and(|due| Instant::now() >= due)
    }
}

impl Connection {
    /// Authenticates with SASL. Does nothing if no credentials are configured.
    pub(super) fn log_in(&mut self) -> Result<(), ClientError> {
        let Some(with) = self.login.as_ref().map(|login| login.with.clone()) else { return Ok(()) };
        let mechanism = with.mechanism.name();
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let pending = self.write(ApiKey::SaslHandshake, HANDSHAKE, &request)?;
        let answer: SaslHandshakeResponse = self.receive(&pending)?;
        let offered = || format!("SASL handshake for {mechanism} failed (the broker offers {})", answer.mechanisms.join(", "));
        ClientError::check(answer.error_code, None, offered)?;
        let (mut client, mut next) = client::Client::new(&with, nonce());
        let lasts_ms = loop {
            let answer = self.say(next, mechanism)?;
            let why = |why: String| ClientError::Malformed {
                address: self.address.clone(),
                api: ApiKey::SaslAuthenticate.name(),
                why,
            };
            match client.step(&answer.auth_bytes).map_err(why)? {
                Some(message) => next = message,
                None => break answer.session_lifetime_ms,
            }
        };
        let lasts = u64::try_from(lasts_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        if let Some(login) = &mut self.login {
            login.due = lasts.map(|lasts| Instant::now() + lasts.mul_f64(SHARE_OF_SESSION));
        }
        Ok(())
    }

    fn say(&mut self, message: Vec<u8>, mechanism: &str) -> Result<SaslAuthenticateResponse, ClientError> {
        let api = ApiKey::SaslAuthenticate;
        let served = self.served.get(&api.as_i16()).map_or(0, |(_, highest)| *highest);
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let pending = self.write(api, api.versions().1.min(served), &request)?;
        let answer: SaslAuthenticateResponse = self.receive(&pending)?;
        let what = || format!("{mechanism} authentication failed");
        ClientError::check(answer.error_code, answer.error_message.as_deref(), what)?;
        Ok(answer)
    }
}

/// The fraction of the session lifetime after which the client re-authenticates, as in Kafka's clients.
const SHARE_OF_SESSION: f64 = 0.85;

fn nonce() -> String {
    let mut bytes = [0; 24];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("getrandom does not fail once Linux has booted");
    STANDARD_NO_PAD.encode(bytes)
}
