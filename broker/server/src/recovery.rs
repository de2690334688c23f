//! Offline recovery: replays the commit logs of a crashed broker into its segments, then removes them.
//!
//! This is a subset of startup, and leaves the directories as a crash would: it writes no catalogue,
//! checkpoint file or clean shutdown marker. So it can be killed at any point, and the next broker still sees
//! an unclean shutdown.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::cache::TailCache;
use storage::catalogue::{self, Entry, MergedCatalogue, RecoveryPoint};
use storage::checkpoint::write_atomically;
use storage::commit_log::{Frame, remove_marker};
use storage::disk::{Disk, LocalFuture};
use storage::format::UNSYNCED;
use storage::log::{DiscardedRange, Log, LogIdentity};
use tokio::sync::OnceCell;

use crate::ServerError;
use crate::maintenance::catalogues::LastShutdown;
use crate::maintenance::commit_logs::files::{LeftoverFiles, PartitionFrames};
use crate::partition::recovery_report;
use crate::placement::PartitionId;

pub use self::layout::NodeMetadata;

mod layout;

use layout::Layout;

/// Most logs open at a time. Each spends most of its time in fsyncs, which the device can merge.
const CONCURRENT_LOGS_MAX: usize = 64;

/// An offline recovery of one node's data directories. The caller holds their locks.
pub struct Recovery {
    /// Each directory with its `directory.id`.
    pub dirs: Vec<(PathBuf, Uuid)>,
    /// `None` if no directory has a readable metadata log.
    pub metadata: Option<NodeMetadata>,
}

#[derive(Debug, Default)]
pub struct Report {
    /// Logs that were replayed.
    pub partitions: usize,
    /// Records that only a commit log held.
    pub records: i64,
    /// Logs that have permanently lost acknowledged records.
    pub incomplete: usize,
    /// Partitions that could not be replayed, each with the reason.
    pub failures: Vec<String>,
    /// For each directory, whether its commit logs and marker were kept.
    pub is_kept: Vec<bool>,
}

/// A log and the frames to replay into it.
struct Replay {
    /// The index of the log's data directory.
    dir: usize,
    log: LogIdentity,
    frames: Vec<Frame>,
    /// The data directories whose commit logs have these frames.
    sources: Vec<usize>,
}

struct Replayed {
    records: i64,
    is_incomplete: bool,
}

/// One data directory while its logs are replayed.
struct OpenDir {
    disk: Rc<dyn Disk>,
    catalogue: MergedCatalogue,
    /// False if Apache Kafka may have changed the files since the catalogue was written.
    is_catalogue_current: bool,
    /// Set once the marker that makes the next start raise all leader epochs is durable.
    wants_new_epochs: OnceCell<()>,
}

impl Recovery {
    /// Runs on a core, with one disk for each of the directories.
    pub fn run<'a>(&'a self, disks: &'a [Rc<dyn Disk>]) -> LocalFuture<'a, Result<Report, ServerError>> {
        Box::pin(self.recover(disks))
    }

    async fn recover(&self, disks: &[Rc<dyn Disk>]) -> Result<Report, ServerError> {
        let (mut files, mut frames) = (Vec::new(), Vec::new());
        let mut layout = Layout::new(self.metadata.as_ref());
        for (dir, disk) in disks.iter().enumerate() {
            let listed = LeftoverFiles::list(&**disk).await.map_err(self.failed(dir))?;
            for file in &listed.names {
                frames.extend(PartitionFrames::read(&**disk, dir, file).await.map_err(self.failed(dir))?);
            }
            files.push(listed);
            layout.add(&**disk, self.dirs[dir].1).await.map_err(self.failed(dir))?;
        }
        let mut report = Report { is_kept: vec![false; disks.len()], ..Report::default() };
        let replays = assign(frames, &layout, &mut report);
        let mut dirs = BTreeMap::new();
        for dir in (0..disks.len()).filter(|dir| replays.iter().any(|replay| replay.dir == *dir)) {
            dirs.insert(dir, self.open_dir(dir, &disks[dir]).await.map_err(self.failed(dir))?);
        }
        let cache = Rc::new(TailCache::new(0));
        let replaying = stream::iter(replays).map(async |mut replay| {
            let replayed = dirs[&replay.dir].replay(&mut replay, &layout, cache.clone()).await;
            (replay, replayed)
        });
        for (replay, replayed) in replaying.buffer_unordered(CONCURRENT_LOGS_MAX).collect::<Vec<_>>().await {
            let path = self.dirs[replay.dir].0.join(replay.log.directory());
            match replayed {
                Ok(replayed) => report.add(&replayed),
                Err(error) => report.fail(format!("{}: {error}", path.display()), &replay.sources),
            }
        }
        report.failures.sort();
        for (dir, disk) in disks.iter().enumerate().filter(|(dir, _)| !report.is_kept[*dir]) {
            files[dir].remove(&**disk).await.map_err(self.failed(dir))?;
            remove_marker(&**disk).await.map_err(self.failed(dir))?;
        }
        Ok(report)
    }

    async fn open_dir(&self, dir: usize, disk: &Rc<dyn Disk>) -> Result<OpenDir, Error> {
        // Order: before any append. A shutdown that could not close every log leaves a clean shutdown marker,
        // with which the next start would trust the catalogue and not look for more records.
        LastShutdown::take(&**disk).await?;
        // Only the metadata log shows whether Apache Kafka has changed the files since a catalogue was
        // written.
        let since = self.metadata.as_ref().and_then(|metadata| metadata.epochs).map(|it| it.millstream_since);
        let mut catalogue = catalogue::read_all(&**disk, self.dirs[dir].1, since.unwrap_or(0)).await?;
        let is_outdated = catalogue.entries.is_empty() && !catalogue.outdated.is_empty();
        if is_outdated {
            catalogue = catalogue::read_all(&**disk, self.dirs[dir].1, 0).await?;
        }
        let is_catalogue_current = since.is_some() && !is_outdated;
        Ok(OpenDir { disk: disk.clone(), catalogue, is_catalogue_current, wants_new_epochs: OnceCell::new() })
    }

    fn failed(&self, dir: usize) -> impl Fn(Error) -> ServerError {
        move |error| {
            ServerError::DataDir(format!("failed to recover {}: {error}", self.dirs[dir].0.display()))
        }
    }
}

/// Groups the frames by the log that they belong to. `found` is in the order of each directory's files.
fn assign(found: Vec<PartitionFrames>, layout: &Layout<'_>, report: &mut Report) -> Vec<Replay> {
    let mut located = Vec::new();
    for partition in found {
        match layout.locate(partition.id, partition.dir) {
            Ok(Some(place)) => located.push((place, partition)),
            Ok(None) => {}
            Err(why) => report.fail(format!("{}: {why}", layout.name(partition.id)), &[partition.dir]),
        }
    }
    // Order: as at startup, frames that a log left in another directory precede those in its own.
    located.sort_by_key(|((dir, _), partition)| (*dir == partition.dir, partition.write_order()));
    let mut replays: BTreeMap<(usize, PartitionId), Replay> = BTreeMap::new();
    for ((dir, log), partition) in located {
        let new = || Replay { dir, log, frames: Vec::new(), sources: Vec::new() };
        let replay = replays.entry((dir, partition.id)).or_insert_with(new);
        replay.frames.extend(partition.frames);
        replay.sources.push(partition.dir);
    }
    replays.into_values().collect()
}

impl OpenDir {
    /// The part of the log's catalogue entry that can be trusted.
    fn entry(&self, replay: &Replay, layout: &Layout<'_>) -> Option<Entry> {
        let log = &replay.log;
        let entry = self.catalogue.entries.get(&(log.topic.clone(), log.partition))?;
        if self.is_catalogue_current {
            let is_assigned = layout.is_assigned(log, replay.dir);
            return is_assigned.then(|| Entry { is_clean: false, ..entry.clone() });
        }
        // Without a recovery point, corruption in old records may look like a torn write, and everything
        // after it would be truncated. An outdated recovery point truncates nothing.
        layout.is_stored(log).then(|| Entry {
            topic: entry.topic.clone(),
            partition: entry.partition,
            topic_id: entry.topic_id,
            recovery: RecoveryPoint { offset: entry.recovery.offset, ..RecoveryPoint::default() },
            ..Entry::default()
        })
    }

    async fn replay(
        &self,
        replay: &mut Replay,
        layout: &Layout<'_>,
        cache: Rc<TailCache>,
    ) -> Result<Replayed, Error> {
        let (dir, now_ms) = (&replay.log, host().wall_ms());
        let entry = self.entry(replay, layout);
        let log = Log::open(self.disk.clone(), dir.clone(), layout.config(dir), entry, cache, now_ms).await?;
        let end_offset = log.end_offset();
        let lost_records = log.replay(std::mem::take(&mut replay.frames), now_ms).await?;
        for DiscardedRange { first_offset, last_offset, why } in &lost_records {
            tracing::error!(partition = %dir, first_offset, last_offset, "acknowledged records are given up: {why}");
        }
        let is_incomplete = recovery_report::report(&log) || !lost_records.is_empty();
        if is_incomplete {
            // Order: before the commit logs are removed, after which nothing shows that these offsets were
            // used.
            // Kafka: its controllers raise the leader epoch at every restart of a broker anyway.
            self.wants_new_epochs
                .get_or_try_init(|| write_atomically(&*self.disk, UNSYNCED, Vec::new()))
                .await?;
        }
        log.close().await?;
        Ok(Replayed { records: log.end_offset() - end_offset, is_incomplete })
    }
}

impl Report {
    fn add(&mut self, replayed: &Replayed) {
        self.partitions += 1;
        self.records += replayed.records;
        self.incomplete += usize::from(replayed.is_incomplete);
    }

    fn fail(&mut self, failure: String, sources: &[usize]) {
        if !self.failures.contains(&failure) {
            self.failures.push(failure);
        }
        for dir in sources {
            self.is_kept[*dir] = true;
        }
    }
}
