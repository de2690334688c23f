//! Counters of SASL and HTTP authentication.

mod failure_log;

use std::net::IpAddr;

use super::Counter;
use failure_log::FailureLog;

#[derive(Debug, Default)]
pub(crate) struct AuthMetrics {
    pub(super) failures: Counter,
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
}
