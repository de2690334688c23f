//! Builds the TLS configuration from the settings of Java or librdkafka.
#![allow(clippy::disallowed_methods, reason = "blocking clients run without a reactor")]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rustls::ClientConfig;

use super::names::PROBE;
use super::properties::ClientProperties;
use crate::text;
use crate::tls::configs;
use crate::tls::settings::SslSettings;

const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
const CA_LOCATION: &str = "ssl.ca.location";
const CERTIFICATE_LOCATION: &str = "ssl.certificate.location";
const TRUST_STORE: &str = "ssl.truststore.location";
const CERTIFICATES: &str = "ssl.truststore.certificates";

/// Java's inline settings for a client certificate, with librdkafka's equivalents as a file and inline.
const IDENTITY: [(&str, &str, &str); 2] = [
    ("ssl.keystore.key", "ssl.key.location", "ssl.key.pem"),
    ("ssl.keystore.certificate.chain", CERTIFICATE_LOCATION, "ssl.certificate.pem"),
];

/// librdkafka's settings by Java's name: the original name, and the value.
type Translation = BTreeMap<&'static str, (&'static str, String)>;

/// Blocks on file I/O.
pub fn config(properties: &ClientProperties) -> Result<Arc<ClientConfig>, String> {
    let translation = translate(properties)?;
    let get = |name: &str| match (name, properties.values().get(name)) {
        // Kafka: host names are verified unless the setting is empty. librdkafka's word for that is `none`.
        (HOST_CHECK, None) => Some("https".to_owned()),
        (HOST_CHECK, Some(value)) if value.eq_ignore_ascii_case("none") => None,
        (_, value) => translation.get(name).map(|(_, value)| value).or(value).cloned(),
    };
    let settings = SslSettings::from_settings(get).map_err(|(setting, why)| format!("`{setting}`: {why}"))?;
    let config = match properties.verifies_certificates()? {
        true => configs::client(&settings),
        false => configs::unverified_client(&settings),
    };
    config.map_err(|error| {
        let names = translation.iter().map(|(java, (own, _))| (format!("`{java}`"), format!("`{own}`")));
        names.fold(error.to_string(), |text, (java, own)| text.replace(&java, &own))
    })
}

fn translate(properties: &ClientProperties) -> Result<Translation, String> {
    let mut translation = Translation::new();
    let unreadable = |name: &str, path: &str, error: io::Error| format!("`{name}`: {path}: {error}");
    if let Some(text) = properties.get("ssl.ca.pem") {
        translation.insert(CERTIFICATES, ("ssl.ca.pem", text.to_owned()));
    }
    match properties.get(CA_LOCATION).filter(|path| *path != PROBE) {
        Some(_) if !translation.is_empty() => {
            return Err(format!("`ssl.ca.pem`: `{CA_LOCATION}` is set as well: remove one of them"));
        }
        Some(path) if Path::new(path).is_dir() => {
            let text = read_directory(path).map_err(|error| unreadable(CA_LOCATION, path, error))?;
            translation.insert(CERTIFICATES, (CA_LOCATION, text));
        }
        // A pipe can be read only once.
        Some(path) if Path::new(path).is_file() && has_commented_section(path) => {
            let text = read_text(path).map_err(|error| unreadable(CA_LOCATION, path, error))?;
            translation.insert(CERTIFICATES, (CA_LOCATION, text));
        }
        Some(path) => _ = translation.insert(TRUST_STORE, (CA_LOCATION, path.to_owned())),
        None => {}
    }
    if IDENTITY.iter().any(|(_, file, inline)| properties.get(file).or(properties.get(inline)).is_some()) {
        for (java, file, inline) in IDENTITY {
            // The certificate's file may have the key too.
            let path = properties.get(file).or(properties.get(CERTIFICATE_LOCATION));
            let found = match (properties.get(inline), path) {
                (Some(text), _) => (inline, text.to_owned()),
                (None, Some(path)) => (file, read_text(path).map_err(|error| unreadable(file, path, error))?),
                (None, None) => return Err(format!("a client certificate also needs `{file}`")),
            };
            translation.insert(java, found);
        }
    }
    Ok(translation)
}

/// Joins the certificates of a directory. As in OpenSSL, only the files named by `openssl rehash` count.
fn read_directory(path: &str) -> io::Result<String> {
    let mut text = String::new();
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        if path.extension().and_then(|it| it.to_str()).is_some_and(|it| it.parse::<u32>().is_ok()) {
            match read_text(&path) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    return Err(io::Error::other(format!("{}: {error}", path.display())));
                }
                // A link may outlive its certificate.
                read => text += &read.unwrap_or_default(),
            }
        }
    }
    if text.is_empty() {
        return Err(io::Error::other("the directory has no hashed certificates; run `openssl rehash` in it"));
    }
    Ok(text)
}

fn has_commented_section(path: &str) -> bool {
    text::read(path)
        .unwrap_or_default()
        .lines()
        .any(|line| line.starts_with('#') && line.contains("-----BEGIN "))
}

/// OpenSSL, and so librdkafka, skips a PEM section that is commented out.
fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    let text = text::read(path)?;
    if text.is_empty() {
        return Err(io::Error::other("the file is empty"));
    }
    Ok(text.split_inclusive('\n').filter(|line| !line.starts_with('#')).collect())
}
