//! PKCS#12 files as key stores and as trust stores.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::certificate::Certificate;
use super::libcrypto;

type Certificates = Vec<CertificateDer<'static>>;

/// Returns the first key and all certificates, starting with the one that is marked as the key's.
pub(super) fn key_entry(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<(PrivateKeyDer<'static>, Certificates), String> {
    let archive = match Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default()) {
        Ok(archive) => archive,
        Err(error) => {
            // AWS-LC also reads BER, as Bouncy Castle and NSS write it, and more of the old ciphers.
            let (key, certificates) = libcrypto::read_pkcs12(bytes, password.unwrap_or_default())
                .ok_or_else(|| explain(&error, password, "ssl.keystore.password", "-nodes"))?;
            return Ok((
                PrivatePkcs8KeyDer::from(key).into(),
                certificates.into_iter().map(Into::into).collect(),
            ));
        }
    };
    let key = archive.keys.first().ok_or("there is no private key in it")?;
    let (own, others): (Vec<_>, Vec<_>) = archive.certs.iter().partition(|it| has_id_of(it, key));
    Ok((private_key(key), own.into_iter().chain(others).map(der).collect()))
}

/// As in Java: the certificates that are marked as trusted, and each key's own without the rest of its chain.
pub(super) fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Certificates, String> {
    let archive = Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default())
        .map_err(|error| explain(&error, password, "ssl.truststore.password", "-nokeys"))?;
    // `openssl pkcs12 -export -nokeys` marks nothing. Such a file can only be meant as a trust store.
    let is_plain_list = archive.keys.is_empty() && archive.certs.iter().all(|it| !it.trusted);
    let own = archive.keys.iter().filter_map(|key| {
        let by_id = archive.certs.iter().find(|it| has_id_of(it, key));
        by_id.or_else(|| archive.certs.iter().find(|it| has_public_key_of(it, key)))
    });
    Ok(archive.certs.iter().filter(|it| it.trusted || is_plain_list).chain(own).map(der).collect())
}

fn has_id_of(certificate: &CertificateBag, key: &PrivateKeyBag) -> bool {
    key.local_key_id.as_ref().is_some_and(|id| certificate.local_key_id.as_deref() == Some(id.as_ref()))
}

fn has_public_key_of(certificate: &CertificateBag, key: &PrivateKeyBag) -> bool {
    let Ok(key) = any_supported_type(&private_key(key)) else { return false };
    Certificate::parse(certificate.cert.as_der()).is_some_and(|it| it.matches_key(&*key))
}

fn private_key(key: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into()
}

fn der(certificate: &CertificateBag) -> CertificateDer<'static> {
    certificate.cert.as_der().to_vec().into()
}

/// Builds the error message. `option` is the `openssl pkcs12` flag that extracts this kind of store.
fn explain(error: &Error, password: Option<&str>, setting: &str, option: &str) -> String {
    let convert = format!("convert it to PEM with `openssl pkcs12 -legacy {option} -in FILE -out NEW.pem`");
    match (error, password) {
        (Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_), None) => {
            format!("it cannot be opened without a password: set `{setting}`")
        }
        (Error::MacError(_), Some(_)) => format!("it cannot be opened: is `{setting}` right?"),
        (Error::UnpadError | Error::Pkcs5Error(_), Some(_)) => format!(
            "it cannot be decrypted: is `{setting}` right? A key with a password of its own is not supported in \
             PKCS12: join the output of `openssl pkcs12 -nokeys -in FILE` and `openssl pkcs12 -nocerts -nodes \
             -nomacver -in FILE` in one PEM file"
        ),
        (Error::UnsupportedEncryptionScheme, _) => {
            format!("its cipher or MAC, which `openssl pkcs12 -info` names, is not supported: {convert}")
        }
        _ => format!(
            "it is corrupt, or a form of PKCS12 that is not supported ({error}): check `{setting}`, or \
             {convert}"
        ),
    }
}
