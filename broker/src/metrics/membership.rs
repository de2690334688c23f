//! Counters of this broker's connection to the controllers.

use super::{Counter, Value};

#[derive(Debug, Default)]
pub(crate) struct MembershipMetrics {
    pub(crate) heartbeat_failures: Counter,
}

impl MembershipMetrics {
    pub(super) fn values(&self) -> Vec<Value> {
        vec![Value::counter(
            "broker_heartbeat_failures",
            "Broker heartbeats that failed or were refused",
            &self.heartbeat_failures,
        )]
    }
}
