//! Counters of SASL and HTTP authentication.

mod refusal_log;

use std::net::IpAddr;

use super::{Counter, Value};
use refusal_log::RefusalLog;

#[derive(Debug, Default)]
pub(crate) struct LoginMetrics {
    refused: Counter,
    refusal_log: RefusalLog,
    pub(crate) jwks_failures: Counter,
}

impl LoginMetrics {
    /// Counts a failed authentication. Returns `Some` if it should be logged, with the number of similar
    /// failures suppressed.
    pub(crate) fn count_refusal(&self, client: IpAddr, cause: &str, now_ns: u64) -> Option<u64> {
        self.refused.add(1);
        self.refusal_log.admit(client, cause, now_ns)
    }

    pub(super) fn values(&self) -> Vec<Value> {
        vec![
            Value::counter("logins_refused", "Authentications that failed or that a client skipped", &self.refused),
            Value::counter(
                "jwks_fetch_failures",
                "Failed fetches of an identity provider's keys (JWKS)",
                &self.jwks_failures,
            ),
        ]
    }
}
