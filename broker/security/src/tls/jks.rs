//! Java's key store formats: JKS, and the certificates of JCEKS, which has the same layout.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use bytes::Buf;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use subtle::ConstantTimeEq;

use super::pkcs8::EncryptedKey;

#[derive(Default)]
pub(crate) struct JavaStore {
    pub(crate) keys: Vec<KeyEntry>,
    /// The entries that keytool lists as `trustedCertEntry`.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
}

pub(crate) struct KeyEntry {
    protected_key: Vec<u8>,
    /// The certificate chain, starting with the key's own certificate.
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum JksError {
    Corrupt,
    Password,
    /// A JCEKS key, which is encrypted with a proprietary cipher or is a serialized Java object.
    Jceks,
}

const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS: [u8; 4] = [0xce, 0xce, 0xce, 0xce];
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
const SECRET_KEY: u32 = 3;
/// The checksum covers the password, this phrase and the content, in that order.
const CHECKSUM_PHRASE: &[u8] = b"Mighty Aphrodite";
const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";

impl JavaStore {
    pub(crate) fn is_format_of(bytes: &[u8]) -> bool {
        bytes.starts_with(&JKS) || bytes.starts_with(&JCEKS)
    }

    /// As in Java, the checksum is not verified without a password.
    pub(crate) fn parse(bytes: &[u8], password: Option<&str>) -> Result<Self, JksError> {
        let mut rest = bytes.get(JKS.len()..).ok_or(JksError::Corrupt)?;
        let version = number(&mut rest)?;
        if !matches!(version, 1 | 2) {
            return Err(JksError::Corrupt);
        }
        let mut store = Self::default();
        for _ in 0..number(&mut rest)? {
            store.read_entry(&mut rest, version)?;
        }
        let content = &bytes[..bytes.len() - rest.len()];
        let checksum = take(&mut rest, SHA1_OUTPUT_LEN)?;
        let expected = password.map(|password| sha1(&[&utf16(password), CHECKSUM_PHRASE, content]));
        if expected.is_some_and(|it| !bool::from(it.ct_eq(checksum))) {
            return Err(JksError::Password);
        }
        Ok(store)
    }

    fn read_entry(&mut self, rest: &mut &[u8], version: u32) -> Result<(), JksError> {
        let kind = number(rest)?;
        let _alias = string(rest)?;
        let _created = take(rest, 8)?;
        match kind {
            PRIVATE_KEY => {
                let protected_key = blob(rest)?.to_vec();
                let chain =
                    (0..number(rest)?).map(|_| certificate(rest, version)).collect::<Result<_, _>>()?;
                self.keys.push(KeyEntry { protected_key, chain });
            }
            TRUSTED_CERTIFICATE => self.trusted.push(certificate(rest, version)?),
            SECRET_KEY => return Err(JksError::Jceks),
            _ => return Err(JksError::Corrupt),
        }
        Ok(())
    }
}

impl KeyEntry {
    /// JKS stores a salt, the key XORed with a chain of SHA-1 hashes that starts from it, and a checksum.
    pub(crate) fn decrypt(&self, password: &str) -> Result<PrivateKeyDer<'static>, JksError> {
        let encrypted = EncryptedKey::parse(&self.protected_key).ok_or(JksError::Corrupt)?;
        if encrypted.oids() != [KEY_PROTECTOR] {
            return Err(JksError::Jceks);
        }
        let (salt, rest) = encrypted.data.split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or(JksError::Corrupt)?;
        let (key, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(JksError::Corrupt)?;
        let (password, mut key, mut pad) = (utf16(password), key.to_vec(), salt.to_vec());
        for block in key.chunks_mut(SHA1_OUTPUT_LEN) {
            pad = sha1(&[&password, &pad]);
            block.iter_mut().zip(&pad).for_each(|(byte, pad)| *byte ^= pad);
        }
        if !bool::from(sha1(&[&password, &key]).ct_eq(checksum)) {
            return Err(JksError::Password);
        }
        Ok(PrivatePkcs8KeyDer::from(key).into())
    }
}

fn certificate(rest: &mut &[u8], version: u32) -> Result<CertificateDer<'static>, JksError> {
    if version == 2 {
        let _type = string(rest)?;
    }
    Ok(blob(rest)?.to_vec().into())
}

fn string<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], JksError> {
    let length = rest.try_get_u16().map_err(|_| JksError::Corrupt)?;
    take(rest, length.into())
}

fn blob<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], JksError> {
    let length = number(rest)?;
    take(rest, length as usize)
}

fn number(rest: &mut &[u8]) -> Result<u32, JksError> {
    rest.try_get_u32().map_err(|_| JksError::Corrupt)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], JksError> {
    rest.split_off(..length).ok_or(JksError::Corrupt)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat()).as_ref().to_vec()
}
