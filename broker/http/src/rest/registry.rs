//! The schema registry's port. Every request is passed to a broker, which routes, authorizes and executes it.

use axum::body::Body;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use client::error::ClientError;
use protocol::error_code::ErrorCode;

use super::call::Call;
use super::error::RestError;
use super::media;

const MEDIA_TYPES: [&str; 4] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    media::JSON,
    "application/octet-stream",
];
/// Escaping makes a schema larger in a body.
const BODY_BYTES_MAX: usize = 4 * schema::limits::SCHEMA_BYTES_MAX;

const TOO_LARGE: u32 = 42209;
const STORE_FAILED: u32 = 50001;
const TIMED_OUT: u32 = 50002;
const FORWARDING_FAILED: u32 = 50003;
const NO_LEADER: u32 = 50004;

pub(super) async fn forward(call: Call, method: Method, body: Body) -> Result<Response, RestError> {
    let media_type = media::negotiate(&call.headers, &MEDIA_TYPES)
        .ok_or_else(|| RestError::of_status(StatusCode::NOT_ACCEPTABLE))?;
    let body = call.read_at_most(body, BODY_BYTES_MAX).await?;
    if !body.is_empty() {
        media::check_content_type(&call.headers, &MEDIA_TYPES)?;
    }
    let method = if method == Method::HEAD { Method::GET } else { method };
    let response = call.run(move |call, caller| {
        let target = call.uri.path_and_query().map_or("/", |target| target.as_str());
        caller
            .client
            .registry_request_unless(method.as_str(), target, body, &|| call.is_abandoned())
            .map_err(failure)
    });
    let response = response.await?;
    let status = StatusCode::from_u16(response.status.unsigned_abs());
    call.response(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), media_type, response.body.into())
}

/// The registry's codes for server errors differ from the REST proxy's.
fn failure(error: ClientError) -> RestError {
    let code = match (&error, error.code()) {
        (ClientError::TimedOut { .. }, _) | (_, Some(ErrorCode::REQUEST_TIMED_OUT)) => TIMED_OUT,
        (_, Some(ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::LEADER_NOT_AVAILABLE)) => NO_LEADER,
        (_, Some(ErrorCode::MESSAGE_TOO_LARGE)) => TOO_LARGE,
        (_, Some(_)) => STORE_FAILED,
        (_, None) => FORWARDING_FAILED,
    };
    let error = RestError::from(error);
    let is_callers = error.error_code == 400 || matches!(error.status().as_u16(), 401 | 403 | 429);
    if is_callers { error } else { RestError::new(code, error.message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_the_cluster_get_the_registrys_codes() {
        for (code, expected) in [
            (ErrorCode::NOT_ENOUGH_REPLICAS, 50001),
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 50001),
            (ErrorCode::REQUEST_TIMED_OUT, 50002),
            (ErrorCode::LEADER_NOT_AVAILABLE, 50004),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 40301),
        ] {
            let error = ClientError::Rejected { what: "x".to_owned(), code, message: None };
            assert_eq!(failure(error).error_code, expected);
        }
        let source = std::io::ErrorKind::ConnectionRefused.into();
        assert_eq!(failure(ClientError::Unreachable { address: "a:1".to_owned(), source }).error_code, 50003);
    }
}
