//! `/v1/session`, `/v1/single-sign-on`, and finding the user of a request.

use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Backend, Server, read_body};
use crate::authentication::{self, Credentials, FailedSignIn, INVALID_CREDENTIALS};
use crate::error::ApiError;
use crate::guards;
use crate::json_response::json_response;
use crate::provider::Provider;
use crate::route::{Action, Empty, Route};
use crate::sessions::{Key, new_token};
use crate::user::User;

const PATH: &str = "/v1/session";
const BODY_BYTES_MAX: usize = 32 << 10;
const SESSION_COOKIE: &str = "session";
/// Holds the PKCE verifier while the user is at the provider, so a visitor costs this node no memory.
const VERIFIER_COOKIE: &str = "verifier";
const VERIFIER_LIFETIME_S: u32 = 15 * 60;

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
    /// Whether the client must sign in before it can use other routes.
    needs_sign_in: bool,
    /// `password` and `token`, as far as the listener offers them. Empty if it has no authentication.
    sign_in_methods: Vec<&'static str>,
    /// The console's URL at which single sign-on works. Null if that is not configured.
    single_sign_on_url: Option<String>,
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
            if let Some(user) = self.sessions().find(key, Instant::now()) {
                return Ok((Some(key), user));
            }
        }
        let Some((key, credentials)) = of_header.zip(Credentials::of_headers(headers)) else {
            return Err(ApiError::unauthenticated("sign in, or send Basic or Bearer credentials"));
        };
        Ok((Some(key), self.start_session(backend, key, credentials).await?))
    }

    /// Ends a session whose credentials the listener no longer accepts.
    pub(super) fn end_if_revoked<T>(
        &self,
        key: Option<Key>,
        result: Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if let (Some(key), Err(ApiError { status: StatusCode::UNAUTHORIZED, .. })) = (key, &result) {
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
        let fields = json::from_slice(&body)
            .map(|it: SignIn| (it.user, it.password, it.token, it.authorization_response));
        let (credentials, is_single_sign_on) = match fields {
            Ok((Some(user), Some(password), None, None)) => (Credentials::Password { user, password }, false),
            Ok((None, None, Some(token), None)) => (Credentials::Token(token), false),
            Ok((None, None, None, Some(response))) => {
                let verifier = guards::cookie(headers, &self.cookie_prefix(VERIFIER_COOKIE));
                (Credentials::Token(self.provider()?.redeem(&response, verifier).await?), true)
            }
            _ => return Err(ApiError::bad_request("send JSON with `user` and `password`, or with `token`")),
        };
        let token = new_token();
        let started = self.start_session(backend, Key::of_cookie(&token), credentials).await;
        let user = started.map_err(|error| if is_single_sign_on { blame_provider(error) } else { error })?;
        self.end_cookie_session(headers);
        let mut cookies = vec![self.cookie(SESSION_COOKIE, &token, headers)];
        cookies.extend(is_single_sign_on.then(|| self.cookie(VERIFIER_COOKIE, "", headers) + "; Max-Age=0"));
        let cookies = AppendHeaders(cookies.into_iter().map(|cookie| (header::SET_COOKIE, cookie)));
        Ok((cookies, self.describe(backend, Some(&user))).into_response())
    }

    pub(super) async fn start_single_sign_on(&self, headers: &HeaderMap) -> Result<Response, ApiError> {
        let verifier = new_token();
        let url = self.provider()?.authorization_url(&verifier).await?;
        let cookie =
            format!("{}; Max-Age={VERIFIER_LIFETIME_S}", self.cookie(VERIFIER_COOKIE, &verifier, headers));
        Ok(([(header::SET_COOKIE, cookie)], json_response(&AuthorizationRequest { url })).into_response())
    }

    pub(super) fn sign_out(&self, backend: &Backend, headers: &HeaderMap) -> Response {
        self.end_cookie_session(headers);
        let cookie = self.cookie(SESSION_COOKIE, "", headers) + "; Max-Age=0";
        ([(header::SET_COOKIE, cookie)], self.describe(backend, backend.anonymous.as_deref())).into_response()
    }

    fn provider(&self) -> Result<&Arc<Provider>, ApiError> {
        let missing = || ApiError::conflict("single sign-on is off; set `console_oidc_client_id`");
        self.provider.as_ref().ok_or_else(missing)
    }

    async fn start_session(
        &self,
        backend: &Backend,
        key: Key,
        credentials: Credentials,
    ) -> Result<Arc<User>, ApiError> {
        let connector = backend.connector.clone();
        let user = Arc::new(self.sign_in_workers.run(move || credentials.verify(&connector)).await?);
        self.sessions().start(key, user.clone(), Instant::now());
        Ok(user)
    }

    fn end_cookie_session(&self, headers: &HeaderMap) {
        if let Some(key) = self.cookie_key(headers) {
            self.sessions().end(key);
        }
    }

    fn describe(&self, backend: &Backend, user: Option<&User>) -> Response {
        json_response(&Session {
            user: user.map(|user| user.name.clone().unwrap_or_default()),
            needs_sign_in: user.is_none(),
            sign_in_methods: authentication::methods(&backend.connector.upstream.mechanisms),
            single_sign_on_url: self.settings.single_sign_on.as_ref().map(|it| it.redirect_url.clone()),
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

    /// Without `Path`, browsers send it only to the directory of the route, including a reverse proxy's
    /// prefix. Other applications and other clusters on the same host then neither see nor replace it.
    /// `HttpOnly` hides it from scripts, and `SameSite=Strict` keeps it out of other sites' requests.
    fn cookie(&self, name: &str, token: &str, headers: &HeaderMap) -> String {
        let is_behind_tls =
            guards::text(headers, "origin").is_some_and(|origin| origin.starts_with("https:"));
        let secure = if self.settings.uses_tls || is_behind_tls { "; Secure" } else { "" };
        format!("{}{token}; HttpOnly; SameSite=Strict{secure}", self.cookie_prefix(name))
    }

    fn cookie_key(&self, headers: &HeaderMap) -> Option<Key> {
        guards::cookie(headers, &self.cookie_prefix(SESSION_COOKIE)).map(Key::of_cookie)
    }
}

/// The user typed no token, so "invalid token" would not explain what to do.
fn blame_provider(error: ApiError) -> ApiError {
    let message = "the listener rejects the provider's access token; the broker's log has the reason";
    if error.code == INVALID_CREDENTIALS { ApiError { message: message.to_owned(), ..error } } else { error }
}
