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
    #[error("cannot use {address} as a broker: {cause}")]
    Mismatch { address: String, cause: Mismatch, uses_tls: bool },
    /// A broker cannot be reached at its address in the metadata, which came from `bootstrap`.
    #[error(
        "{bootstrap} responded, but broker {node} is not usable at the address that it advertises \
         (`advertised.listeners`): {source}"
    )]
    Advertised {
        node: i32,
        bootstrap: String,
        source: Box<Self>,
        /// No other broker can be reached either, so this is not one broker's outage.
        is_misconfigured: bool,
    },
    #[error("{path}: {why}")]
    Properties { path: String, why: String },
    #[error("there is no topic {0}")]
    NoSuchTopic(String),
    #[error("{what}: {code}{}", .message.as_ref().map(|text| format!(": {text}")).unwrap_or_default())]
    Rejected { what: String, code: ErrorCode, message: Option<String> },
}

/// How a server differs from what the client's settings expect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("it is an HTTP port")]
    Http,
    #[error("it does not speak the Kafka protocol")]
    OtherProtocol,
    #[error("it is a controller listener")]
    Controller,
    #[error("the listener requires TLS")]
    TlsRequired,
    #[error("it closed the connection without a TLS handshake, as a plaintext listener does")]
    NoTls,
    #[error("the TLS handshake failed: {0}")]
    Tls(String),
    #[error("the listener requires SASL authentication with {}", .offered.join(" or "))]
    SaslRequired { offered: Vec<String> },
}

impl Mismatch {
    /// Identifies a server by the first bytes of a reply that is not a Kafka response.
    pub(crate) fn of_reply(start: &[u8]) -> Self {
        const TLS_ALERT: u8 = 0x15;
        const TLS_HANDSHAKE: u8 = 0x16;
        match start {
            [] => Self::NoTls,
            [TLS_ALERT | TLS_HANDSHAKE] | [TLS_ALERT | TLS_HANDSHAKE, 3, ..] => Self::TlsRequired,
            _ if start.starts_with(b"HTTP") => Self::Http,
            _ => Self::OtherProtocol,
        }
    }
}

impl ClientError {
    /// Converts a response's error code to a result. `what` describes the operation for the error message.
    pub fn check(code: i16, message: Option<&str>, what: impl FnOnce() -> String) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => {
                let message = message.filter(|it| !it.is_empty() && *it != code.name()).map(str::to_owned);
                Err(Self::Rejected { what: what(), code, message })
            }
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
            // A broker that is shutting down also closes new connections.
            Self::Mismatch { cause, .. } => *cause == Mismatch::NoTls,
            Self::Advertised { source, is_misconfigured, .. } => !is_misconfigured && source.is_retriable(),
            Self::Unsupported { .. }
            | Self::Malformed { .. }
            | Self::Properties { .. }
            | Self::NoSuchTopic(_) => false,
        }
    }

    /// Whether the connection is unusable after this error.
    pub(crate) fn breaks_connection(&self) -> bool {
        matches!(
            self,
            Self::Disconnected { .. }
                | Self::TimedOut { .. }
                | Self::Malformed { .. }
                | Self::Mismatch { .. }
        )
    }
}
