//! One share partition's state in the coordinator, and its translation to and from records.

use std::cmp::Ordering;

use protocol::messages::{ShareSnapshotValue, ShareUpdateValue};

use super::batches;
use super::stored::{StateBatch, StateSummary, StateUpdate, StoredState};
use crate::machine::Timestamp;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) summary: StateSummary,
    pub(super) batches: Vec<StateBatch>,
    pub(super) updates_since_snapshot: usize,
    /// The start offset of the last snapshot, if an initialization could have written that.
    initial_offset: Option<i64>,
    snapshot_epoch: i32,
}

impl Entry {
    pub(super) const EMPTY: Self = Self {
        summary: StateSummary::UNINITIALIZED,
        batches: Vec::new(),
        updates_since_snapshot: 0,
        initial_offset: None,
        snapshot_epoch: -1,
    };

    pub(super) fn stored(&self) -> StoredState {
        let StateSummary { state_epoch, start_offset, .. } = self.summary;
        StoredState { state_epoch, start_offset, batches: self.batches.clone() }
    }

    /// Whether this initialization has happened already. Kafka may also reset offsets within a state epoch,
    /// so an equal epoch does not suffice.
    pub(super) fn was_initialized_with(&self, state_epoch: i32, start_offset: i64) -> bool {
        state_epoch == self.summary.state_epoch
            && (start_offset == -1 || self.initial_offset == Some(start_offset))
    }

    /// The state without any progress. The leader epoch stays, so that former leaders remain fenced.
    pub(super) fn reset(&self, state_epoch: i32, start_offset: i64) -> Self {
        let delivery_complete_count = if start_offset == -1 { -1 } else { 0 };
        let summary = StateSummary { state_epoch, start_offset, delivery_complete_count, ..self.summary };
        Self { summary, snapshot_epoch: self.snapshot_epoch, ..Self::EMPTY }
    }

    pub(super) fn next_snapshot(&self, now: Timestamp) -> ShareSnapshotValue {
        let StateSummary { state_epoch, leader_epoch, start_offset, delivery_complete_count } = self.summary;
        ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch.wrapping_add(1),
            state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count,
            create_timestamp: now.0,
            write_timestamp: now.0,
            state_batches: self.batches.iter().map(Into::into).collect(),
        }
    }

    /// An update that changes nothing.
    pub(super) fn empty_update(&self) -> ShareUpdateValue {
        ShareUpdateValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: self.summary.leader_epoch,
            start_offset: self.summary.start_offset,
            delivery_complete_count: self.summary.delivery_complete_count,
            state_batches: Vec::new(),
        }
    }

    /// Writes may arrive out of order, so neither the start offset nor its count ever moves back.
    pub(super) fn update_for(&self, write: StateUpdate) -> ShareUpdateValue {
        let stored_count = self.summary.delivery_complete_count;
        let delivery_complete_count = match write.start_offset.cmp(&self.summary.start_offset) {
            Ordering::Less => stored_count,
            Ordering::Equal => stored_count.max(write.delivery_complete_count),
            Ordering::Greater => write.delivery_complete_count,
        };
        let start_offset = write.start_offset.max(self.summary.start_offset);
        let state_batches = batches::combine(write.batches, start_offset).iter().map(Into::into).collect();
        ShareUpdateValue { start_offset, delivery_complete_count, state_batches, ..self.empty_update() }
    }

    pub(super) fn apply_snapshot(&mut self, snapshot: &ShareSnapshotValue) {
        let ShareSnapshotValue { state_epoch, start_offset, delivery_complete_count, .. } = *snapshot;
        let leader_epoch = snapshot.leader_epoch.max(self.summary.leader_epoch);
        *self = Self {
            summary: StateSummary { state_epoch, leader_epoch, start_offset, delivery_complete_count },
            batches: batches::combine(snapshot.state_batches.iter().map(Into::into).collect(), start_offset),
            updates_since_snapshot: 0,
            initial_offset: snapshot.state_batches.is_empty().then_some(start_offset),
            snapshot_epoch: snapshot.snapshot_epoch,
        };
    }

    pub(super) fn apply_update(&mut self, update: &ShareUpdateValue) {
        let summary = &mut self.summary;
        if update.start_offset != -1 {
            summary.start_offset = update.start_offset;
        }
        summary.leader_epoch = summary.leader_epoch.max(update.leader_epoch);
        summary.delivery_complete_count = update.delivery_complete_count;
        let changed: Vec<StateBatch> = update.state_batches.iter().map(Into::into).collect();
        batches::merge(&mut self.batches, &changed, summary.start_offset);
        self.updates_since_snapshot += 1;
    }
}
