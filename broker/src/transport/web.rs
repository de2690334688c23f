//! What settings name by a URL: a file, or something small on a web server. It blocks.
#![allow(clippy::disallowed_methods, reason = "runs on a helper thread")]

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ureq::http::Response;
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body};

use super::sides::good_ciphers;

const BYTES_MAX: u64 = 1 << 20;

/// Of `file:`, `http:` and `https:`. Web servers have to be known to the system's trust store.
pub(crate) fn read(url: &str, patience: Duration) -> Result<Vec<u8>, String> {
    if let Some(path) = url.strip_prefix("file:") {
        // With a host between two slashes, which is nobody.
        let path = path.strip_prefix("//").unwrap_or(path);
        return std::fs::read(path).map_err(|error| format!("cannot read {path}: {error}"));
    }
    let answer = agent(patience).get(url).call();
    body(url, answer)
}

/// Sends a form as a client that has a name and a password.
pub(crate) fn post_form(
    url: &str,
    (name, password): (&str, &str),
    form: &[(&str, String)],
    patience: Duration,
) -> Result<Vec<u8>, String> {
    let credentials = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
    let form = form.iter().map(|(name, value)| (*name, value.as_str()));
    body(url, agent(patience).post(url).header("Authorization", credentials).send_form(form))
}

fn agent(patience: Duration) -> Agent {
    let trusted = rustls_native_certs::load_native_certs().certs;
    let trusted = trusted.iter().map(|it| Certificate::from_der(it).to_owned()).collect();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::Specific(Arc::new(trusted)))
        .unversioned_rustls_crypto_provider(Arc::new(good_ciphers()))
        .build();
    Agent::config_builder().timeout_global(Some(patience)).tls_config(tls).build().into()
}

fn body(url: &str, answer: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, String> {
    let said = |error: ureq::Error| format!("cannot read {url}: {error}");
    answer.map_err(said)?.body_mut().with_config().limit(BYTES_MAX).read_to_vec().map_err(said)
}
