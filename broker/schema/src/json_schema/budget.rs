//! The work that one validation or one compatibility check may do.

/// The remaining steps. A step takes about as long as applying a simple subschema to a value.
pub(super) struct Budget(pub usize);

/// Why a validation or a check ended without a verdict.
#[derive(Clone, Debug)]
pub(super) struct Abort(pub String);

impl Budget {
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Abort> {
        self.0 = self.0.checked_sub(steps).ok_or_else(|| Abort("the work limit was exceeded".to_owned()))?;
        Ok(())
    }
}

/// How much text one step hashes or compares.
pub(super) const BYTES_PER_STEP: usize = 128;
