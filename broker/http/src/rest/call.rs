//! An admitted request, as its handler sees it. Handlers run on the thread that serves all connections, so
//! they leave parsing, serializing and everything that blocks to [`Call::run`].

use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::access::UserGroups;
use fairness::{Holder, Owner};
use futures_util::StreamExt;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::RestError;
use super::gateway::{Gateway, GatewaySettings};
use super::media;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::guards;
use crate::user::User;
use crate::workers::{Output, downcast};

pub(super) const BODY_BYTES_MAX: usize = 32 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// This much of a body needs no budget, since connections are limited.
const UNBUDGETED_BYTES: usize = 16 << 10;

type Action = Box<dyn FnOnce(&Call, &mut Caller<'_>) -> Result<Output, RestError> + Send>;

#[derive(Clone)]
pub(crate) struct Call {
    gateway: Arc<Gateway>,
    user: Arc<User>,
    owner: Owner,
    holder: Holder,
    /// Set for a job on a worker once nobody waits for its result.
    is_abandoned: Option<Arc<AtomicBool>>,
    pub(crate) headers: Arc<HeaderMap>,
    pub(crate) uri: Uri,
}

/// Like axum's extractor of this name, with the proxy's error format.
pub(crate) struct Path<T>(pub(crate) T);

/// A request's share of the memory for bodies.
pub(super) struct Reservation(fairness::Reservation);

/// Sets its flag when it is dropped.
struct Abandonment(Arc<AtomicBool>);

struct ReservedBody {
    bytes: Vec<u8>,
    reservation: Reservation,
}

impl Call {
    pub(super) fn new(gateway: Arc<Gateway>, user: Arc<User>, request: &Request) -> Self {
        let (headers, uri) = (Arc::new(request.headers().clone()), request.uri().clone());
        Self {
            owner: gateway.owner(&user, &resource_of(uri.path())),
            holder: Holder::unique(),
            gateway,
            user,
            is_abandoned: None,
            headers,
            uri,
        }
    }

    pub(super) fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    pub(super) fn owner(&self) -> Owner {
        self.owner
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned.as_ref().is_some_and(|it| it.load(Ordering::Relaxed))
    }

    /// A copy for work that outlives the request.
    pub(super) fn detached(&self) -> Self {
        Self { is_abandoned: None, ..self.clone() }
    }

    /// `ANONYMOUS` if the listener has no authentication, and `None` for a token that names no user.
    pub(super) fn user_name(&self) -> Option<&str> {
        self.user.name.as_deref()
    }

    pub(super) fn user_groups(&self) -> &UserGroups {
        &self.user.groups
    }

    /// Whether both requests use the same verified credentials.
    pub(super) fn has_session_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.user, &other.user)
    }

    pub(crate) fn settings(&self) -> &GatewaySettings {
        &self.gateway.settings
    }

    /// The start of absolute links: the URL by which the client reached the proxy, without a final slash.
    pub(crate) fn base_url(&self) -> String {
        let first = |name| {
            let value = guards::text(&self.headers, name)?.split(',').next()?.trim();
            Some(value).filter(|value| !value.is_empty())
        };
        let uses_tls = first("x-forwarded-proto").map_or(self.settings().uses_tls, |it| it == "https");
        let host = first("x-forwarded-host").or_else(|| first("host")).unwrap_or(&self.settings().address);
        let prefix = first("x-forwarded-prefix").unwrap_or_default().trim_end_matches('/');
        format!("{}://{host}{prefix}", if uses_tls { "https" } else { "http" })
    }

    pub(crate) fn query<T: DeserializeOwned>(&self) -> Result<T, RestError> {
        let query = axum::extract::Query::try_from_uri(&self.uri);
        query.map(|query| query.0).map_err(|error| RestError::bad_request(error.body_text()))
    }

    /// Reads a whole body, for [`media::parse`].
    pub(super) async fn read(&self, body: Body) -> Result<Bytes, RestError> {
        self.read_at_most(body, BODY_BYTES_MAX).await
    }

    pub(crate) async fn read_at_most(&self, body: Body, bytes_max: usize) -> Result<Bytes, RestError> {
        let too_large = || RestError::new(413, format!("the body exceeds {} MiB", bytes_max >> 20));
        if body.size_hint().lower() > bytes_max as u64 {
            return Err(too_large());
        }
        let expected_bytes = body.size_hint().exact().map_or(bytes_max, |it| it as usize);
        let reading = async {
            let mut chunks = body.into_data_stream();
            let mut body = ReservedBody { bytes: Vec::new(), reservation: self.reservation() };
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk.map_err(|_| RestError::bad_request("the body is incomplete"))?;
                if body.bytes.len() + chunk.len() > bytes_max {
                    return Err(too_large());
                }
                if body.bytes.capacity() < body.bytes.len() + chunk.len() {
                    let needed = body.bytes.len() + chunk.len();
                    let capacity = (2 * body.bytes.len()).min(expected_bytes).max(needed);
                    body.reservation.resize(capacity)?;
                    body.bytes.reserve_exact(capacity - body.bytes.len());
                }
                body.bytes.extend_from_slice(&chunk);
            }
            Ok(Bytes::from_owner(body))
        };
        tokio::time::timeout(BODY_TIMEOUT, reading).await.unwrap_or_else(|_| {
            Err(RestError::new(408, format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs())))
        })
    }

    /// Returns an empty reservation.
    pub(super) fn reservation(&self) -> Reservation {
        Reservation(self.gateway.memory.reservation_of(self.holder, self.owner.user))
    }

    /// Returns an empty reservation of the memory for pages of records.
    pub(super) fn page_reservation(&self) -> fairness::Reservation {
        self.gateway.page_memory.reservation(self.owner.user)
    }

    /// Runs `action` on a worker, with the user's connections. Workers are few, so it must not wait for
    /// records or for the HTTP client.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        action: impl FnOnce(&Self, &mut Caller<'_>) -> Result<T, RestError> + Send + 'static,
    ) -> Result<T, RestError> {
        let erased: Action = Box::new(move |call, caller| Ok(Box::new(action(call, caller)?) as Output));
        self.run_erased(erased).await.map(downcast)
    }

    async fn run_erased(&self, action: Action) -> Result<Output, RestError> {
        let waiting = Abandonment(Arc::default());
        let call = Self { is_abandoned: Some(waiting.0.clone()), ..self.clone() };
        self.gateway.run(self.owner, move || Ok(call.run_here(|caller| action(&call, caller)))).await?
    }

    /// Like [`Self::run`], but blocks this thread. Connections are replaced regularly, so repeated calls
    /// notice revoked credentials.
    pub(super) fn run_here<T>(
        &self,
        action: impl FnOnce(&mut Caller<'_>) -> Result<T, RestError>,
    ) -> Result<T, RestError> {
        self.user.with_connections(&self.gateway.connector, action, RestError::status)
    }

    /// Runs `action` on a worker, and responds with its result as JSON.
    pub(super) async fn respond<T: Serialize>(
        self,
        action: impl FnOnce(&Self, &mut Caller<'_>) -> Result<T, RestError> + Send + 'static,
    ) -> Result<Response, RestError> {
        let offered = if self.uri.path().starts_with("/v3/") { &[media::JSON][..] } else { &media::V2_TYPES };
        // Clients often send one `Accept` header for all routes, so no JSON type is refused.
        let media_type = media::negotiate(&self.headers, offered).unwrap_or(offered[0]);
        let json = self.run(|call, caller| action(call, caller).map(|value| media::to_json(&value))).await?;
        self.response(StatusCode::OK, media_type, json)
    }

    /// Sends `body` within the memory budget and the deadline for responses.
    pub(crate) fn response(
        &self,
        status: StatusCode,
        media_type: &'static str,
        body: Vec<u8>,
    ) -> Result<Response, RestError> {
        let headers = [
            (header::CONTENT_TYPE, HeaderValue::from_static(media_type)),
            (header::CONTENT_LENGTH, body.len().into()),
        ];
        Ok((status, headers, self.gateway.delivery.body_for(self.owner.user, body)?).into_response())
    }
}

/// The topic, subject or group that a path names. Requests for it are limited together.
fn resource_of(path: &str) -> Cow<'_, str> {
    let mut segments = path.split('/').skip_while(|it| !matches!(*it, "topics" | "subjects" | "consumers"));
    percent_decode_str(segments.nth(1).unwrap_or_default()).decode_utf8_lossy()
}

impl Reservation {
    pub(super) fn resize(&mut self, bytes: usize) -> Result<(), RestError> {
        if self.0.resize(bytes.saturating_sub(UNBUDGETED_BYTES)) {
            Ok(())
        } else {
            Err(ApiError::busy().into())
        }
    }
}

impl Drop for Abandonment {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<S: Sync> FromRequestParts<S> for Call {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get::<Self>().expect("every request is admitted before its handler runs").clone())
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = RestError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, RestError> {
        let path = axum::extract::Path::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0)).map_err(|error| RestError::new(404, error.body_text()))
    }
}
