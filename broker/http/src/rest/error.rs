//! The error of a request, in Confluent's format and with its REST proxy's codes.

use std::fmt::Display;

use axum::Extension;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::error::ClientError;
use serde::Serialize;

use crate::authentication::{FailedSignIn, INVALID_CREDENTIALS};
use crate::error::ApiError;
use crate::json_response::json_response;

const KAFKA_REFUSED: u32 = 40002;
const UNAUTHENTICATED: u32 = 40101;
pub(super) const UNAUTHORIZED: u32 = 40301;
const NO_SUCH_PARTITION: u32 = 40402;
pub(super) const NOT_FOUND: u32 = 40403;
pub(super) const KAFKA_FAILED: u32 = 50002;
pub(super) const RETRIABLE: u32 = 50003;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct RestError {
    /// An HTTP status, which two more digits may follow.
    pub(crate) error_code: u32,
    pub(crate) message: String,
    #[serde(skip)]
    is_failed_sign_in: bool,
}

impl RestError {
    pub(crate) fn new(error_code: u32, message: impl Into<String>) -> Self {
        Self { error_code, message: message.into(), is_failed_sign_in: false }
    }

    pub(super) fn of_status(status: StatusCode) -> Self {
        Self::new(status.as_u16().into(), format!("HTTP {status}"))
    }

    pub(crate) fn bad_request(why: impl Display) -> Self {
        Self::new(400, format!("Bad Request: {why}"))
    }

    pub(crate) fn no_such_partition(topic: &str, partition: i32) -> Self {
        Self::new(NO_SUCH_PARTITION, format!("topic {topic} has no partition {partition}"))
    }

    /// For a response that cannot be sent. A client that took it for a refusal would write its records twice.
    pub(super) fn after_write(self) -> Self {
        let message = "the records may have been written, but the node has no memory for their results; \
                       send fewer records in a request";
        Self { error_code: KAFKA_FAILED, message: message.to_owned(), ..self }
    }

    /// For a failure between two attempts to write.
    pub(super) fn between_attempts(self) -> Self {
        Self::new(RETRIABLE, format!("{}; the records may have been written", self.message))
    }

    pub(crate) fn status(&self) -> StatusCode {
        let status = if self.error_code < 1000 { self.error_code } else { self.error_code / 100 };
        let status = u16::try_from(status).ok().and_then(|status| StatusCode::from_u16(status).ok());
        status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl IntoResponse for RestError {
    fn into_response(self) -> Response {
        let status = self.status();
        let retry = (status == StatusCode::SERVICE_UNAVAILABLE).then_some([(header::RETRY_AFTER, "1")]);
        let failed = self.is_failed_sign_in.then_some(Extension(FailedSignIn));
        (status, retry, failed, json_response(&self)).into_response()
    }
}

impl From<ApiError> for RestError {
    fn from(ApiError { status, code, message }: ApiError) -> Self {
        let error_code = match status {
            _ if matches!(code.as_str(), "busy" | "bad_request") => status.as_u16().into(),
            StatusCode::BAD_REQUEST | StatusCode::CONFLICT => KAFKA_REFUSED,
            StatusCode::UNAUTHORIZED => UNAUTHENTICATED,
            StatusCode::FORBIDDEN => UNAUTHORIZED,
            StatusCode::NOT_FOUND => NOT_FOUND,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => RETRIABLE,
            _ if status.is_server_error() => KAFKA_FAILED,
            _ => status.as_u16().into(),
        };
        Self { error_code, message, is_failed_sign_in: code == INVALID_CREDENTIALS }
    }
}

impl From<ClientError> for RestError {
    fn from(error: ClientError) -> Self {
        ApiError::from(error).into()
    }
}

#[cfg(test)]
mod tests {
    use protocol::error_code::ErrorCode;

    use super::*;

    #[test]
    fn kafka_errors_get_confluents_codes() {
        for (code, status, error_code) in [
            (ErrorCode::TOPIC_ALREADY_EXISTS, 400, 40002),
            (ErrorCode::INVALID_CONFIG, 400, 40002),
            (ErrorCode::SASL_AUTHENTICATION_FAILED, 401, 40101),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 403, 40301),
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 404, 40403),
            (ErrorCode::MESSAGE_TOO_LARGE, 413, 413),
            (ErrorCode::UNKNOWN_SERVER_ERROR, 500, 50002),
            (ErrorCode::LEADER_NOT_AVAILABLE, 500, 50003),
        ] {
            let error = RestError::from(ClientError::Rejected { what: "x".to_owned(), code, message: None });
            assert_eq!((error.status().as_u16(), error.error_code), (status, error_code));
        }
    }
}
