//! The copies that the metadata lists but the store in use lacks, of the partitions that this core leads.
//! They do not count, so their records are copied again if they are still local.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;
use tiering::metadata::RemoteLog;

use crate::placement::PartitionId;

#[derive(Default)]
pub(super) struct MissingCopies(RefCell<BTreeMap<PartitionId, BTreeSet<Uuid>>>);

impl MissingCopies {
    pub(super) fn of(&self, partition: PartitionId) -> BTreeSet<Uuid> {
        self.0.borrow().get(&partition).cloned().unwrap_or_default()
    }

    pub(super) fn add(&self, partition: PartitionId, segments: impl IntoIterator<Item = Uuid>) {
        segments.into_iter().for_each(|id| _ = self.0.borrow_mut().entry(partition).or_default().insert(id));
    }

    pub(super) fn clear(&self, partition: PartitionId) {
        self.0.borrow_mut().remove(&partition);
    }

    pub(super) fn exclude(&self, partition: PartitionId, mut log: RemoteLog) -> RemoteLog {
        self.0.borrow().get(&partition).into_iter().flatten().for_each(|id| log.remove(*id));
        log
    }
}
