//! The delivery state of one share group in one partition, as the partition's leader keeps it (KIP-932).
//!
//! ```text
//!             acquire               accept
//! Available ----------> Acquired ----------> Acknowledged
//!     ^                  |    |
//!     +------------------+    +------------> Archiving ------------> Archived
//!   release, lock expiry,      reject, or at            dead letter
//!   end of the session         the delivery limit
//! ```
//!
//! A change takes effect at once and raises the [`Version`]. A write carries everything that changed since
//! the last stored version, so a failed write needs no undoing: the next one covers it. Undoing it would also
//! be wrong, because a write that timed out may have been stored. Three things wait for a version to be
//! stored: the response to an acknowledgement, a dead letter, and a new group's first delivery.

use std::ops::Range;

use crate::group_settings::ShareGroupConfig;
use crate::machine::Uptime;

mod acknowledge;
mod acquire;
mod persistence;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
mod window;

pub use acknowledge::Acknowledgements;
pub use acquire::{AcquireLimits, AcquireMode, AcquiredRange, LogBatch};
use persistence::Checkpoint;
pub use persistence::PendingWrite;
pub use window::{Cause, SessionId, Version};
use window::{Record, State, Window};

/// The records of a partition from the group's start offset to the last one that it has acquired.
#[derive(Clone, Debug)]
pub struct SharePartition {
    window: Window,
    state_epoch: i32,
    version: Version,
    stored: Checkpoint,
    /// No lock expires before this time; `None` if there are no locks.
    next_expiry: Option<Uptime>,
    tally: Tally,
}

/// Counts of offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub deliveries: u64,
    pub redeliveries: u64,
    pub accepted: u64,
    /// Rejected, or given up at the delivery limit.
    pub discarded: u64,
    pub expired_locks: u64,
    pub dead_letters: u64,
    pub dead_letter_failures: u64,
    /// Deleted from the log before they were settled.
    pub deleted: u64,
}

impl Tally {
    pub fn add(&mut self, other: Self) {
        self.deliveries += other.deliveries;
        self.redeliveries += other.redeliveries;
        self.accepted += other.accepted;
        self.discarded += other.discarded;
        self.expired_locks += other.expired_locks;
        self.dead_letters += other.dead_letters;
        self.dead_letter_failures += other.dead_letter_failures;
        self.deleted += other.deleted;
    }
}

/// Consecutive records that belong in the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterRange {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_count: i16,
    pub cause: Cause,
}

impl SharePartition {
    /// The first offset that is not settled.
    pub fn start_offset(&self) -> i64 {
        self.window.start()
    }

    /// The offset after the last one that has a state.
    pub fn end_offset(&self) -> i64 {
        self.window.end()
    }

    /// The number of offsets that are locked.
    pub fn in_flight(&self) -> u64 {
        self.window.count(|state| matches!(state, State::Acquired { .. }))
    }

    /// What has happened since the last call.
    pub fn take_tally(&mut self) -> Tally {
        std::mem::take(&mut self.tally)
    }

    /// When to call [`Self::expire_locks`] next.
    pub fn next_expiry(&self) -> Option<Uptime> {
        self.next_expiry
    }

    pub fn expire_locks(&mut self, now: Uptime, config: &ShareGroupConfig) {
        if self.next_expiry.is_none_or(|next| now < next) {
            return;
        }
        self.tally.expired_locks += self.release_locks(|_, expiry| expiry <= now, config);
        self.next_expiry = self.locks().map(|(_, _, expiry)| expiry).min();
    }

    /// Releases the records of a session that has ended.
    pub fn release_session(&mut self, session: SessionId, config: &ShareGroupConfig) {
        self.release_locks(|holder, _| holder == session, config);
    }

    /// Gives up the available records that the log no longer has. A locked record stays until its holder
    /// responds or the lock ends, and dead letters are still due.
    pub fn skip_deleted(&mut self, log_start_offset: i64) {
        self.tally.deleted += self.archive_available(self.window.start()..log_start_offset);
    }

    /// The records whose dead letters can be written, because they will never be delivered again.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetterRange> {
        self.window.spans().filter_map(|span| match span.record.state {
            State::Archiving(cause) if self.is_stored(span.changed) => Some(DeadLetterRange {
                first_offset: span.start,
                last_offset: span.end - 1,
                delivery_count: span.record.count,
                cause,
            }),
            _ => None,
        })
    }

    /// Archives records that [`Self::dead_letters`] returned, and counts what became of their letters.
    pub fn complete_dead_letters(&mut self, ranges: &[DeadLetterRange], written: u64, failed: u64) {
        for range in ranges {
            self.transition(range.first_offset..range.last_offset + 1, |record| match record.state {
                State::Archiving(_) => State::Archived,
                state => state,
            });
        }
        self.tally.dead_letters += written;
        self.tally.dead_letter_failures += failed;
    }

    fn locks(&self) -> impl Iterator<Item = (Range<i64>, SessionId, Uptime)> {
        self.window.spans().filter_map(|span| match span.record.state {
            State::Acquired { session, expiry } => Some((span.offsets(), session, expiry)),
            _ => None,
        })
    }

    /// Returns the number of offsets released.
    fn release_locks(
        &mut self,
        selects: impl Fn(SessionId, Uptime) -> bool,
        config: &ShareGroupConfig,
    ) -> u64 {
        let selected: Vec<_> =
            self.locks().filter(|(_, session, expiry)| selects(*session, *expiry)).collect();
        selected.into_iter().map(|(offsets, ..)| self.release(offsets, config)).sum()
    }

    /// Ends a delivery of acquired records that did not succeed. Returns their number.
    fn release(&mut self, offsets: Range<i64>, config: &ShareGroupConfig) -> u64 {
        let is_at_limit = |record: &Record| record.count >= config.delivery_count_limit;
        let at_limit = self.window.overlapping(offsets.clone()).filter(|span| is_at_limit(&span.record));
        self.tally.discarded += at_limit.map(|span| span.len()).sum::<u64>();
        self.transition(offsets, |record| match is_at_limit(record) {
            true => discarded(Cause::DeliveryLimit, config),
            false => State::Available,
        })
    }

    /// Makes a change that has to be stored. Returns the number of offsets that it affects.
    fn transition(&mut self, offsets: Range<i64>, next: impl Fn(&Record) -> State) -> u64 {
        let (version, mut changed) = (self.version.next(), 0);
        self.window.update(offsets, |span| {
            let state = next(&span.record);
            assert!(span.record.state.may_become(state), "{:?} cannot become {state:?}", span.record.state);
            if state != span.record.state {
                (span.record, span.changed) = (span.record.with_state(state), version);
                changed += span.len();
            }
        });
        if changed > 0 {
            self.version = version;
        }
        changed
    }

    /// The state of a lock that starts now.
    fn new_lock(&mut self, session: SessionId, now: Uptime, config: &ShareGroupConfig) -> State {
        let expiry = Uptime(now.0 + i64::from(config.record_lock_duration_ms));
        self.next_expiry = Some(self.next_expiry.map_or(expiry, |next| next.min(expiry)));
        State::Acquired { session, expiry }
    }
}

fn discarded(cause: Cause, config: &ShareGroupConfig) -> State {
    if config.dead_letter_queue.is_some() { State::Archiving(cause) } else { State::Archived }
}
