//! The client side of SCRAM.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use subtle::ConstantTimeEq;

use super::message::{TOKEN_EXTENSION, escaped};
use crate::sasl::scram_credential::{Hash, ITERATIONS_MIN};
use crate::secret::Secret;

/// More iterations would keep the client busy for minutes.
const ITERATIONS_MAX: u32 = 1 << 20;

/// [`super::salted_password`], or a cache in front of it.
pub type PasswordHasher<'a> = dyn Fn(Hash, &str, &[u8], NonZeroU32) -> Vec<u8> + 'a;

#[derive(Debug)]
pub struct Client {
    hash: Hash,
    password: Secret,
    nonce: String,
    /// The RFC's `client-first-message-bare`: the first message without its GS2 header.
    bare: String,
    /// The signature expected in the server's final message.
    expected: Option<Signature>,
}

struct Signature(Vec<u8>);

impl std::fmt::Debug for Signature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Client {
    /// `nonce` must be printable and unpredictable.
    pub(crate) fn new(hash: Hash, user: &str, password: Secret, by_token: bool, nonce: String) -> Self {
        let extension = if by_token { format!(",{TOKEN_EXTENSION}") } else { String::new() };
        let bare = format!("n={},r={nonce}{extension}", escaped(user));
        Self { hash, password, nonce, bare, expected: None }
    }

    pub(crate) fn first(&self) -> Vec<u8> {
        format!("n,,{}", self.bare).into_bytes()
    }

    /// Returns the next message, or `None` once the server's signature has been verified.
    pub(crate) fn step(
        &mut self,
        challenge: &[u8],
        hasher: &PasswordHasher<'_>,
    ) -> Result<Option<Vec<u8>>, &'static str> {
        let text = std::str::from_utf8(challenge).map_err(|_| MALFORMED)?;
        match self.expected.take() {
            None => self.prove(text, hasher).map(Some),
            Some(Signature(expected)) => {
                let signature = text.strip_prefix("v=").and_then(|it| STANDARD.decode(it).ok());
                let is_valid = signature.is_some_and(|it| bool::from(it.ct_eq(&expected)));
                if is_valid { Ok(None) } else { Err("the server's SCRAM signature is invalid") }
            }
        }
    }

    fn prove(&mut self, text: &str, hasher: &PasswordHasher<'_>) -> Result<Vec<u8>, &'static str> {
        let mut parts = text.split(',');
        let mut part = |prefix| parts.next().and_then(|it| it.strip_prefix(prefix)).ok_or(MALFORMED);
        let (nonce, salt, iterations) = (part("r=")?, part("s=")?, part("i=")?);
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("the server's SCRAM nonce does not extend the client's");
        }
        let salt = STANDARD.decode(salt).map_err(|_| MALFORMED)?;
        let iterations = iterations.parse::<NonZeroU32>().map_err(|_| MALFORMED)?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations.get()) {
            return Err("the server's SCRAM iteration count is too low to be safe or unreasonably high");
        }
        let password = self.password.0.as_deref().unwrap_or_default();
        let salted = hasher(self.hash, password, &salt, iterations);
        let without_proof = format!("c={},r={nonce}", STANDARD.encode("n,,"));
        let auth_message = format!("{},{text},{without_proof}", self.bare);
        let client_key = self.hash.hmac(&salted, b"Client Key");
        let stored_key = self.hash.digest(client_key.as_ref());
        let signature = self.hash.hmac(stored_key.as_ref(), auth_message.as_bytes());
        let proof: Vec<u8> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
        let server_key = self.hash.hmac(&salted, b"Server Key");
        let expected = self.hash.hmac(server_key.as_ref(), auth_message.as_bytes());
        self.expected = Some(Signature(expected.as_ref().to_vec()));
        Ok(format!("{without_proof},p={}", STANDARD.encode(proof)).into_bytes())
    }
}

const MALFORMED: &str = "the server's response is not a valid SCRAM message";
