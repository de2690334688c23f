//! An idle log releases its lease, so that it reports no loss if the commit log is corrupted later. Its next
//! flush is written directly, and maintenance then takes a new lease.

use super::Log;
use super::activity::Activity;
use super::commit::LeaseState;
use super::idleness::Idleness;
use crate::Error;
use crate::bulk::Rank;

impl Log {
    /// Returns whether [`Self::release_idle_lease`] is due. Call this about every ten seconds.
    pub fn check_idle_lease(&self) -> bool {
        self.commit.update_idleness(|it| it.after_check(self.end_offset()));
        self.has_idle_lease()
    }

    /// This counts as maintenance, and does nothing while other maintenance runs.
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
            && idleness.is_release_due(state.end.offset())
            && state.fence.is_none()
            && state.first_pending().is_none()
            && state.first_unwritten(i64::MAX).is_none()
            && !state.activities.has_any(&[Activity::Flush, Activity::Lease])
    }
}
