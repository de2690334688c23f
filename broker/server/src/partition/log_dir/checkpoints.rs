//! What Kafka's checkpoint files state, or should state, about one core's logs in a log directory.
//!
//! The files know a log only by its name. Here it is known by its topic id, so a log never inherits the lines
//! of another. Core 0 writes the files for all cores (`maintenance/checkpoints.rs`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use storage::catalogue::{Entry, RecoveryPoint};
use storage::log::LogIdentity;

use crate::placement::PartitionId;
use crate::workload::scan_map;

#[derive(Default)]
pub(crate) struct Checkpoints {
    logs: RefCell<BTreeMap<PartitionId, Checkpoint>>,
    /// The files lack a change. High watermarks do not count: they are written periodically.
    is_dirty: Cell<bool>,
}

/// A log's line in each of the files, if it has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// While the broker runs, only if the first segment does not imply it.
    pub(crate) start_offset: Option<i64>,
    /// Only for a log that no catalogue describes.
    pub(crate) recovery_point: Option<i64>,
    pub(crate) high_watermark: Option<i64>,
    /// Where the compacted part of the log ends.
    pub(crate) cleaner_offset: Option<i64>,
}

impl Checkpoint {
    /// Stands in for the catalogue entry of a log that has none. It has no segments.
    pub(crate) fn entry(&self, log: &LogIdentity) -> Option<Entry> {
        self.start_offset.or(self.recovery_point).map(|_| Entry {
            topic: log.topic.clone(),
            partition: log.partition,
            topic_id: log.topic_id.0,
            log_start_offset: self.start_offset.unwrap_or(0),
            recovery: RecoveryPoint { offset: self.recovery_point.unwrap_or(0), ..RecoveryPoint::default() },
            ..Entry::default()
        })
    }
}

impl Checkpoints {
    pub(crate) fn get(&self, id: PartitionId) -> Checkpoint {
        self.logs.borrow().get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn count(&self) -> usize {
        self.logs.borrow().len()
    }

    /// Visits the logs' lines, and yields whenever the budget is spent.
    pub(crate) async fn scan(&self, visit: &mut dyn FnMut(&PartitionId, &Checkpoint)) {
        scan_map(&self.logs, visit).await;
    }

    /// Sets lines that the files have already: at startup, or when a log arrives from another core.
    pub(crate) fn load(&self, id: PartitionId, checkpoint: Checkpoint) {
        self.change(id, |it| *it = checkpoint);
    }

    pub(crate) fn forget(&self, id: PartitionId) {
        self.change_promptly(id, |it| *it = Checkpoint::default());
    }

    /// From now on the log's catalogue entry determines its start offset and recovery point.
    pub(super) fn follow(&self, entry: &Entry) {
        let first = entry.segments.first().map_or(0, |segment| segment.base_offset);
        let start_offset = Some(entry.log_start_offset).filter(|offset| *offset != first);
        let id = PartitionId::of_entry(entry);
        self.change(id, |it| it.recovery_point = None);
        self.change_promptly(id, |it| it.start_offset = start_offset);
    }

    pub(crate) fn set_high_watermark(&self, id: PartitionId, offset: i64) {
        self.change(id, |it| it.high_watermark = Some(offset));
    }

    pub(crate) fn set_cleaner_offset(&self, id: PartitionId, offset: Option<i64>) {
        self.change_promptly(id, |it| it.cleaner_offset = offset);
    }

    /// Drops the offsets beyond a log's end, because they will belong to other records. Returns whether there
    /// were any.
    pub(crate) fn lower(&self, id: PartitionId, end_offset: i64) -> bool {
        self.change_promptly(id, |it| {
            it.cleaner_offset.take_if(|offset| *offset > end_offset);
            it.high_watermark.take_if(|offset| *offset > end_offset);
        })
    }

    /// Has the files rewritten although no line of this core has changed.
    pub(crate) fn invalidate_files(&self) {
        self.is_dirty.set(true);
    }

    /// Returns whether the files must be rewritten. If that fails, call [`Self::invalidate_files`].
    pub(crate) fn take_changes(&self) -> bool {
        self.is_dirty.take()
    }

    fn change_promptly(&self, id: PartitionId, change: impl FnOnce(&mut Checkpoint)) -> bool {
        let has_changed = self.change(id, change);
        self.is_dirty.set(self.is_dirty.get() || has_changed);
        has_changed
    }

    fn change(&self, id: PartitionId, change: impl FnOnce(&mut Checkpoint)) -> bool {
        let (before, mut after) = (self.get(id), self.get(id));
        change(&mut after);
        if after == Checkpoint::default() {
            self.logs.borrow_mut().remove(&id);
        } else {
            self.logs.borrow_mut().insert(id, after);
        }
        after != before
    }
}
