//! Delegation tokens: a public token id, and a secret HMAC that proves possession of the token.

use std::num::NonZeroU32;

use aws_lc_rs::hmac::{HMAC_SHA512, Key, sign};
use bytes::Bytes;

use super::scram::{Credential, Hash, ITERATIONS_MIN};
use crate::secret::Secret;

/// The HMAC of the token id under the cluster's secret. In Base64 it is the token's SCRAM password.
pub fn token_hmac(secret: &Secret, id: &str) -> Bytes {
    let key = Key::new(HMAC_SHA512, secret.0.as_deref().unwrap_or_default().as_bytes());
    Bytes::copy_from_slice(sign(&key, id.as_bytes()).as_ref())
}

/// Derives the token's SCRAM credential. Takes a millisecond or more.
pub fn credential(hash: Hash, secret: &Secret, id: &str) -> Credential {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    let password = STANDARD.encode(token_hmac(secret, id));
    // The salt is unpredictable without the secret, and the same on every broker.
    let salt = token_hmac(secret, &format!("salt {id}")).slice(..SALT_BYTES);
    let iterations = NonZeroU32::new(ITERATIONS_MIN).expect("the minimum is not zero");
    Credential::from_password(hash, &password, salt, iterations)
}

const SALT_BYTES: usize = 24;
