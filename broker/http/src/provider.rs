//! The OpenID Connect provider of single sign-on: the authorization code grant with PKCE (RFC 7636).
//!
//! Its result is an access token, which the listener verifies like any other. The ID token is not used. All
//! that is kept of an attempt is its verifier, in the browser's cookie, and `state` is derived from that.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::extract::Query;
use axum::http::{StatusCode, Uri};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use security::sasl::settings::SingleSignOn;
use security::web::{self, TokenRequestError};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::authentication::INVALID_CREDENTIALS;
use crate::error::ApiError;
use crate::workers::Workers;

const WORKERS_MAX: usize = 4;
const QUEUED_MAX: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(10);
const METADATA_LIFETIME: Duration = Duration::from_secs(5 * 60);
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(crate) struct Provider {
    settings: SingleSignOn,
    /// Its own, so that a slow provider delays no other way of signing in.
    workers: Workers,
    /// With the time at which it was read.
    metadata: Mutex<Option<(Arc<Metadata>, Instant)>>,
}

/// The provider's discovery document.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Provider {
    pub(crate) fn new(settings: SingleSignOn) -> Self {
        Self { settings, workers: Workers::new(WORKERS_MAX, QUEUED_MAX), metadata: Mutex::default() }
    }

    /// The page at which the user authenticates.
    pub(crate) async fn authorization_url(self: &Arc<Self>, verifier: &str) -> Result<String, ApiError> {
        let endpoint = &self.metadata().await?.authorization_endpoint;
        let SingleSignOn { client_id, redirect_url, scopes, audience, .. } = &self.settings;
        let (scope, state, challenge) = (scopes.join(" "), state(verifier), digest(verifier));
        let mut parameters = vec![
            ("response_type", "code"),
            ("client_id", client_id),
            ("redirect_uri", redirect_url),
            ("scope", &scope),
            ("state", &state),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        parameters.extend(audience.as_deref().map(|audience| ("audience", audience)));
        let query: Vec<_> = parameters.iter().map(|(name, it)| format!("{name}={}", encode(it))).collect();
        Ok(format!("{endpoint}{}{}", if endpoint.contains('?') { '&' } else { '?' }, query.join("&")))
    }

    /// Returns the access token for `response`, the query with which the browser came back.
    pub(crate) async fn redeem(
        self: &Arc<Self>,
        response: &str,
        verifier: Option<&str>,
    ) -> Result<String, ApiError> {
        let uri = Uri::try_from(format!("/?{response}")).unwrap_or_default();
        let Query(response) = Query::<HashMap<String, String>>::try_from_uri(&uri).unwrap_or_default();
        // Order: anybody can link to the console with a query, so nothing of it is shown before this check.
        let Some(verifier) = verifier.filter(|it| response.get("state") == Some(&state(it))) else {
            return Err(refused("this attempt has expired, or was not started in this browser; try again"));
        };
        let metadata = self.metadata().await?;
        let code = code(&response, &metadata.issuer)?.to_owned();
        let (provider, verifier) = (self.clone(), verifier.to_owned());
        self.workers.run(move || provider.request_token(&metadata, &code, &verifier)).await
    }

    async fn metadata(self: &Arc<Self>) -> Result<Arc<Metadata>, ApiError> {
        let fresh = self.cached().clone().filter(|(_, read)| read.elapsed() < METADATA_LIFETIME);
        if let Some((metadata, _)) = fresh {
            return Ok(metadata);
        }
        let provider = self.clone();
        let metadata = Arc::new(self.workers.run(move || provider.discover().map_err(unusable)).await?);
        *self.cached() = Some((metadata.clone(), Instant::now()));
        Ok(metadata)
    }

    /// Blocks.
    fn discover(&self) -> Result<Metadata, String> {
        let SingleSignOn { issuer, https, .. } = &self.settings;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        Metadata::parse(&web::read(&url, https, TIMEOUT)?, issuer).map_err(|why| format!("{url}: {why}"))
    }

    /// Blocks.
    fn request_token(&self, metadata: &Metadata, code: &str, verifier: &str) -> Result<String, ApiError> {
        let SingleSignOn { https, client_id, client_secret, redirect_url, .. } = &self.settings;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_url),
            ("code_verifier", verifier),
        ];
        let secret = client_secret.0.as_deref();
        // RFC 6749, 2.3.1: both parts are encoded, and a request names its client in only one way.
        let basic = secret.filter(|_| metadata.accepts_basic()).map(|it| (encode(client_id), encode(it)));
        if basic.is_none() {
            form.push(("client_id", client_id));
            form.extend(secret.map(|secret| ("client_secret", secret)));
        }
        let basic = basic.as_ref().map(|(id, secret)| (id.as_str(), secret.as_str()));
        web::request_token(&metadata.token_endpoint, https, basic, &form, TIMEOUT).map_err(
            |error| match error {
                TokenRequestError::Refused(why) => refused(&why),
                TokenRequestError::Failed(why) => unusable(why),
            },
        )
    }

    fn cached(&self) -> MutexGuard<'_, Option<(Arc<Metadata>, Instant)>> {
        self.metadata.lock().expect("no holder of this lock panics")
    }
}

impl Metadata {
    fn parse(document: &[u8], issuer: &str) -> Result<Self, String> {
        let metadata: Self =
            json::from_slice(document).map_err(|error| format!("invalid document: {error}"))?;
        // Auth0's issuer ends with a slash, and most others do not.
        if metadata.issuer.trim_end_matches('/') != issuer.trim_end_matches('/') {
            return Err(format!("its issuer is {}; set `console_oidc_issuer` to that", metadata.issuer));
        }
        // The browser is sent to one endpoint, and the secret to the other.
        let is_safe =
            |url: &str| web::is_https(url) || (url.starts_with("http://") && !web::is_https(issuer));
        if !is_safe(&metadata.authorization_endpoint) || !is_safe(&metadata.token_endpoint) {
            return Err("an endpoint is not an https: URL".to_owned());
        }
        Ok(metadata)
    }

    fn accepts_basic(&self) -> bool {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        methods.is_none_or(|methods| methods.iter().any(|it| it == "client_secret_basic"))
    }
}

fn code<'a>(response: &'a HashMap<String, String>, issuer: &str) -> Result<&'a str, ApiError> {
    // RFC 9207.
    if response.get("iss").is_some_and(|it| it != issuer) {
        return Err(refused("the response is from another issuer"));
    }
    match (response.get("error"), response.get("error_description"), response.get("code")) {
        (Some(error), Some(description), _) => Err(refused(&format!("{description} ({error})"))),
        (Some(error), None, _) => Err(refused(error)),
        (None, _, Some(code)) => Ok(code),
        (None, _, None) => Err(refused("the response has no code")),
    }
}

fn state(verifier: &str) -> String {
    digest(&format!("state {verifier}"))
}

fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn refused(why: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, INVALID_CREDENTIALS, format!("single sign-on failed: {why}"))
}

fn unusable(why: String) -> ApiError {
    ApiError::unavailable(format!("the provider of single sign-on is unavailable: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn metadata_must_be_of_the_issuer_and_keep_its_encryption() {
        for (issuer, authorization, token, is_valid) in [
            ("https://idp.example/", "https://idp.example/a?p=1", "https://other.example/t", true),
            ("https://idp.example", "https://idp.example/a", "https://idp.example/t", true),
            ("https://idp.example/other", "https://idp.example/a", "https://idp.example/t", false),
            ("https://idp.example", "javascript:alert(1)", "https://idp.example/t", false),
            ("https://idp.example", "https://idp.example/a", "http://idp.example/t", false),
        ] {
            let document =
                json!({"issuer": issuer, "authorization_endpoint": authorization, "token_endpoint": token});
            let parsed = Metadata::parse(document.to_string().as_bytes(), "https://idp.example");
            assert_eq!(parsed.is_ok(), is_valid, "{document}");
        }
    }
}
