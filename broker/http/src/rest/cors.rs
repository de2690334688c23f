//! Lets the pages of the configured origins call a gateway from a browser.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// Returns the request's origin if it is one of `origins`.
pub(super) fn allowed_origin(headers: &HeaderMap, origins: &[String]) -> Option<HeaderValue> {
    headers.get(header::ORIGIN).filter(|origin| origins.iter().any(|it| it == *origin)).cloned()
}

/// A browser sends this without credentials, before the request that it is about.
pub(super) fn preflight_response(request: &Request) -> Option<Response> {
    let is_preflight = request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT, PATCH, DELETE"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "Accept, Authorization, Content-Type, Last-Event-ID"),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    (is_preflight && request.method() == Method::OPTIONS)
        .then(|| (StatusCode::NO_CONTENT, headers).into_response())
}

pub(super) fn allow(origin: HeaderValue, headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
}
