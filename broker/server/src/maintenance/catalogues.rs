//! Catalogues: a summary of this core's logs in each log directory, so that startup reads one file per core
//! instead of every partition directory. They are read at startup, amended periodically and sealed at a
//! clean shutdown.

use std::collections::HashSet;
use std::rc::Rc;

use cluster::data_dirs::member::suspended;
use cluster::metadata::topics::directory;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use storage::Error;
use storage::catalogue::{self, Decoded, Entry, Frame, Header, MergedCatalogue, Seal};
use storage::checkpoint::{parse_clean_shutdown, print_clean_shutdown, read_small_file, write_atomically};
use storage::disk::Disk;
use storage::format::{CLEAN_SHUTDOWN, Corruption, RECOVERY_POINTS};
use storage::log::LogIdentity;

use super::checkpoint_files::{FILE_BYTES_MAX, Lines};
use super::{Maintenance, retention, unsynced};
use crate::metadata::Epochs;
use crate::partition::log_dir::LogDir;
use crate::partition::log_dir::catalogue::LastRun;
use crate::partition::{Partition, leftovers, recovery_report};
use crate::placement::PartitionId;

/// Closing a log is mostly fsyncs, which the device can merge.
const CONCURRENT_CLOSES_MAX: usize = 64;

/// One core's logs in one directory, after the shutdown has closed them.
#[derive(Default)]
pub(crate) struct ClosedLogs {
    lines: Lines,
    /// The logs that failed to close.
    failures: usize,
}

/// One core's part of the catalogues of a directory.
#[derive(Default)]
struct OwnEntries {
    entries: Vec<Entry>,
    /// The partitions that the core's own file lists.
    listed: Vec<PartitionId>,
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

    pub(crate) fn was_clean(&self) -> bool {
        self.was_clean
    }

    /// Reads the clean shutdown marker and removes it durably, so that a crash from now on is detected as
    /// one.
    pub(crate) async fn take(disk: &dyn Disk) -> Result<Self, Error> {
        let Some(marker) = read_small_file(disk, CLEAN_SHUTDOWN, FILE_BYTES_MAX).await? else {
            return Ok(Self::default());
        };
        let points = read_small_file(disk, RECOVERY_POINTS, FILE_BYTES_MAX).await?;
        let recovery_points_crc = protocol::crc32c::crc32c(&points.unwrap_or_default());
        let seal =
            parse_clean_shutdown(&marker).map(|broker_epoch| Seal { broker_epoch, recovery_points_crc });
        disk.remove(CLEAN_SHUTDOWN).await.map_err(|error| Error::io(CLEAN_SHUTDOWN, error))?;
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        Ok(Self { was_clean: true, seal })
    }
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
            let cores: Vec<_> = files
                .iter()
                .filter(|it| !it.is_dir)
                .filter_map(|it| catalogue::parse_file_name(&it.name))
                .collect();
            let core = self.context.cores as u32;
            if cores.iter().max().is_none_or(|last| *last == core - 1) {
                continue;
            }
            let directory_id = log_dir.id();
            let known = catalogue::read_all(&*log_dir.disk, directory_id, epochs.millstream_since).await?;
            let seal = known.seal.filter(|_| known.unusable.is_empty());
            let (sequence, epoch) = (known.next_sequence, epochs.current);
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
            log_dir.catalogue.invalidate_file();
            ignore_disk_full(log_dir.catalogue.save(&*log_dir.disk, log_dir.id()).await)?;
        }
        Ok(())
    }

    /// Core 0 only: gives each core its partitions' entries. An unusable catalogue costs time but no data.
    pub(crate) async fn load_catalogues(
        self: &Rc<Self>,
        shutdowns: Vec<LastShutdown>,
        epochs: Epochs,
    ) -> Result<(), Error> {
        for (dir, shutdown) in shutdowns.into_iter().enumerate() {
            let files = self.read_catalogues(dir).await?;
            let mut by_core: Vec<_> = (0..self.context.cores).map(|_| OwnEntries::default()).collect();
            for (name, decoded) in &files {
                if let Ok(decoded) = decoded
                    && let Some(own) =
                        catalogue::parse_file_name(name).and_then(|core| by_core.get_mut(core as usize))
                {
                    own.listed = decoded.entries.iter().map(PartitionId::of_entry).collect();
                }
            }
            let log_dir = &self.partitions.log_dirs[dir];
            let known = MergedCatalogue::merge(files, epochs.millstream_since);
            for (file, corruption) in &known.unusable {
                tracing::warn!(
                    file,
                    damage = %corruption,
                    "ignoring an unusable catalogue; the catalogue is rebuilt from the logs"
                );
            }
            let is_clean = shutdown.seal.is_some() && known.seal == shutdown.seal;
            let closed =
                if is_clean && known.unusable.is_empty() { LastRun::Sealed } else { LastRun::Closed };
            let last_run = if shutdown.was_clean { closed } else { LastRun::Crashed };
            for mut entry in known.entries.into_values() {
                entry.is_clean &= is_clean;
                by_core[self.context.owner(PartitionId::of_entry(&entry))].entries.push(entry);
            }
            let sequence = known.next_sequence;
            let loading = by_core.into_iter().enumerate().map(|(core, own)| {
                self.on(core, async move |it| {
                    let log_dir = &it.partitions.log_dirs[dir];
                    log_dir.catalogue.start(last_run, epochs.current, sequence);
                    for entry in own.entries {
                        it.load_entry(log_dir, entry).await;
                    }
                    it.check_own_catalogue(log_dir, &own.listed);
                })
            });
            join_all(loading).await;
            // The first catalogue also marks the directory as used; see `cluster::data_dirs`.
            if known.cores.is_empty() {
                log_dir.catalogue.invalidate_file();
                log_dir.catalogue.save(&*log_dir.disk, log_dir.id()).await?;
            }
        }
        Ok(())
    }

    /// Reads each catalogue of a directory once, on the core that it is named after.
    async fn read_catalogues(&self, dir: usize) -> Result<Vec<(String, Result<Decoded, Corruption>)>, Error> {
        let files =
            self.partitions.log_dirs[dir].disk.list("").await.map_err(|error| Error::io("", error))?;
        let reading = files.into_iter().filter(|file| !file.is_dir).filter_map(|file| {
            let core = catalogue::parse_file_name(&file.name)? as usize % self.context.cores;
            Some(self.on(core, async move |it| {
                let log_dir = &it.partitions.log_dirs[dir];
                let read = catalogue::read(&*log_dir.disk, &file.name, log_dir.id()).await;
                read.map(|decoded| (file.name, decoded))
            }))
        });
        join_all(reading).await.into_iter().collect()
    }

    async fn load_entry(&self, found_in: &Rc<LogDir>, entry: Entry) {
        let id = PartitionId::of_entry(&entry);
        match self.log_dir_for_entry(found_in, &entry) {
            Some(stored_in) if Rc::ptr_eq(&stored_in, found_in) => return stored_in.load_entry(entry),
            Some(stored_in) => {
                let log = LogIdentity { topic: entry.topic.clone(), partition: id.index, topic_id: id.topic };
                // A directory with a damaged id may be a deleted topic's, not a moved one. Without the entry it
                // fails to open. One without an id keeps the entry, or an only replica would restart empty.
                if leftovers::owner(&*stored_in.disk, &log).await.is_ok() {
                    return stored_in.update_entry(entry);
                }
            }
            None => {}
        }
        if self.context.is_cluster_member() && self.context.owner(id) == self.context.core {
            // The replica may return to this directory, and must not find the old entry.
            found_in.catalogue.invalidate_file();
        }
    }

    /// Has this core's catalogue rewritten if partitions were on other cores in the last run. An entry that
    /// stayed in a former owner's file would come back once the present owner drops its own.
    fn check_own_catalogue(&self, log_dir: &LogDir, listed: &[PartitionId]) {
        if self.context.cores == 1 {
            return;
        }
        let is_foreign = |id: &PartitionId| self.context.owner(*id) != self.context.core;
        let own: HashSet<_> = listed.iter().copied().collect();
        let has_gained =
            log_dir.catalogue.entries().values().any(|it| !own.contains(&PartitionId::of_entry(it)));
        if has_gained || listed.iter().any(is_foreign) {
            log_dir.catalogue.invalidate_file();
        }
        if has_gained {
            // The new owner writes early, so that some file lists the log at all times.
            log_dir.catalogue.hasten();
        }
    }

    /// Returns the log directory to which a catalogue entry applies, if the partition is this core's and the
    /// entry was found in its assigned directory. The partition directory may have been moved since. Earlier
    /// versions also listed the metadata log, which is always opened without an entry.
    fn log_dir_for_entry(&self, found_in: &LogDir, entry: &Entry) -> Option<Rc<LogDir>> {
        let id = PartitionId::of_entry(entry);
        if self.context.owner(id) != self.context.core {
            return None;
        }
        let image = self.context.image.borrow();
        let partition_state = image.topics.by_id(id.topic)?.partition(id.index)?;
        let stored_in = self.partitions.log_dir_of(id, partition_state)?;
        let assigned = partition_state.directory_of(self.context.config.node_id)?;
        let expected = if directory::is_reserved(assigned) { stored_in.id() } else { assigned };
        let id = found_in.id();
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

    /// Opens, and so recovers, the logs that a crash left and that were not used since. The clean shutdown
    /// marker covers them too, and Apache Kafka, which then trusts every file, does not start on a segment
    /// with preallocated space after its content. Also opens the logs without an entry, because a sealed
    /// catalogue must list every log.
    async fn recover_unopened_logs(self: &Rc<Self>) {
        for log_dir in self.partitions.log_dirs.iter().filter(|log_dir| !log_dir.catalogue.is_complete()) {
            let unclean: Vec<_> = log_dir
                .catalogue
                .entries()
                .values()
                .filter(|it| !it.is_clean && log_dir.catalogue.follows_crash())
                .map(PartitionId::of_entry)
                .collect();
            let open = async |id| {
                if let Ok(partition) = self.partitions.get(id) {
                    // A failure to open has already been logged.
                    let _ = partition.opened().await;
                }
            };
            stream::iter(unclean).for_each_concurrent(CONCURRENT_CLOSES_MAX, open).await;
            let stored = retention::stored_logs(self, log_dir).await;
            let open = |log| retention::open_if_uncatalogued(self, log_dir, log);
            stream::iter(stored).for_each_concurrent(CONCURRENT_CLOSES_MAX, open).await;
        }
    }

    /// Closes every log of this core, and returns the result for each directory. Replica fetches must have
    /// finished.
    pub(crate) async fn close_logs(self: &Rc<Self>) -> Vec<ClosedLogs> {
        // After a failed startup, recovery would lack the commit logs.
        if self.partitions.leftovers().is_loaded() {
            self.recover_unopened_logs().await;
        }
        let log_dirs = &self.partitions.log_dirs;
        log_dirs.iter().for_each(|log_dir| log_dir.catalogue.start_closing());
        // Order: a move that has paused its log decides in which directory that is closed.
        let partitions: Vec<_> = self.partitions.created().values().cloned().collect();
        for partition in &partitions {
            partition.cancel_move_and_wait().await;
        }
        join_all(log_dirs.iter().map(|log_dir| self.close_logs_in(log_dir, &partitions))).await
    }

    async fn close_logs_in(&self, log_dir: &Rc<LogDir>, partitions: &[Rc<Partition>]) -> ClosedLogs {
        let close = async |partition: &Rc<Partition>| {
            let Some(log) = partition.log() else { return 0 };
            let closed = partition.close_log(&log).await.map(|entry| log_dir.update_entry(entry));
            let (topic, partition) = (&partition.dir().topic, partition.dir().partition);
            let failed = closed.inspect_err(|error| {
                tracing::error!(topic, partition, %error, "failed to close the log; the next start recovers it");
                recovery_report::report_unflushed_cache(&log);
            });
            usize::from(failed.is_err())
        };
        let closing = stream::iter(partitions.iter().filter(|it| it.is_stored_in(log_dir))).map(close);
        let failures = closing.buffer_unordered(CONCURRENT_CLOSES_MAX).collect::<Vec<_>>().await.iter().sum();
        let mut lines: Lines = self.checkpoint_lines(log_dir.location.index).await.into_iter().collect();
        for entry in log_dir.catalogue.entries().values().filter(|entry| entry.is_clean) {
            let line = lines.entry((entry.topic.clone(), entry.partition)).or_default();
            (line.start_offset, line.recovery_point) =
                (Some(entry.log_start_offset), Some(entry.recovery.offset));
        }
        for line in lines.values_mut() {
            line.high_watermark = line.high_watermark.or(line.recovery_point);
        }
        ClosedLogs { lines, failures }
    }

    /// Completes a clean shutdown on core 0, given what each core has closed. A directory in which a log
    /// failed to close is not marked as clean.
    pub(crate) async fn seal(
        &self,
        mut closed: Vec<Vec<ClosedLogs>>,
        broker_epoch: i64,
    ) -> Result<(), Error> {
        let (mut result, mut sealed) = (Ok(()), Vec::new());
        for (dir, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            let of_cores: Vec<_> = closed.iter_mut().map(|core| std::mem::take(&mut core[dir])).collect();
            match self.seal_dir(dir, of_cores, broker_epoch).await {
                Ok(()) => sealed.push(log_dir),
                Err(error) => result = result.and(Err(error)),
            }
        }
        if result.is_ok() {
            unsynced::clear_marker(&self.partitions.log_dirs).await?;
        }
        for log_dir in sealed {
            write_atomically(&*log_dir.disk, CLEAN_SHUTDOWN, print_clean_shutdown(broker_epoch)).await?;
        }
        result
    }

    /// Writes Kafka's checkpoint files, then every core's sealed catalogue.
    async fn seal_dir(&self, dir: usize, closed: Vec<ClosedLogs>, broker_epoch: i64) -> Result<(), Error> {
        let log_dir = &self.partitions.log_dirs[dir];
        let failures: usize = closed.iter().map(|it| it.failures).sum();
        let lines = closed.into_iter().flat_map(|it| it.lines).collect();
        let writer = self.checkpoint_files[dir].writer(&*log_dir.disk).await;
        let recovery_points_crc = writer.expect("a directory is sealed once").seal(&lines).await?;
        if failures > 0 {
            let path = log_dir.location.path.display();
            return Err(Error::Fenced(format!("{failures} logs in {path} were not closed")));
        }
        let seal = Seal { broker_epoch, recovery_points_crc };
        let sealing = (0..self.context.cores).map(|core| {
            self.on(core, async move |it| {
                let log_dir = &it.partitions.log_dirs[dir];
                log_dir.catalogue.seal(&*log_dir.disk, log_dir.id(), seal).await
            })
        });
        join_all(sealing).await.into_iter().collect()
    }
}
