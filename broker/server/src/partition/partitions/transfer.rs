//! Takes everything that a core knows about a partition to another core.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use protocol::ids::Uuid;
use storage::Error;
use storage::catalogue::Entry;
use storage::log::Log;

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
    catalogue_sequence: u64,
    entry: Option<Entry>,
    checkpointed: Option<CheckpointedOffsets>,
    high_watermark_checkpoint: Option<i64>,
    cleaner_checkpoint: Option<i64>,
}

impl Partitions {
    /// On the old core: revokes the frames that a discarded replica of the partition may have left in the
    /// other log directories. Another core could not, because replay applies a revocation only to its own
    /// file.
    pub(crate) async fn revoke_discarded_elsewhere(&self, partition: &Partition) -> Result<(), Error> {
        let (dir, config) = (partition.dir(), Rc::new(partition.log_config()));
        let key = (dir.topic_id, dir.partition);
        for log_dir in self.log_dirs.iter().filter(|it| it.discarded.borrow().contains(&key)) {
            let is_usable = log_dir.location.is_log_dir && !log_dir.is_offline.get();
            let commit_log = log_dir.commit_log.borrow().clone();
            if let Some(commit_log) = commit_log.filter(|_| is_usable && !partition.is_stored_in(log_dir)) {
                // A clean entry without segments gives an empty log that touches no file.
                let empty = Entry { topic_id: dir.topic_id.0, is_clean: true, ..Entry::default() };
                let (disk, cache) = (log_dir.disk.clone(), log_dir.cache.clone());
                let log = Log::open(disk, dir.clone(), config.clone(), Some(empty), cache, 0).await?;
                log.commit_with(commit_log);
                log.revoke_discarded().await?;
                log_dir.discarded.borrow_mut().remove(&key);
            }
        }
        Ok(())
    }

    /// On the old core, after [`Partition::close_for_core_move`].
    pub(crate) fn export(&self, id: PartitionId, partition: &Partition, was_open: bool) -> Transfer {
        let (log_dir, directory) = (partition.log_dir(), partition.dir().directory());
        let index = self.log_dirs.iter().position(|it| partition.is_stored_in(it));
        Transfer {
            was_open,
            replica: partition.snapshot(),
            log_dir: index.expect("a partition is stored in one of its core's log directories"),
            directory_override: self.directory_overrides.borrow().get(&id).copied(),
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
