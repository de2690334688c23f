//! Explains failed TLS handshakes to operators, and rate-limits their log lines.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use reactor::log_limit::LogLimit;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};

/// Limits log lines per cause, so that a health probe or one misconfigured client does not hide the others.
#[derive(Default)]
pub struct HandshakeLog {
    /// The limit of each cause, with the time of its last occurrence.
    causes: RefCell<BTreeMap<String, (u64, LogLimit)>>,
    /// The limit shared by the causes that do not fit into the table.
    overflow: LogLimit,
}

/// Why a peer's certificate is not accepted.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Rejection(String);

/// Peers choose part of a cause's text, so there can be any number of causes.
const CAUSES_MAX: usize = 32;
const CAUSE_KEPT_NS: u64 = 60_000_000_000;

impl HandshakeLog {
    pub fn failed(&self, listener: &str, peer: SocketAddr, error: &io::Error, now_ns: u64) {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof};
        let Some(suppressed) = self.admit(format!("{listener} {error}"), now_ns) else { return };
        if matches!(error.kind(), BrokenPipe | ConnectionReset | TimedOut | UnexpectedEof) {
            // Load balancers and port scanners do this routinely.
            tracing::info!(%peer, %listener, %error, suppressed, "client abandoned the TLS handshake");
        } else {
            tracing::warn!(%peer, %listener, %error, suppressed, "TLS handshake failed");
        }
    }

    fn admit(&self, cause: String, now_ns: u64) -> Option<u64> {
        let mut causes = self.causes.borrow_mut();
        if !causes.contains_key(&cause) && causes.len() == CAUSES_MAX {
            causes.retain(|_, (last_ns, _)| now_ns < *last_ns + CAUSE_KEPT_NS);
            if causes.len() == CAUSES_MAX {
                return self.overflow.admit(now_ns);
            }
        }
        let (last_ns, limit) = causes.entry(cause).or_default();
        *last_ns = now_ns;
        limit.admit(now_ns)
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

pub(super) fn explain(error: &Error) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_cause_does_not_hide_another_and_many_causes_do_not_flood_the_log() {
        let log = HandshakeLog::default();
        assert_eq!((0..100).filter_map(|now_ns| log.admit("probe".to_owned(), now_ns)).count(), 1);
        assert_eq!(log.admit("expired".to_owned(), 100), Some(0));
        let logged = (0..1000).filter_map(|number| log.admit(format!("name {number}"), 200)).count();
        assert_eq!(logged, CAUSES_MAX - 2 + 1);
        assert_eq!(log.admit("probe".to_owned(), CAUSE_KEPT_NS), Some(99));
        assert_eq!(log.admit("later".to_owned(), 2 * CAUSE_KEPT_NS), Some(0));
    }
}
