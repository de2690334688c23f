//! The schema registry's metrics, which core 0 keeps.

use std::cell::Cell;

use registry::Counts;

use super::Counter;

#[derive(Debug, Default)]
pub(crate) struct SchemaMetrics {
    pub(crate) counts: Cell<Counts>,
    pub(crate) timeouts: Counter,
    pub(crate) writes: Counter,
    pub(crate) read_failures: Counter,
}
