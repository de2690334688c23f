//! Takes everything that a core knows about a partition to another core.

use std::rc::Rc;
use std::sync::Arc;

use protocol::ids::Uuid;
use storage::catalogue::Entry;
use storage::commit_log::Leftover;

use super::Partitions;
use crate::partition::Partition;
use crate::partition::append::sequence_gaps::RefusedBatches;
use crate::partition::core_move::ReplicaSnapshot;
use crate::partition::log_dir::checkpoints::Checkpoint;
use crate::placement::PartitionId;

/// A replica on its way between cores. Log directories have the same indexes on all cores.
pub(crate) struct Transfer {
    pub(crate) was_open: bool,
    replica: ReplicaSnapshot,
    log_dir: usize,
    directory_override: Option<Uuid>,
    catalogue_sequence: u64,
    entry: Option<Entry>,
    checkpoint: Checkpoint,
    leftover: Leftover,
    refused_batches: RefusedBatches,
}

impl Partitions {
    /// On the old core, after [`Partition::close_for_core_move`].
    pub(crate) fn export(&self, id: PartitionId, partition: &Partition, was_open: bool) -> Transfer {
        let log_dir = partition.log_dir();
        Transfer {
            was_open,
            replica: partition.snapshot(),
            log_dir: log_dir.location.index,
            directory_override: self.directory_overrides.borrow().get(&id).copied(),
            catalogue_sequence: log_dir.catalogue.sequence(),
            entry: log_dir.catalogue.entry(partition.dir()),
            checkpoint: log_dir.checkpoints.get(id),
            leftover: self.leftovers().of(id),
            refused_batches: self.refused_batches.export(id),
        }
    }

    /// On the new core, whose image must be the old core's.
    pub(crate) fn import(&self, id: PartitionId, transfer: Transfer) -> Rc<Partition> {
        let log_dir = self.log_dirs[transfer.log_dir].clone();
        log_dir.checkpoints.load(id, transfer.checkpoint);
        // The old core may not have saved its changes yet.
        log_dir.checkpoints.invalidate_files();
        transfer.entry.into_iter().for_each(|entry| log_dir.update_entry(entry));
        log_dir.catalogue.outrank(transfer.catalogue_sequence);
        self.leftovers().add(id, transfer.leftover);
        self.refused_batches.import(transfer.refused_batches);
        self.clear_directory_override(id);
        if let Some(actual) = transfer.directory_override {
            Arc::make_mut(&mut self.directory_overrides.borrow_mut()).insert(id, actual);
        }
        let mut partition = self.create_partition(id, Some(log_dir)).expect("the image has the replica");
        if let Some(replication) = partition.restore(transfer.replica) {
            partition.restore_replication(replication, &self.context.image);
        }
        let partition = Rc::new(partition);
        let previous = self.created.borrow_mut().insert(id, partition.clone());
        assert!(previous.is_none(), "a partition exists only on the core that owns it");
        partition
    }

    /// On the old core: forgets a partition that `core` has imported. Returns what is left of it.
    pub(crate) fn retire(&self, id: PartitionId, core: usize) -> Rc<Partition> {
        let partition = self.existing(id).expect("the partition was exported from here");
        self.remove(id);
        partition.remove_from_catalogue();
        self.clear_directory_override(id);
        partition.retire(core);
        partition
    }
}
