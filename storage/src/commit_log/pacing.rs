//! Connects a commit log's [policy](super::policy) to the clock.

use std::time::Duration;

use super::policy::LARGE_GROUP_BYTES;
use super::{CommitLog, CommitMode};
use crate::config::Durability;
use crate::disk::LocalFuture;

impl CommitLog {
    pub fn mode(&self) -> CommitMode {
        match (self.policy.borrow().mode(), self.options.durability) {
            (CommitMode::Overlapped, Durability::Written) => CommitMode::Serial,
            (mode, _) => mode,
        }
    }

    pub(crate) fn now_ns(&self) -> Option<u64> {
        self.options.clock.map(|clock| (clock.now_ns)())
    }

    pub(crate) fn recent_ns(&self) -> Option<u64> {
        self.options.clock.map(|clock| (clock.recent_ns)())
    }

    /// Records a flush that bypassed the commit log and has just completed.
    pub(crate) fn record_direct_write(&self, start_ns: Option<u64>) {
        if let Some((start_ns, end_ns)) = start_ns.zip(self.now_ns()) {
            self.policy.borrow_mut().record_write(start_ns..end_ns);
        }
    }

    /// A larger flush bypasses the commit log, on a core with this many pending bytes.
    pub(crate) fn frame_bytes_max_at(&self, load_bytes: usize) -> usize {
        self.policy.borrow().frame_bytes_max(load_bytes).min(self.frame_bytes_max())
    }

    /// The size from which a group starts while another is in flight, if any does.
    pub(crate) fn overlap_bytes_min(&self) -> Option<usize> {
        match self.options.durability {
            Durability::Written => None,
            Durability::Synced if self.forces_overlap => Some(1),
            Durability::Synced => self.policy.borrow().overlaps().then_some(LARGE_GROUP_BYTES),
        }
    }

    /// The delay before the next group, if it needs one. `has_bytes` tells whether it reaches a size.
    pub(crate) fn spacing(&self, has_bytes: impl FnOnce(usize) -> bool) -> Option<LocalFuture<'static, ()>> {
        let (start_ns, clock) = (self.policy.borrow().next_start_ns()?, self.options.clock?);
        let delay = Duration::from_nanos(start_ns.saturating_sub((clock.now_ns)()));
        (!delay.is_zero() && !has_bytes(LARGE_GROUP_BYTES)).then(|| (clock.sleep)(delay))
    }
}
