//! Counters of SASL and HTTP logins.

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
    /// Counts a refusal. If it is also to be logged, the number of like ones that were not.
    pub(crate) fn count_refusal(&self, client: IpAddr, cause: &str, now_ns: u64) -> Option<u64> {
        self.refused.add(1);
        self.refusal_log.admit(client, cause, now_ns)
    }

    pub(super) fn values(&self) -> Vec<Value> {
        vec![
            Value::counter("logins_refused", "Logins that were refused or omitted", &self.refused),
            Value::counter(
                "jwks_fetch_failures",
                "Fetches of an identity provider's keys that failed",
                &self.jwks_failures,
            ),
        ]
    }
}
