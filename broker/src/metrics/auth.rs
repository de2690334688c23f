//! Counters of SASL and HTTP authentication.

mod failure_log;

use std::net::IpAddr;

use super::{Counter, Value};
use failure_log::FailureLog;

#[derive(Debug, Default)]
pub(crate) struct AuthMetrics {
    failures: Counter,
    failure_log: FailureLog,
    pub(crate) jwks_failures: Counter,
}

impl AuthMetrics {
    /// Counts a failed authentication. Returns `Some` if it should be logged, with the number of similar
    /// failures suppressed.
    pub(crate) fn count_failure(&self, client: IpAddr, cause: &str, now_ns: u64) -> Option<u64> {
        self.failures.add(1);
        self.failure_log.admit(client, cause, now_ns)
    }

    pub(super) fn values(&self) -> Vec<Value> {
        vec![
            Value::counter(
                "logins_refused",
                "Authentications that failed or that a client skipped",
                &self.failures,
            ),
            Value::counter(
                "jwks_fetch_failures",
                "Failed fetches of an identity provider's keys (JWKS)",
                &self.jwks_failures,
            ),
        ]
    }
}
