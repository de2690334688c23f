//! The work that one validation or one compatibility check may do.

use crate::cancellation::{Cancellation, Cancelled};

/// A step takes about as long as applying a simple subschema to a value.
pub(super) struct Budget<'a> {
    pub steps_left: usize,
    /// Work that cannot be exponential counts only here.
    pub cancellation: &'a Cancellation<'a>,
}

/// Why a validation or a check ended without a verdict.
#[derive(Clone, Debug)]
pub(super) struct Abort(pub String);

impl Budget<'_> {
    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Abort> {
        let left = self.steps_left.checked_sub(steps);
        self.steps_left = left.ok_or_else(|| Abort("the work limit was exceeded".to_owned()))?;
        Ok(self.cancellation.spend(steps)?)
    }
}

impl From<Cancelled> for Abort {
    #[cold]
    fn from(cancelled: Cancelled) -> Self {
        Self(cancelled.to_string())
    }
}

/// How much text one step hashes or compares.
pub(super) const BYTES_PER_STEP: usize = 128;
