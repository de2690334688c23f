//! A replica's side of a move to another core (`core_moves.rs`): when it may leave, and what stays behind.
//!
//! The old core's `Partition` is retired, and the new core creates its own. A task that still holds the
//! retired one finds its log offline. A task that changes the log across an await holds a [`StayGuard`].

use std::cell::Cell;
use std::rc::Rc;

use storage::Error;

use super::follower::FollowerState;
use super::open::Opening;
use super::replica::snapshot::ReplicationSnapshot;
use super::transactions::{BlockingTransaction, PendingMarkers};
use super::{Partition, State};

#[derive(Default)]
pub(super) struct CoreMoveState {
    guards: Cell<usize>,
    /// Set once the partition is retired.
    moved_to: Cell<Option<usize>>,
}

/// Keeps a partition whose log is open on its core.
pub(crate) struct StayGuard(Rc<Partition>);

impl Drop for StayGuard {
    fn drop(&mut self) {
        let guards = &self.0.core_move.guards;
        guards.set(guards.get() - 1);
    }
}

/// What a replica knows besides its log and the metadata.
pub(super) struct ReplicaSnapshot {
    replication: Option<ReplicationSnapshot>,
    follower: FollowerState,
    pending_markers: PendingMarkers,
    blocking_transaction: BlockingTransaction,
}

impl Partition {
    /// Take the guard before the log. If a move has closed the log already, it goes ahead and opening fails.
    pub(crate) fn stay(self: &Rc<Self>) -> StayGuard {
        self.core_move.guards.set(self.core_move.guards.get() + 1);
        StayGuard(self.clone())
    }

    /// The core to which the partition went from here. It may have moved on since.
    pub(crate) fn moved_to(&self) -> Option<usize> {
        self.core_move.moved_to.get()
    }

    /// Whether the log is closed while this core has yet to process what earlier runs or replicas left of
    /// it.
    pub(crate) fn must_open_before_core_move(&self) -> bool {
        let log_dir = self.log_dir();
        let has_remains =
            log_dir.commit_logs.leftovers.has_unknown_leases() || log_dir.catalogue.is_discarded(self.id());
        has_remains && self.log().is_none()
    }

    /// What rules out a move for longer than is worth waiting.
    pub(crate) fn core_move_obstacle(&self) -> Option<&'static str> {
        if self.current_move().is_some() {
            Some("it is moving to another log directory")
        } else if self.log().is_some_and(|log| log.is_compacting()) {
            Some("it is being compacted")
        } else if self.history.is_awaiting_repair() {
            Some("it is being repaired")
        } else if self.log_dir().health.hangs() {
            Some("its disk hangs")
        } else if self.must_open_before_core_move() || self.history.has_stale_checkpoints() {
            Some("its log is being recovered")
        } else if self.log_dir().health.is_full() {
            Some("its disk is full")
        } else {
            None
        }
    }

    /// Whether all that is left to do is to flush and replicate what has been appended.
    pub(crate) fn is_drained(&self) -> bool {
        let is_settled = match &*self.state.borrow() {
            // A reopened log takes its start offset as saved.
            State::Open(log) => log.saved_start_offset() >= log.start_offset(),
            State::Closed(_) => true,
            State::Opening(_) | State::Offline(_) => false,
        };
        is_settled
            && self.core_move.guards.get() == 0
            && self.queued_appends.is_empty()
            && !self.history.is_truncating()
            && !self.history.is_awaiting_store()
    }

    /// Closes the log of a drained partition, and returns whether it was open. On success, whatever needs the
    /// log waits until [`Self::retire`]. On failure, the partition continues here.
    pub(crate) async fn close_for_core_move(self: &Rc<Self>) -> Result<bool, Error> {
        assert!(self.is_drained(), "{} has no work in progress", self.dir);
        let Some(log) = self.log() else {
            *self.state.borrow_mut() = State::Opening(Opening::default());
            return Ok(false);
        };
        self.pause_and_sync(&log).await?;
        let entry = self.close_paused(&log).await?;
        self.log_dir().update_entry(entry);
        Ok(true)
    }

    pub(super) fn snapshot(&self) -> ReplicaSnapshot {
        // Order: first credit the followers that were idle.
        self.notify_all();
        ReplicaSnapshot {
            replication: self.replication_snapshot(),
            follower: self.follower.clone(),
            pending_markers: self.pending_markers.clone(),
            blocking_transaction: self.blocking_transaction.clone(),
        }
    }

    /// Continues a new partition from its state on another core. Returns the replication state, which needs
    /// more than the partition knows.
    pub(super) fn restore(&mut self, snapshot: ReplicaSnapshot) -> Option<ReplicationSnapshot> {
        self.follower = snapshot.follower;
        self.pending_markers = snapshot.pending_markers;
        self.blocking_transaction = snapshot.blocking_transaction;
        snapshot.replication
    }

    /// Fails whatever waits for the log here, and wakes the fetch sessions so that they follow.
    pub(super) fn retire(self: &Rc<Self>, core: usize) {
        self.core_move.moved_to.set(Some(core));
        self.take_offline(&Error::Fenced(format!("the partition has moved to core {core}")));
    }
}
