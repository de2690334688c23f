//! Decides when a log has been idle for long enough to release its lease.

/// A first lease is released after this many checks without an append.
const IDLE_CHECKS_MIN: u8 = 3;
/// Each release multiplies that number, so that a log with rare but regular appends keeps its lease.
const BACKOFF_FACTOR: u8 = 8;

#[derive(Clone, Copy)]
pub(super) struct Idleness {
    /// That of the last check.
    end_offset: i64,
    checks: u8,
    checks_min: u8,
}

impl Default for Idleness {
    fn default() -> Self {
        Self { end_offset: -1, checks: 0, checks_min: IDLE_CHECKS_MIN }
    }
}

impl Idleness {
    pub(super) fn is_release_due(self, end_offset: i64) -> bool {
        self.checks >= self.checks_min && self.end_offset == end_offset
    }

    pub(super) fn after_check(self, end_offset: i64) -> Self {
        let checks = if end_offset == self.end_offset { self.checks.saturating_add(1) } else { 0 };
        Self { end_offset, checks, ..self }
    }

    pub(super) fn after_release(self) -> Self {
        Self { checks: 0, checks_min: self.checks_min.saturating_mul(BACKOFF_FACTOR), ..self }
    }
}
