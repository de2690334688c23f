//! PEM as people have it: with text around it, on one line as in a properties file, with a key that is encrypted.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::der::{sequence, tagged};

/// What stands between a BEGIN and its END.
struct Section<'a> {
    label: &'a str,
    der: Vec<u8>,
}

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const LABEL_BYTES_MAX: usize = 40;

/// The first private key. `password`: if it is encrypted.
pub(crate) fn private_key(text: &str, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    for Section { label, der } in sections(text)? {
        match label {
            "PRIVATE KEY" => return Ok(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => return Ok(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => return Ok(PrivateSec1KeyDer::from(der).into()),
            "ENCRYPTED PRIVATE KEY" => {
                let password = password.ok_or("its private key is encrypted: set `ssl.key.password`")?;
                return decrypted(&der, password);
            }
            _ => {}
        }
    }
    Err("there is no private key in it".to_owned())
}

pub(crate) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let is_certificate =
        |it: &Section<'_>| matches!(it.label, "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE");
    let found: Vec<_> =
        sections(text)?.into_iter().filter(is_certificate).map(|it| CertificateDer::from(it.der)).collect();
    if found.is_empty() { Err("there is no certificate in it".to_owned()) } else { Ok(found) }
}

fn sections(text: &str) -> Result<Vec<Section<'_>>, String> {
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(BEGIN) {
        rest = &rest[at + BEGIN.len()..];
        // Messages name the label. Where its dashes are missing, that would be the key.
        let begun = rest.split_once(DASHES).filter(|(label, _)| label.len() <= LABEL_BYTES_MAX);
        let (label, behind) = begun.ok_or("a BEGIN line has no end")?;
        let end = format!("-----END {label}-----");
        let (body, behind) = behind.split_once(&*end).ok_or_else(|| format!("`{end}` is missing"))?;
        rest = behind;
        if body.contains(':') {
            return Err(format!(
                "its {label} is encrypted in OpenSSL's old form: convert it with `openssl pkcs8 -topk8`"
            ));
        }
        let body: String = body.chars().filter(|it| !it.is_whitespace()).collect();
        let der = STANDARD.decode(body).map_err(|_| format!("its {label} is damaged"))?;
        sections.push(Section { label, der });
    }
    Ok(sections)
}

/// A key store's keys are encrypted as this one is, in all the ways that are in use: so it is read as the only one in a store.
fn decrypted(encrypted_key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    const DATA: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
    const SHROUDED_KEY_BAG: &[u8] = &[6, 11, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];
    const VERSION_3: &[u8] = &[2, 1, 3];
    let data = |content: &[u8]| sequence(&[DATA, &tagged(0xa0, &tagged(0x04, content))]);
    let bags = sequence(&[&sequence(&[SHROUDED_KEY_BAG, &tagged(0xa0, encrypted_key)])]);
    let store = sequence(&[VERSION_3, &data(&sequence(&[&data(&bags)]))]);
    let archive = Pkcs12Archive::from_pkcs12(&store, password);
    let key = archive.ok().and_then(|archive| archive.keys.into_iter().next());
    let key = key.ok_or("its private key cannot be decrypted: is `ssl.key.password` right?")?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}

#[cfg(test)]
mod tests {
    use storage::disk::memory::Random;

    use super::*;

    /// Damaged files are told, whatever is in them.
    #[test]
    fn files_with_any_bytes_in_them_are_read_or_refused() {
        #[allow(clippy::disallowed_methods, reason = "a test of a file in the source tree")]
        let whole =
            std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/server_encrypted.pem"));
        let whole = whole.unwrap();
        let mut random = Random::new(1);
        let (mut read, mut refused) = (0, 0);
        for _ in 0..300 {
            let mut bytes = whole.clone();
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
                Err(_) => refused += 1,
            }
        }
        assert!(read > 50 && refused > 50, "{read} read, {refused} refused");
    }
}
