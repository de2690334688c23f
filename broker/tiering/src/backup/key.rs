//! Encrypts the secrets in a backup, with AES-256-GCM and a random nonce.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

#[derive(Clone)]
pub struct BackupKey([u8; 32]);

impl BackupKey {
    /// Takes only 32 bytes in Base64, because readers of the bucket could guess a password offline.
    pub fn parse(text: &str) -> Option<Self> {
        STANDARD.decode(text.trim()).ok()?.try_into().ok().map(Self)
    }

    /// Returns the nonce, the ciphertext and the tag, in Base64. They decrypt only with the same `context`.
    pub fn encrypt(&self, secret: &[u8], context: &str) -> String {
        let mut bytes = secret.to_vec();
        let nonce = self.cipher().seal_in_place_append_tag(Aad::from(context), &mut bytes);
        let nonce = nonce.expect("a backup is far below the limit of AES-GCM");
        STANDARD.encode([&nonce.as_ref()[..], &bytes[..]].concat())
    }

    /// `None` if the key or the context is wrong, or the text was changed.
    pub fn decrypt(&self, text: &str, context: &str) -> Option<Vec<u8>> {
        let mut bytes = STANDARD.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        Some(self.cipher().open_in_place(nonce, Aad::from(context), sealed).ok()?.to_vec())
    }

    fn cipher(&self) -> RandomizedNonceKey {
        RandomizedNonceKey::new(&AES_256_GCM, &self.0).expect("the key has the length of the algorithm")
    }
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_and_context_decrypt() {
        let [key, other] = [1, 2].map(|byte| BackupKey::parse(&STANDARD.encode([byte; 32])).unwrap());
        let text = key.encrypt(b"secret", "a");
        assert_ne!(text, key.encrypt(b"secret", "a"));
        assert_eq!(key.decrypt(&text, "a").unwrap(), b"secret");
        assert_eq!(
            [other.decrypt(&text, "a"), key.decrypt(&text, "b"), key.decrypt("", "a")],
            [const { None }; 3]
        );
        assert!(["a password", &STANDARD.encode([1; 16])].iter().all(|it| BackupKey::parse(it).is_none()));
    }

    #[test]
    fn the_format_is_stable() {
        // Test case 14 of the specification of GCM.
        let text = "AAAAAAAAAAAAAAAAzqdAPU1ga24HTsXTuvOdGNDRyKeZmWvwJluYtdSKuRk=";
        assert_eq!(BackupKey([0; 32]).decrypt(text, "").unwrap(), [0; 16]);
    }
}
