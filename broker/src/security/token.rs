//! Delegation tokens: an id that anybody may know, and what proves that one was given it.

use std::num::NonZeroU32;

use aws_lc_rs::hmac::{HMAC_SHA512, Key, sign};
use bytes::Bytes;

use super::scram::{Credential, Hash, ITERATIONS_MIN};
use crate::transport::settings::Secret;

/// The cluster's secret over the id. In Base64 it is the password that the token's bearer logs in with.
pub(crate) fn proof(secret: &Secret, id: &str) -> Bytes {
    let key = Key::new(HMAC_SHA512, secret.0.as_deref().unwrap_or_default().as_bytes());
    Bytes::copy_from_slice(sign(&key, id.as_bytes()).as_ref())
}

/// By which SCRAM knows the bearer. It takes a millisecond or more.
pub(crate) fn credential(hash: Hash, secret: &Secret, id: &str) -> Credential {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    let password = STANDARD.encode(proof(secret, id));
    // As good as random for who does not know the secret, and the same on every broker.
    let salt = proof(secret, &format!("salt {id}")).slice(..SALT_BYTES);
    let iterations = NonZeroU32::new(ITERATIONS_MIN).expect("there are some");
    Credential::of(hash, &password, salt, iterations)
}

const SALT_BYTES: usize = 24;
