//! Takes everything that a core knows about a partition to another core.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use protocol::ids::Uuid;
use storage::catalogue::Entry;

use super::Partitions;
use crate::partition::Partition;
use crate::partition::core_move::ReplicaSnapshot;
use crate::partition::kafka_checkpoints::CheckpointedOffsets;
use crate::placement::PartitionId;

/// A replica on its way between cores. Log directories have the same indexes on all cores.
pub(crate) struct Transfer {
    pub(crate) was_open: bool,
    replica: ReplicaSnapshot,
    log_dir: usize,
    directory_override: Option<Uuid>,
    /// The log directories whose commit logs may hold frames of a discarded replica.
    discarded_in: Vec<usize>,
    catalogue_sequence: u64,
    entry: Option<Entry>,
    checkpointed: Option<CheckpointedOffsets>,
    high_watermark_checkpoint: Option<i64>,
    cleaner_checkpoint: Option<i64>,
}

impl Partitions {
    /// On the old core, after [`Partition::close_for_core_move`].
    pub(crate) fn export(&self, id: PartitionId, partition: &Partition, was_open: bool) -> Transfer {
        let (log_dir, directory) = (partition.log_dir(), partition.dir().directory());
        let index = self.log_dirs.iter().position(|it| partition.is_stored_in(it));
        let is_discarded = |at: &usize| self.log_dirs[*at].discarded.borrow().contains(&(id.topic, id.index));
        Transfer {
            was_open,
            replica: partition.snapshot(),
            log_dir: index.expect("a partition is stored in one of its core's log directories"),
            directory_override: self.directory_overrides.borrow().get(&id).copied(),
            discarded_in: (0..self.log_dirs.len()).filter(is_discarded).collect(),
            catalogue_sequence: log_dir.sequence.get(),
            entry: log_dir.entries.borrow().get(&directory).cloned(),
            checkpointed: log_dir.checkpointed.borrow().get(&directory).cloned(),
            high_watermark_checkpoint: log_dir.high_watermarks.borrow().get(&directory).copied(),
            cleaner_checkpoint: log_dir.cleaner_checkpoints.borrow().get(&directory).copied(),
        }
    }

    /// On the new core, whose image must be the old core's. Every core reads the checkpoint files at startup,
    /// so what this one has about the partition is outdated and replaced.
    pub(crate) fn import(&self, id: PartitionId, transfer: Transfer) -> Rc<Partition> {
        let log_dir = self.log_dirs[transfer.log_dir].clone();
        let directory = self.context.log_identity(id).expect("the image has the partition").directory();
        replace(&mut log_dir.entries.borrow_mut(), &directory, transfer.entry);
        replace(&mut log_dir.checkpointed.borrow_mut(), &directory, transfer.checkpointed);
        replace(&mut log_dir.high_watermarks.borrow_mut(), &directory, transfer.high_watermark_checkpoint);
        replace(&mut log_dir.cleaner_checkpoints.borrow_mut(), &directory, transfer.cleaner_checkpoint);
        log_dir.is_catalogue_dirty.set(true);
        // Of two files that list the log, startup takes the one with the higher sequence number.
        log_dir.sequence.set(log_dir.sequence.get().max(transfer.catalogue_sequence));
        for at in transfer.discarded_in {
            self.log_dirs[at].discarded.borrow_mut().insert((id.topic, id.index));
        }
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
        let partition = self.created.borrow_mut().remove(&id).expect("the partition was exported from here");
        partition.remove_from_catalogue();
        for log_dir in &self.log_dirs {
            log_dir.discarded.borrow_mut().remove(&(id.topic, id.index));
        }
        self.clear_directory_override(id);
        partition.retire(core);
        partition
    }
}

fn replace<T>(by_directory: &mut BTreeMap<String, T>, directory: &str, value: Option<T>) {
    match value {
        Some(value) => by_directory.insert(directory.to_owned(), value),
        None => by_directory.remove(directory),
    };
}
