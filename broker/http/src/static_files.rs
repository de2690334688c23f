//! Serves the console's files. They hold no data of the cluster, so they need no session and no worker.

use std::hash::{DefaultHasher, Hasher};

use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

use crate::error::ApiError;
use crate::{assets, guards};

pub(crate) async fn serve(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let Some(asset) = assets::find(uri.path()).filter(|_| method == Method::GET || method == Method::HEAD)
    else {
        let message = format!("there is no route {method} {}; see /v1/openapi.json", uri.path());
        return ApiError::not_found(message).into_response();
    };
    let mut hasher = DefaultHasher::new();
    hasher.write(asset.bytes);
    let tag = format!("\"{:x}\"", hasher.finish());
    let is_cached = guards::text(&headers, "if-none-match").is_some_and(|tags| tags.contains(&tag));
    // Browsers revalidate each time, so an upgrade never leaves them with a mix of versions.
    let validators = [(header::ETAG, tag), (header::CACHE_CONTROL, "no-cache".to_owned())];
    match is_cached {
        true => (StatusCode::NOT_MODIFIED, validators).into_response(),
        false => (validators, [(header::CONTENT_TYPE, asset.content_type)], asset.bytes).into_response(),
    }
}
