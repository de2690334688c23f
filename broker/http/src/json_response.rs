//! A response with a JSON body.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

pub(crate) fn json_response(body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).expect("every map has string keys");
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
