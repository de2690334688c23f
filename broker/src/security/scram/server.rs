//! The server side of SCRAM.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;

use super::credential::{Credential, Hash, ITERATIONS_MIN};
use super::message::{ClientFinal, ClientFirst};
use crate::security::exchange::{Known, Refused, Shown, Step};
use crate::security::plain::OTHER_AUTHORIZATION;

/// Limits memory: three copies of an unauthenticated client's first message are kept until its second
/// arrives.
const MESSAGE_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug)]
pub(crate) struct Server {
    hash: Hash,
    asked: Option<Asked>,
}

/// The state after the server has sent its challenge.
#[derive(Clone, Debug)]
struct Asked {
    /// `None` if the user does not exist; the exchange then fails only at the last step.
    shown: Option<Shown>,
    credential: Credential,
    /// The client's and the server's nonce, concatenated.
    nonce: String,
    header: String,
    /// Both first messages, which form the start of the signed `AuthMessage`.
    said: String,
}

impl Server {
    pub(crate) fn new(hash: Hash) -> Self {
        Self { hash, asked: None }
    }

    pub(crate) fn step(&mut self, message: &[u8], known: &Known<'_>) -> Result<Step, Refused> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(Refused::plainly());
        }
        let text = std::str::from_utf8(message).map_err(|_| Refused::plainly())?;
        match self.asked.take() {
            None => self.ask(&ClientFirst::parse(text).ok_or_else(Refused::plainly)?, known),
            Some(asked) => self.judge(&ClientFinal::parse(text).ok_or_else(Refused::plainly)?, asked),
        }
    }

    fn ask(&mut self, first: &ClientFirst<'_>, known: &Known<'_>) -> Result<Step, Refused> {
        if !first.authorize.is_empty() && first.authorize != first.user {
            return Err(Refused::because(OTHER_AUTHORIZATION));
        }
        let found = if first.by_token {
            (known.token)(&first.user, self.hash)
        } else {
            let found = Credential::find(known.security, self.hash, &first.user);
            found.map(|credential| (Shown::user(&first.user), credential))
        };
        // Kafka rejects unknown users immediately. Here they get a challenge like everyone else, so that user
        // names cannot be probed.
        let found = found.filter(|(_, credential)| credential.iterations >= ITERATIONS_MIN);
        let (shown, credential) = match found {
            Some((shown, credential)) => (Some(shown), credential),
            None => (None, Credential::imagined(known.security, self.hash, &first.user)),
        };
        let nonce = format!("{}{}", first.nonce, known.nonce);
        let answer = format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        let said = format!("{},{answer}", first.bare);
        self.asked = Some(Asked { shown, credential, nonce, header: first.header.to_owned(), said });
        Ok(Step::GoesOn(answer.into_bytes()))
    }

    fn judge(&self, last: &ClientFinal<'_>, asked: Asked) -> Result<Step, Refused> {
        let Asked { shown, credential, nonce, header, said } = asked;
        let channel = STANDARD.decode(last.channel).unwrap_or_default();
        // librdkafka before 2.6.1 repeats its own part of the nonce. Some clients always send the shortest
        // header, which is harmless without channel binding.
        if !last.nonce.ends_with(&nonce) || (channel != header.as_bytes() && channel != b"n,,") {
            return Err(Refused::plainly());
        }
        let mut proof = STANDARD.decode(last.proof).map_err(|_| Refused::plainly())?;
        let said = format!("{said},{}", last.without_proof);
        let signature = self.hash.keyed(&credential.stored_key, said.as_bytes());
        if proof.len() != signature.as_ref().len() {
            return Err(Refused::plainly());
        }
        proof.iter_mut().zip(signature.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
        let stored_key = self.hash.digest(&proof);
        let is_proved = bool::from(stored_key.as_ref().ct_eq(&credential.stored_key));
        // An unknown name is not logged: it may be a password in the wrong field.
        let shown =
            shown.ok_or_else(|| Refused::privately("no such user or delegation token for this mechanism"))?;
        if !is_proved {
            return Err(Refused::privately(format!("wrong password for {}", shown.user)));
        }
        let signature = self.hash.keyed(&credential.server_key, said.as_bytes());
        Ok(Step::Done(format!("v={}", STANDARD.encode(signature)).into_bytes(), shown))
    }
}
