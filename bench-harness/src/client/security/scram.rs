//! The client's messages of SCRAM (RFC 5802).

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

pub(super) type Algorithms = (hmac::Algorithm, pbkdf2::Algorithm);

pub(super) const SHA_256: Algorithms = (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256);
pub(super) const SHA_512: Algorithms = (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512);

pub(super) struct Scram {
    algorithms: Algorithms,
    username: String,
    password: String,
    /// Hashing the password takes milliseconds, and a load may have thousands of connections.
    cached: Mutex<Option<SaltedPassword>>,
}

struct SaltedPassword {
    salt: Vec<u8>,
    iterations: NonZeroU32,
    hash: Vec<u8>,
}

impl Scram {
    pub(super) fn new(algorithms: Algorithms, (username, password): (String, String)) -> Self {
        let username = username.replace('=', "=3D").replace(',', "=2C");
        Self { algorithms, username, password, cached: Mutex::default() }
    }

    pub(super) fn first_message(&self, nonce: &str) -> String {
        format!("n,,n={},r={nonce}", self.username)
    }

    /// Returns the client's final message and the one that the server must reply with, or `None` if the
    /// challenge is invalid.
    pub(super) fn final_messages(&self, nonce: &str, challenge: &str) -> Option<(String, String)> {
        let mut attributes = challenge.split(',');
        let mut next = |prefix: &str| attributes.next()?.strip_prefix(prefix);
        let both_nonces = next("r=").filter(|it| it.starts_with(nonce))?;
        let salt = STANDARD.decode(next("s=")?).ok()?;
        let iterations =
            next("i=")?.parse::<NonZeroU32>().ok().filter(|it| ITERATIONS.contains(&it.get()))?;

        let without_proof = format!("c=biws,r={both_nonces}");
        let transcript = format!("n={},r={nonce},{challenge},{without_proof}", self.username);
        let algorithm = self.algorithms.0;
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes());
        let salted = self.salted_password(salt, iterations);
        let client_key = sign(&salted, "Client Key");
        let stored_key = digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
        let signature = sign(stored_key.as_ref(), &transcript);
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let verifier = STANDARD.encode(sign(sign(&salted, "Server Key").as_ref(), &transcript));
        Some((format!("{without_proof},p={}", STANDARD.encode(proof)), format!("v={verifier}")))
    }

    fn salted_password(&self, salt: Vec<u8>, iterations: NonZeroU32) -> Vec<u8> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cached.as_ref().filter(|it| it.salt == salt && it.iterations == iterations) {
            return known.hash.clone();
        }
        let mut hash = vec![0; self.algorithms.0.digest_algorithm().output_len()];
        pbkdf2::derive(self.algorithms.1, iterations, &salt, self.password.as_bytes(), &mut hash);
        cached.insert(SaltedPassword { salt, iterations, hash }).hash.clone()
    }
}

/// From Kafka's minimum to about a second of hashing.
const ITERATIONS: RangeInclusive<u32> = 4096..=1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_those_of_rfc_7677() {
        let scram = Scram::new(SHA_256, ("user".into(), "pencil".into()));
        let nonce = "rOprNGfwEbeRWgbNEkqO";
        let both = format!("r={nonce}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let challenge = format!("{both},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        // The hash for another salt must not be reused.
        scram.final_messages(nonce, &challenge.replace("s=W", "s=X")).unwrap();
        let (ours, theirs) = scram.final_messages(nonce, &challenge).unwrap();
        assert_eq!(ours, format!("c=biws,{both},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(theirs, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (valid, invalid) in [("r=r", "r=x"), ("4096", "1"), ("4096", "4000000000")] {
            assert_eq!(scram.final_messages(nonce, &challenge.replace(valid, invalid)), None, "{invalid}");
        }
    }
}
