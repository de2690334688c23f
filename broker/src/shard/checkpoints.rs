//! Writes `log-start-offset-checkpoint` and the high watermark checkpoint while the broker runs. The former
//! makes a log start offset set by DeleteRecords permanent, even if the catalogue is lost.

use std::rc::Rc;

use reactor::host;
use storage::Error;
use storage::catalogue::Entry;
use storage::checkpoint::{PartitionOffset, parse_offsets, print_offsets, read_whole, write_atomically};
use storage::data_dir::folder_name;
use storage::format::{HIGH_WATERMARKS, LOG_STARTS};
use tokio::sync::MutexGuard;

use super::Shard;
use crate::partition::Partition;
use crate::partition::home::Home;
use crate::partition::noted::Noted;

/// A size limit far above that of a checkpoint file for any number of partitions that a broker can hold.
const FILE_BYTES_MAX: usize = 64 << 20;

/// Returns the log start offset if DeleteRecords has advanced it. Otherwise it follows from the first
/// segment.
fn moved_start(entry: &Entry) -> Option<PartitionOffset> {
    let first = entry.segments.first().map_or(0, |segment| segment.base_offset);
    let offset = entry.log_start_offset;
    let (topic, partition) = (entry.topic.clone(), entry.partition);
    (offset > first).then_some(PartitionOffset { topic, partition, offset })
}

impl Shard {
    /// Takes the lock for writing this core's catalogues and, on core 0, the checkpoint files, because two
    /// tasks would write the same file. Returns `None` during shutdown, whose own writes must not be
    /// overwritten.
    pub(super) async fn turn_to_note(&self) -> Option<MutexGuard<'_, ()>> {
        let turn = self.noting.lock().await;
        (!self.is_closing()).then_some(turn)
    }

    /// Waits for the current holder of the checkpoint lock. During shutdown no other task gets it.
    pub(super) async fn end_noting(&self) {
        debug_assert!(self.is_closing());
        drop(self.noting.lock().await);
    }

    /// Returns this core's logs that appear only in the checkpoint files, because they have not been opened
    /// yet.
    pub(super) fn noted_alone(&self, home: &Home) -> Vec<Noted> {
        let (noted, known) = (home.noted.borrow(), home.known.borrow());
        let is_ours = |noted: &Noted| {
            let id = self.partition_id(&noted.topic, noted.partition);
            id.is_ok_and(|id| self.owner(id) == self.core)
        };
        let alone = noted.iter().filter(|(folder, noted)| !known.contains_key(*folder) && is_ours(noted));
        alone.map(|(_, noted)| noted.clone()).collect()
    }

    /// Has core 0 rewrite `log-start-offset-checkpoint` if a log start offset has changed.
    pub(super) async fn follow_log_starts(self: &Rc<Self>, home: &Home) {
        let moved: Vec<_> = home.known.borrow().values().filter_map(moved_start).collect();
        if home.moved_starts.replace(moved.clone()) == moved {
            return;
        }
        let saving = self.on(0, |shard| {
            let shard = shard.clone();
            Box::pin(async move { shard.save_log_starts().await })
        });
        if let Err(error) = saving.await {
            tracing::warn!(%error, "failed to write log-start-offset-checkpoint");
            home.moved_starts.take();
        }
    }

    /// Core 0 only: writes one file per log directory with the offsets of all cores.
    async fn save_log_starts(self: &Rc<Self>) -> Result<(), Error> {
        let Some(_turn) = self.turn_to_note().await else { return Ok(()) };
        let told = self
            .on_every_core(|shard| {
                let starts: Vec<_> = shard.homes.iter().map(|home| shard.log_starts(home)).collect();
                Box::pin(std::future::ready(starts))
            })
            .await;
        for (at, home) in self.homes.iter().enumerate() {
            let starts: Vec<PartitionOffset> = told.iter().flat_map(|core| core[at].clone()).collect();
            write_atomically(&*home.disk, LOG_STARTS, print_offsets(&starts)).await?;
        }
        Ok(())
    }

    /// Loads the high watermark checkpoint, which applies to partitions replicated on other brokers.
    pub(super) async fn load_high_watermarks(&self, home: &Home) -> Result<(), Error> {
        if self.config.membership.is_none() {
            return Ok(());
        }
        let bytes = read_whole(&*home.disk, HIGH_WATERMARKS, FILE_BYTES_MAX).await?.unwrap_or_default();
        let noted = parse_offsets(&bytes).unwrap_or_default().into_iter();
        let noted = noted.map(|line| (folder_name(&line.topic, line.partition), line.offset));
        *home.high_watermarks.borrow_mut() = noted.collect();
        Ok(())
    }

    /// Records the current high watermarks of the replicated partitions in a log directory. Returns whether
    /// any changed.
    pub(super) fn collect_high_watermarks(&self, home: &Rc<Home>) -> bool {
        let mut noted = home.high_watermarks.borrow_mut();
        let mut has_moved = false;
        for partition in self.partitions.borrow().values().filter(|it| !it.is_alone() && it.is_at(home)) {
            if let Some(log) = partition.log() {
                let now = partition.high_watermark(&log);
                has_moved |= noted.insert(partition.dir().folder(), now) != Some(now);
            }
        }
        has_moved
    }

    /// Core 0 of a cluster member: writes the high watermark checkpoint, `replication-offset-checkpoint`, for
    /// all cores.
    pub(super) async fn save_high_watermarks(self: &Rc<Self>) {
        let Some(_turn) = self.turn_to_note().await else { return };
        let told = self.on_every_core(|shard| {
            let told = |home: &Rc<Home>| {
                let has_moved = shard.collect_high_watermarks(home);
                (has_moved, shard.own_high_watermarks(home))
            };
            Box::pin(std::future::ready(shard.homes.iter().map(told).collect::<Vec<_>>()))
        });
        let told = told.await;
        for (at, home) in self.homes.iter().enumerate() {
            if home.has_unsaved_high_watermarks.get() || told.iter().any(|core| core[at].0) {
                let all: Vec<PartitionOffset> = told.iter().flat_map(|core| core[at].1.clone()).collect();
                let written = write_atomically(&*home.disk, HIGH_WATERMARKS, print_offsets(&all)).await;
                home.has_unsaved_high_watermarks.set(written.is_err());
                if let Err(error) = written
                    && home.checkpoint_lines.admit(host().now_ns()).is_some()
                {
                    tracing::warn!(%error, "failed to write the high watermark checkpoint (replication-offset-checkpoint)");
                }
            }
        }
    }

    fn own_high_watermarks(&self, home: &Rc<Home>) -> Vec<PartitionOffset> {
        let noted = home.high_watermarks.borrow();
        let partitions = self.partitions.borrow();
        let mine = partitions.values().filter(|it| !it.is_alone() && it.is_at(home));
        let line = |it: &Rc<Partition>| {
            let offset = *noted.get(&it.dir().folder())?;
            Some(PartitionOffset { topic: it.topic.to_string(), partition: it.index, offset })
        };
        mine.filter_map(line).collect()
    }

    fn log_starts(&self, home: &Home) -> Vec<PartitionOffset> {
        // Not `moved_starts`, which is empty until this core first runs `checkpoint_log_starts`.
        let mut starts: Vec<_> = home.known.borrow().values().filter_map(moved_start).collect();
        let alone = self.noted_alone(home).into_iter().filter(|noted| noted.start_offset > 0);
        starts.extend(alone.map(|noted| PartitionOffset {
            topic: noted.topic,
            partition: noted.partition,
            offset: noted.start_offset,
        }));
        starts
    }
}
