//! The TLS settings, under the names of Java's client and of librdkafka.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use security::Secret;
use security::tls::configs;
use security::tls::settings::{SslSettings, Store};

use super::settings::Settings;

pub(super) fn config(settings: &mut Settings) -> Result<ClientConfig, String> {
    let identification = settings.take(&["ssl.endpoint.identification.algorithm"]);
    let suites = settings.take(&["ssl.cipher.suites"]).unwrap_or_default();
    let ssl = SslSettings {
        trust_store: without_comments(trust_store(settings)?),
        key_store: without_comments(key_store(settings)?),
        key_password: secret(settings, "ssl.key.password"),
        protocols: protocols(settings)?,
        cipher_suites: suites.split_terminator(',').map(|suite| suite.trim().to_owned()).collect(),
        checks_host_name: !matches!(identification.as_deref(), Some("" | "none")),
        ..SslSettings::default()
    };
    // A store's format is detected from its content.
    settings.take(&["ssl.truststore.type", "ssl.keystore.type"]);
    settings.reject("ssl.")?;
    let mut config = Arc::unwrap_or_clone(configs::client(&ssl).map_err(|error| error.to_string())?);
    // Each connection stands for a separate client, which would have no session to resume.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn trust_store(settings: &mut Settings) -> Result<Store, String> {
    let path = settings.take(&["ssl.truststore.location", "ssl.ca.location"]);
    Ok(Store {
        location: path.map(|path| existing(path, "the trust store")).transpose()?,
        password: secret(settings, "ssl.truststore.password"),
        certificates: secret(settings, "ssl.truststore.certificates"),
        key: Secret::default(),
    })
}

fn key_store(settings: &mut Settings) -> Result<Store, String> {
    let path = settings.take(&["ssl.keystore.location", "ssl.certificate.location"]);
    let password = secret(settings, "ssl.keystore.password");
    if let Some(path) = &path
        && let Some(key_path) = settings.take(&["ssl.key.location"])
    {
        let (certificates, key) =
            (read_pem(path, "the key store")?, read_pem(&key_path, "the client's key")?);
        return Ok(Store { location: None, password, key, certificates });
    }
    Ok(Store {
        location: path.map(|path| existing(path, "the key store")).transpose()?,
        password,
        key: secret(settings, "ssl.keystore.key"),
        certificates: secret(settings, "ssl.keystore.certificate.chain"),
    })
}

fn secret(settings: &mut Settings, name: &str) -> Secret {
    Secret(settings.take(&[name]).filter(|value| !value.is_empty()))
}

/// Later errors quote the path, and a value that names no file may be a misplaced secret.
fn existing(path: String, what: &str) -> Result<PathBuf, String> {
    fs::metadata(&path).map_err(|error| format!("cannot read {what}: {error}"))?;
    Ok(path.into())
}

fn read_pem(path: &str, what: &str) -> Result<Secret, String> {
    let bytes = fs::read(path).map_err(|error| format!("cannot read {what}: {error}"))?;
    Ok(uncommented(&String::from_utf8_lossy(&bytes)))
}

/// OpenSSL, and so librdkafka, skips a PEM section that is commented out. `security` would reject the file.
fn without_comments(store: Store) -> Store {
    // A pipe can be read only once.
    let file = store.location.as_deref().filter(|path| path.is_file());
    let bytes = file.and_then(|path| fs::read(path).ok()).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    if !text.lines().any(|line| line.starts_with('#') && line.contains("-----BEGIN ")) {
        return store;
    }
    Store { location: None, key: uncommented(&text), certificates: uncommented(&text), ..store }
}

fn uncommented(pem: &str) -> Secret {
    Secret(Some(pem.split_inclusive('\n').filter(|line| !line.starts_with('#')).collect()))
}

fn protocols(settings: &mut Settings) -> Result<Vec<String>, &'static str> {
    let mut protocols = vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()];
    // Kafka: `ssl.protocol` is the highest version.
    if settings.take(&["ssl.protocol"]).as_deref() == Some("TLSv1.2") {
        protocols.pop();
    }
    if let Some(enabled) = settings.take(&["ssl.enabled.protocols"]) {
        protocols.retain(|name| enabled.contains(name));
    }
    if protocols.is_empty() {
        return Err("ssl.enabled.protocols and ssl.protocol allow neither TLSv1.2 nor TLSv1.3");
    }
    Ok(protocols)
}
