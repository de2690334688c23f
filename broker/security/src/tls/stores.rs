//! Loads key stores and trust stores from settings or files: PEM, PKCS12 or JKS. The format is detected from
//! the content, because `ssl.keystore.type` is wrong in many configurations that Java accepts.

use std::path::Path;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::der_parser::asn1_rs::{Any, FromDer};

use super::certificate::{Certificate, Purpose};
use super::jks::{JavaStore, JksError};
use super::settings::SslSettings;
use super::{pem, pkcs8, pkcs12};

/// Why a store cannot be used, worded for the operator.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum StoreError {
    #[error("`{0}`: {1}")]
    Setting(&'static str, String),
    /// The path of the store, and the command that converts it.
    #[error("{0} has keys in Java's JCEKS format, which is not supported: convert it with `{1}`")]
    Jceks(String, String),
}

type Certificates = Vec<CertificateDer<'static>>;

/// A store's file, and the setting that names it.
struct StoreFile<'a> {
    setting: &'static str,
    path: &'a Path,
}

enum Content {
    Pem(String),
    Pkcs12(Vec<u8>),
    Java(Vec<u8>),
    Der(Certificates),
}

/// What to do with certificates that are not part of the key's chain.
#[derive(PartialEq)]
enum UnrelatedCertificates {
    /// They were put next to the key deliberately, and may be cross-signed CAs that some peers need.
    Sent,
    /// They are other entries of the store.
    Dropped,
}

const KEY: &str = "ssl.keystore.key";
const CHAIN: &str = "ssl.keystore.certificate.chain";
const KEY_STORE: &str = "ssl.keystore.location";
const CERTIFICATES: &str = "ssl.truststore.certificates";
const TRUST_STORE: &str = "ssl.truststore.location";

/// Reads this side's key and certificate chain; `None` if none is configured. Blocks on file I/O.
pub(crate) fn identity(settings: &SslSettings) -> Result<Option<CertifiedKey>, StoreError> {
    let store = &settings.key_store;
    match (&store.key.0, &store.certificates.0, &store.location) {
        (None, None, None) => Ok(None),
        (None, None, Some(path)) => StoreFile { setting: KEY_STORE, path }.identity(settings).map(Some),
        (Some(key), Some(chain), None) => {
            let chain = pem::certificates(chain).map_err(|why| StoreError::Setting(CHAIN, why))?;
            let key = pem::private_key(key, settings.key_password.0.as_deref());
            certified(key, &chain, UnrelatedCertificates::Sent)
                .map(Some)
                .map_err(|why| StoreError::Setting(KEY, why))
        }
        (Some(_), _, Some(_)) => Err(ambiguous(KEY, KEY_STORE)),
        (Some(_), None, None) => {
            Err(StoreError::Setting(CHAIN, "the key's certificate is not set".to_owned()))
        }
        (None, Some(_), _) => Err(StoreError::Setting(CHAIN, format!("it needs its key in `{KEY}`"))),
    }
}

/// Reads the trusted certificates; `None` if no trust store is configured. Blocks on file I/O.
pub fn trusted(settings: &SslSettings, purpose: Purpose) -> Result<Option<Certificates>, StoreError> {
    let store = &settings.trust_store;
    let (setting, found) = match (&store.certificates.0, &store.location) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(ambiguous(CERTIFICATES, TRUST_STORE)),
        (Some(text), None) => {
            (CERTIFICATES, pem::trusted(text, purpose).map_err(|why| StoreError::Setting(CERTIFICATES, why))?)
        }
        (None, Some(path)) => {
            let file = StoreFile { setting: TRUST_STORE, path };
            (TRUST_STORE, file.trusted(store.password.0.as_deref(), purpose)?)
        }
    };
    if found.is_empty() {
        return Err(StoreError::Setting(setting, "there is no trusted certificate in it".to_owned()));
    }
    Ok(Some(found))
}

/// The error for a store that is set both inline and as a file. Kafka rejects this too: the ignored one might
/// be the more restrictive.
fn ambiguous(setting: &'static str, other: &str) -> StoreError {
    StoreError::Setting(setting, format!("`{other}` is set as well: remove one of them"))
}

impl StoreFile<'_> {
    fn identity(&self, settings: &SslSettings) -> Result<CertifiedKey, StoreError> {
        let password = settings.key_store.password.0.as_deref();
        let key_password = settings.key_password.0.as_deref().or(password);
        let identity = match self.read()? {
            Content::Pem(text) => pem::certificates(&text).and_then(|chain| {
                certified(pem::private_key(&text, key_password), &chain, UnrelatedCertificates::Sent)
            }),
            Content::Pkcs12(bytes) => pkcs12::key_entry(&bytes, password)
                .and_then(|(key, chain)| certified(Ok(key), &chain, UnrelatedCertificates::Dropped)),
            Content::Java(bytes) => {
                let store = JavaStore::parse(&bytes, password);
                let store = store.map_err(|error| self.java_error(&error, "ssl.keystore.password"))?;
                let entry = store.keys.first().ok_or_else(|| self.error("there is no private key in it"))?;
                let key = entry.decrypt(key_password.unwrap_or_default());
                let key = key.map_err(|error| self.java_error(&error, "ssl.key.password"))?;
                certified(Ok(key), &entry.chain, UnrelatedCertificates::Sent)
            }
            Content::Der(_) => Err("it is a certificate in DER, without a private key".to_owned()),
        };
        identity.map_err(|why| self.error(&why))
    }

    fn trusted(&self, password: Option<&str>, purpose: Purpose) -> Result<Certificates, StoreError> {
        match self.read()? {
            Content::Pem(text) => pem::trusted(&text, purpose).map_err(|why| self.error(&why)),
            Content::Pkcs12(bytes) => pkcs12::trusted(&bytes, password).map_err(|why| self.error(&why)),
            Content::Java(bytes) => {
                let store = JavaStore::parse(&bytes, password);
                let store = store.map_err(|error| self.java_error(&error, "ssl.truststore.password"))?;
                // As in Java: a key's own certificate, but not the rest of its chain.
                let own = store.keys.into_iter().filter_map(|entry| entry.chain.into_iter().next());
                Ok(store.trusted.into_iter().chain(own).collect())
            }
            Content::Der(certificates) => Ok(certificates),
        }
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "key stores are at configured paths, outside the data directories"
    )]
    fn read(&self) -> Result<Content, StoreError> {
        const PKCS7_SIGNED_DATA: &str = "1.2.840.113549.1.7.2";
        const SEQUENCE: u8 = 0x30;
        let bytes = std::fs::read(self.path).map_err(|error| self.error(&error.to_string()))?;
        if JavaStore::is_format_of(&bytes) {
            return Ok(Content::Java(bytes));
        }
        let invalid_text = match json::text::decode(&bytes) {
            Ok(text) if text.contains("-----BEGIN ") => return Ok(Content::Pem(text)),
            decoded => decoded.err().map(|error| format!(": {error}")).unwrap_or_default(),
        };
        if let Some(certificates) = der_certificates(&bytes) {
            return Ok(Content::Der(certificates));
        }
        if pkcs8::oids(&bytes, 1) == [PKCS7_SIGNED_DATA] {
            let command = "openssl pkcs7 -inform DER -print_certs -in FILE -out NEW.pem";
            return Err(self.error(&format!("PKCS7 is not supported: convert it with `{command}`")));
        }
        if pkcs8::is_private_key(&bytes) {
            let command = "openssl pkey -inform DER -in FILE -out NEW.pem";
            return Err(
                self.error(&format!("it is a bare key in DER: run `{command}` and append the certificate"))
            );
        }
        if bytes.first() == Some(&SEQUENCE) {
            return Ok(Content::Pkcs12(bytes));
        }
        Err(self.error(&format!("it is neither PEM nor PKCS12 nor JKS{invalid_text}")))
    }

    fn java_error(&self, error: &JksError, password_setting: &str) -> StoreError {
        match error {
            JksError::Corrupt => self.error("it is a corrupt or truncated Java key store"),
            JksError::Password => self.error(&format!("it cannot be opened: is `{password_setting}` right?")),
            JksError::Jceks => {
                let (path, converted) = (self.path.display(), self.path.with_extension("p12"));
                let command = format!(
                    "keytool -importkeystore -srckeystore {path} -srcstoretype JCEKS -destkeystore {} \
                     -deststoretype PKCS12",
                    converted.display()
                );
                StoreError::Jceks(path.to_string(), command)
            }
        }
    }

    fn error(&self, why: &str) -> StoreError {
        StoreError::Setting(self.setting, format!("{}: {why}", self.path.display()))
    }
}

/// None unless `bytes` are one or more certificates in DER.
fn der_certificates(mut bytes: &[u8]) -> Option<Certificates> {
    let mut certificates = Vec::new();
    while certificates.is_empty() || !bytes.is_empty() {
        let (rest, _) = Any::from_der(bytes).ok()?;
        certificates.push(Certificate::parse(&bytes[..bytes.len() - rest.len()])?.der);
        bytes = rest;
    }
    Some(certificates)
}

/// Pairs a key with its certificate, and puts the chain in the order that TLS requires.
fn certified(
    key: Result<PrivateKeyDer<'static>, String>,
    certificates: &[CertificateDer<'_>],
    unrelated: UnrelatedCertificates,
) -> Result<CertifiedKey, String> {
    let certificates: Option<Vec<_>> = certificates.iter().map(|it| Certificate::parse(it)).collect();
    let mut certificates = certificates.ok_or("one of its certificates is corrupt")?;
    let leaf = certificates.iter().find(|it| !it.fields().is_ca()).or(certificates.first());
    let leaf = leaf.ok_or("there is no certificate in it")?;
    // A key of an unsupported type fails in many ways; its certificate shows which type it is.
    let explain = |why: String| leaf.check_handshake_key().err().unwrap_or(why);
    let key = any_supported_type(&key.map_err(explain)?).map_err(|_| {
        explain("its private key is corrupt, or does not belong to its certificate".to_owned())
    })?;
    let own = certificates.iter().position(|it| it.matches_key(&*key));
    let own =
        own.ok_or_else(|| explain(format!("its private key does not belong to {leaf} or any other in it")))?;
    let mut chain = vec![certificates.remove(own)];
    while let Some(last) = chain.last()
        && let Some(issuer) = issuer_of(last, &certificates)
    {
        let issuer = certificates.remove(issuer);
        if chain.iter().all(|it| it.der != issuer.der) {
            chain.push(issuer);
        }
    }
    if unrelated == UnrelatedCertificates::Sent {
        chain.append(&mut certificates);
    }
    Ok(CertifiedKey::new(chain.into_iter().map(|it| it.der).collect(), key))
}

/// A store may hold a CA and its successor of the same name, so the signature decides if it can.
fn issuer_of(certificate: &Certificate, candidates: &[Certificate]) -> Option<usize> {
    let is_named = |it: &Certificate| certificate.x509.names_as_issuer(&it.x509);
    let signer = candidates.iter().position(|it| is_named(it) && certificate.x509.is_signed_by(&it.x509));
    signer.or_else(|| candidates.iter().position(is_named))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::secret::Secret;
    use crate::tls::settings::Store;
    use crate::tls::{configs, subject};

    fn file(name: &str) -> PathBuf {
        PathBuf::from(format!("{}/../tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR")))
    }

    fn settings(name: &str, store: Option<&str>, key: Option<&str>) -> SslSettings {
        let secret = |text: Option<&str>| Secret(text.map(str::to_owned));
        let key_store = Store { location: Some(file(name)), password: secret(store), ..Store::default() };
        SslSettings { key_store, key_password: secret(key), ..SslSettings::default() }
    }

    #[test]
    #[ignore = "slow"]
    fn keys_are_read_however_they_were_saved() {
        for (name, store, key) in [
            ("server.pem", None, None),
            ("server_encrypted.pem", None, Some("geheim")),
            ("server_encrypted_old.pem", None, Some("geheim")),
            ("server_encrypted.pem", Some("geheim"), None),
            ("server.p12", Some("changeit"), None),
            ("server_old.p12", Some("changeit"), None),
            ("server.jks", Some("changeit"), None),
            ("formats/server_ber.p12", Some("changeit"), None),
            ("formats/server_rc4.p12", Some("changeit"), None),
            ("formats/server_key_password.jks", Some("changeit"), Some("geheim")),
            ("formats/server_3des.pem", None, Some("geheim")),
            ("formats/server_rc4.pem", None, Some("geheim")),
            ("formats/server_sha512.pem", None, Some("geheim")),
            ("formats/server_scrypt.pem", None, Some("geheim")),
        ] {
            let settings = settings(name, store, key);
            let identity = identity(&settings).unwrap().unwrap();
            assert_eq!(subject(&identity.cert[0]).unwrap(), "CN=localhost,O=Mill,C=DE", "{name}");
            assert!(configs::server(&settings).is_ok(), "{name}");
        }
    }

    #[test]
    fn errors_name_a_remedy() {
        for (name, store, key, why) in [
            ("formats/server.jceks", Some("changeit"), None, "keytool -importkeystore -srckeystore"),
            ("server.jks", Some("wrong"), None, "is `ssl.keystore.password` right?"),
            ("formats/server_key_password.jks", Some("changeit"), None, "is `ssl.key.password` right?"),
            ("formats/server_3des.pem", None, Some("wrong"), "is `ssl.key.password` right?"),
            (
                "formats/server_md5.pem",
                None,
                Some("geheim"),
                "(PBE-MD5-DES) is not supported: convert the key",
            ),
            ("formats/mismatch.pem", None, None, "its private key does not belong to certificate"),
            ("formats/rsa_1024.pem", None, None, "is RSA with 1024 bits"),
            ("formats/rsa_pss.pem", None, None, "is RSASSA-PSS"),
            ("formats/secp256k1.pem", None, None, "is EC on secp256k1"),
            ("formats/ed448.pem", None, None, "is Ed448"),
            ("formats/ca.p7b", None, None, "openssl pkcs7 -inform DER"),
            ("server.p12", Some("wrong"), None, "is `ssl.keystore.password` right?"),
            ("server.p12", None, None, "set `ssl.keystore.password`"),
            ("server_encrypted.pem", None, Some("wrong"), "is `ssl.key.password` right?"),
            ("server_encrypted.pem", None, None, "set `ssl.key.password`"),
            ("ca.pem", None, None, "there is no private key in it"),
            ("README.md", None, None, "neither PEM nor PKCS12"),
            ("nothing", None, None, "No such file"),
        ] {
            let error = identity(&settings(name, store, key)).err().unwrap().to_string();
            assert!(error.contains(why) && !error.contains("wrong"), "{name}: {error}");
        }
    }

    #[test]
    fn inline_keys_may_be_on_one_line() {
        #[allow(clippy::disallowed_methods, reason = "a test of a file in the source tree")]
        let text = std::fs::read_to_string(file("alice.pem")).unwrap().replace('\n', " ");
        let key_store = Store {
            key: Secret(Some(text.clone())),
            certificates: Secret(Some(text.clone())),
            ..Store::default()
        };
        let trust_store = Store { certificates: Secret(Some(text)), ..Store::default() };
        let settings = SslSettings { key_store, trust_store, ..SslSettings::default() };
        let identity = identity(&settings).unwrap().unwrap();
        // The name as Apache Kafka formats it in Java.
        let named =
            "1.2.840.113549.1.9.1=#1611616c696365406578616d706c652e6f7267,CN=alice,O=Mill\\, Inc,C=DE";
        assert_eq!(subject(&identity.cert[0]).unwrap(), named);
        assert_eq!(trusted(&settings, Purpose::Client).unwrap().unwrap(), identity.cert);
        assert!(!format!("{settings:?}").contains("PRIVATE"));
    }
}
