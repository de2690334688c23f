//! Writes `log-start-offset-checkpoint` and the high watermark checkpoint while the broker runs. The former
//! makes a log start offset set by DeleteRecords permanent, even if the catalogue is lost.

use std::rc::Rc;

use reactor::host;
use storage::Error;
use storage::catalogue::Entry;
use storage::checkpoint::{PartitionOffset, parse_offsets, print_offsets, read_small_file, write_atomically};
use storage::data_dir::partition_dir_name;
use storage::format::{HIGH_WATERMARKS, LOG_STARTS};
use tokio::sync::MutexGuard;

use super::Maintenance;
use crate::partition::kafka_checkpoints::CheckpointedOffsets;
use crate::partition::log_dir::LogDir;

/// A size limit far above that of a checkpoint file for any number of partitions that a broker can hold.
const FILE_BYTES_MAX: usize = 64 << 20;

/// Returns the log start offset unless it follows from the first segment: if DeleteRecords has advanced it,
/// or if it is in the object store.
fn advanced_start_offset(entry: &Entry) -> Option<PartitionOffset> {
    let first = entry.segments.first().map_or(0, |segment| segment.base_offset);
    let offset = entry.log_start_offset;
    let (topic, partition) = (entry.topic.clone(), entry.partition);
    (offset != first).then_some(PartitionOffset { topic, partition, offset })
}

impl Maintenance {
    /// Takes the lock for writing this core's catalogues and, on core 0, the checkpoint files, because two
    /// tasks would write the same file. Returns `None` during shutdown, whose own writes must not be
    /// overwritten.
    pub(crate) async fn lock_checkpoints(&self) -> Option<MutexGuard<'_, ()>> {
        let guard = self.checkpoint_lock.lock().await;
        (!self.context.is_closing()).then_some(guard)
    }

    /// Waits for the current holder of the checkpoint lock. During shutdown no other task gets it.
    pub(crate) async fn finish_checkpoint_writes(&self) {
        debug_assert!(self.context.is_closing());
        drop(self.checkpoint_lock.lock().await);
    }

    /// Returns this core's logs that appear only in the checkpoint files, because they have not been opened
    /// yet.
    pub(super) fn logs_only_in_checkpoints(&self, log_dir: &LogDir) -> Vec<CheckpointedOffsets> {
        let (checkpointed, known) = (log_dir.checkpointed.borrow(), log_dir.entries.borrow());
        let is_ours = |checkpointed: &CheckpointedOffsets| {
            let id = self.context.partition_id(&checkpointed.topic, checkpointed.partition);
            id.is_ok_and(|id| self.context.owner(id) == self.context.core)
        };
        let unopened = checkpointed
            .iter()
            .filter(|(directory, checkpointed)| !known.contains_key(*directory) && is_ours(checkpointed));
        unopened.map(|(_, checkpointed)| checkpointed.clone()).collect()
    }

    /// Has core 0 rewrite `log-start-offset-checkpoint` if a log start offset has changed.
    pub(super) async fn checkpoint_log_starts(self: &Rc<Self>, log_dir: &LogDir) {
        let moved: Vec<_> = log_dir.entries.borrow().values().filter_map(advanced_start_offset).collect();
        if log_dir.checkpointed_log_starts.replace(moved.clone()) == moved {
            return;
        }
        let saving = self.context.mailbox.on(0, |maintenance: &Rc<Self>| {
            let maintenance = maintenance.clone();
            Box::pin(async move { maintenance.save_log_starts().await })
        });
        if let Err(error) = saving.await {
            tracing::warn!(%error, "failed to write log-start-offset-checkpoint");
            log_dir.checkpointed_log_starts.take();
        }
    }

    /// Core 0 only: writes one file per log directory with the offsets of all cores.
    async fn save_log_starts(self: &Rc<Self>) -> Result<(), Error> {
        let Some(_guard) = self.lock_checkpoints().await else { return Ok(()) };
        let by_core = self
            .context
            .mailbox
            .on_every_core(|maintenance: &Rc<Self>| {
                let starts: Vec<_> = maintenance
                    .partitions
                    .log_dirs
                    .iter()
                    .map(|log_dir| maintenance.log_starts(log_dir))
                    .collect();
                Box::pin(std::future::ready(starts))
            })
            .await;
        for (dir_index, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            let starts: Vec<PartitionOffset> =
                by_core.iter().flat_map(|core| core[dir_index].clone()).collect();
            write_atomically(&*log_dir.disk, LOG_STARTS, print_offsets(&starts)).await?;
        }
        Ok(())
    }

    /// Loads the high watermark checkpoint, which applies to partitions replicated on other brokers.
    pub(super) async fn load_high_watermarks(&self, log_dir: &LogDir) -> Result<(), Error> {
        if self.context.is_single_node() {
            return Ok(());
        }
        let bytes =
            read_small_file(&*log_dir.disk, HIGH_WATERMARKS, FILE_BYTES_MAX).await?.unwrap_or_default();
        let checkpointed = parse_offsets(&bytes).unwrap_or_default().into_iter();
        let checkpointed =
            checkpointed.map(|line| (partition_dir_name(&line.topic, line.partition), line.offset));
        *log_dir.high_watermarks.borrow_mut() = checkpointed.collect();
        Ok(())
    }

    /// Records the current high watermarks of the replicated partitions in a log directory. Returns whether
    /// any changed, and all of them.
    pub(super) async fn collect_high_watermarks(&self, log_dir: &Rc<LogDir>) -> (bool, Vec<PartitionOffset>) {
        let (mut has_moved, mut lines) = (false, Vec::new());
        let collecting = self.partitions.visit_in_steps(|partition| {
            if partition.is_sole_replica() || !partition.is_stored_in(log_dir) {
                return;
            }
            let (mut checkpointed, directory) =
                (log_dir.high_watermarks.borrow_mut(), partition.dir().directory());
            let offset = match partition.log().map(|log| partition.high_watermark(&log)) {
                Some(offset) => {
                    has_moved |= checkpointed.insert(directory, offset) != Some(offset);
                    Some(offset)
                }
                None => checkpointed.get(&directory).copied(),
            };
            let (topic, partition) = (partition.topic.to_string(), partition.index);
            lines.extend(offset.map(|offset| PartitionOffset { topic, partition, offset }));
        });
        collecting.await;
        (has_moved, lines)
    }

    /// Core 0 of a cluster member: writes the high watermark checkpoint, `replication-offset-checkpoint`, for
    /// all cores.
    pub(crate) async fn save_high_watermarks(self: &Rc<Self>) {
        let Some(_guard) = self.lock_checkpoints().await else { return };
        let by_core = self.context.mailbox.on_every_core(|maintenance: &Rc<Self>| {
            let maintenance = maintenance.clone();
            Box::pin(async move {
                let mut by_log_dir = Vec::new();
                for log_dir in &maintenance.partitions.log_dirs {
                    by_log_dir.push(maintenance.collect_high_watermarks(log_dir).await);
                }
                by_log_dir
            })
        });
        let mut by_core = by_core.await;
        for (dir_index, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            if log_dir.has_unsaved_high_watermarks.get() || by_core.iter().any(|core| core[dir_index].0) {
                let all: Vec<PartitionOffset> =
                    by_core.iter_mut().flat_map(|core| std::mem::take(&mut core[dir_index].1)).collect();
                let written = write_atomically(&*log_dir.disk, HIGH_WATERMARKS, print_offsets(&all)).await;
                log_dir.has_unsaved_high_watermarks.set(written.is_err());
                if let Err(error) = written
                    && log_dir.checkpoint_lines.admit(host().now_ns()).is_some()
                {
                    tracing::warn!(%error, "failed to write the high watermark checkpoint (replication-offset-checkpoint)");
                }
            }
        }
    }

    fn log_starts(&self, log_dir: &LogDir) -> Vec<PartitionOffset> {
        // Not `checkpointed_log_starts`, which is empty until this core first runs `checkpoint_log_starts`.
        let mut starts: Vec<_> =
            log_dir.entries.borrow().values().filter_map(advanced_start_offset).collect();
        let unopened = self
            .logs_only_in_checkpoints(log_dir)
            .into_iter()
            .filter(|checkpointed| checkpointed.start_offset > 0);
        starts.extend(unopened.map(|checkpointed| PartitionOffset {
            topic: checkpointed.topic,
            partition: checkpointed.partition,
            offset: checkpointed.start_offset,
        }));
        starts
    }
}
