//! Errors of the command line's Kafka client, and the hints shown with them.

use std::io;
use std::time::Duration;

use protocol::error_code::ErrorCode;

use crate::cli::failure::Failure;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("cannot reach a broker at {address}: {source}")]
    Unreachable { address: String, source: io::Error },
    #[error("lost the connection to {address}: {source}")]
    Disconnected { address: String, source: io::Error },
    #[error("{address} did not respond within {} s", .timeout.as_secs_f64())]
    TimedOut { address: String, timeout: Duration },
    #[error("the broker at {address} does not support {api} in any version that this client supports")]
    Unsupported { address: String, api: &'static str },
    #[error("{address}, {api}: {why}")]
    Malformed { address: String, api: &'static str, why: String },
    #[error("{path}: {why}")]
    Properties { path: String, why: String },
    #[error("there is no topic {0}")]
    NoSuchTopic(String),
    #[error("{what}: {code}{}", .message.as_ref().map(|text| format!(": {text}")).unwrap_or_default())]
    Rejected { what: String, code: ErrorCode, message: Option<String> },
}

impl ClientError {
    /// Converts a response's error code to a result. `what` describes the operation for the error message.
    pub(crate) fn check(code: i16, message: Option<&str>, what: impl FnOnce() -> String) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => Err(Self::Rejected { what: what(), code, message: message.map(str::to_owned) }),
        }
    }

    pub(crate) fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the request may succeed when it is retried with fresh metadata.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Disconnected { .. } | Self::TimedOut { .. } => true,
            Self::Rejected { code, .. } => code.is_retriable(),
            Self::Unsupported { .. }
            | Self::Malformed { .. }
            | Self::Properties { .. }
            | Self::NoSuchTopic(_) => false,
        }
    }

    /// Whether the connection is unusable after this error.
    pub(crate) fn breaks_connection(&self) -> bool {
        matches!(self, Self::Disconnected { .. } | Self::TimedOut { .. } | Self::Malformed { .. })
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let text = error.to_string();
        let (failure, hint) = match error {
            ClientError::Unreachable { .. } => (
                Self::unreachable(text),
                "start a broker with `millstream start --dev`, or specify one with --bootstrap HOST:PORT"
                    .to_owned(),
            ),
            ClientError::Disconnected { .. } => (
                Self::unreachable(text),
                "if the listener requires TLS or SASL, pass the client settings with --command-config \
                 FILE; the broker's log has details"
                    .to_owned(),
            ),
            ClientError::TimedOut { .. } => {
                (Self::unreachable(text), "check the broker's log, or increase --timeout SECONDS".to_owned())
            }
            ClientError::NoSuchTopic(name) => (
                Self::failed(text),
                format!(
                    "list the topics with `millstream topic list`, or create this one with `millstream \
                     topic create {name}`"
                ),
            ),
            ClientError::Rejected { code, .. } => match hint_for(code) {
                Some(hint) => (Self::failed(text), hint.to_owned()),
                None => return Self::failed(text),
            },
            ClientError::Properties { .. } => return Self::usage(text),
            ClientError::Unsupported { .. } | ClientError::Malformed { .. } => return Self::failed(text),
        };
        failure.hint(hint)
    }
}

/// Returns a hint for the most common error codes.
fn hint_for(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TOPIC_ALREADY_EXISTS => {
            "inspect it with `millstream topic describe`, or ignore this error with --if-not-exists"
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            "create it with `millstream topic create`; if automatic topic creation is enabled, the \
             broker's log shows why it failed"
        }
        ErrorCode::INVALID_REPLICATION_FACTOR => {
            "a topic cannot have more replicas than there are brokers; omit --replication-factor to use \
             the default"
        }
        ErrorCode::INVALID_CONFIG => "list the valid settings with `millstream config get` and --all",
        ErrorCode::INVALID_TOPIC_EXCEPTION => "use up to 249 of the characters a-z A-Z 0-9 . _ -",
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => {
            "reduce --batch-bytes, or raise the topic's max.message.bytes"
        }
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            "the ISR is too small for acks=all; restart the missing brokers or check the topic's \
             min.insync.replicas"
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "an administrator must add an ACL that allows this operation"
        }
        ErrorCode::KAFKA_STORAGE_ERROR => "the disk has failed or is full; see the broker's log",
        ErrorCode::LEADER_NOT_AVAILABLE => {
            "`millstream topic describe` shows which partitions have no leader"
        }
        _ => return None,
    })
}
