//! A command logs in, and again before the broker has had enough of it.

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
    /// When it has to be done again; none: never.
    due: Option<Instant>,
}

/// Since which messages come in requests.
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
    /// If there is anything to log in with.
    pub(super) fn log_in(&mut self) -> Result<(), ClientError> {
        let Some(with) = self.login.as_ref().map(|login| login.with.clone()) else { return Ok(()) };
        let mechanism = with.mechanism.name();
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let pending = self.write(ApiKey::SaslHandshake, HANDSHAKE, &request)?;
        let answer: SaslHandshakeResponse = self.receive(&pending)?;
        let offered = || format!("a login by {mechanism}; there are {}", answer.mechanisms.join(", "));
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
        let what = || format!("a login by {mechanism}");
        ClientError::check(answer.error_code, answer.error_message.as_deref(), what)?;
        Ok(answer)
    }
}

/// After which part of a session its client logs in anew, as Kafka's clients do.
const SHARE_OF_SESSION: f64 = 0.85;

fn nonce() -> String {
    let mut bytes = [0; 24];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("Linux has random bytes once it runs");
    STANDARD_NO_PAD.encode(bytes)
}
