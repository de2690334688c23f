//! Tracks which logs rely on a commit log's file.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use protocol::crc32c::crc32c;

use super::LogKey;
use crate::lease::CommitLogId;

#[derive(Default)]
pub(crate) struct Members {
    /// The logs whose directories may name the file, or the shared one.
    leases: RefCell<BTreeSet<LogKey>>,
    lineages: Cell<u32>,
    /// A log was dropped with batches that only the file holds, so no region may be reclaimed.
    has_orphaned_frames: Cell<bool>,
}

impl Members {
    /// Call before the log's directory names the file.
    pub(crate) fn add_lease(&self, log: LogKey) {
        self.leases.borrow_mut().insert(log);
    }

    /// Call once the log's directory durably names the file no more.
    pub(crate) fn remove_lease(&self, log: LogKey) {
        self.leases.borrow_mut().remove(&log);
    }

    /// The number of logs with a lease.
    pub(super) fn len(&self) -> usize {
        self.leases.borrow().len()
    }

    /// A number that no earlier directory of any partition is likely to have had. Never 0.
    pub(crate) fn new_lineage(&self, file: CommitLogId) -> u32 {
        let count = self.lineages.replace(self.lineages.get().wrapping_add(1));
        let words = [file.tag, file.core, file.number as u32, count].map(u32::to_le_bytes);
        crc32c(words.as_flattened()).max(1)
    }

    pub(crate) fn orphan_frames(&self) {
        self.has_orphaned_frames.set(true);
    }

    pub(super) fn has_orphaned_frames(&self) -> bool {
        self.has_orphaned_frames.get()
    }

    pub(super) fn needs_file(&self) -> bool {
        self.has_orphaned_frames() || !self.leases.borrow().is_empty()
    }
}
