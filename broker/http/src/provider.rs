//! The OpenID Connect provider of single sign-on: the authorization code grant with PKCE (RFC 7636).
//!
//! Its result is an access token, which the listener verifies like any other, and often a refresh token. The
//! ID token is not used. All that is kept of an attempt is its verifier, in the browser's cookie, and `state`
//! is derived from that.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use axum::extract::Query;
use axum::http::{StatusCode, Uri};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use security::sasl::settings::SingleSignOn;
use security::web::{self, TokenRequest, TokenRequestError};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::authentication::{Credentials, INVALID_CREDENTIALS};
use crate::error::ApiError;
use crate::renewal::Renewal;
use crate::sessions::Identity;
use crate::user::{Connector, User};
use crate::workers::Workers;

const WORKERS_MAX: usize = 4;
const QUEUED_MAX: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(10);
/// A token with an unknown key makes the listener reload the provider's keys, usually within a second.
const KEY_RELOAD_DELAYS: [Duration; 2] = [Duration::from_millis(1500), Duration::from_secs(3)];
const METADATA_LIFETIME: Duration = Duration::from_secs(5 * 60);
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(crate) struct Provider {
    settings: SingleSignOn,
    /// Its own, so that a slow provider delays no other way of signing in.
    workers: Workers,
    /// For signed-in users, so that visitors cannot keep sessions from being renewed.
    session_workers: Workers,
    /// With the time at which it was read.
    metadata: Mutex<Option<(Arc<Metadata>, Instant)>>,
}

/// The provider's discovery document.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    revocation_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The query with which the browser came back. Anybody can link to the console with one.
pub(crate) struct AuthorizationResponse(HashMap<String, String>);

impl Provider {
    pub(crate) fn new(settings: SingleSignOn) -> Self {
        Self {
            settings,
            workers: Workers::new(WORKERS_MAX, QUEUED_MAX),
            session_workers: Workers::new(WORKERS_MAX, QUEUED_MAX),
            metadata: Mutex::default(),
        }
    }

    /// The page at which the user authenticates. With `forces_login`, the provider ignores its session.
    pub(crate) async fn authorization_url(
        self: &Arc<Self>,
        verifier: &str,
        forces_login: bool,
    ) -> Result<String, ApiError> {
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
        parameters.extend(forces_login.then_some(("prompt", "login")));
        let query: Vec<_> = parameters.iter().map(|(name, it)| format!("{name}={}", encode(it))).collect();
        Ok(format!("{endpoint}{}{}", if endpoint.contains('?') { '&' } else { '?' }, query.join("&")))
    }

    pub(crate) async fn sign_in(
        self: &Arc<Self>,
        response: &AuthorizationResponse,
        verifier: &str,
        connector: Arc<Connector>,
    ) -> Result<Identity, ApiError> {
        assert!(response.belongs_to(verifier), "a forged response is neither used nor shown");
        let metadata = self.metadata().await?;
        let code = response.code(&metadata.issuer)?.to_owned();
        let (provider, verifier) = (self.clone(), verifier.to_owned());
        let redeem = move || {
            let form = vec![
                ("grant_type", "authorization_code"),
                ("code", &code),
                ("redirect_uri", &provider.settings.redirect_url),
                ("code_verifier", &verifier),
            ];
            let tokens = provider.request(&metadata, &metadata.token_endpoint, form).tokens()?;
            let user = Arc::new(verify(tokens.access, &connector)?);
            Ok(match tokens.refresh {
                Some(token) => Identity::Renewed(Arc::new(Renewal::new(user, token, Instant::now()))),
                None => Identity::Fixed(user),
            })
        };
        self.workers.run(redeem).await
    }

    /// Returns the session's user, with a new token if one is due.
    pub(crate) async fn renew(
        self: &Arc<Self>,
        renewal: &Arc<Renewal>,
        connector: Arc<Connector>,
    ) -> Result<Arc<User>, ApiError> {
        let provider = self.clone();
        let refresh = move |refresh_token: &mut String| {
            let metadata = provider.last_metadata();
            let form = vec![("grant_type", "refresh_token"), ("refresh_token", refresh_token.as_str())];
            let tokens = provider.request(&metadata, &metadata.token_endpoint, form).tokens()?;
            // Order: the old refresh token is spent, even if the listener is unavailable.
            if let Some(rotated) = tokens.refresh {
                *refresh_token = rotated;
            }
            verify(tokens.access, &connector)
        };
        renewal.valid_user(&self.session_workers, refresh).await
    }

    /// Revokes the session's refresh token (RFC 7009), if the provider offers that.
    pub(crate) async fn revoke(self: Arc<Self>, renewal: Arc<Renewal>) {
        let Some(token) = renewal.stop().await else { return };
        let (provider, metadata) = (self.clone(), self.last_metadata());
        let revoked = self.session_workers.run(move || {
            if let Some(url) = &metadata.revocation_endpoint {
                let form = vec![("token_type_hint", "refresh_token"), ("token", &token)];
                provider.request(&metadata, url, form).post()?;
            }
            Ok(())
        });
        if let Err(error) = revoked.await {
            tracing::warn!(
                error = error.message,
                "failed to revoke the refresh token of a user who signed out"
            );
        }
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

    fn last_metadata(&self) -> Arc<Metadata> {
        self.cached().as_ref().expect("signing in has read the metadata").0.clone()
    }

    /// Blocks.
    fn discover(&self) -> Result<Metadata, String> {
        let SingleSignOn { issuer, token_issuer, https, .. } = &self.settings;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = web::read(&url, https, TIMEOUT)?;
        Metadata::parse(document.as_bytes(), issuer, token_issuer).map_err(|why| format!("{url}: {why}"))
    }

    /// Adds the console's credentials to `form`.
    fn request<'a>(
        &'a self,
        metadata: &Metadata,
        url: &'a str,
        mut form: Vec<(&'a str, &'a str)>,
    ) -> TokenRequest<'a> {
        let SingleSignOn { https, client_id, client_secret, .. } = &self.settings;
        let secret = client_secret.0.as_deref();
        // RFC 6749, 2.3.1: both parts are encoded, and a request names its client in only one way.
        let basic = secret.filter(|_| metadata.accepts_basic()).map(|it| (encode(client_id), encode(it)));
        if basic.is_none() {
            form.push(("client_id", client_id));
            form.extend(secret.map(|secret| ("client_secret", secret)));
        }
        TokenRequest { url, https, basic, form, timeout: TIMEOUT }
    }

    fn cached(&self) -> MutexGuard<'_, Option<(Arc<Metadata>, Instant)>> {
        self.metadata.lock().expect("no holder of this lock panics")
    }
}

impl Metadata {
    /// `address` is where the document was read, which may be an internal address of `token_issuer`.
    fn parse(document: &[u8], address: &str, token_issuer: &str) -> Result<Self, String> {
        let mut metadata: Self =
            serde_json::from_slice(document).map_err(|error| format!("invalid document: {error}"))?;
        // Auth0's issuer ends with a slash, and most others do not.
        let issuer = metadata.issuer.trim_end_matches('/');
        if issuer.is_empty() || [address, token_issuer].iter().all(|it| it.trim_end_matches('/') != issuer) {
            return Err(format!("its issuer is {}; set `console_oidc_issuer` to that", metadata.issuer));
        }
        // The browser is sent to one endpoint, and the secret to the others.
        let is_safe =
            |url: &str, base| web::is_https(url) || (url.starts_with("http://") && !web::is_https(base));
        if !is_safe(&metadata.authorization_endpoint, issuer) || !is_safe(&metadata.token_endpoint, address) {
            return Err("an endpoint is not an https: URL".to_owned());
        }
        metadata.revocation_endpoint.take_if(|url| !is_safe(url, address));
        Ok(metadata)
    }

    fn accepts_basic(&self) -> bool {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        methods.is_none_or(|methods| methods.iter().any(|it| it == "client_secret_basic"))
    }
}

impl AuthorizationResponse {
    pub(crate) fn parse(query: &str) -> Self {
        let uri = Uri::try_from(format!("/?{query}")).unwrap_or_default();
        Self(Query::try_from_uri(&uri).unwrap_or_default().0)
    }

    pub(crate) fn belongs_to(&self, verifier: &str) -> bool {
        self.0.get("state") == Some(&state(verifier))
    }

    fn code(&self, issuer: &str) -> Result<&str, ApiError> {
        // RFC 9207.
        if self.0.get("iss").is_some_and(|it| it != issuer) {
            return Err(refused("the response is from another issuer"));
        }
        match (self.0.get("error"), self.0.get("error_description"), self.0.get("code")) {
            (Some(error), Some(description), _) => Err(refused(&format!("{description} ({error})"))),
            (Some(error), None, _) => Err(refused(error)),
            (None, _, Some(code)) => Ok(code),
            (None, _, None) => Err(refused("the response has no code")),
        }
    }
}

impl From<TokenRequestError> for ApiError {
    fn from(error: TokenRequestError) -> Self {
        match error {
            TokenRequestError::Refused(why) => refused(&why),
            TokenRequestError::Failed(why) => unusable(why),
        }
    }
}

/// Has the listener verify a token that the provider has just issued, perhaps with a new key. Blocks.
fn verify(access_token: String, connector: &Connector) -> Result<User, ApiError> {
    let credentials = Credentials::Token(access_token);
    for delay in [Duration::ZERO].into_iter().chain(KEY_RELOAD_DELAYS) {
        thread::sleep(delay);
        match credentials.verify(connector) {
            Err(error) if error.code == INVALID_CREDENTIALS => {}
            result => return result,
        }
    }
    // The user typed no token, so "invalid token" would not explain what to do.
    let message = "the listener rejects the provider's access token; the broker's log has the reason";
    Err(ApiError::new(StatusCode::UNAUTHORIZED, INVALID_CREDENTIALS, message))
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

pub(crate) fn refused(why: &str) -> ApiError {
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
            let parsed = Metadata::parse(document.to_string().as_bytes(), "https://idp.example", "");
            assert_eq!(parsed.is_ok(), is_valid, "{document}");
        }
    }

    #[test]
    fn an_internal_address_may_serve_the_metadata_of_the_listeners_issuer() {
        for (token_issuer, authorization, is_valid) in [
            ("https://idp.example/", "https://idp.example/a", true),
            ("https://idp.example/", "http://idp.example/a", false),
            ("https://other.example/", "https://idp.example/a", false),
            ("", "https://idp.example/a", false),
        ] {
            let document = json!({
                "issuer": "https://idp.example",
                "authorization_endpoint": authorization,
                "token_endpoint": "http://idp:8080/t",
            });
            let parsed = Metadata::parse(document.to_string().as_bytes(), "http://idp:8080", token_issuer);
            assert_eq!(parsed.is_ok(), is_valid, "{token_issuer} {authorization}");
        }
    }
}
