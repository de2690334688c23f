//! `/v1/session`, `/v1/single-sign-on`, and finding the user of a request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Backend, Server, read_body};
use crate::authentication::{self, Credentials, FailedSignIn, INVALID_CREDENTIALS};
use crate::error::ApiError;
use crate::guards;
use crate::json_response::json_response;
use crate::provider::{self, AuthorizationResponse, Provider};
use crate::renewal::NOT_RENEWED;
use crate::route::{Action, Empty, Route};
use crate::sessions::{Identity, Key, new_token};
use crate::user::User;

const PATH: &str = "/v1/session";
const BODY_BYTES_MAX: usize = 32 << 10;
const SESSION_COOKIE: &str = "session";
/// Holds the PKCE verifier while the user is at the provider, so a visitor costs this node no memory.
const VERIFIER_COOKIE: &str = "verifier";
const VERIFIER_LIFETIME_S: u32 = 15 * 60;
/// From signing out until the next single sign-on, which then asks the provider for a new login. Ending the
/// provider's session instead would need a registered return address, and an ID token in the browser.
const SIGNED_OUT_COOKIE: &str = "millstream_signed_out=";
/// The longest that browsers allow.
const SIGNED_OUT_LIFETIME_S: u32 = 400 * 24 * 60 * 60;
/// After this time, signing out completes and the revocation continues in the background.
const REVOCATION_WAIT: Duration = Duration::from_secs(3);

/// `name=value`, and its lifetime in seconds unless it ends with the browser's session.
type Cookie = (String, Option<u32>);

pub(super) fn routes() -> Vec<Route> {
    let show = "The current user, and what this node allows";
    vec![
        Route::of_session::<Empty, Session>(Method::GET, PATH, show, Action::ShowSession),
        Route::of_session::<SignIn, Session>(
            Method::POST,
            PATH,
            "Sign in, for a session cookie",
            Action::SignIn,
        ),
        Route::of_session::<Empty, Session>(Method::DELETE, PATH, "Sign out", Action::SignOut),
        Route::of_session::<Empty, AuthorizationRequest>(
            Method::POST,
            "/v1/single-sign-on",
            "Start single sign-on, for a cookie that signing in then needs",
            Action::StartSingleSignOn,
        ),
    ]
}

/// Either `user` and `password`, or `token`, or `authorization_response`.
#[derive(Deserialize, JsonSchema)]
struct SignIn {
    user: Option<String>,
    password: Option<String>,
    /// An OAuth bearer token.
    token: Option<String>,
    /// The query with which the provider of single sign-on sent the browser back, without the `?`.
    authorization_response: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct AuthorizationRequest {
    /// The provider's page, to which the browser should go.
    url: String,
}

#[derive(Serialize, JsonSchema)]
struct Session {
    /// Null before signing in. `ANONYMOUS` if the listener has no authentication.
    user: Option<String>,
    /// The groups that the user's token lists. Null before signing in, and without `oauth_groups_claim`.
    groups: Option<Vec<String>>,
    /// Whether the client must sign in before it can use other routes.
    needs_sign_in: bool,
    /// `password` and `token`, as far as the listener offers them. Empty if it has no authentication.
    sign_in_methods: Vec<&'static str>,
    /// The console's URL at which single sign-on works. Null if that is not configured.
    single_sign_on_url: Option<String>,
    /// Whether single sign-on is on without an authorizer, so that no ACL applies. False before signing in.
    lacks_authorizer: bool,
    /// The setting `console_writes`.
    allows_writes: bool,
    /// The node that serves this request.
    node_id: i32,
    version: &'static str,
    /// False for a development build, which is several times slower.
    is_optimized: bool,
}

impl Server {
    /// Returns the user, with the key of its session. Credentials in the request's header start a session, so
    /// that a script's next request reuses the connections.
    pub(super) async fn identify(
        &self,
        backend: &Backend,
        headers: &HeaderMap,
    ) -> Result<(Option<Key>, Arc<User>), ApiError> {
        if let Some(anonymous) = &backend.anonymous {
            return Ok((None, anonymous.clone()));
        }
        // Order: a browser also sends the Basic credentials that it was given for /metrics.
        let of_cookie = self.cookie_key(headers);
        let of_header = Key::of_headers(headers);
        for key in of_cookie.into_iter().chain(of_header) {
            if let Some(identity) = self.session(key) {
                return Ok((Some(key), self.valid_user(backend, key, identity).await?));
            }
        }
        let Some((key, credentials)) = of_header.zip(Credentials::of_headers(headers)) else {
            return Err(ApiError::unauthenticated("sign in, or send Basic or Bearer credentials"));
        };
        let identity = self.verify(backend, credentials).await?;
        Ok((Some(key), self.start_session(key, identity)))
    }

    async fn valid_user(
        &self,
        backend: &Backend,
        key: Key,
        identity: Identity,
    ) -> Result<Arc<User>, ApiError> {
        let user = match identity {
            Identity::Fixed(user) => Ok(user),
            Identity::Renewed(renewal) => self.provider()?.renew(&renewal, backend.connector.clone()).await,
        };
        if is_unauthenticated(&user) {
            self.sessions().end(key);
        }
        user
    }

    /// Ends a session whose credentials the listener no longer accepts, unless it can get new ones.
    pub(super) fn end_if_revoked<T>(
        &self,
        key: Option<Key>,
        result: Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if let Some(key) = key.filter(|_| is_unauthenticated(&result)) {
            if let Some(Identity::Renewed(renewal)) = self.session(key) {
                return Err(renewal.token_rejected(Instant::now()));
            }
            self.sessions().end(key);
        }
        result
    }

    /// Invalid credentials are no error here: a browser may send a reverse proxy's, and must still get the
    /// sign-in form.
    pub(super) async fn show_session(
        &self,
        backend: &Backend,
        headers: &HeaderMap,
    ) -> Result<Response, ApiError> {
        match self.verified_user(backend, headers).await {
            Ok(user) => Ok(self.describe(backend, Some(&user))),
            Err(error) if error.status == StatusCode::UNAUTHORIZED => {
                let failed = (error.code == INVALID_CREDENTIALS).then_some(Extension(FailedSignIn));
                Ok((failed, self.describe(backend, None)).into_response())
            }
            // While the provider is down, the user must be able to sign out, and to sign in another way.
            Err(error) if error.code == NOT_RENEWED => {
                let identity = self.cookie_key(headers).and_then(|key| self.session(key));
                Ok(self.describe(backend, identity.map(|it| it.last_user()).as_deref()))
            }
            Err(error) => Err(error),
        }
    }

    /// Like any other read, this notices revoked credentials.
    async fn verified_user(&self, backend: &Backend, headers: &HeaderMap) -> Result<Arc<User>, ApiError> {
        let (key, user) = self.identify(backend, headers).await?;
        if key.is_none() {
            return Ok(user);
        }
        let connector = backend.connector.clone();
        let verified = self.workers.run(move || user.read(&connector, |_| Ok(())).map(|()| user)).await;
        self.end_if_revoked(key, verified)
    }

    pub(super) async fn sign_in(
        &self,
        backend: &Backend,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, ApiError> {
        if backend.anonymous.is_some() {
            return Err(ApiError::bad_request(
                "the listener has no authentication, so there is no signing in",
            ));
        }
        let body = read_body(headers, body, BODY_BYTES_MAX).await?;
        let fields = serde_json::from_slice(&body)
            .map(|it: SignIn| (it.user, it.password, it.token, it.authorization_response));
        let mut cookies = Vec::new();
        let identity = match fields {
            Ok((Some(user), Some(password), None, None)) => {
                self.verify(backend, Credentials::Password { user, password }).await?
            }
            Ok((None, None, Some(token), None)) => self.verify(backend, Credentials::Token(token)).await?,
            Ok((None, None, None, Some(query))) => {
                let (provider, response) = (self.provider()?, AuthorizationResponse::parse(&query));
                let verifier = self.verifier(headers, &response)?;
                cookies.push((self.cookie_prefix(VERIFIER_COOKIE), Some(0)));
                cookies.push((SIGNED_OUT_COOKIE.to_owned(), Some(0)));
                provider.sign_in(&response, verifier, backend.connector.clone()).await?
            }
            _ => return Err(ApiError::bad_request("send JSON with `user` and `password`, or with `token`")),
        };
        let token = new_token();
        let user = self.start_session(Key::of_cookie(&token), identity);
        // Its refresh token is not revoked, because the provider may revoke the new one with it.
        self.end_cookie_session(headers);
        cookies.insert(0, (self.cookie_prefix(SESSION_COOKIE) + &token, None));
        Ok(self.with_cookies(self.describe(backend, Some(&user)), &cookies, headers))
    }

    /// Finds the cookie of the attempt to which the provider has responded.
    fn verifier<'a>(
        &self,
        headers: &'a HeaderMap,
        response: &AuthorizationResponse,
    ) -> Result<&'a str, ApiError> {
        let (prefix, own_id) = (format!("millstream_{VERIFIER_COOKIE}_"), self.settings.node_id);
        let attempt = guards::cookies(headers)
            .filter_map(|cookie| cookie.strip_prefix(&prefix)?.split_once('='))
            .find(|(_, verifier)| response.belongs_to(verifier))
            .and_then(|(id, verifier)| Some((id.parse::<i32>().ok()?, verifier)));
        match attempt {
            Some((id, verifier)) if id == own_id => Ok(verifier),
            Some((id, _)) => Err(provider::refused(&format!(
                "this attempt started on node {id}, but returned to node {own_id}; the proxy must send each \
                 browser to one node"
            ))),
            None => Err(provider::refused(
                "this attempt has expired, or was not started in this browser; try again",
            )),
        }
    }

    pub(super) async fn start_single_sign_on(&self, headers: &HeaderMap) -> Result<Response, ApiError> {
        let (verifier, has_signed_out) = (new_token(), guards::cookie(headers, SIGNED_OUT_COOKIE).is_some());
        let url = self.provider()?.authorization_url(&verifier, has_signed_out).await?;
        let cookie = (self.cookie_prefix(VERIFIER_COOKIE) + &verifier, Some(VERIFIER_LIFETIME_S));
        Ok(self.with_cookies(json_response(&AuthorizationRequest { url }), &[cookie], headers))
    }

    pub(super) async fn sign_out(&self, backend: &Backend, headers: &HeaderMap) -> Response {
        let ended = self.end_cookie_session(headers);
        let mut cookies = vec![(self.cookie_prefix(SESSION_COOKIE), Some(0))];
        if let Some(provider) = &self.provider {
            // Also without a session here, which the one at the provider may have outlasted.
            cookies.push((format!("{SIGNED_OUT_COOKIE}1"), Some(SIGNED_OUT_LIFETIME_S)));
            if let Some(Identity::Renewed(renewal)) = ended {
                let _ = timeout(REVOCATION_WAIT, tokio::spawn(provider.clone().revoke(renewal))).await;
            }
        }
        self.with_cookies(self.describe(backend, backend.anonymous.as_deref()), &cookies, headers)
    }

    fn provider(&self) -> Result<&Arc<Provider>, ApiError> {
        let missing = || ApiError::conflict("single sign-on is off; set `console_oidc_client_id`");
        self.provider.as_ref().ok_or_else(missing)
    }

    async fn verify(&self, backend: &Backend, credentials: Credentials) -> Result<Identity, ApiError> {
        let connector = backend.connector.clone();
        let user = self.sign_in_workers.run(move || credentials.verify(&connector)).await?;
        Ok(Identity::Fixed(Arc::new(user)))
    }

    fn start_session(&self, key: Key, identity: Identity) -> Arc<User> {
        let user = identity.last_user();
        self.sessions().start(key, identity, Instant::now());
        user
    }

    fn session(&self, key: Key) -> Option<Identity> {
        self.sessions().find(key, Instant::now())
    }

    fn end_cookie_session(&self, headers: &HeaderMap) -> Option<Identity> {
        self.sessions().end(self.cookie_key(headers)?)
    }

    fn describe(&self, backend: &Backend, user: Option<&User>) -> Response {
        let reads_groups = backend.connector.upstream.groups_claim.is_some();
        let group_names = |user: &User| user.groups.listed().map(|it| it.name.to_string()).collect();
        json_response(&Session {
            user: user.map(|user| user.name.clone().unwrap_or_default()),
            groups: if reads_groups { user.map(group_names) } else { None },
            needs_sign_in: user.is_none(),
            sign_in_methods: authentication::methods(&backend.connector.upstream.mechanisms),
            single_sign_on_url: self.settings.single_sign_on.as_ref().map(|it| it.redirect_url.clone()),
            lacks_authorizer: user.is_some() && self.provider.is_some() && !self.settings.has_authorizer,
            allows_writes: self.settings.allows_writes,
            node_id: self.settings.node_id,
            version: env!("CARGO_PKG_VERSION"),
            is_optimized: self.settings.is_optimized,
        })
    }

    /// Browsers share cookies between the ports of a host, so each node has its own name.
    fn cookie_prefix(&self, name: &str) -> String {
        format!("millstream_{name}_{}=", self.settings.node_id)
    }

    /// Without `Path`, browsers send a cookie only to the directory of the route, including a reverse proxy's
    /// prefix. Other applications and other clusters on the same host then neither see nor replace it.
    /// `HttpOnly` hides it from scripts, and `SameSite=Strict` keeps it out of other sites' requests.
    fn with_cookies(&self, response: Response, cookies: &[Cookie], headers: &HeaderMap) -> Response {
        let is_behind_tls =
            guards::text(headers, "origin").is_some_and(|origin| origin.starts_with("https:"));
        let secure = if self.settings.uses_tls || is_behind_tls { "; Secure" } else { "" };
        let set = |(cookie, lifetime_s): &Cookie| {
            let max_age = lifetime_s.map(|it| format!("; Max-Age={it}")).unwrap_or_default();
            (header::SET_COOKIE, format!("{cookie}; HttpOnly; SameSite=Strict{secure}{max_age}"))
        };
        (AppendHeaders(cookies.iter().map(set)), response).into_response()
    }

    fn cookie_key(&self, headers: &HeaderMap) -> Option<Key> {
        guards::cookie(headers, &self.cookie_prefix(SESSION_COOKIE)).map(Key::of_cookie)
    }
}

fn is_unauthenticated<T>(result: &Result<T, ApiError>) -> bool {
    result.as_ref().is_err_and(|error| error.status == StatusCode::UNAUTHORIZED)
}
