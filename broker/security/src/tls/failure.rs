//! Explains failed TLS handshakes to operators, and rate-limits their log lines.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use reactor::log_limit::CauseLimit;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};

/// Limits log lines per cause, so that a health probe or one misconfigured client does not hide the others.
#[derive(Default)]
pub struct HandshakeLog(CauseLimit);

/// Why a peer's certificate is not accepted.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Rejection(String);

impl HandshakeLog {
    pub fn failed(&self, listener: &str, peer: SocketAddr, error: &io::Error, now_ns: u64) {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof};
        let Some(suppressed) = self.0.admit(format!("{listener} {error}"), now_ns) else { return };
        if matches!(error.kind(), BrokenPipe | ConnectionReset | TimedOut | UnexpectedEof) {
            // Load balancers and port scanners do this routinely.
            tracing::info!(%peer, %listener, %error, suppressed, "client abandoned the TLS handshake");
        } else {
            tracing::warn!(%peer, %listener, %error, suppressed, "TLS handshake failed");
        }
    }
}

pub(super) fn rejection(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Rejection(reason)))).into()
}

/// rustls prints the `Debug` form.
impl fmt::Debug for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Adds an explanation if `error` wraps a rustls error. Other errors are returned unchanged.
pub fn explain_io(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), explain(inner)),
        None => error,
    }
}

/// Describes a TLS error, with advice if there is any.
pub fn explain(error: &Error) -> String {
    use AlertDescription as Alert;
    use PeerIncompatible as Incompatible;
    let advice = match error {
        Error::InvalidCertificate(CertificateError::Other(reason)) => {
            return format!("invalid peer certificate: {reason}");
        }
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "the peer did not sign the handshake with the key of its certificate"
        }
        Error::NoCertificatesPresented => {
            "`ssl.client.auth` requires one; Java clients send none unless its issuer is in the trust store"
        }
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the peer requires a client certificate: set `ssl.keystore.location`"
        }
        Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::UnsupportedCertificate,
        ) => "the peer rejects this side's certificate: check the peer's trust store and log",
        Error::PeerIncompatible(Incompatible::NoKxGroupsInCommon) => {
            "the supported key exchange groups are X25519, P-256 and P-384"
        }
        Error::PeerIncompatible(Incompatible::NoCipherSuitesInCommon) => {
            "only ECDHE with AES-GCM or ChaCha20 is supported; check `ssl.cipher.suites` on both sides"
        }
        Error::PeerIncompatible(Incompatible::NoSignatureSchemesInCommon) => {
            "the peer does not support the type of this side's key"
        }
        Error::PeerIncompatible(
            Incompatible::Tls12NotOffered
            | Incompatible::Tls12NotOfferedOrEnabled
            | Incompatible::SupportedVersionsExtensionRequired
            | Incompatible::SignatureAlgorithmsExtensionRequired,
        )
        | Error::AlertReceived(Alert::ProtocolVersion) => {
            "only TLS 1.2 and 1.3 are supported; check `ssl.enabled.protocols` on both sides"
        }
        _ => return error.to_string(),
    };
    format!("{error} ({advice})")
}
