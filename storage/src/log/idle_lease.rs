//! An idle log releases its lease, so that it reports no loss if the commit log is corrupted later. Its next
//! flush is written directly, and maintenance then takes a new lease.

use super::Log;
use super::activity::Activity;
use super::commit::LeaseState;
use crate::Error;
use crate::bulk::Rank;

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
    fn after_check(self, end_offset: i64) -> Self {
        let checks = if end_offset == self.end_offset { self.checks.saturating_add(1) } else { 0 };
        Self { end_offset, checks, ..self }
    }

    fn after_release(self) -> Self {
        Self { checks: 0, checks_min: self.checks_min.saturating_mul(BACKOFF_FACTOR), ..self }
    }
}

impl Log {
    /// Returns whether [`Self::release_idle_lease`] is due. Call this about every ten seconds.
    #[doc(hidden)]
    pub fn check_idle_lease(&self) -> bool {
        self.commit.update_idleness(|it| it.after_check(self.end_offset()));
        self.has_idle_lease()
    }

    /// This counts as maintenance, and does nothing while other maintenance runs.
    #[doc(hidden)]
    pub async fn release_idle_lease(&self) -> Result<(), Error> {
        let Some(_running) = self.try_start(Activity::Maintenance) else { return Ok(()) };
        let syncer = self.bulk_syncer(Rank::Last).await;
        // The lease is still held, so that an append does not have to wait for this fsync.
        if self.has_idle_lease() {
            self.sync_written(&syncer).await?;
        }
        // Nothing may be awaited between the check and the end of the lease, or a frame could be in flight.
        if self.has_idle_lease() {
            self.commit.update_idleness(Idleness::after_release);
            self.release_lease(|_| true, &syncer).await?;
        }
        Ok(())
    }

    pub(super) fn holds_lease(&self) -> bool {
        matches!(self.commit.lease(), LeaseState::Held(_))
    }

    /// A tail is left to the commit log, which paces its write.
    fn has_idle_lease(&self) -> bool {
        let (state, idleness) = (self.state.borrow(), self.commit.idleness());
        matches!(self.commit.lease(), LeaseState::Held(_) | LeaseState::Stale(_))
            && idleness.checks >= idleness.checks_min
            && idleness.end_offset == state.end.offset()
            && state.fence.is_none()
            && state.first_pending().is_none()
            && state.first_unwritten(i64::MAX).is_none()
            && !state.activities.has_any(&[Activity::Flush, Activity::Lease])
    }
}
