//! Stored SCRAM credentials. They let a server verify a client's proof, but do not reveal the password.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use bytes::Bytes;
use cluster::metadata::Security;
use subtle::ConstantTimeEq;

pub const ITERATIONS_MIN: u32 = 4096;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    /// Looks up the hash function by mechanism name.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "SCRAM-SHA-256" => Some(Self::Sha256),
            "SCRAM-SHA-512" => Some(Self::Sha512),
            _ => None,
        }
    }

    /// The mechanism's code in Kafka's requests and records.
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub(super) fn hmac(self, key: &[u8], message: &[u8]) -> hmac::Tag {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message)
    }

    pub(super) fn digest(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }

    fn bytes(self) -> usize {
        match self {
            Self::Sha256 => digest::SHA256_OUTPUT_LEN,
            Self::Sha512 => digest::SHA512_OUTPUT_LEN,
        }
    }
}

/// The RFC's `SaltedPassword`. Deliberately slow: a millisecond or more.
pub fn salted_password(hash: Hash, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
    let algorithm = match hash {
        Hash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        Hash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; hash.bytes()];
    pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub salt: Bytes,
    pub iterations: u32,
    pub stored_key: Bytes,
    pub server_key: Bytes,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Credential {
    /// Derives a credential from a password.
    pub fn from_password(hash: Hash, password: &str, salt: Bytes, iterations: NonZeroU32) -> Self {
        let salted = salted_password(hash, password, &salt, iterations);
        let stored_key = hash.digest(hash.hmac(&salted, b"Client Key").as_ref());
        Self {
            salt,
            iterations: iterations.get(),
            stored_key: Bytes::copy_from_slice(stored_key.as_ref()),
            server_key: Bytes::copy_from_slice(hash.hmac(&salted, b"Server Key").as_ref()),
        }
    }

    /// Whether `password` matches. Takes as long as [`Credential::from_password`].
    pub fn matches_password(&self, hash: Hash, password: &str) -> bool {
        let iterations = NonZeroU32::new(self.iterations).unwrap_or(NonZeroU32::MIN);
        let derived = Self::from_password(hash, password, self.salt.clone(), iterations);
        bool::from(derived.stored_key.ct_eq(&self.stored_key))
    }

    /// Looks up a user's credential in the cluster metadata.
    pub fn find(security: &Security, hash: Hash, user: &str) -> Option<Self> {
        let stored = security.scram.get(&(user.to_owned(), hash.code()))?;
        Some(Self {
            salt: stored.salt.clone(),
            iterations: u32::try_from(stored.iterations).ok()?,
            stored_key: stored.stored_key.clone(),
            server_key: stored.server_key.clone(),
        })
    }

    /// A credential for an unknown user, which no password matches. It is the same every time and on every
    /// broker, so clients cannot distinguish it from a real one. It is derived from the secret server key of
    /// the first real user.
    pub fn dummy(security: &Security, hash: Hash, user: &str) -> Self {
        let first = security.scram.values().find(|it| it.mechanism == hash.code());
        let secret = first.map_or(&[][..], |it| &it.server_key);
        let derive = |what: &str| hash.hmac(secret, format!("{what} {user}").as_bytes());
        let random = [derive("salt").as_ref(), derive("more salt").as_ref()].concat();
        let salt = match first.filter(|it| !it.salt.iter().all(u8::is_ascii_alphanumeric)) {
            Some(first) => random.into_iter().take(first.salt.len()).collect(),
            None => salt(*random.first_chunk().expect("a digest is longer")),
        };
        let iterations = first.and_then(|it| u32::try_from(it.iterations).ok()).unwrap_or(ITERATIONS_MIN);
        Self {
            salt,
            iterations,
            stored_key: Bytes::copy_from_slice(derive("stored key").as_ref()),
            server_key: Bytes::copy_from_slice(derive("server key").as_ref()),
        }
    }
}

/// Kafka: a salt is 130 random bits written in base 36. Any client can learn a user's salt, so all salts must
/// look alike.
pub fn salt(mut random: [u8; 17]) -> Bytes {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    random[0] &= 0b11;
    let mut digits = Vec::new();
    while digits.is_empty() || random != [0; 17] {
        let mut rest = 0;
        for byte in &mut random {
            let part = rest * 256 + usize::from(*byte);
            (*byte, rest) = ((part / DIGITS.len()) as u8, part % DIGITS.len());
        }
        digits.push(DIGITS[rest]);
    }
    digits.into_iter().rev().collect()
}
