//! What this core's logs look like, kept beside them so that a start reads one file per core and not
//! every folder. Read once at start, written by a chore while running and sealed at a clean stop.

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

/// Kafka's checkpoint files are far smaller for any number of partitions that fits a broker.
const CHECKPOINT_BYTES_MAX: usize = 64 << 20;

/// Where a closed log ends, for Kafka's own checkpoint files.
#[derive(Clone, Debug)]
pub(crate) struct Closed {
    /// Index of its data directory.
    pub(crate) home: usize,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    pub(crate) end_offset: i64,
    /// Below the end where others may lack the last of it.
    pub(crate) high_watermark: i64,
}

/// What the last stop left in one data directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastStop {
    /// Whoever ran last, Apache Kafka perhaps, has closed all logs.
    was_in_order: bool,
    seal: Option<Seal>,
}

impl LastStop {
    /// The registration of the run that ended in order.
    pub(crate) fn broker_epoch(&self) -> Option<i64> {
        self.seal.as_ref().map(|seal| seal.broker_epoch)
    }

    /// Reads the marker of a clean stop and takes it away, durably: from here on a crash is a crash.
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

/// No reason not to start: only a running broker can make room.
fn unless_full(written: Result<(), Error>) -> Result<(), Error> {
    written.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })
}

impl Shard {
    /// With another count of cores than before, each has to replace a file that has others' entries. Until all have, the file of a core
    /// that is not there keeps everything. Says for which directories, by their indexes.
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

    /// Once every core has read what was gathered.
    pub(crate) async fn rewrite_catalogues(&self, gathered: &[usize]) -> Result<(), Error> {
        for home in gathered.iter().map(|at| &self.homes[*at]) {
            unless_full(self.write_catalogue(home, None).await.inspect_err(|_| home.changed.set(true)))?;
        }
        Ok(())
    }

    /// Takes what the catalogues say of this core's partitions. Something unusable costs time, not data.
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
                tracing::warn!(file, %damage, "catalogue is rebuilt");
            }
            let is_clean = stop.seal.is_some() && known.seal == stop.seal;
            home.sequence.set(known.next_sequence);
            home.knows_all.set(is_clean);
            *home.noted.borrow_mut() =
                noted::read(&*home.disk, stop.was_in_order || epochs.kafka_ran_last()).await?;
            self.load_cleaner_offsets(home).await?;
            self.load_high_watermarks(home).await?;
            // Also a sign that the directory was used: see `cluster::data_dirs`.
            let is_first = known.cores.is_empty() && self.core == 0;
            for mut entry in known.entries.into_values() {
                entry.is_clean &= is_clean;
                if let Some(lies_in) = self.keeps(home, &entry) {
                    lies_in.changed.set(lies_in.changed.get() || !Rc::ptr_eq(&lies_in, home));
                    lies_in.know(entry);
                } else if self.config.membership.is_some() {
                    // The replica may come back to this directory, and must not find the entry.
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

    /// The directory that an entry is of use for: if it is this core's, and was noted where the log belongs. The folder may
    /// have been moved since. Earlier versions noted the metadata log, too, which is opened as it lies there.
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

    /// Removes the files of cores that there no longer are, once all others are written.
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

    /// Writes what changed since the last time. Failing costs the next start time, nothing else.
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
                    tracing::warn!(%error, "catalogue cannot be written");
                }
            }
            drop(turn);
            self.follow_log_starts(home).await;
        }
        self.checkpoints.set(self.checkpoints.get() + 1);
    }

    /// [`Self::checkpoint`] on every core.
    pub(crate) async fn checkpoint_all(self: &Rc<Self>) {
        let writing = self.on_every_core(|shard| {
            let shard = shard.clone();
            Box::pin(async move { shard.checkpoint().await })
        });
        writing.await;
    }

    /// Takes new entries of the open logs of a directory; false if nothing changed.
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

    /// Opens what a crash left and nobody has asked for since. The marker of a clean stop speaks for it, too, and Apache Kafka,
    /// which then takes each file as it is, does not start on one with room behind its content.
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
                    // If it cannot be opened, that was said.
                    let _ = partition.opened().await;
                }
            }
            retention::open_unknown(self, home).await;
        }
    }

    /// Closes every log of this core.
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
                    tracing::error!(topic = &*partition.topic, partition = partition.index, %error, "log cannot be closed; the next start recovers it");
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

    /// Core 0, when every log is closed: Kafka's checkpoint files, every core's sealed catalogue, and
    /// last the marker that makes the stop a clean one.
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
