//! A lenient PEM parser. It accepts surrounding text, everything on one line as in a properties file, and
//! encrypted keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};
use x509_parser::der_parser::asn1_rs::{Any, Class, FromDer, Tag};

use super::certificate::Purpose;
use super::pkcs8;

/// The content between a BEGIN line and its END line.
struct Section<'a> {
    label: &'a str,
    der: Vec<u8>,
}

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const LABEL_BYTES_MAX: usize = 40;
const PKCS7: &str =
    "PKCS7 is not supported: convert it with `openssl pkcs7 -print_certs -in FILE -out NEW.pem`";

/// Returns the first private key. `password` is used if it is encrypted.
pub(crate) fn private_key(text: &str, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    for Section { label, der } in sections(text)? {
        match label {
            "PRIVATE KEY" => return Ok(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => return Ok(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => return Ok(PrivateSec1KeyDer::from(der).into()),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or("its private key is encrypted: set `ssl.key.password`")?;
                return pkcs8::decrypt(&der, password);
            }
            _ => {}
        }
    }
    Err("there is no private key in it".to_owned())
}

pub(crate) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates_where(text, |_| true)
}

/// Returns the certificates, except those whose OpenSSL trust settings rule out `purpose`.
pub(super) fn trusted(text: &str, purpose: Purpose) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates_where(text, |trust_settings| allows(trust_settings, purpose))
}

/// `is_wanted` receives the bytes after each certificate in its section, which in a TRUSTED CERTIFICATE are
/// the trust settings.
fn certificates_where(
    text: &str,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let sections = sections(text)?;
    let is_certificate =
        |it: &&Section<'_>| matches!(it.label, "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE");
    if !sections.iter().any(|it| is_certificate(&it)) {
        let is_pkcs7 = sections.iter().any(|it| it.label == "PKCS7");
        return Err(if is_pkcs7 { PKCS7 } else { "there is no certificate in it" }.to_owned());
    }
    let found = sections.iter().filter(is_certificate).filter_map(|Section { der, .. }| {
        let rest = Any::from_der(der).map_or(&[][..], |(rest, _)| rest);
        is_wanted(rest).then(|| der[..der.len() - rest.len()].to_vec().into())
    });
    Ok(found.collect())
}

/// The trust settings start with an optional list of trusted purposes and an optional `[0]` list of rejected
/// ones.
fn allows(trust_settings: &[u8], purpose: Purpose) -> bool {
    const ANY_PURPOSE: &str = "2.5.29.37.0";
    let wanted = match purpose {
        Purpose::Server => "1.3.6.1.5.5.7.3.1",
        Purpose::Client => "1.3.6.1.5.5.7.3.2",
    };
    let Ok((_, settings)) = Any::from_der(trust_settings) else { return trust_settings.is_empty() };
    let mut fields = settings.data;
    while let Ok((rest, field)) = Any::from_der(fields) {
        let is_listed = pkcs8::oids(field.data, 0).iter().any(|oid| oid == wanted || oid == ANY_PURPOSE);
        match (field.class(), field.tag()) {
            (Class::Universal, Tag::Sequence) if !is_listed => return false,
            (Class::ContextSpecific, Tag(0)) if is_listed => return false,
            _ => fields = rest,
        }
    }
    fields.is_empty()
}

fn sections(text: &str) -> Result<Vec<Section<'_>>, String> {
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(BEGIN) {
        rest = &rest[at + BEGIN.len()..];
        // Limit the label, which appears in error messages: if its dashes are missing, it would include the
        // key.
        let header = rest.split_once(DASHES).filter(|(label, _)| label.len() <= LABEL_BYTES_MAX);
        let (label, after) = header.ok_or("a BEGIN line lacks its closing dashes")?;
        let end = format!("-----END {label}-----");
        let (body, after) = after.split_once(&*end).ok_or_else(|| format!("`{end}` is missing"))?;
        rest = after;
        if body.contains(':') {
            return Err(format!(
                "its {label} is encrypted in OpenSSL's old form: convert it with `openssl pkcs8 -topk8`"
            ));
        }
        let body: String = body.chars().filter(|it| !it.is_whitespace()).collect();
        let der = STANDARD.decode(body).map_err(|_| format!("its {label} is corrupt"))?;
        sections.push(Section { label, der });
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use storage::disk::memory::Random;

    use super::*;

    /// A corrupt file gives an error and never a panic.
    #[test]
    #[ignore = "slow"]
    fn mutated_files_are_read_or_rejected() {
        #[allow(clippy::disallowed_methods, reason = "a test of a file in the source tree")]
        let original =
            std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/tls/server_encrypted.pem"));
        let original = original.unwrap();
        let mut random = Random::new(1);
        let (mut read, mut rejected) = (0, 0);
        for _ in 0..300 {
            let mut bytes = original.clone();
            for _ in 0..random.any() % 4 {
                let at = random.any() as usize % bytes.len();
                match random.any() % 3 {
                    0 => bytes[at] = random.any() as u8,
                    1 => _ = bytes.remove(at),
                    _ => bytes.truncate(at.max(1)),
                }
            }
            let text = String::from_utf8_lossy(&bytes);
            let _ = certificates(&text);
            match private_key(&text, Some("geheim")) {
                Ok(_) => read += 1,
                Err(_) => rejected += 1,
            }
        }
        assert!(read > 50 && rejected > 50, "{read} read, {rejected} rejected");
    }
}
