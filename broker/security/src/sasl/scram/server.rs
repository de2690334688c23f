//! The server side of SCRAM.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;

use super::message::{ClientFinal, ClientFirst};
use crate::sasl::plain::AUTHORIZATION_ID_MISMATCH;
use crate::sasl::scram_credential::{Credential, Hash, ITERATIONS_MIN};
use crate::sasl::step::{AuthContext, AuthFailure, Authenticated, Step};

/// Limits memory: three copies of an unauthenticated client's first message are kept until its second
/// arrives.
const MESSAGE_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug)]
pub struct Server {
    hash: Hash,
    challenged: Option<Challenged>,
}

/// The state after the server has sent its challenge.
#[derive(Clone, Debug)]
struct Challenged {
    /// `None` if the user does not exist; the exchange then fails only at the last step.
    identity: Option<Authenticated>,
    credential: Credential,
    /// The client's and the server's nonce, concatenated.
    nonce: String,
    header: String,
    /// Both first messages, which form the start of the signed `AuthMessage`.
    auth_message: String,
}

impl Server {
    pub(crate) fn new(hash: Hash) -> Self {
        Self { hash, challenged: None }
    }

    pub(crate) fn step(&mut self, message: &[u8], context: &AuthContext<'_>) -> Result<Step, AuthFailure> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(AuthFailure::generic());
        }
        let text = std::str::from_utf8(message).map_err(|_| AuthFailure::generic())?;
        match self.challenged.take() {
            None => self.challenge(&ClientFirst::parse(text).ok_or_else(AuthFailure::generic)?, context),
            Some(challenged) => {
                self.verify_proof(&ClientFinal::parse(text).ok_or_else(AuthFailure::generic)?, challenged)
            }
        }
    }

    fn challenge(&mut self, first: &ClientFirst<'_>, context: &AuthContext<'_>) -> Result<Step, AuthFailure> {
        if !first.authorization_id.is_empty() && first.authorization_id != first.user {
            return Err(AuthFailure::with_message(AUTHORIZATION_ID_MISMATCH));
        }
        let found = if first.by_token {
            (context.token)(&first.user, self.hash)
        } else {
            let found = Credential::find(context.security, self.hash, &first.user);
            found.map(|credential| (Authenticated::user(&first.user), credential))
        };
        // Kafka rejects unknown users immediately. Here they get a challenge like everyone else, so that user
        // names cannot be probed.
        let found = found.filter(|(_, credential)| credential.iterations >= ITERATIONS_MIN);
        let (identity, credential) = match found {
            Some((identity, credential)) => (Some(identity), credential),
            None => (None, Credential::dummy(context.security, self.hash, &first.user)),
        };
        let nonce = format!("{}{}", first.nonce, context.nonce);
        let response =
            format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        let auth_message = format!("{},{response}", first.bare);
        self.challenged =
            Some(Challenged { identity, credential, nonce, header: first.header.to_owned(), auth_message });
        Ok(Step::Continue(response.into_bytes()))
    }

    fn verify_proof(&self, last: &ClientFinal<'_>, challenged: Challenged) -> Result<Step, AuthFailure> {
        let Challenged { identity, credential, nonce, header, auth_message } = challenged;
        let channel = STANDARD.decode(last.channel).unwrap_or_default();
        // librdkafka before 2.6.1 repeats its own part of the nonce. Some clients always send the shortest
        // header, which is harmless without channel binding.
        if !last.nonce.ends_with(&nonce) || (channel != header.as_bytes() && channel != b"n,,") {
            return Err(AuthFailure::generic());
        }
        let mut proof = STANDARD.decode(last.proof).map_err(|_| AuthFailure::generic())?;
        let auth_message = format!("{auth_message},{}", last.without_proof);
        let signature = self.hash.hmac(&credential.stored_key, auth_message.as_bytes());
        if proof.len() != signature.as_ref().len() {
            return Err(AuthFailure::generic());
        }
        proof.iter_mut().zip(signature.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
        let stored_key = self.hash.digest(&proof);
        let is_proved = bool::from(stored_key.as_ref().ct_eq(&credential.stored_key));
        // An unknown name is not logged: it may be a password in the wrong field.
        let identity = identity.ok_or_else(|| {
            AuthFailure::with_hidden_cause("no such user or delegation token for this mechanism")
        })?;
        if !is_proved {
            return Err(AuthFailure::with_hidden_cause(format!("wrong password for {}", identity.user)));
        }
        let signature = self.hash.hmac(&credential.server_key, auth_message.as_bytes());
        Ok(Step::Done(format!("v={}", STANDARD.encode(signature)).into_bytes(), identity))
    }
}
