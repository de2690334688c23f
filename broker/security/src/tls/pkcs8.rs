//! Decrypts password-protected PKCS#8 private keys.

use pkcs5::der::Decode;
use pkcs5::pbes2::Kdf;
use pkcs5::{EncryptionScheme, pbes2};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::der_parser::asn1_rs::{Any, FromDer, Tag};

use super::libcrypto::{self, DecryptError, oid_name};

/// An EncryptedPrivateKeyInfo with any scheme. The `pkcs8` crate parses only PKCS#5 schemes, which excludes
/// those of PKCS#12 and JKS.
pub(super) struct EncryptedKey<'a> {
    /// The AlgorithmIdentifier, in DER.
    scheme: &'a [u8],
    pub(super) data: &'a [u8],
}

const ITERATIONS_MAX: u32 = 10_000_000;
const SCRYPT_BYTES_MAX: u128 = 1 << 30;
const SCRYPT_PARALLELISM_MAX: u16 = 16;
/// PBES2 names its pseudorandom function at this depth.
const NESTING_MAX: usize = 5;

/// The `pkcs5` crate implements every modern scheme, and AWS-LC the old ones with 3DES, RC2 and RC4.
pub(super) fn decrypt(der: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    let key = EncryptedKey::parse(der).ok_or("its encrypted private key is corrupt")?;
    let decrypted = match EncryptionScheme::from_der(key.scheme) {
        Ok(EncryptionScheme::Pbes2(scheme)) if !is_affordable(&scheme) => {
            Err(DecryptError::UnsupportedScheme)
        }
        Ok(EncryptionScheme::Pbes2(scheme)) => {
            scheme.decrypt(password, key.data).map_err(|_| DecryptError::Failed)
        }
        _ => libcrypto::decrypt_key(der, password),
    };
    match decrypted {
        // The padding alone lets one in 256 incorrect passwords pass.
        Ok(plain) if is_private_key(&plain) => Ok(PrivatePkcs8KeyDer::from(plain).into()),
        Ok(_) | Err(DecryptError::Failed) => {
            Err("its private key cannot be decrypted: is `ssl.key.password` right?".to_owned())
        }
        Err(DecryptError::UnsupportedScheme) => {
            let names: Vec<_> = key.oids().iter().map(|oid| oid_name(oid)).collect();
            Err(format!(
                "the encryption of its private key ({}) is not supported: convert the key with `openssl pkcs8 \
                 -topk8 -v2 aes-256-cbc -provider default -provider legacy -in KEY -out NEW`",
                names.join(", ")
            ))
        }
    }
}

/// Whether `der` starts like PKCS#8, PKCS#1 and SEC1: a sequence with version 0 or 1. PKCS#12 has version 3.
pub(super) fn is_private_key(der: &[u8]) -> bool {
    Any::from_der(der)
        .is_ok_and(|(_, key)| key.tag() == Tag::Sequence && matches!(key.data, [2, 1, 0 | 1, ..]))
}

fn is_affordable(scheme: &pbes2::Parameters) -> bool {
    match &scheme.kdf {
        Kdf::Pbkdf2(it) => it.iteration_count <= ITERATIONS_MAX,
        Kdf::Scrypt(it) => {
            128 * u128::from(it.cost_parameter) * u128::from(it.block_size) <= SCRYPT_BYTES_MAX
                && it.parallelization <= SCRYPT_PARALLELISM_MAX
        }
        _ => false,
    }
}

impl<'a> EncryptedKey<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let content = Any::from_der(der).ok()?.1.data;
        let (rest, _) = Any::from_der(content).ok()?;
        Some(Self { scheme: &content[..content.len() - rest.len()], data: Any::from_der(rest).ok()?.1.data })
    }

    /// The algorithms that its scheme names.
    pub(super) fn oids(&self) -> Vec<String> {
        oids(self.scheme, NESTING_MAX)
    }
}

/// The object identifiers among the DER elements in `der` and in sequences up to `depth` below, dotted.
pub(super) fn oids(mut der: &[u8], depth: usize) -> Vec<String> {
    let mut found = Vec::new();
    while let Ok((rest, element)) = Any::from_der(der) {
        match element.tag() {
            Tag::Sequence if depth > 0 => found.extend(oids(element.data, depth - 1)),
            Tag::Oid => found.extend(element.as_oid().map(|oid| oid.to_id_string())),
            _ => {}
        }
        der = rest;
    }
    found
}
