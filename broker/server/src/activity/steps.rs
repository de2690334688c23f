//! Divides a long loop into steps, between which other tasks run.

use reactor::host;
use storage::disk::Class;

/// How many entries are visited before other tasks may run.
pub(crate) const ENTRIES_PER_STEP: usize = 256;

/// The progress of the current step.
#[derive(Default)]
pub(crate) struct Steps {
    entries: usize,
}

impl Steps {
    /// Counts visited entries, and yields if they complete a step.
    pub(crate) async fn advance(&mut self, entries: usize) {
        self.entries += entries;
        if self.entries >= ENTRIES_PER_STEP {
            self.entries = 0;
            host().yield_as(Class::Background).await;
        }
    }
}
