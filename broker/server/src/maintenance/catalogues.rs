//! Catalogues: a summary of this core's logs in each log directory, so that startup reads one file per core
//! instead of every partition directory. They are read at startup, rewritten periodically and sealed at a
//! clean shutdown.

use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

use cluster::data_dirs::member::suspended;
use cluster::metadata::topics::directory;
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::catalogue::{self, Frame, Header, Seal};
use storage::checkpoint::{
    PartitionOffset, parse_clean_shutdown, print_clean_shutdown, print_offsets, read_small_file,
    write_atomically,
};
use storage::data_dir::partition_dir_name;
use storage::disk::Disk;
use storage::format::{CLEAN_SHUTDOWN, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};

use super::{Maintenance, retention, unsynced};
use crate::mailbox::Mailbox;
use crate::metadata::Epochs;
use crate::partition::kafka_checkpoints;
use crate::partition::log_dir::LogDir;
use crate::placement::PartitionId;

const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// A checkpoint visits every log, so the interval grows with their number.
const CHECKPOINT_INTERVAL_PER_LOG: Duration = Duration::from_millis(1);
/// How often to check whether the catalogue has been written.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A size limit far above that of Kafka's checkpoint files for any number of partitions that a broker can
/// hold.
const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

/// A larger catalogue is unusable.
const CATALOGUE_BYTES_MAX: usize = 1 << 30;

/// The offsets of a closed log, for Kafka's checkpoint files.
#[derive(Clone, Debug)]
pub(crate) struct ClosedLog {
    /// The index of the log's log directory.
    pub(crate) log_dir_index: usize,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    /// Lower than `end_offset` if other replicas may lack the last records.
    pub(crate) high_watermark: i64,
}

/// What the last shutdown left in one log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastShutdown {
    /// The last process, Millstream or Apache Kafka, closed all logs.
    was_clean: bool,
    seal: Option<Seal>,
}

impl LastShutdown {
    /// The broker epoch of the run that shut down cleanly.
    pub(crate) fn broker_epoch(&self) -> Option<i64> {
        self.seal.as_ref().map(|seal| seal.broker_epoch)
    }

    /// Reads the clean shutdown marker and removes it durably, so that a crash from now on is detected as
    /// one.
    pub(crate) async fn take(disk: &dyn Disk) -> Result<Self, Error> {
        let Some(marker) = read_small_file(disk, CLEAN_SHUTDOWN, CHECKPOINT_BYTES_MAX).await? else {
            return Ok(Self::default());
        };
        let points = read_small_file(disk, RECOVERY_POINTS, CHECKPOINT_BYTES_MAX).await?;
        let seal =
            parse_clean_shutdown(&marker).map(|broker_epoch| seal(broker_epoch, &points.unwrap_or_default()));
        disk.remove(CLEAN_SHUTDOWN).await.map_err(|error| Error::io(CLEAN_SHUTDOWN, error))?;
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        Ok(Self { was_clean: true, seal })
    }
}

fn closed(dir_index: usize, log_dir: &LogDir, entry: &catalogue::Entry) -> ClosedLog {
    let directory = partition_dir_name(&entry.topic, entry.partition);
    let high_watermark = log_dir.high_watermarks.borrow().get(&directory).copied();
    ClosedLog {
        log_dir_index: dir_index,
        high_watermark: high_watermark.unwrap_or(entry.recovery.offset),
        topic: entry.topic.clone(),
        partition: entry.partition,
        start_offset: entry.log_start_offset,
        end_offset: entry.recovery.offset,
    }
}

fn seal(broker_epoch: i64, recovery_points: &[u8]) -> Seal {
    Seal { broker_epoch, recovery_points_crc: protocol::crc32c::crc32c(recovery_points) }
}

/// Ignores a full disk. It must not prevent startup, because only a running broker can free space.
fn ignore_disk_full(written: Result<(), Error>) -> Result<(), Error> {
    written.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })
}

impl Maintenance {
    /// Prepares for a changed number of cores, after which each core must replace a file that holds other
    /// cores' entries. Until all have done so, a file named after a nonexistent core holds all entries.
    /// Returns the indexes of the affected log directories.
    pub(crate) async fn gather_catalogues(&self, epochs: Epochs) -> Result<Vec<usize>, Error> {
        let mut gathered = Vec::new();
        for (dir_index, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            let files = log_dir.disk.list("").await.map_err(|error| Error::io("", error))?;
            let cores =
                files.iter().filter(|it| !it.is_dir).filter_map(|it| catalogue::parse_file_name(&it.name));
            let core = self.context.cores as u32;
            if cores.max().is_none_or(|last| last == core - 1) {
                continue;
            }
            let directory_id = log_dir.directory_id.get();
            let known = catalogue::read_all(&*log_dir.disk, directory_id, epochs.millstream_since).await?;
            let (sequence, seal, epoch) = (known.next_sequence, known.seal, epochs.current);
            let frames: Vec<_> = known.entries.values().map(Frame::new).collect();
            let header = Header { core, sequence, directory_id, seal, epoch };
            ignore_disk_full(catalogue::write(&*log_dir.disk, &header, &frames).await)?;
            gathered.push(dir_index);
        }
        Ok(gathered)
    }

    /// Writes this core's catalogues in the gathered directories. Call after every core has read the gathered
    /// file.
    pub(crate) async fn rewrite_catalogues(&self, gathered: &[usize]) -> Result<(), Error> {
        for log_dir in gathered.iter().map(|dir_index| &self.partitions.log_dirs[*dir_index]) {
            ignore_disk_full(
                self.write_catalogue(log_dir, None)
                    .await
                    .inspect_err(|_| log_dir.is_catalogue_dirty.set(true)),
            )?;
        }
        Ok(())
    }

    /// Loads the catalogue entries of this core's partitions. An unusable catalogue costs time but no data.
    pub(crate) async fn load_catalogues(
        self: &Rc<Self>,
        shutdowns: Vec<LastShutdown>,
        epochs: Epochs,
    ) -> Result<(), Error> {
        for (log_dir, shutdown) in self.partitions.log_dirs.iter().zip(shutdowns) {
            log_dir.epoch.set(epochs.current);
            log_dir.was_closed_cleanly.set(shutdown.was_clean);
            let known =
                catalogue::read_all(&*log_dir.disk, log_dir.directory_id.get(), epochs.millstream_since)
                    .await?;
            for (file, corruption) in &known.unusable {
                tracing::warn!(
                    file,
                    damage = %corruption,
                    "ignoring an unusable catalogue; the catalogue is rebuilt from the logs"
                );
            }
            let is_clean = shutdown.seal.is_some() && known.seal == shutdown.seal;
            log_dir.sequence.set(known.next_sequence);
            log_dir.is_catalogue_complete.set(is_clean);
            *log_dir.checkpointed.borrow_mut() =
                kafka_checkpoints::read(&*log_dir.disk, shutdown.was_clean || epochs.kafka_ran_last())
                    .await?;
            self.load_cleaner_offsets(log_dir).await?;
            self.load_high_watermarks(log_dir).await?;
            // The first catalogue also marks the directory as used; see `cluster::data_dirs`.
            let is_first = known.cores.is_empty() && self.context.core == 0;
            for mut entry in known.entries.into_values() {
                entry.is_clean &= is_clean;
                if let Some(stored_in) = self.log_dir_for_entry(log_dir, &entry) {
                    stored_in
                        .is_catalogue_dirty
                        .set(stored_in.is_catalogue_dirty.get() || !Rc::ptr_eq(&stored_in, log_dir));
                    stored_in.update_entry(entry);
                } else if self.context.is_cluster_member() {
                    // Rewrite the catalogue: the replica may return to this directory and must not find the
                    // old entry.
                    let id = PartitionId { topic: Uuid(entry.topic_id), index: entry.partition };
                    log_dir
                        .is_catalogue_dirty
                        .set(log_dir.is_catalogue_dirty.get() || self.context.owner(id) == self.context.core);
                }
            }
            self.check_own_catalogue(log_dir).await;
            if is_first {
                self.write_catalogue(log_dir, None).await?;
            }
        }
        Ok(())
    }

    /// Has this core's catalogue rewritten if partitions were on other cores in the last run. An entry that
    /// stayed in a former owner's file would come back once the present owner drops its own.
    async fn check_own_catalogue(&self, log_dir: &LogDir) {
        if self.context.cores == 1 {
            return;
        }
        let name = catalogue::file_name(self.context.core as u32);
        let bytes = read_small_file(&*log_dir.disk, &name, CATALOGUE_BYTES_MAX).await.ok().flatten();
        let decoded = bytes.and_then(|bytes| catalogue::decode(&bytes, log_dir.directory_id.get()).ok());
        let listed = decoded.map_or_else(Vec::new, |decoded| decoded.entries);
        let is_foreign = |entry: &catalogue::Entry| {
            let id = PartitionId { topic: Uuid(entry.topic_id), index: entry.partition };
            self.context.owner(id) != self.context.core
        };
        let own: HashSet<_> = listed.iter().map(|entry| (entry.topic_id, entry.partition)).collect();
        let has_gained =
            log_dir.entries.borrow().values().any(|it| !own.contains(&(it.topic_id, it.partition)));
        if has_gained || listed.iter().any(is_foreign) {
            log_dir.is_catalogue_dirty.set(true);
        }
        // The new owner writes early, so that some file lists the log at all times.
        log_dir.recovered.set(log_dir.recovered.get() || has_gained);
    }

    /// Returns the log directory to which a catalogue entry applies, if the partition is this core's and the
    /// entry was found in its assigned directory. The partition directory may have been moved since. Earlier
    /// versions also listed the metadata log, which is always opened without an entry.
    fn log_dir_for_entry(&self, found_in: &LogDir, entry: &catalogue::Entry) -> Option<Rc<LogDir>> {
        let id = PartitionId { topic: Uuid(entry.topic_id), index: entry.partition };
        if self.context.owner(id) != self.context.core {
            return None;
        }
        let image = self.context.image.borrow();
        let partition_state = image.topics.by_id(id.topic)?.partition(id.index)?;
        let stored_in = self.partitions.log_dir_of(id, partition_state)?;
        let assigned = partition_state.directory_of(self.context.config.node_id)?;
        let expected = if directory::is_reserved(assigned) { stored_in.directory_id.get() } else { assigned };
        let id = found_in.directory_id.get();
        (expected == id || expected == suspended(id)).then_some(stored_in)
    }

    /// Removes the catalogues of cores that no longer exist. Call after all other catalogues are written.
    pub(crate) async fn remove_stale_catalogues(&self) -> Result<(), Error> {
        for log_dir in &self.partitions.log_dirs {
            for entry in log_dir.disk.list("").await.map_err(|error| Error::io("", error))? {
                let is_stale = catalogue::parse_file_name(&entry.name)
                    .is_some_and(|core| core as usize >= self.context.cores);
                if is_stale && !entry.is_dir {
                    log_dir.disk.remove(&entry.name).await.map_err(|error| Error::io(&entry.name, error))?;
                }
            }
        }
        Ok(())
    }

    /// Writes the catalogues if they are due. Only one task calls this, because two would write the same
    /// file.
    pub(crate) async fn checkpoint_if_due(self: &Rc<Self>) {
        let now_ns = host().now_ns();
        let logs = self.partitions.created().len() as u32;
        let interval = CHECKPOINT_INTERVAL_MIN.max(CHECKPOINT_INTERVAL_PER_LOG * logs);
        let is_due = now_ns - self.checkpointed_ns.get() >= interval.as_nanos() as u64;
        let mut has_recovered = false;
        for log_dir in &self.partitions.log_dirs {
            has_recovered |= log_dir.recovered.take();
        }
        if is_due || has_recovered {
            self.checkpointed_ns.set(now_ns);
            self.checkpoint().await;
        }
    }

    /// Waits until a log directory's catalogue and checkpoint files are up to date.
    pub(crate) async fn wait_for_checkpoint(&self, log_dir: &LogDir) {
        // Wait for two rounds, because one may have started before the change.
        for _ in 0..2 {
            let rounds = self.checkpoint_count.get();
            log_dir.is_catalogue_dirty.set(true);
            log_dir.recovered.set(true);
            while self.checkpoint_count.get() == rounds && !self.context.is_closing() {
                host().sleep(CHECKPOINT_POLL_INTERVAL).await;
            }
        }
    }

    /// Rewrites the catalogues that have changed. A failure only makes the next startup slower.
    pub(crate) async fn checkpoint(self: &Rc<Self>) {
        for log_dir in self.partitions.log_dirs.iter().filter(|log_dir| !log_dir.is_offline.get()) {
            let Some(guard) = self.lock_checkpoints().await else { return };
            if !self.update_catalogue_entries(log_dir).await {
                continue;
            }
            if let Err(error) = self.write_catalogue(log_dir, None).await
                && !log_dir.probe_failed().await
            {
                log_dir.is_catalogue_dirty.set(true);
                if log_dir.checkpoint_lines.admit(host().now_ns()).is_some() {
                    tracing::warn!(%error, "failed to write the catalogue; the next start may take longer");
                }
            }
            drop(guard);
            self.checkpoint_log_starts(log_dir).await;
        }
        self.checkpoint_count.set(self.checkpoint_count.get() + 1);
    }

    /// Runs [`Self::checkpoint`] on every core. Returns for each log directory whether all its catalogues are
    /// up to date.
    pub(crate) async fn checkpoint_all(mailbox: &Mailbox) -> Vec<bool> {
        let writing = mailbox.on_every_core(|maintenance: &Rc<Self>| {
            let maintenance = maintenance.clone();
            Box::pin(async move {
                maintenance.checkpoint().await;
                let log_dirs = maintenance.partitions.log_dirs.iter();
                log_dirs.map(|log_dir| !log_dir.is_catalogue_dirty.get()).collect::<Vec<bool>>()
            })
        });
        let by_core = writing.await;
        (0..by_core[0].len()).map(|dir_index| by_core.iter().all(|core| core[dir_index])).collect()
    }

    /// Updates the entries of the open logs in a log directory. Returns whether anything changed.
    async fn update_catalogue_entries(&self, log_dir: &Rc<LogDir>) -> bool {
        let mut changed = log_dir.is_catalogue_dirty.replace(false);
        let updating = self.partitions.visit_in_steps(|partition| {
            if partition.is_stored_in(log_dir)
                && let Some(log) = partition.log()
            {
                changed |= log_dir.update_entry(log.checkpoint());
                partition.maintain(&log);
            }
        });
        updating.await;
        changed
    }

    async fn write_catalogue(&self, log_dir: &LogDir, seal: Option<Seal>) -> Result<(), Error> {
        let sequence = log_dir.sequence.get();
        log_dir.sequence.set(sequence + 1);
        let (core, directory_id, epoch) =
            (self.context.core as u32, log_dir.directory_id.get(), log_dir.epoch.get());
        let header = Header { core, sequence, directory_id, seal, epoch };
        let frames: Vec<_> = log_dir.entries.borrow().values().map(Frame::new).collect();
        catalogue::write(&*log_dir.disk, &header, &frames).await
    }

    /// Opens, and so recovers, the logs that a crash left and that were not used since. The clean shutdown
    /// marker covers them too, and Apache Kafka, which then trusts every file, does not start on a segment
    /// with preallocated space after its content.
    async fn recover_unopened_logs(self: &Rc<Self>) {
        for log_dir in self.partitions.log_dirs.iter().filter(|log_dir| !log_dir.was_closed_cleanly.get()) {
            let is_unclean = |entry: &&catalogue::Entry| !entry.is_clean;
            let id = |entry: &catalogue::Entry| PartitionId {
                topic: Uuid(entry.topic_id),
                index: entry.partition,
            };
            let unclean: Vec<_> = log_dir.entries.borrow().values().filter(is_unclean).map(id).collect();
            for id in unclean {
                if let Ok(partition) = self.partitions.get(id) {
                    // A failure to open has already been logged.
                    let _ = partition.opened().await;
                }
            }
            retention::open_uncatalogued_logs(self, log_dir).await;
        }
    }

    /// Closes every log of this core and returns their final offsets. Checkpoint writes and replica fetches
    /// must have finished.
    pub(crate) async fn close_logs(self: &Rc<Self>) -> Vec<ClosedLog> {
        self.recover_unopened_logs().await;
        self.partitions.log_dirs.iter().for_each(|log_dir| log_dir.is_closing.set(true));
        let partitions: Vec<_> = self.partitions.created().values().cloned().collect();
        for log_dir in &self.partitions.log_dirs {
            self.collect_high_watermarks(log_dir).await;
        }
        for partition in partitions {
            match partition.close().await {
                Ok(Some(entry)) => _ = partition.log_dir().update_entry(entry),
                Ok(None) => {}
                Err(error) => {
                    tracing::error!(topic = &*partition.topic, partition = partition.index, %error, "failed to close the log; the next start recovers it");
                }
            }
        }
        self.close_commit_logs().await;
        let mut all = Vec::new();
        for (dir_index, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            all.extend(
                log_dir
                    .entries
                    .borrow()
                    .values()
                    .filter(|entry| entry.is_clean)
                    .map(|entry| closed(dir_index, log_dir, entry)),
            );
            all.extend(self.logs_only_in_checkpoints(log_dir).into_iter().map(|checkpointed| ClosedLog {
                log_dir_index: dir_index,
                topic: checkpointed.topic,
                partition: checkpointed.partition,
                start_offset: checkpointed.start_offset,
                end_offset: checkpointed.recovery_point,
                high_watermark: checkpointed.recovery_point,
            }));
        }
        all
    }

    /// Completes a clean shutdown on core 0, after every log is closed. Writes Kafka's checkpoint files, then
    /// every core's sealed catalogue, and finally the clean shutdown marker.
    pub(crate) async fn seal(self: &Rc<Self>, closed: &[ClosedLog], broker_epoch: i64) -> Result<(), Error> {
        self.save_cleaner_offsets().await?;
        let mut seals = Vec::new();
        for (dir_index, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            let format_offsets = |offset: fn(&ClosedLog) -> i64| -> Vec<u8> {
                let in_directory = closed.iter().filter(|log| log.log_dir_index == dir_index);
                let entries: Vec<_> = in_directory
                    .map(|log| PartitionOffset {
                        topic: log.topic.clone(),
                        partition: log.partition,
                        offset: offset(log),
                    })
                    .collect();
                print_offsets(&entries)
            };
            let points = format_offsets(|log| log.end_offset);
            seals.push(seal(broker_epoch, &points));
            write_atomically(&*log_dir.disk, RECOVERY_POINTS, points).await?;
            write_atomically(&*log_dir.disk, HIGH_WATERMARKS, format_offsets(|log| log.high_watermark))
                .await?;
            write_atomically(&*log_dir.disk, LOG_STARTS, format_offsets(|log| log.start_offset)).await?;
        }
        let sealing = self.context.mailbox.on_every_core(move |maintenance: &Rc<Self>| {
            let (maintenance, seals) = (maintenance.clone(), seals.clone());
            Box::pin(async move {
                for (log_dir, seal) in maintenance.partitions.log_dirs.iter().zip(seals) {
                    maintenance.write_catalogue(log_dir, Some(seal)).await?;
                }
                Ok::<(), Error>(())
            })
        });
        for sealed in sealing.await {
            sealed?;
        }
        unsynced::clear_marker(&self.partitions.log_dirs).await?;
        for log_dir in &self.partitions.log_dirs {
            write_atomically(&*log_dir.disk, CLEAN_SHUTDOWN, print_clean_shutdown(broker_epoch)).await?;
        }
        Ok(())
    }
}
