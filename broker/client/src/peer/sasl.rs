//! SASL authentication of this node to another node.

use protocol::api_key::ApiKey;
use protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use reactor::host;
use reactor::offload::offload;
use security::sasl::client::Client;
use security::sasl::nonce;

use super::{OpenConnection, Peer, PeerError};

/// The SaslHandshake version to send. From version 1, tokens are wrapped in SaslAuthenticate requests.
const HANDSHAKE_VERSION: i16 = 1;

impl Peer {
    /// Authenticates the connection, if SASL credentials are configured.
    pub(super) async fn authenticate(&self, open: &mut OpenConnection) -> Result<(), PeerError> {
        let Some(credentials) = &self.credentials.sasl else { return Ok(()) };
        let mechanism = credentials.mechanism.name();
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let body = self.exchange(open, ApiKey::SaslHandshake, HANDSHAKE_VERSION, &request).await?;
        let response: SaslHandshakeResponse = self.decode(&body, HANDSHAKE_VERSION)?;
        if response.error_code != 0 {
            return Err(self.authentication_error(format!(
                "mechanism {mechanism} is not enabled; the node offers {}",
                response.mechanisms.join(", ")
            )));
        }
        let (mut client, mut next) = Client::new(credentials, nonce(&*host()));
        loop {
            let response = self.send_token(open, next).await?;
            let challenge = response.auth_bytes.clone();
            let step;
            // Run the step on a helper thread, because SCRAM's password hashing is deliberately slow.
            (client, step) = offload(move || {
                let step = client.step(&challenge);
                (client, step)
            })
            .await;
            match step.map_err(|why| self.authentication_error(why))? {
                Some(message) => next = message,
                None => {
                    let lifetime_ms = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
                    // Replace the connection after 85 % of the session lifetime.
                    open.expires_ns = (lifetime_ms > 0).then(|| host().now_ns() + lifetime_ms * 850_000);
                    return Ok(());
                }
            }
        }
    }

    async fn send_token(
        &self,
        open: &mut OpenConnection,
        message: Vec<u8>,
    ) -> Result<SaslAuthenticateResponse, PeerError> {
        let api = ApiKey::SaslAuthenticate;
        let version = open.max_versions.get(&api.as_i16()).map_or(0, |served| api.versions().1.min(*served));
        let request = SaslAuthenticateRequest { auth_bytes: message.into() };
        let body = self.exchange(open, api, version, &request).await?;
        let response: SaslAuthenticateResponse = self.decode(&body, version)?;
        match response.error_code {
            0 => Ok(response),
            code => {
                Err(self
                    .authentication_error(response.error_message.unwrap_or_else(|| format!("error {code}"))))
            }
        }
    }

    fn authentication_error(&self, why: String) -> PeerError {
        PeerError::AuthenticationFailed { address: self.address.clone(), why }
    }
}
