//! Access control for `/metrics`: HTTP Basic authentication against the cluster's SCRAM users. The user needs
//! Describe on the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use reactor::Handle;

use axum::extract::connect_info::Connected;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use http_api::authentication::basic_credentials;
use server::queries;
use tokio::sync::Semaphore;

use super::connection_limit::LimitedListener;
use super::https::HttpsListener;
use security::sasl::scram::{Credential, Hash};

/// The client address of an HTTP request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer(pub(super) SocketAddr);

impl Connected<IncomingStream<'_, LimitedListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        Self(*stream.remote_addr())
    }
}

impl Connected<IncomingStream<'_, HttpsListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, HttpsListener>) -> Self {
        Self(*stream.remote_addr())
    }
}

/// Allows one password check at a time: each takes milliseconds of CPU, and unauthenticated clients can
/// trigger it.
static PASSWORD_CHECKS: Semaphore = Semaphore::const_new(1);
/// Delays the response to a failed authentication, to slow down password guessing.
const FAILED_AUTH_DELAY: Duration = Duration::from_millis(100);

/// Authenticates and authorizes a request. The error is the HTTP response to send.
pub(super) async fn check(handle: &Handle, headers: &HeaderMap, peer: Peer) -> Result<(), Response> {
    let Some((user, password)) = basic_credentials(headers) else { return Err(unauthorized()) };
    let Ok(permit) = PASSWORD_CHECKS.acquire().await else { return Err(unauthorized()) };
    let name = user.clone();
    let credentials = super::query_cores(handle, [0].into_iter(), move || queries::scram_credentials(&name));
    let credentials = credentials.await.pop().flatten();
    let Some(credentials) = credentials else { return Err(StatusCode::SERVICE_UNAVAILABLE.into_response()) };
    let is_valid = tokio::task::spawn_blocking(move || {
        // Hold the permit exactly as long as the hashing runs: also if the client disconnects, but not during
        // the failure delay.
        let _permit = permit;
        let is_match = |(hash, credential, is_known): &(Hash, Credential, bool)| {
            credential.matches_password(*hash, &password) && *is_known
        };
        // Order: both credentials are checked, whatever the result of the first.
        credentials.each_ref().map(is_match).contains(&true)
    });
    if !is_valid.await.unwrap_or(false) {
        super::query_cores(handle, [0].into_iter(), move || queries::report_http_failure(peer.0)).await;
        tokio::time::sleep(FAILED_AUTH_DELAY).await;
        return Err(unauthorized());
    }
    match super::query_cores(handle, [0].into_iter(), move || queries::may_describe_cluster(&user, peer.0))
        .await
        .pop()
        .flatten()
    {
        Some(true) => Ok(()),
        Some(false) => Err(StatusCode::FORBIDDEN.into_response()),
        None => Err(StatusCode::SERVICE_UNAVAILABLE.into_response()),
    }
}

fn unauthorized() -> Response {
    let realm = "Basic realm=\"millstream\", charset=\"UTF-8\"";
    (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, realm)]).into_response()
}
