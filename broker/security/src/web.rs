//! Reads small resources that settings name by URL, from a file or a web server. All functions block.
#![allow(clippy::disallowed_methods, reason = "runs on a helper thread")]

mod connector;

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ureq::http::Response;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Body};

use crate::tls::configs;
use crate::tls::settings::SslSettings;
use connector::TlsConnector;

const BYTES_MAX: u64 = 1 << 20;

/// Reads a `file:`, `http:` or `https:` URL. If `https` has no trust store, the system's is used.
pub fn read(url: &str, https: &SslSettings, timeout: Duration) -> Result<Vec<u8>, String> {
    if let Some(path) = url.strip_prefix("file:") {
        // Accept `file:///path`, whose host part is empty.
        let path = path.strip_prefix("//").unwrap_or(path);
        return std::fs::read(path).map_err(|error| format!("cannot read {path}: {error}"));
    }
    let response = agent(url, https, timeout).get(url).call();
    body(url, response)
}

/// Opens the stores that reading `url` needs, without connecting.
pub fn check(url: &str, https: &SslSettings) -> Result<(), String> {
    let stores = [&https.trust_store, &https.key_store];
    if is_https(url) && stores.iter().any(|store| store.location.is_some() || store.certificates.0.is_some())
    {
        configs::client(https).map_err(|error| format!("HTTPS to {}: {error}", without_secrets(url)))?;
    }
    Ok(())
}

/// Posts a form with HTTP Basic authentication.
pub fn post_form(
    url: &str,
    https: &SslSettings,
    (name, password): (&str, &str),
    form: &[(&str, String)],
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let credentials = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
    let form = form.iter().map(|(name, value)| (*name, value.as_str()));
    body(url, agent(url, https, timeout).post(url).header("Authorization", credentials).send_form(form))
}

fn agent(url: &str, https: &SslSettings, timeout: Duration) -> Agent {
    // A redirect must not lead from HTTPS to HTTP, where anybody on the path could substitute keys.
    let config = Agent::config_builder().timeout_global(Some(timeout)).https_only(is_https(url)).build();
    let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config, tcp.chain(TlsConnector(https.clone())), DefaultResolver::default())
}

fn is_https(url: &str) -> bool {
    url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"))
}

fn body(url: &str, response: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, String> {
    let describe = |error: ureq::Error| {
        let shown = without_secrets(url);
        match error {
            // Do not print these two errors, because they quote the URL with its secrets.
            ureq::Error::RequireHttpsOnly(_) => format!("cannot read {shown}: it redirects to plain HTTP"),
            ureq::Error::BadUri(_) => format!("cannot read {shown}: invalid URL"),
            error => format!("cannot read {shown}: {error}"),
        }
    };
    response.map_err(describe)?.body_mut().with_config().limit(BYTES_MAX).read_to_vec().map_err(describe)
}

/// The URL without user, password and query, for messages.
pub fn without_secrets(url: &str) -> String {
    let url = url.split_once('?').map_or(url, |(before, _)| before);
    let (scheme, rest) = url.split_at(url.find("//").map_or(0, |at| at + 2));
    let authority = rest.split('/').next().unwrap_or_default();
    format!("{scheme}{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

#[cfg(test)]
mod tests;
