//! The errors of the blocking client.

use std::io;
use std::time::Duration;

use protocol::error_code::ErrorCode;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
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
    pub fn check(code: i16, message: Option<&str>, what: impl FnOnce() -> String) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => Err(Self::Rejected { what: what(), code, message: message.map(str::to_owned) }),
        }
    }

    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the request may succeed when it is retried with fresh metadata.
    pub fn is_retriable(&self) -> bool {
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
