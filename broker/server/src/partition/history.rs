//! Tracks the truncations and replacements of a replica's log, which invalidate what is known about it.

use std::cell::Cell;

/// Why a replica leaves the ISR, usually to be fetched again in full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replaced {
    /// It still serves its other records, which is better than a partition without a leader.
    Damaged,
    /// It cannot be opened or written, or lacks acknowledged records.
    Unusable,
    /// It cannot read a segment. It only makes way for another leader, and is then repaired in place.
    AsLeader,
}

#[derive(Default)]
pub(crate) struct LogHistory {
    /// Counts truncations and replacements.
    generation: Cell<u64>,
    is_truncating: Cell<bool>,
    is_awaiting_repair: Cell<bool>,
    is_repair_repeated: Cell<bool>,
    accepted_end_offset: Cell<Option<i64>>,
    is_replacing: Cell<bool>,
    is_awaiting_space: Cell<bool>,
    is_awaiting_store: Cell<bool>,
    has_stale_checkpoints: Cell<bool>,
}

impl LogHistory {
    /// Anything learned about the log in another generation is invalid. `None` during a truncation.
    pub(crate) fn generation(&self) -> Option<u64> {
        (!self.is_truncating.get()).then(|| self.generation.get())
    }

    pub(super) fn start_generation(&self) {
        self.generation.set(self.generation.get() + 1);
    }

    pub(super) fn start_truncation(&self) {
        self.is_truncating.set(true);
        self.start_generation();
    }

    pub(super) fn finish_truncation(&self) {
        self.is_truncating.set(false);
    }

    pub(crate) fn is_truncating(&self) -> bool {
        self.is_truncating.get()
    }

    /// Returns false if a repair has started already.
    pub(crate) fn start_repair(&self) -> bool {
        self.is_repair_repeated.set(self.is_awaiting_repair.get());
        !self.is_awaiting_repair.replace(true)
    }

    /// Whether something has asked for a repair since the last call, while one was running.
    pub(crate) fn take_repeated_repair(&self) -> bool {
        self.is_repair_repeated.take()
    }

    pub(crate) fn finish_repair(&self) {
        assert!(self.is_awaiting_repair.replace(false), "a repair finishes after its start");
    }

    /// The log is corrupt and about to be recreated; nothing is fetched for it.
    pub(crate) fn is_awaiting_repair(&self) -> bool {
        self.is_awaiting_repair.get()
    }

    /// Lets the log open once with this end offset, although that is below its recovery point.
    pub(crate) fn accept_shortfall(&self, end_offset: i64) {
        self.accepted_end_offset.set(Some(end_offset));
    }

    pub(super) fn take_accepted_end_offset(&self) -> Option<i64> {
        self.accepted_end_offset.take()
    }

    /// Returns false if a task looks after the old log already.
    pub(crate) fn start_replacing(&self) -> bool {
        !self.is_replacing.replace(true)
    }

    pub(crate) fn finish_replacing(&self) {
        assert!(self.is_replacing.replace(false), "a replacement finishes after its start");
        self.is_awaiting_space.set(false);
    }

    /// A task looks after the old log of a repair, and may be about to delete it.
    pub(crate) fn is_replacing(&self) -> bool {
        self.is_replacing.get()
    }

    /// Returns whether the wait starts now.
    pub(crate) fn set_awaiting_space(&self, is_awaiting: bool) -> bool {
        !self.is_awaiting_space.replace(is_awaiting) && is_awaiting
    }

    /// Fetching more beside the old log would take the space that other logs need.
    pub(super) fn is_awaiting_space(&self) -> bool {
        self.is_awaiting_space.get()
    }

    /// Returns false if the wait has started already.
    pub(super) fn start_awaiting_store(&self) -> bool {
        !self.is_awaiting_store.replace(true)
    }

    pub(super) fn finish_awaiting_store(&self) {
        assert!(self.is_awaiting_store.replace(false), "a wait finishes after its start");
    }

    /// The log is empty, and may be about to continue after its remote segments.
    pub(super) fn is_awaiting_store(&self) -> bool {
        self.is_awaiting_store.get()
    }

    pub(super) fn invalidate_checkpoints(&self) {
        self.has_stale_checkpoints.set(true);
    }

    /// A catalogue or a checkpoint file may describe records that the log no longer has. Nothing is fetched
    /// until they are rewritten.
    pub(crate) fn has_stale_checkpoints(&self) -> bool {
        self.has_stale_checkpoints.get()
    }

    /// Records that the files were rewritten with the state of `generation`.
    pub(crate) fn record_checkpoints_saved(&self, generation: Option<u64>) {
        if generation.is_some() && generation == self.generation() {
            self.has_stale_checkpoints.set(false);
        }
    }
}
