//! Stops work that takes too long. This crate reads no clock, so it counts steps and lets its caller decide.

use std::cell::Cell;

use crate::error::PayloadError;

/// May be shared by many operations, such as the validation of a batch's records. A step takes a few
/// nanoseconds to a few dozen.
pub struct Cancellation<'a> {
    should_stop: &'a dyn Fn() -> bool,
    /// Until the next call of `should_stop`.
    steps_left: Cell<usize>,
    is_cancelled: Cell<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the work was cancelled")]
pub struct Cancelled;

impl<'a> Cancellation<'a> {
    pub fn never() -> Self {
        Self::when(&|| false)
    }

    /// Calls `should_stop` about ten times per millisecond.
    pub fn when(should_stop: &'a dyn Fn() -> bool) -> Self {
        Self { should_stop, steps_left: Cell::new(STEPS_PER_CHECK), is_cancelled: Cell::new(false) }
    }

    pub fn after_steps(steps: usize) -> Self {
        Self { steps_left: Cell::new(steps), ..Self::when(&|| true) }
    }

    /// If so, the result of the last operation means nothing.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.get()
    }

    /// What remains of the steps given to [`Self::after_steps`].
    pub fn steps_left(&self) -> usize {
        self.steps_left.get()
    }

    #[inline]
    pub fn spend(&self, steps: usize) -> Result<(), Cancelled> {
        match self.steps_left.get().checked_sub(steps) {
            Some(left) => self.steps_left.set(left),
            None => self.check()?,
        }
        Ok(())
    }

    /// Decides now, for a caller whose own work is not counted in steps.
    #[cold]
    pub fn check(&self) -> Result<(), Cancelled> {
        self.is_cancelled.set(self.is_cancelled() || (self.should_stop)());
        self.steps_left.set(if self.is_cancelled() { 0 } else { STEPS_PER_CHECK });
        if self.is_cancelled() { Err(Cancelled) } else { Ok(()) }
    }
}

impl From<Cancelled> for PayloadError {
    fn from(cancelled: Cancelled) -> Self {
        Self::new(cancelled.to_string())
    }
}

impl From<Cancelled> for Box<PayloadError> {
    #[cold]
    fn from(cancelled: Cancelled) -> Self {
        Self::new(cancelled.into())
    }
}

const STEPS_PER_CHECK: usize = 8192;
