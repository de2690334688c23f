//! Metrics that the clients of one core have pushed (KIP-714).

use std::sync::Arc;

/// A snapshot of one core's client telemetry.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientMetrics {
    pub(crate) instances: usize,
    /// The series of each client. Shared instead of copied, because they can be large.
    pub(crate) pushed: Vec<Arc<[Series]>>,
    /// Data points that were pushed but are not exported.
    pub(crate) dropped: u64,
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
