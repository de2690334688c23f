//! Keys and certificates from their files, whatever these are: PEM or PKCS12. What they are is told by what is in them; what
//! `ssl.keystore.type` says has been wrong in many a file that Java read all the same.

use std::path::Path;

use p12_keystore::Pkcs12Archive;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::pem;
use super::settings::{SslSettings, Store};

/// A private key, and the certificates that go with it.
pub(crate) struct Identity {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

/// What cannot be used, and why, for the person who made it.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum StoreError {
    #[error("`{0}`: {1}")]
    Setting(&'static str, String),
    /// A store of Java's own.
    #[error("{0} is in Java's own format, which only Java reads: convert it with `{1}`")]
    Java(String, String),
}

/// The first bytes of Java's formats.
const JAVA: &[&[u8]] = &[&[0xfe, 0xed, 0xfe, 0xed], &[0xce, 0xce, 0xce, 0xce]];

/// Reads this side's own key. None: it has none. It blocks.
pub(crate) fn identity(settings: &SslSettings) -> Result<Option<Identity>, StoreError> {
    let store = &settings.key_store;
    if let Some(key) = &store.key.0 {
        let wrong = |why| StoreError::Setting("ssl.keystore.key", why);
        let key = pem::private_key(key, settings.key_password.0.as_deref()).map_err(wrong)?;
        const CHAIN: &str = "ssl.keystore.certificate.chain";
        let missing = || StoreError::Setting(CHAIN, "the key's certificate is not set".to_owned());
        let chain = store.certificates.0.as_ref().ok_or_else(missing)?;
        let chain = pem::certificates(chain).map_err(|why| StoreError::Setting(CHAIN, why))?;
        return Ok(Some(Identity { key, chain }));
    }
    const LOCATION: &str = "ssl.keystore.location";
    let Some(location) = &store.location else { return Ok(None) };
    let wrong = |why: String| StoreError::Setting(LOCATION, format!("{}: {why}", location.display()));
    let password = settings.key_password.0.as_deref();
    match content(location, LOCATION)? {
        Content::Pem(text) => {
            let key = pem::private_key(&text, password.or(store.password.0.as_deref())).map_err(wrong)?;
            Ok(Some(Identity { key, chain: pem::certificates(&text).map_err(wrong)? }))
        }
        Content::Pkcs12(bytes) => {
            let archive = archive(&bytes, store, "ssl.keystore.password").map_err(wrong)?;
            entry(&archive).map(Some).map_err(wrong)
        }
    }
}

/// Reads whom this side trusts. None: nobody is named. It blocks.
pub(crate) fn trusted(settings: &SslSettings) -> Result<Option<Vec<CertificateDer<'static>>>, StoreError> {
    let store = &settings.trust_store;
    if let Some(text) = &store.certificates.0 {
        let wrong = |why| StoreError::Setting("ssl.truststore.certificates", why);
        return pem::certificates(text).map(Some).map_err(wrong);
    }
    const LOCATION: &str = "ssl.truststore.location";
    let Some(location) = &store.location else { return Ok(None) };
    let wrong = |why: String| StoreError::Setting(LOCATION, format!("{}: {why}", location.display()));
    let found: Vec<CertificateDer<'static>> = match content(location, LOCATION)? {
        Content::Pem(text) => pem::certificates(&text).map_err(wrong)?,
        Content::Pkcs12(bytes) => {
            let archive = archive(&bytes, store, "ssl.truststore.password").map_err(wrong)?;
            let certificates = archive.certs.iter().map(|it| it.cert.as_der().to_vec().into());
            certificates.collect()
        }
    };
    if found.is_empty() { Err(wrong("there is no certificate in it".to_owned())) } else { Ok(Some(found)) }
}

enum Content {
    Pem(String),
    Pkcs12(Vec<u8>),
}

#[allow(clippy::disallowed_methods, reason = "keys lie wherever their owner put them, in no data directory")]
fn content(location: &Path, setting: &'static str) -> Result<Content, StoreError> {
    let path = location.display().to_string();
    let wrong = |why: &str| StoreError::Setting(setting, format!("{path}: {why}"));
    let bytes = std::fs::read(location).map_err(|error| wrong(&error.to_string()))?;
    if JAVA.iter().any(|magic| bytes.starts_with(magic)) {
        let plain = path.rsplit_once('.').filter(|(_, end)| !end.contains('/')).map_or(&*path, |(it, _)| it);
        let command = format!(
            "keytool -importkeystore -srckeystore {path} -destkeystore {plain}.p12 -deststoretype PKCS12"
        );
        return Err(StoreError::Java(path, command));
    }
    const DER_SEQUENCE: u8 = 0x30;
    match String::from_utf8(bytes) {
        Ok(text) if text.contains("-----BEGIN ") => Ok(Content::Pem(text)),
        Err(bytes) if bytes.as_bytes().first() == Some(&DER_SEQUENCE) => {
            Ok(Content::Pkcs12(bytes.into_bytes()))
        }
        _ => Err(wrong("it is neither PEM nor PKCS12")),
    }
}

fn archive(bytes: &[u8], store: &Store, setting: &str) -> Result<Pkcs12Archive, String> {
    let password = store.password.0.as_deref();
    Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()).map_err(|error| match password {
        Some(_) => format!("it cannot be opened ({error}): is `{setting}` right?"),
        None => format!("it cannot be opened ({error}): set `{setting}`"),
    })
}

/// The first key, with its certificate and those that vouch for it.
fn entry(archive: &Pkcs12Archive) -> Result<Identity, String> {
    let key = archive.keys.first().ok_or("there is no private key in it")?;
    let is_its_own = |it: &&p12_keystore::CertificateBag| {
        key.local_key_id.is_some()
            && it.local_key_id.as_deref() == key.local_key_id.as_ref().map(AsRef::as_ref)
    };
    let own = archive.certs.iter().find(is_its_own).or_else(|| archive.certs.first());
    let mut last = &own.ok_or("there is no certificate in it")?.cert;
    let mut chain = vec![last];
    while let Some(issuer) = archive.certs.iter().map(|it| &it.cert).find(|it| it.subject() == last.issuer())
        && !chain.contains(&issuer)
    {
        chain.push(issuer);
        last = issuer;
    }
    let chain = chain.into_iter().map(|it| it.as_der().to_vec().into()).collect();
    Ok(Identity { key: PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into(), chain })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::transport::settings::Secret;
    use crate::transport::{sides, subject};

    fn file(name: &str) -> PathBuf {
        PathBuf::from(format!("{}/tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR")))
    }

    fn settings(name: &str, store: Option<&str>, key: Option<&str>) -> SslSettings {
        let secret = |text: Option<&str>| Secret(text.map(str::to_owned));
        let key_store = Store { location: Some(file(name)), password: secret(store), ..Store::default() };
        SslSettings { key_store, key_password: secret(key), ..SslSettings::default() }
    }

    #[test]
    fn keys_are_read_however_they_were_saved() {
        for (name, store, key) in [
            ("server.pem", None, None),
            ("server_encrypted.pem", None, Some("geheim")),
            ("server_encrypted_old.pem", None, Some("geheim")),
            ("server_encrypted.pem", Some("geheim"), None),
            ("server.p12", Some("changeit"), None),
            ("server_old.p12", Some("changeit"), None),
        ] {
            let settings = settings(name, store, key);
            let identity = identity(&settings).unwrap().unwrap();
            assert_eq!(subject(&identity.chain[0]).unwrap(), "CN=localhost,O=Mill,C=DE", "{name}");
            assert!(sides::server(&settings).is_ok(), "{name}");
        }
    }

    #[test]
    fn what_cannot_be_read_is_told_with_its_remedy() {
        for (name, store, key, why) in [
            ("server.jks", Some("changeit"), None, "keytool -importkeystore -srckeystore"),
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
    fn keys_may_stand_in_the_settings_on_one_line() {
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
        // As Apache Kafka on Java names her.
        let named =
            "1.2.840.113549.1.9.1=#1611616c696365406578616d706c652e6f7267,CN=alice,O=Mill\\, Inc,C=DE";
        assert_eq!(subject(&identity.chain[0]).unwrap(), named);
        assert_eq!(trusted(&settings).unwrap().unwrap(), identity.chain);
        assert!(!format!("{settings:?}").contains("PRIVATE"));
    }
}
