//! Converts a share partition to and from the state that the share coordinator stores.

use super::window::{Cause, Record, Span, State, Version, Window};
use super::{SharePartition, Tally};
use crate::group_settings::ShareGroupConfig;
use crate::share_state::{StateBatch, StateUpdate, StoredState};

const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

/// What the coordinator has at least.
#[derive(Clone, Copy, Debug)]
pub(super) struct Checkpoint {
    version: Version,
    start_offset: i64,
    /// The offset after the last one that has a state.
    end_offset: i64,
}

impl Checkpoint {
    fn new(version: Version, start_offset: i64, batches: &[StateBatch]) -> Self {
        let ends = batches.iter().map(|batch| batch.last_offset.saturating_add(1));
        Self { version, start_offset, end_offset: ends.fold(start_offset, i64::max) }
    }
}

/// Identifies a write, for [`SharePartition::complete_write`].
#[derive(Clone, Copy, Debug)]
pub struct PendingWrite(Checkpoint);

impl SharePartition {
    /// Resumes delivery at `start_offset`: the stored one, or else the result of the offset reset.
    pub fn load(stored: &StoredState, start_offset: i64, config: &ShareGroupConfig) -> Self {
        let mut window = Window::new(start_offset.max(0));
        for batch in &stored.batches {
            let offsets = batch.first_offset..batch.last_offset.saturating_add(1);
            window.update(offsets, |span| span.record = loaded_record(batch, config));
        }
        let loaded = Version::default();
        Self {
            state_epoch: stored.state_epoch,
            version: if window.start() == stored.start_offset { loaded } else { loaded.next() },
            stored: Checkpoint::new(loaded, stored.start_offset, &stored.batches),
            window,
            next_expiry: None,
            tally: Tally::default(),
        }
    }

    /// Whether `stored` is the state that this instance has been writing to. It is not after an offset reset.
    /// The offsets matter because a group that is deleted and created again can reach the same epoch.
    pub fn continues(&self, stored: &StoredState) -> bool {
        let found = Checkpoint::new(self.stored.version, stored.start_offset, &stored.batches);
        stored.state_epoch == self.state_epoch
            && (self.stored.start_offset..=self.window.start()).contains(&found.start_offset)
            && found.end_offset >= self.stored.end_offset
    }

    pub fn is_stored(&self, version: Version) -> bool {
        version <= self.stored.version
    }

    /// Until it is, nothing may be delivered: after a crash, the offset reset would skip those records.
    pub fn is_start_stored(&self) -> bool {
        self.stored.start_offset >= 0
    }

    /// Makes a further write due, even if nothing changes.
    pub fn request_write(&mut self) {
        self.version = self.version.next();
    }

    pub fn needs_write(&self) -> bool {
        !self.is_stored(self.version)
    }

    /// The write that stores the current version; `None` if it is stored.
    pub fn next_write(&self, leader_epoch: i32) -> Option<(StateUpdate, PendingWrite)> {
        if !self.needs_write() {
            return None;
        }
        let changed = self.window.spans().filter(|span| !self.is_stored(span.changed));
        let update = StateUpdate {
            state_epoch: self.state_epoch,
            leader_epoch,
            start_offset: self.window.start(),
            delivery_complete_count: self.window.count(State::is_settled).try_into().unwrap_or(i32::MAX),
            batches: changed.map(stored_batch).collect(),
        };
        let pending = PendingWrite(Checkpoint::new(self.version, update.start_offset, &update.batches));
        Some((update, pending))
    }

    /// Records that a write has succeeded.
    pub fn complete_write(&mut self, PendingWrite(written): PendingWrite) {
        if written.version > self.stored.version {
            self.stored =
                Checkpoint { end_offset: written.end_offset.max(self.stored.end_offset), ..written };
        }
    }
}

fn loaded_record(batch: &StateBatch, config: &ShareGroupConfig) -> Record {
    let count = batch.delivery_count.max(0);
    let state = match batch.delivery_state {
        ACKNOWLEDGED => State::Acknowledged,
        // The cause is not stored.
        ARCHIVING if count >= config.delivery_count_limit => State::Archiving(Cause::DeliveryLimit),
        ARCHIVING => State::Archiving(Cause::Rejected),
        ARCHIVED => State::Archived,
        _ => State::Available,
    };
    let first_range_len = batch.last_offset.saturating_sub(batch.first_offset).saturating_add(1);
    Record { state, count, first_range_len }.with_state(state)
}

fn stored_batch(span: &Span) -> StateBatch {
    let Record { state, count, .. } = span.record;
    let (delivery_state, delivery_count) = match state {
        State::Available => (AVAILABLE, count),
        // Acquired again before its release was stored. Locks are never stored.
        State::Acquired { .. } => (AVAILABLE, count - 1),
        State::Acknowledged => (ACKNOWLEDGED, count),
        State::Archiving(_) => (ARCHIVING, count),
        State::Archived => (ARCHIVED, count),
    };
    StateBatch { first_offset: span.start, last_offset: span.end - 1, delivery_state, delivery_count }
}
