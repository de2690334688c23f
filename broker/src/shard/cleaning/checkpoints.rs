//! `cleaner-offset-checkpoint`, which holds each log's first dirty offset. Core 0 writes it for all cores.
//!
//! A raised offset is written within seconds; losing it only costs a compaction. A lowered offset is written
//! before the replica fetches again, or new records would count as compacted after a crash.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::checkpoint::{PartitionOffset, parse_offsets, print_offsets, read_whole, write_atomically};
use storage::disk::{Class, LocalFuture};
use storage::format::CLEANER_OFFSETS;
use storage::log::LogDir;

use crate::log_limit::LogLimit;
use crate::partition::Partition;
use crate::partition::home::Home;
use crate::shard::Shard;

/// How soon after a compaction the checkpoint files are updated.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
/// The size limit of the file, which has one line per partition.
const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Checkpoints {
    /// Core 0 only: some core has compacted a log since the checkpoint files were written.
    is_ahead: Cell<bool>,
    /// This core has a rewrite of stale checkpoints in progress.
    is_saving: Cell<bool>,
    warnings: LogLimit,
}

/// Records a log's new first dirty offset and has core 0 write it later.
pub(super) async fn note(shard: &Rc<Shard>, partition: &Partition, first_dirty: i64) {
    partition.home().cleaned.borrow_mut().insert(partition.dir().folder(), first_dirty);
    let is_ahead = |shard: &Rc<Shard>| -> LocalFuture<'static, ()> {
        shard.cleaning.checkpoints.is_ahead.set(true);
        Box::pin(std::future::ready(()))
    };
    shard.on(0, is_ahead).await;
}

pub(super) async fn keep(shard: Rc<Shard>) {
    while !shard.is_closing() {
        host().sleep(CHECKPOINT_EVERY).await;
        // A follower does this before it fetches, but a leader does not fetch.
        if shard.partitions.borrow().values().any(|partition| partition.has_stale_checkpoints()) {
            shard.save_stale_checkpoints();
        }
        if shard.cleaning.checkpoints.is_ahead.replace(false) {
            save_online(&shard).await;
        }
    }
}

/// Core 0 only: writes the file in each online log directory. Returns for each directory whether it was
/// written.
async fn save_online(shard: &Rc<Shard>) -> Vec<bool> {
    let mut saved = vec![false; shard.homes.len()];
    let Some(_turn) = shard.turn_to_note().await else { return saved };
    for (at, (home, bytes)) in shard.homes.iter().zip(shard.print_cleaner_offsets().await).enumerate() {
        if home.is_offline.get() {
            continue;
        }
        let written = write_atomically(&*home.disk, CLEANER_OFFSETS, bytes).await;
        saved[at] = written.is_ok();
        if let Err(error) = written
            && let Some(suppressed) = shard.cleaning.checkpoints.warnings.admit(host().now_ns())
        {
            tracing::warn!(%error, suppressed, "failed to write cleaner-offset-checkpoint");
        }
    }
    saved
}

async fn save_stale(shard: Rc<Shard>) {
    let stale = |it: &Rc<Partition>| it.has_stale_checkpoints().then(|| (it.clone(), it.generation()));
    let stale: Vec<_> = shard.partitions.borrow().values().filter_map(stale).collect();
    shard.checkpoint().await;
    let has_catalogue: Vec<bool> = shard.homes.iter().map(|home| !home.changed.get()).collect();
    let saving = shard.on(0, |shard| {
        let shard = shard.clone();
        Box::pin(async move {
            shard.save_high_watermarks().await;
            save_online(&shard).await
        })
    });
    let saved = saving.await.into_iter().zip(has_catalogue).map(|(files, catalogue)| files && catalogue);
    for (home, _) in shard.homes.iter().zip(saved).filter(|(_, is_saved)| *is_saved) {
        for (partition, generation) in stale.iter().filter(|(partition, _)| partition.is_at(home)) {
            partition.checkpoints_saved(*generation);
        }
    }
    shard.cleaning.checkpoints.is_saving.set(false);
}

impl Shard {
    /// Rewrites the catalogue, the cleaner checkpoint and the high watermark checkpoint in the background,
    /// for all partitions of this core whose entries are stale.
    pub(in crate::shard) fn save_stale_checkpoints(self: &Rc<Self>) {
        if !self.cleaning.checkpoints.is_saving.replace(true) {
            host().spawn(Class::Append, Box::pin(save_stale(self.clone())));
        }
    }

    /// Loads the first dirty offsets that the last run saved. An unreadable file only costs another
    /// compaction.
    pub(in crate::shard) async fn load_cleaner_offsets(&self, home: &Home) -> Result<(), Error> {
        let Some(bytes) = read_whole(&*home.disk, CLEANER_OFFSETS, CHECKPOINT_BYTES_MAX).await? else {
            return Ok(());
        };
        let lines = parse_offsets(&bytes).unwrap_or_else(|damage| {
            tracing::warn!(%damage, "failed to parse cleaner-offset-checkpoint; its logs will be compacted again");
            Vec::new()
        });
        let folder = |line: &PartitionOffset| {
            LogDir { topic: line.topic.clone(), partition: line.partition, topic_id: Uuid::ZERO }.folder()
        };
        home.cleaned.borrow_mut().extend(lines.into_iter().map(|line| (folder(&line), line.offset)));
        Ok(())
    }

    /// Core 0 only: writes the file in each log directory, with the offsets of all cores.
    pub(in crate::shard) async fn save_cleaner_offsets(self: &Rc<Self>) -> Result<(), Error> {
        for (home, bytes) in self.homes.iter().zip(self.print_cleaner_offsets().await) {
            write_atomically(&*home.disk, CLEANER_OFFSETS, bytes).await?;
        }
        Ok(())
    }

    /// Returns the content of each log directory's file.
    async fn print_cleaner_offsets(self: &Rc<Self>) -> Vec<Vec<u8>> {
        let told = self
            .on_every_core(|shard| {
                let lines: Vec<_> = shard.homes.iter().map(|home| shard.cleaned_in(home)).collect();
                Box::pin(std::future::ready(lines))
            })
            .await;
        let print = |at: usize| {
            let lines: Vec<PartitionOffset> = told.iter().flat_map(|core| core[at].clone()).collect();
            print_offsets(&lines)
        };
        (0..self.homes.len()).map(print).collect()
    }

    /// Returns the first dirty offsets of this core's partitions in a log directory.
    fn cleaned_in(&self, home: &Home) -> Vec<PartitionOffset> {
        let (known, cleaned) = (home.known.borrow(), home.cleaned.borrow());
        let line = |(folder, offset): (&String, &i64)| {
            let entry = known.get(folder)?;
            Some(PartitionOffset { topic: entry.topic.clone(), partition: entry.partition, offset: *offset })
        };
        cleaned.iter().filter_map(line).collect()
    }
}
