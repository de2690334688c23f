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
const REASON_CHARS_MAX: usize = 500;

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

/// Why an OAuth token endpoint returned no token.
#[derive(Debug, thiserror::Error)]
pub enum TokenRequestError {
    /// It rejects the grant or the client (RFC 6749, 5.2).
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
}

/// Posts a form to an OAuth token endpoint, and returns the access token. `basic` is a name and a password
/// for HTTP Basic authentication.
pub fn request_token(
    url: &str,
    https: &SslSettings,
    basic: Option<(&str, &str)>,
    form: &[(&str, &str)],
    timeout: Duration,
) -> Result<String, TokenRequestError> {
    let mut request = agent(url, https, timeout).post(url).config().http_status_as_error(false).build();
    if let Some((name, password)) = basic {
        let credentials = STANDARD.encode(format!("{name}:{password}"));
        request = request.header("Authorization", format!("Basic {credentials}"));
    }
    let response = request.header("Accept", "application/json").send_form(form.iter().copied());
    let status = response.as_ref().map_or(0, |it| it.status().as_u16());
    let content = json::value(&body(url, response).map_err(TokenRequestError::Failed)?).unwrap_or_default();
    let (url, text) = (without_secrets(url), |name| content.get(name)?.as_str());
    if status < 300 {
        let missing = || TokenRequestError::Failed(format!("{url}: the response contains no access_token"));
        return text("access_token").map(str::to_owned).ok_or_else(missing);
    }
    let mut reason: String =
        ["error", "error_description"].into_iter().filter_map(text).flat_map(|it| [": ", it]).collect();
    // A provider may quote the request.
    let posted = form.iter().filter(|(name, _)| *name == "client_secret").copied();
    for (_, secret) in basic.into_iter().chain(posted).filter(|(_, secret)| !secret.is_empty()) {
        reason = reason.replace(secret, "[hidden]");
    }
    let reason: String = reason.replace(char::is_control, " ").chars().take(REASON_CHARS_MAX).collect();
    let message = format!("cannot read {url}: http status: {status}{reason}");
    Err(if status < 500 { TokenRequestError::Refused(message) } else { TokenRequestError::Failed(message) })
}

fn agent(url: &str, https: &SslSettings, timeout: Duration) -> Agent {
    // A redirect must not lead from HTTPS to HTTP, where anybody on the path could substitute keys.
    let config = Agent::config_builder().timeout_global(Some(timeout)).https_only(is_https(url)).build();
    let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config, tcp.chain(TlsConnector(https.clone())), DefaultResolver::default())
}

pub fn is_https(url: &str) -> bool {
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
