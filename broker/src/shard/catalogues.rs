//! Catalogues: a summary of this core's logs in each log directory, so that startup reads one file per core
//! instead of every partition directory. They are read at startup, rewritten periodically and sealed at a
//! clean shutdown.

use std::rc::Rc;

use cluster::data_dirs::member::suspended;
use cluster::metadata::topics::directory;
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::catalogue::{self, Frame, Header, Seal};
use storage::checkpoint::{
    PartitionOffset, parse_clean_shutdown, print_clean_shutdown, print_offsets, read_whole, write_atomically,
};
use storage::data_dir::folder_name;
use storage::disk::Disk;
use storage::format::{CLEAN_SHUTDOWN, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};

use super::{PartitionId, Shard, retention, unsynced};
use crate::controller::Epochs;
use crate::partition::home::Home;
use crate::partition::noted;

/// A size limit far above that of Kafka's checkpoint files for any number of partitions that a broker can
/// hold.
const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

/// The offsets of a closed log, for Kafka's checkpoint files.
#[derive(Clone, Debug)]
pub(crate) struct Closed {
    /// The index of the log's log directory.
    pub(crate) home: usize,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    /// Lower than `end_offset` if other replicas may lack the last records.
    pub(crate) high_watermark: i64,
}

/// What the last shutdown left in one log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastStop {
    /// The last process, Millstream or Apache Kafka, closed all logs.
    was_in_order: bool,
    seal: Option<Seal>,
}

impl LastStop {
    /// The broker epoch of the run that shut down cleanly.
    pub(crate) fn broker_epoch(&self) -> Option<i64> {
        self.seal.as_ref().map(|seal| seal.broker_epoch)
    }

    /// Reads the clean shutdown marker and removes it durably, so that a crash from now on is detected as
    /// one.
    pub(crate) async fn take(disk: &dyn Disk) -> Result<Self, Error> {
        let Some(marker) = read_whole(disk, CLEAN_SHUTDOWN, CHECKPOINT_BYTES_MAX).await? else {
            return Ok(Self::default());
        };
        let points = read_whole(disk, RECOVERY_POINTS, CHECKPOINT_BYTES_MAX).await?;
        let seal =
            parse_clean_shutdown(&marker).map(|broker_epoch| seal(broker_epoch, &points.unwrap_or_default()));
        disk.remove(CLEAN_SHUTDOWN).await.map_err(|error| Error::io(CLEAN_SHUTDOWN, error))?;
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
        Ok(Self { was_in_order: true, seal })
    }
}

fn closed(at: usize, home: &Home, entry: &catalogue::Entry) -> Closed {
    let folder = folder_name(&entry.topic, entry.partition);
    let high_watermark = home.high_watermarks.borrow().get(&folder).copied();
    Closed {
        home: at,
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
fn unless_full(written: Result<(), Error>) -> Result<(), Error> {
    written.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })
}

impl Shard {
    /// Prepares for a changed number of cores, after which each core must replace a file that holds other
    /// cores' entries. Until all have done so, a file named after a nonexistent core holds all entries.
    /// Returns the indexes of the affected log directories.
    pub(crate) async fn gather_catalogues(&self, epochs: Epochs) -> Result<Vec<usize>, Error> {
        let mut gathered = Vec::new();
        for (at, home) in self.homes.iter().enumerate() {
            let files = home.disk.list("").await.map_err(|error| Error::io("", error))?;
            let cores =
                files.iter().filter(|it| !it.is_dir).filter_map(|it| catalogue::parse_file_name(&it.name));
            let core = self.cores as u32;
            if cores.max().is_none_or(|last| last == core - 1) {
                continue;
            }
            let directory_id = home.directory_id.get();
            let known = catalogue::read_all(&*home.disk, directory_id, epochs.ours_since).await?;
            let (sequence, seal, epoch) = (known.next_sequence, known.seal, epochs.current);
            let frames: Vec<_> = known.entries.values().map(Frame::new).collect();
            let header = Header { core, sequence, directory_id, seal, epoch };
            unless_full(catalogue::write(&*home.disk, &header, &frames).await)?;
            gathered.push(at);
        }
        Ok(gathered)
    }

    /// Writes this core's catalogues in the gathered directories. Call after every core has read the gathered
    /// file.
    pub(crate) async fn rewrite_catalogues(&self, gathered: &[usize]) -> Result<(), Error> {
        for home in gathered.iter().map(|at| &self.homes[*at]) {
            unless_full(self.write_catalogue(home, None).await.inspect_err(|_| home.changed.set(true)))?;
        }
        Ok(())
    }

    /// Loads the catalogue entries of this core's partitions. An unusable catalogue costs time but no data.
    pub(crate) async fn load_catalogues(
        self: &Rc<Self>,
        stops: Vec<LastStop>,
        epochs: Epochs,
    ) -> Result<(), Error> {
        for (home, stop) in self.homes.iter().zip(stops) {
            home.epoch.set(epochs.current);
            home.was_in_order.set(stop.was_in_order);
            let known = catalogue::read_all(&*home.disk, home.directory_id.get(), epochs.ours_since).await?;
            for (file, damage) in &known.unusable {
                tracing::warn!(file, %damage, "ignoring an unusable catalogue; the catalogue is rebuilt from the logs");
            }
            let is_clean = stop.seal.is_some() && known.seal == stop.seal;
            home.sequence.set(known.next_sequence);
            home.knows_all.set(is_clean);
            *home.noted.borrow_mut() =
                noted::read(&*home.disk, stop.was_in_order || epochs.kafka_ran_last()).await?;
            self.load_cleaner_offsets(home).await?;
            self.load_high_watermarks(home).await?;
            // The first catalogue also marks the directory as used; see `cluster::data_dirs`.
            let is_first = known.cores.is_empty() && self.core == 0;
            for mut entry in known.entries.into_values() {
                entry.is_clean &= is_clean;
                if let Some(lies_in) = self.keeps(home, &entry) {
                    lies_in.changed.set(lies_in.changed.get() || !Rc::ptr_eq(&lies_in, home));
                    lies_in.know(entry);
                } else if self.config.membership.is_some() {
                    // Rewrite the catalogue: the replica may return to this directory and must not find the
                    // old entry.
                    let id = PartitionId { topic: Uuid(entry.topic_id), index: entry.partition };
                    home.changed.set(home.changed.get() || self.owner(id) == self.core);
                }
            }
            if is_first {
                self.write_catalogue(home, None).await?;
            }
        }
        Ok(())
    }

    /// Returns the log directory to which a catalogue entry applies, if the partition is this core's and the
    /// entry was found in its assigned directory. The partition directory may have been moved since. Earlier
    /// versions also listed the metadata log, which is always opened without an entry.
    fn keeps(&self, noted_in: &Home, entry: &catalogue::Entry) -> Option<Rc<Home>> {
        let id = PartitionId { topic: Uuid(entry.topic_id), index: entry.partition };
        if self.owner(id) != self.core {
            return None;
        }
        let image = self.image.borrow();
        let registered = image.topics.by_id(id.topic)?.partition(id.index)?;
        let lies_in = self.home_of(id, registered)?;
        let said = registered.directory_of(self.config.node_id)?;
        let belongs = if directory::is_reserved(said) { lies_in.directory_id.get() } else { said };
        let id = noted_in.directory_id.get();
        (belongs == id || belongs == suspended(id)).then_some(lies_in)
    }

    /// Removes the catalogues of cores that no longer exist. Call after all other catalogues are written.
    pub(crate) async fn remove_stale_catalogues(&self) -> Result<(), Error> {
        for home in &self.homes {
            for entry in home.disk.list("").await.map_err(|error| Error::io("", error))? {
                let is_stale =
                    catalogue::parse_file_name(&entry.name).is_some_and(|core| core as usize >= self.cores);
                if is_stale && !entry.is_dir {
                    home.disk.remove(&entry.name).await.map_err(|error| Error::io(&entry.name, error))?;
                }
            }
        }
        Ok(())
    }

    /// Rewrites the catalogues that have changed. A failure only makes the next startup slower.
    pub(crate) async fn checkpoint(self: &Rc<Self>) {
        for home in self.homes.iter().filter(|home| !home.is_offline.get()) {
            let Some(turn) = self.turn_to_note().await else { return };
            if !self.collect(home) {
                continue;
            }
            if let Err(error) = self.write_catalogue(home, None).await
                && !home.fails().await
            {
                home.changed.set(true);
                if home.checkpoint_lines.admit(host().now_ns()).is_some() {
                    tracing::warn!(%error, "failed to write the catalogue; the next start may take longer");
                }
            }
            drop(turn);
            self.follow_log_starts(home).await;
        }
        self.checkpoints.set(self.checkpoints.get() + 1);
    }

    /// Runs [`Self::checkpoint`] on every core.
    pub(crate) async fn checkpoint_all(self: &Rc<Self>) {
        let writing = self.on_every_core(|shard| {
            let shard = shard.clone();
            Box::pin(async move { shard.checkpoint().await })
        });
        writing.await;
    }

    /// Updates the entries of the open logs in a log directory. Returns whether anything changed.
    fn collect(&self, home: &Rc<Home>) -> bool {
        let mut changed = home.changed.replace(false);
        for partition in self.partitions.borrow().values() {
            if partition.is_at(home)
                && let Some(log) = partition.log()
            {
                changed |= home.know(log.checkpoint());
                partition.upkeep(&log);
            }
        }
        changed
    }

    async fn write_catalogue(&self, home: &Home, seal: Option<Seal>) -> Result<(), Error> {
        let sequence = home.sequence.get();
        home.sequence.set(sequence + 1);
        let (core, directory_id, epoch) = (self.core as u32, home.directory_id.get(), home.epoch.get());
        let header = Header { core, sequence, directory_id, seal, epoch };
        let frames: Vec<_> = home.known.borrow().values().map(Frame::new).collect();
        catalogue::write(&*home.disk, &header, &frames).await
    }

    /// Opens, and so recovers, the logs that a crash left and that were not used since. The clean shutdown
    /// marker covers them too, and Apache Kafka, which then trusts every file, does not start on a segment
    /// with preallocated space after its content.
    async fn open_what_a_crash_left(self: &Rc<Self>) {
        for home in self.homes.iter().filter(|home| !home.was_in_order.get()) {
            let is_left = |entry: &&catalogue::Entry| !entry.is_clean;
            let id = |entry: &catalogue::Entry| PartitionId {
                topic: Uuid(entry.topic_id),
                index: entry.partition,
            };
            let left: Vec<_> = home.known.borrow().values().filter(is_left).map(id).collect();
            for id in left {
                if let Ok(partition) = self.partition(id) {
                    // A failure to open has already been logged.
                    let _ = partition.opened().await;
                }
            }
            retention::open_unknown(self, home).await;
        }
    }

    /// Closes every log of this core and returns their final offsets.
    pub(crate) async fn close_partitions(self: &Rc<Self>) -> Vec<Closed> {
        self.end_noting().await;
        self.end_following().await;
        self.open_what_a_crash_left().await;
        let partitions: Vec<_> = self.partitions.borrow().values().cloned().collect();
        for home in &self.homes {
            self.collect_high_watermarks(home);
        }
        for partition in partitions {
            match partition.close().await {
                Ok(Some(entry)) => _ = partition.home().know(entry),
                Ok(None) => {}
                Err(error) => {
                    tracing::error!(topic = &*partition.topic, partition = partition.index, %error, "failed to close the log; the next start recovers it");
                }
            }
        }
        self.close_commit_logs().await;
        let mut all = Vec::new();
        for (at, home) in self.homes.iter().enumerate() {
            all.extend(
                home.known
                    .borrow()
                    .values()
                    .filter(|entry| entry.is_clean)
                    .map(|entry| closed(at, home, entry)),
            );
            all.extend(self.noted_alone(home).into_iter().map(|noted| Closed {
                home: at,
                topic: noted.topic,
                partition: noted.partition,
                start_offset: noted.start_offset,
                end_offset: noted.recovery_point,
                high_watermark: noted.recovery_point,
            }));
        }
        all
    }

    /// Completes a clean shutdown on core 0, after every log is closed. Writes Kafka's checkpoint files, then
    /// every core's sealed catalogue, and finally the clean shutdown marker.
    pub(crate) async fn seal(self: &Rc<Self>, closed: &[Closed], broker_epoch: i64) -> Result<(), Error> {
        self.save_cleaner_offsets().await?;
        let mut seals = Vec::new();
        for (at, home) in self.homes.iter().enumerate() {
            let of = |offset: fn(&Closed) -> i64| -> Vec<u8> {
                let mine = closed.iter().filter(|one| one.home == at);
                let entries: Vec<_> = mine
                    .map(|one| PartitionOffset {
                        topic: one.topic.clone(),
                        partition: one.partition,
                        offset: offset(one),
                    })
                    .collect();
                print_offsets(&entries)
            };
            let points = of(|one| one.end_offset);
            seals.push(seal(broker_epoch, &points));
            write_atomically(&*home.disk, RECOVERY_POINTS, points).await?;
            write_atomically(&*home.disk, HIGH_WATERMARKS, of(|one| one.high_watermark)).await?;
            write_atomically(&*home.disk, LOG_STARTS, of(|one| one.start_offset)).await?;
        }
        let sealing = self.on_every_core(move |shard| {
            let (shard, seals) = (shard.clone(), seals.clone());
            Box::pin(async move {
                for (home, seal) in shard.homes.iter().zip(seals) {
                    shard.write_catalogue(home, Some(seal)).await?;
                }
                Ok::<(), Error>(())
            })
        });
        for sealed in sealing.await {
            sealed?;
        }
        unsynced::end(&self.homes).await?;
        for home in &self.homes {
            write_atomically(&*home.disk, CLEAN_SHUTDOWN, print_clean_shutdown(broker_epoch)).await?;
        }
        Ok(())
    }
}
