//! SASL authentication of this node to another node.

use protocol::api_key::ApiKey;
use protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use reactor::host;

use super::{Open, Peer, PeerError};
use crate::promise::aside;
use crate::security::client::Client;
use crate::security::nonce;

/// The SaslHandshake version to send. From version 1, tokens are wrapped in SaslAuthenticate requests.
const HANDSHAKE: i16 = 1;

impl Peer {
    /// Authenticates the connection, if SASL credentials are configured.
    pub(super) async fn log_in(&self, open: &mut Open) -> Result<(), PeerError> {
        let Some(with) = &self.credentials.login else { return Ok(()) };
        let mechanism = with.mechanism.name();
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let body = self.exchange(open, ApiKey::SaslHandshake, HANDSHAKE, &request).await?;
        let answer: SaslHandshakeResponse = self.decode(&body, HANDSHAKE)?;
        if answer.error_code != 0 {
            return Err(self.refused(format!("mechanism {mechanism} is not enabled; the node offers {}", answer.mechanisms.join(", "))));
        }
        let (mut client, mut next) = Client::new(with, nonce(&*host()));
        loop {
            let answer = self.say(open, next).await?;
            let challenge = answer.auth_bytes.clone();
            let step;
            // Run the step on a helper thread, because SCRAM's password hashing is deliberately slow.
            (client, step) = aside(move || {
                let step = client.step(&challenge);
                (client, step)
            })
            .await;
            match step.map_err(|why| self.refused(why))? {
                Some(message) => next = message,
                None => {
                    let lasts_ms = u64::try_from(answer.session_lifetime_ms).unwrap_or(0);
                    // Replace the connection after 85 % of the session lifetime.
                    open.until_ns = (lasts_ms > 0).then(|| host().now_ns() + lasts_ms * 850_000);
                    return Ok(());
                }
            }
        }
    }

    async fn say(&self, open: &mut Open, message: Vec<u8>) -> Result<SaslAuthenticateResponse, PeerError> {
        let api = ApiKey::SaslAuthenticate;
        let version = open.served.get(&api.as_i16()).map_or(0, |served| api.versions().1.min(*served));
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let body = self.exchange(open, api, version, &request).await?;
        let answer: SaslAuthenticateResponse = self.decode(&body, version)?;
        match answer.error_code {
            0 => Ok(answer),
            code => Err(self.refused(answer.error_message.unwrap_or_else(|| format!("error {code}")))),
        }
    }

    fn refused(&self, why: String) -> PeerError {
        PeerError::Refused { address: self.address.clone(), why }
    }
}
