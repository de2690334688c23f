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
pub fn read(url: &str, https: &SslSettings, timeout: Duration) -> Result<String, String> {
    if let Some(path) = url.strip_prefix("file:") {
        // Accept `file:///path`, whose host part is empty.
        let path = path.strip_prefix("//").unwrap_or(path);
        return json::text::read(path).map_err(|error| format!("cannot read {path}: {error}"));
    }
    let response = agent(url, https, timeout).get(url).call();
    json::text::decode(&body(url, response)?).map_err(|error| format!("{}: {error}", without_secrets(url)))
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

/// Why a request to an OAuth endpoint failed.
#[derive(Debug, thiserror::Error)]
pub enum TokenRequestError {
    /// It rejects the grant or the client (RFC 6749, 5.2).
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
}

/// The response of an OAuth token endpoint.
pub struct Tokens {
    pub access: String,
    pub refresh: Option<String>,
}

/// A form for an OAuth endpoint.
pub struct TokenRequest<'a> {
    pub url: &'a str,
    pub https: &'a SslSettings,
    /// A name and a password for HTTP Basic authentication.
    pub basic: Option<(String, String)>,
    pub form: Vec<(&'a str, &'a str)>,
    pub timeout: Duration,
}

impl TokenRequest<'_> {
    /// Posts the form to a token endpoint.
    pub fn tokens(&self) -> Result<Tokens, TokenRequestError> {
        let content = json::value(&self.post()?).unwrap_or_default();
        let text = |name| content.get(name)?.as_str().filter(|it| !it.is_empty()).map(str::to_owned);
        let access = text("access_token").ok_or_else(|| {
            let url = without_secrets(self.url);
            TokenRequestError::Failed(format!("{url}: the response contains no access_token"))
        })?;
        Ok(Tokens { access, refresh: text("refresh_token") })
    }

    /// Returns the body of a successful response.
    pub fn post(&self) -> Result<Vec<u8>, TokenRequestError> {
        let agent = agent(self.url, self.https, self.timeout);
        let mut request = agent.post(self.url).config().http_status_as_error(false).build();
        if let Some((name, password)) = &self.basic {
            let credentials = STANDARD.encode(format!("{name}:{password}"));
            request = request.header("Authorization", format!("Basic {credentials}"));
        }
        let response = request.header("Accept", "application/json").send_form(self.form.iter().copied());
        let status = response.as_ref().map_or(0, |it| it.status().as_u16());
        let body = body(self.url, response).map_err(TokenRequestError::Failed)?;
        if status < 300 { Ok(body) } else { Err(self.error(status, &body)) }
    }

    fn error(&self, status: u16, body: &[u8]) -> TokenRequestError {
        let content = json::value(body).unwrap_or_default();
        let text = |name| content.get(name)?.as_str();
        // A provider may quote the request, and a long token only in part.
        let has_token = self.form.iter().any(|(name, _)| name.ends_with("token"));
        let parts = [text("error"), text("error_description").filter(|_| !has_token)];
        let mut reason: String = parts.into_iter().flatten().flat_map(|it| [": ", it]).collect();
        let posted = self.form.iter().filter(|(name, _)| name.ends_with("secret") || name.ends_with("token"));
        let secrets = posted.map(|(_, it)| *it).chain(self.basic.as_ref().map(|(_, it)| it.as_str()));
        for secret in secrets.filter(|it| !it.is_empty()) {
            reason = reason.replace(secret, "[hidden]");
        }
        let reason: String = reason.replace(char::is_control, " ").chars().take(REASON_CHARS_MAX).collect();
        let message = format!("cannot read {}: http status: {status}{reason}", without_secrets(self.url));
        // A rate limit or a proxy's error page is no verdict on the grant.
        let is_refusal = matches!(status, 400 | 401 | 403)
            && text("error").is_some_and(|it| !matches!(it, "temporarily_unavailable" | "server_error"));
        if is_refusal { TokenRequestError::Refused(message) } else { TokenRequestError::Failed(message) }
    }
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

/// The URL with its user, password and query hidden, for whatever prints it.
pub fn without_secrets(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("//").map_or(0, |at| at + 2));
    // A password may have an unescaped `/` or `?`, so only a path without any `:` before it may keep an `@`.
    let has_user = |(before, _): &(&str, &str)| {
        before.contains(':') || before.split('/').next().is_some_and(|it| it == *before || it.contains('@'))
    };
    let (user, rest) = match rest.rsplit_once('@').filter(has_user) {
        Some((before, _)) if before.contains('?') => return format!("{scheme}[hidden]"),
        Some((_, after)) => ("[hidden]@", after),
        None => ("", rest),
    };
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(before, _)| (before, "?[hidden]"));
    format!("{scheme}{user}{rest}{query}")
}

#[cfg(test)]
mod tests;
