//! Metrics that the clients of one core have pushed (KIP-714).

use std::sync::Arc;

use super::Value;

/// A snapshot of one core's client telemetry.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientMetrics {
    pub(crate) instances: usize,
    /// The series of each client. Shared instead of copied, because they can be large.
    pub(crate) pushed: Vec<Arc<[Series]>>,
    /// Data points that were pushed but are not exported.
    pub(crate) dropped: u64,
}

impl ClientMetrics {
    pub(crate) fn values(&self) -> [Value; 2] {
        [
            Value::gauge(
                "client_instances",
                "Client instances that push their metrics",
                self.instances as u64,
            ),
            Value::count(
                "client_series_left_out",
                "Data points pushed by clients that are not exported",
                self.dropped,
            ),
        ]
    }
}

/// A data point pushed by a client, formatted for `/metrics`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Series {
    /// Ends with `_total` for a counter.
    pub(crate) name: Box<str>,
    /// All labels, formatted to be written between the braces.
    pub(crate) labels: Box<str>,
    pub(crate) value: f64,
}
