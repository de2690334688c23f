//! Identifies the caller of `/metrics`: by HTTP Basic authentication as one of the cluster's SCRAM or PLAIN
//! users, or by its client certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use reactor::Handle;

use axum::extract::connect_info::Connected;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use config::Config;
use http_api::authentication::basic_credentials;
use security::sasl::scram::{Credential, Hash};
use security::sasl::settings::Sasl;
use server::metrics::viewer::Viewer;
use server::queries;
use tokio::sync::Semaphore;

use super::connection_limit::LimitedListener;
use super::query_core_0;

/// The client of an HTTP request.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// The user of its client certificate.
    pub(super) user: Option<String>,
}

impl Connected<IncomingStream<'_, LimitedListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        Self { address: *stream.remote_addr(), user: None }
    }
}

/// Allows one password check at a time: each takes milliseconds of CPU, and unauthenticated clients can
/// trigger it.
static PASSWORD_CHECKS: Semaphore = Semaphore::const_new(1);
/// Delays the response to a failed authentication, to slow down password guessing.
const FAILED_AUTH_DELAY: Duration = Duration::from_millis(100);

/// Decides who may read `/metrics`, and which names they see.
#[derive(Clone)]
pub(super) struct MetricsAccess {
    handle: Handle,
    /// For their PLAIN users.
    listeners: Arc<[Sasl]>,
    requires_login: bool,
    has_public_names: bool,
}

impl MetricsAccess {
    pub(super) fn new(config: &Config, handle: Handle) -> Self {
        let listeners = config.sasl.values().cloned().collect();
        Self {
            handle,
            listeners,
            requires_login: config.http_login,
            has_public_names: config.has_public_names(),
        }
    }

    /// Enforces `http_login`, and returns the user that this has authenticated. The error is the response.
    pub(super) async fn admit(
        &self,
        headers: &HeaderMap,
        address: SocketAddr,
    ) -> Result<Option<String>, Response> {
        if !self.requires_login {
            return Ok(None);
        }
        let user = self.log_in(headers, address).await?;
        let name = user.clone();
        match query_core_0(&self.handle, move || queries::may_describe_cluster(&name, address)).await {
            Some(true) => Ok(Some(user)),
            Some(false) => Err(StatusCode::FORBIDDEN.into_response()),
            None => Err(StatusCode::SERVICE_UNAVAILABLE.into_response()),
        }
    }

    /// What a caller sees that has no identity.
    pub(super) fn anonymous_viewer(&self) -> Viewer {
        if self.has_public_names { Viewer::Unrestricted } else { Viewer::Anonymous }
    }

    /// A wrong password counts as none. It may be meant for a proxy, and the alerts that need no names must
    /// keep working.
    pub(super) async fn viewer(&self, admitted: Option<String>, headers: &HeaderMap, peer: Peer) -> Viewer {
        let user = match admitted {
            _ if self.has_public_names => None,
            Some(user) => Some(user),
            None => self.log_in(headers, peer.address).await.ok().or(peer.user),
        };
        let Some(user) = user else { return self.anonymous_viewer() };
        let viewer = query_core_0(&self.handle, move || queries::viewer(&user, peer.address)).await;
        viewer.unwrap_or(Viewer::Anonymous)
    }

    async fn log_in(&self, headers: &HeaderMap, address: SocketAddr) -> Result<String, Response> {
        let Some((user, password)) = basic_credentials(headers) else { return Err(unauthorized()) };
        let Ok(permit) = PASSWORD_CHECKS.acquire().await else { return Err(unauthorized()) };
        let name = user.clone();
        let credentials = query_core_0(&self.handle, move || queries::scram_credentials(&name)).await;
        let Some(credentials) = credentials else {
            return Err(StatusCode::SERVICE_UNAVAILABLE.into_response());
        };
        let listeners = self.listeners.clone();
        let verified = tokio::task::spawn_blocking(move || {
            // Hold the permit exactly as long as the hashing runs: also if the client disconnects, but not
            // during the failure delay.
            let _permit = permit;
            let is_match = |(hash, credential, is_known): &(Hash, Credential, bool)| {
                credential.matches_password(*hash, &password) && *is_known
            };
            // Order: both credentials are checked, whatever the result of the first.
            let is_valid = credentials.each_ref().map(is_match).contains(&true)
                || listeners.iter().any(|it| it.has_plain_password(&user, &password));
            is_valid.then_some(user)
        });
        if let Ok(Some(user)) = verified.await {
            return Ok(user);
        }
        query_core_0(&self.handle, move || queries::report_http_failure(address)).await;
        tokio::time::sleep(FAILED_AUTH_DELAY).await;
        Err(unauthorized())
    }
}

fn unauthorized() -> Response {
    let realm = "Basic realm=\"millstream\", charset=\"UTF-8\"";
    (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, realm)]).into_response()
}
