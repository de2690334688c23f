//! `cleaner-offset-checkpoint`, which holds each log's first dirty offset. Core 0 writes it for all cores.
//!
//! A raised offset is written within seconds; losing it only costs a compaction. A lowered offset is written
//! before the replica fetches again, or new records would count as compacted after a crash.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use protocol::ids::Uuid;
use storage::Error;
use storage::checkpoint::{PartitionOffset, parse_offsets, print_offsets, read_small_file, write_atomically};
use storage::disk::{Class, LocalFuture};
use storage::format::CLEANER_OFFSETS;
use storage::log::LogIdentity;

use crate::maintenance::Maintenance;
use crate::partition::Partition;
use crate::partition::log_dir::LogDir;
use reactor::log_limit::LogLimit;

/// How soon after a compaction the checkpoint files are updated.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// The size limit of the file, which has one line per partition.
const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(super) struct CleanerCheckpoints {
    /// Core 0 only: some core has compacted a log since the checkpoint files were written.
    needs_write: Cell<bool>,
    /// This core has a rewrite of stale checkpoints in progress.
    is_saving: Cell<bool>,
    warnings: LogLimit,
}

/// Records a log's new first dirty offset and has core 0 write it later.
pub(super) async fn record_first_dirty(
    maintenance: &Rc<Maintenance>,
    partition: &Partition,
    first_dirty: i64,
) {
    partition.log_dir().cleaner_checkpoints.borrow_mut().insert(partition.dir().directory(), first_dirty);
    let request_write = |maintenance: &Rc<Maintenance>| -> LocalFuture<'static, ()> {
        maintenance.log_cleaner.checkpoints.needs_write.set(true);
        Box::pin(std::future::ready(()))
    };
    maintenance.context.mailbox.on(0, request_write).await;
}

pub(super) async fn run_checkpointer(maintenance: Rc<Maintenance>) {
    while !maintenance.context.is_closing() {
        host().sleep(CHECKPOINT_INTERVAL).await;
        // A follower does this before it fetches, but a leader does not fetch.
        if maintenance.partitions.created().values().any(|partition| partition.has_stale_checkpoints()) {
            maintenance.save_stale_checkpoints();
        }
        if maintenance.log_cleaner.checkpoints.needs_write.replace(false) {
            save_online(&maintenance).await;
        }
    }
}

/// Core 0 only: writes the file in each online log directory. Returns for each directory whether it was
/// written.
async fn save_online(maintenance: &Rc<Maintenance>) -> Vec<bool> {
    let mut saved = vec![false; maintenance.partitions.log_dirs.len()];
    let Some(_guard) = maintenance.lock_checkpoints().await else { return saved };
    for (dir_index, (log_dir, bytes)) in
        maintenance.partitions.log_dirs.iter().zip(maintenance.format_cleaner_offsets().await).enumerate()
    {
        if log_dir.is_offline.get() {
            continue;
        }
        let written = write_atomically(&*log_dir.disk, CLEANER_OFFSETS, bytes).await;
        saved[dir_index] = written.is_ok();
        if let Err(error) = written
            && let Some(suppressed) = maintenance.log_cleaner.checkpoints.warnings.admit(host().now_ns())
        {
            tracing::warn!(%error, suppressed, "failed to write cleaner-offset-checkpoint");
        }
    }
    saved
}

async fn save_stale(maintenance: Rc<Maintenance>) {
    let stale = |it: &Rc<Partition>| it.has_stale_checkpoints().then(|| (it.clone(), it.generation()));
    let stale: Vec<_> = maintenance.partitions.created().values().filter_map(stale).collect();
    // The catalogue of a core that owned the partition earlier may still list it too.
    let has_catalogue = Maintenance::checkpoint_all(&maintenance.context.mailbox).await;
    let saving = maintenance.context.mailbox.on(0, |maintenance: &Rc<Maintenance>| {
        let maintenance = maintenance.clone();
        Box::pin(async move {
            maintenance.save_high_watermarks().await;
            save_online(&maintenance).await
        })
    });
    let saved = saving.await.into_iter().zip(has_catalogue).map(|(files, catalogue)| files && catalogue);
    for (log_dir, _) in maintenance.partitions.log_dirs.iter().zip(saved).filter(|(_, is_saved)| *is_saved) {
        for (partition, generation) in stale.iter().filter(|(partition, _)| partition.is_stored_in(log_dir)) {
            partition.checkpoints_saved(*generation);
        }
    }
    maintenance.log_cleaner.checkpoints.is_saving.set(false);
}

impl Maintenance {
    /// Rewrites the catalogue, the cleaner checkpoint and the high watermark checkpoint in the background,
    /// for all partitions of this core whose entries are stale.
    pub(crate) fn save_stale_checkpoints(self: &Rc<Self>) {
        if !self.log_cleaner.checkpoints.is_saving.replace(true) {
            host().spawn(Class::Append, Box::pin(save_stale(self.clone())));
        }
    }

    /// Loads the first dirty offsets that the last run saved. An unreadable file only costs another
    /// compaction.
    pub(crate) async fn load_cleaner_offsets(&self, log_dir: &LogDir) -> Result<(), Error> {
        let Some(bytes) = read_small_file(&*log_dir.disk, CLEANER_OFFSETS, CHECKPOINT_BYTES_MAX).await?
        else {
            return Ok(());
        };
        let lines = parse_offsets(&bytes).unwrap_or_else(|corruption| {
            tracing::warn!(%corruption, "failed to parse cleaner-offset-checkpoint; its logs will be compacted again");
            Vec::new()
        });
        let directory = |line: &PartitionOffset| {
            LogIdentity { topic: line.topic.clone(), partition: line.partition, topic_id: Uuid::ZERO }
                .directory()
        };
        log_dir
            .cleaner_checkpoints
            .borrow_mut()
            .extend(lines.into_iter().map(|line| (directory(&line), line.offset)));
        Ok(())
    }

    /// Core 0 only: writes the file in each log directory, with the offsets of all cores.
    pub(crate) async fn save_cleaner_offsets(self: &Rc<Self>) -> Result<(), Error> {
        for (log_dir, bytes) in self.partitions.log_dirs.iter().zip(self.format_cleaner_offsets().await) {
            write_atomically(&*log_dir.disk, CLEANER_OFFSETS, bytes).await?;
        }
        Ok(())
    }

    /// Returns the content of each log directory's file.
    async fn format_cleaner_offsets(self: &Rc<Self>) -> Vec<Vec<u8>> {
        let by_core = self
            .context
            .mailbox
            .on_every_core(|maintenance: &Rc<Self>| {
                let lines: Vec<_> = maintenance
                    .partitions
                    .log_dirs
                    .iter()
                    .map(|log_dir| maintenance.cleaner_offsets_in(log_dir))
                    .collect();
                Box::pin(std::future::ready(lines))
            })
            .await;
        let print = |dir_index: usize| {
            let lines: Vec<PartitionOffset> =
                by_core.iter().flat_map(|core| core[dir_index].clone()).collect();
            print_offsets(&lines)
        };
        (0..self.partitions.log_dirs.len()).map(print).collect()
    }

    /// Returns the first dirty offsets of this core's partitions in a log directory.
    fn cleaner_offsets_in(&self, log_dir: &LogDir) -> Vec<PartitionOffset> {
        let (known, cleaned) = (log_dir.entries.borrow(), log_dir.cleaner_checkpoints.borrow());
        let line = |(directory, offset): (&String, &i64)| {
            let entry = known.get(directory)?;
            Some(PartitionOffset { topic: entry.topic.clone(), partition: entry.partition, offset: *offset })
        };
        cleaned.iter().filter_map(line).collect()
    }
}
