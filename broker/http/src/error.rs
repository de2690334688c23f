//! The error of a request: an HTTP status, and a code and a message for the JSON body.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::error::ClientError;
use client::schemas::RegistryError;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::primitives::EncodeError;
use schemars::JsonSchema;
use serde::Serialize;

use crate::json_response::json_response;

pub(crate) const REGISTRY_DISABLED: &str = "registry_disabled";

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ApiError {
    #[serde(skip)]
    pub status: StatusCode,
    /// The name of Kafka's error code in lower case, or one of the API's own codes.
    pub code: String,
    pub message: String,
}

/// The body of every response with an error status.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ErrorBody {
    pub(crate) error: ApiError,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self { status, code: code.to_owned(), message: message.into() }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    pub(crate) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", message)
    }

    pub(crate) fn forbidden(code: &str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, code, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    pub(crate) fn busy() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", "too many requests are in flight; try again")
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let header = match self.status {
            // A Basic challenge would make browsers show their own dialog.
            StatusCode::UNAUTHORIZED => Some([(header::WWW_AUTHENTICATE, "Bearer realm=\"millstream\"")]),
            StatusCode::SERVICE_UNAVAILABLE => Some([(header::RETRY_AFTER, "1")]),
            _ => None,
        };
        (self.status, header, json_response(&ErrorBody { error: self })).into_response()
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Client(ClientError::Rejected { code: ErrorCode::POLICY_VIOLATION, .. }) => {
                let message = "the schema registry is off; set schema_registry=true on every broker";
                Self::new(StatusCode::CONFLICT, REGISTRY_DISABLED, message)
            }
            RegistryError::Client(error) => error.into(),
            RegistryError::Rejected { status: 403, message, .. } => {
                Self::forbidden("subject_authorization_failed", message)
            }
            RegistryError::Rejected { status: 404, message, .. } => Self::not_found(message),
            RegistryError::Rejected { status: ..500, message, .. } => Self::bad_request(message),
            error => Self::unavailable(error.to_string()),
        }
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        match error {
            ClientError::Rejected { code: ErrorCode::SASL_AUTHENTICATION_FAILED, .. } => {
                Self::unauthenticated(message)
            }
            // OAUTHBEARER rejects a token with a challenge.
            ClientError::Malformed { api, .. } if api == ApiKey::SaslAuthenticate.name() => {
                Self::unauthenticated(message)
            }
            ClientError::Malformed { why, .. } if why == EncodeError::TooLong.to_string() => {
                Self::bad_request("a parameter exceeds Kafka's limit of 32,767 bytes for text")
            }
            ClientError::Rejected { code, .. } => {
                Self::new(status_of(code), &code.name().to_ascii_lowercase(), message)
            }
            ClientError::NoSuchTopic(_) => Self::not_found(message),
            ClientError::Unsupported { .. } => Self::new(StatusCode::NOT_IMPLEMENTED, "unsupported", message),
            ClientError::TimedOut { .. } => Self::new(StatusCode::GATEWAY_TIMEOUT, "timed_out", message),
            _ => Self::unavailable(message),
        }
    }
}

fn status_of(code: ErrorCode) -> StatusCode {
    match code {
        _ if code.name().ends_with("_AUTHORIZATION_FAILED") => StatusCode::FORBIDDEN,
        _ if code.name().ends_with("_NOT_FOUND") => StatusCode::NOT_FOUND,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID => StatusCode::NOT_FOUND,
        ErrorCode::TOPIC_ALREADY_EXISTS
        | ErrorCode::NON_EMPTY_GROUP
        | ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
        | ErrorCode::REASSIGNMENT_IN_PROGRESS
        | ErrorCode::SECURITY_DISABLED => StatusCode::CONFLICT,
        ErrorCode::MESSAGE_TOO_LARGE => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::REQUEST_TIMED_OUT => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::UNKNOWN_SERVER_ERROR => StatusCode::BAD_GATEWAY,
        _ if code.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_errors_keep_their_name_and_get_a_status() {
        for (code, status, name) in [
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 403, "topic_authorization_failed"),
            (ErrorCode::GROUP_ID_NOT_FOUND, 404, "group_id_not_found"),
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 404, "unknown_topic_or_partition"),
            (ErrorCode::TOPIC_ALREADY_EXISTS, 409, "topic_already_exists"),
            (ErrorCode::INVALID_CONFIG, 400, "invalid_config"),
            (ErrorCode::LEADER_NOT_AVAILABLE, 503, "leader_not_available"),
            (ErrorCode::SASL_AUTHENTICATION_FAILED, 401, "unauthenticated"),
        ] {
            let error = ApiError::from(ClientError::Rejected { what: "x".to_owned(), code, message: None });
            assert_eq!((error.status.as_u16(), error.code.as_str()), (status, name));
        }
    }
}
