//! Offline recovery: replays the commit logs of a crashed broker into its segments, then removes them.
//!
//! This is a subset of startup, and leaves the directories as a crash would: it writes no catalogue and no
//! clean shutdown marker. So it can be killed at any point, and the next broker still sees an unclean
//! shutdown.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::cache::TailCache;
use storage::catalogue::{self, Entry, MergedCatalogue, RecoveryPoint};
use storage::checkpoint::write_atomically;
use storage::commit_log::{
    EarlierFile, FrameLoader, Leftover, Limits, LogKey, Loss, LossCause, Scan, ScanOptions, remove_marker,
};
use storage::disk::{Disk, LocalFuture};
use storage::format::UNSYNCED;
use storage::log::{EarlierFiles, Log, LogIdentity};
use tokio::sync::OnceCell;

use crate::ServerError;
use crate::maintenance::catalogues::LastShutdown;
use crate::maintenance::commit_logs::budget::ReplayBudget;
use crate::maintenance::commit_logs::files::{self, LeftoverFiles};
use crate::partition::recovery_report;
use crate::placement::PartitionId;

pub use self::layout::NodeMetadata;

mod layout;
mod log_starts;

use layout::Layout;

/// The memory limit of a recovery that has no configuration.
pub const DEFAULT_MEMORY_BYTES: usize = 256 << 20;

/// An offline recovery of one node's data directories. The caller holds their locks.
pub struct Recovery {
    /// Each directory with its `directory.id`.
    pub dirs: Vec<(PathBuf, Uuid)>,
    /// `None` if no directory has a readable metadata log.
    pub metadata: Option<NodeMetadata>,
    /// Gives up the records of commit logs that are corrupt, unreadable or missing, instead of keeping them.
    pub is_salvaging: bool,
    /// The process's memory limit.
    pub memory_bytes: usize,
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
    /// What a salvage would give up, or has given up: a partition and its offsets, each with the reason.
    pub losses: Vec<String>,
    /// For each directory, whether its commit logs and marker were kept.
    pub is_kept: Vec<bool>,
}

/// A log and the frames to replay into it.
struct Replay {
    /// The index of the log's data directory.
    dir: usize,
    log: LogIdentity,
    leftover: Leftover,
}

impl Replay {
    fn key(&self) -> LogKey {
        (self.log.topic_id, self.log.partition)
    }

    /// The data directories whose commit logs the log may need.
    fn sources(&self) -> Vec<usize> {
        self.leftover.dirs().chain([self.dir]).collect()
    }
}

struct Replayed {
    records: i64,
    is_incomplete: bool,
    /// The losses that only a salvage accepts.
    corruption: Vec<Loss>,
}

/// One data directory while its logs are replayed.
struct OpenDir {
    disk: Rc<dyn Disk>,
    catalogue: MergedCatalogue,
    /// False if Apache Kafka may have changed the files since the catalogue was written.
    is_catalogue_current: bool,
    is_salvaging: bool,
    /// Set once the marker that makes the next start raise all leader epochs is durable.
    wants_new_epochs: OnceCell<()>,
}

impl Recovery {
    /// Runs on a core, with one disk for each of the directories.
    pub fn run<'a>(&'a self, disks: &'a [Rc<dyn Disk>]) -> LocalFuture<'a, Result<Report, ServerError>> {
        Box::pin(self.recover(disks))
    }

    async fn recover(&self, disks: &[Rc<dyn Disk>]) -> Result<Report, ServerError> {
        let (mut listed, mut layout) = (Vec::new(), Layout::new(self.metadata.as_ref()));
        for (dir, disk) in disks.iter().enumerate() {
            listed.push(LeftoverFiles::list(&**disk).await.map_err(self.failed(dir))?);
            layout.add(&**disk, self.dirs[dir].1).await.map_err(self.failed(dir))?;
        }
        // Each core with a commit log had one budget for its tails in all directories.
        let cores = listed.iter().map(|it| it.names().count()).max().unwrap_or(0);
        let replay_bytes = config::MemoryPlan::new(self.memory_bytes).replay_bytes;
        let budget = ReplayBudget::new(replay_bytes, 1, cores * Limits::default().unwritten_bytes);
        let (files, mut logs) = self.scan(disks, &listed, budget).await?;
        let mut report = Report { is_kept: vec![false; disks.len()], ..Report::default() };
        layout.lease_holders().for_each(|id| _ = logs.entry(id).or_default());
        if files.iter().any(EarlierFile::concerns_all_logs) {
            layout.stored().for_each(|id| _ = logs.entry(id).or_default());
        }
        let replays = assign(logs, &layout, &mut report);
        let mut dirs = BTreeMap::new();
        for dir in (0..disks.len()).filter(|dir| replays.iter().any(|replay| replay.dir == *dir)) {
            dirs.insert(dir, self.open_dir(dir, &disks[dir]).await.map_err(self.failed(dir))?);
        }
        let loader = FrameLoader::default();
        loader.set_limit(budget.load_bytes);
        replays.iter().for_each(|replay| loader.announce(replay.key(), &replay.leftover));
        let replaying = stream::iter(replays).map(async |replay| {
            let earlier = EarlierFiles { files: &files, disks, dir: replay.dir };
            let replayed = dirs[&replay.dir].replay(&replay, &layout, &loader, earlier).await;
            loader.forget(replay.key());
            (self.dirs[replay.dir].0.join(replay.log.directory()), replay.sources(), replayed)
        });
        for (path, sources, replayed) in
            replaying.buffer_unordered(budget.logs_per_core).collect::<Vec<_>>().await
        {
            match replayed {
                Ok(replayed) => report.add(&path, &replayed, if self.is_salvaging { &[] } else { &sources }),
                Err(error) => report.fail(format!("{}: {error}", path.display()), &sources),
            }
        }
        let is_postponed = !self.is_salvaging && !report.losses.is_empty();
        for file in files.iter().filter(|file| is_postponed && file.concerns_all_logs()) {
            report.is_kept[file.dir] = true;
        }
        report.failures.sort();
        report.losses.sort();
        for (dir, disk) in disks.iter().enumerate().filter(|(dir, _)| !report.is_kept[*dir]) {
            // Order: before the marker lets Apache Kafka in.
            log_starts::save(&**disk).await.map_err(self.failed(dir))?;
            files::remove(&**disk, files.iter().filter(|file| file.dir == dir).collect())
                .await
                .map_err(self.failed(dir))?;
            remove_marker(&**disk).await.map_err(self.failed(dir))?;
        }
        Ok(report)
    }

    async fn scan(
        &self,
        disks: &[Rc<dyn Disk>],
        listed: &[LeftoverFiles],
        budget: ReplayBudget,
    ) -> Result<(Vec<EarlierFile>, BTreeMap<PartitionId, Leftover>), ServerError> {
        let names = listed.iter().enumerate().flat_map(|(dir, it)| it.names().map(move |name| (dir, name)));
        let (mut files, mut all) = (Vec::new(), BTreeMap::<PartitionId, Leftover>::new());
        for (dir, name) in names {
            let (cache_bytes, cache_bytes_max) = budget.cache_of(listed, (dir, name));
            let options = ScanOptions { cache_bytes, cache_bytes_max, is_salvaging: true };
            let scan = Scan::read(&*disks[dir], (dir, name), options, &mut |_| {}).await;
            let Scan { file, logs } = scan.map_err(self.failed(dir))?;
            recovery_report::report_commit_log(&self.dirs[dir].0, &file);
            files.push(file);
            for ((topic, index), leftover) in logs {
                all.entry(PartitionId { topic, index }).or_default().merge(leftover);
            }
        }
        Ok((files, all))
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
        let (disk, is_salvaging) = (disk.clone(), self.is_salvaging);
        Ok(OpenDir { disk, catalogue, is_catalogue_current, is_salvaging, wants_new_epochs: OnceCell::new() })
    }

    fn failed(&self, dir: usize) -> impl Fn(Error) -> ServerError {
        move |error| {
            ServerError::DataDir(format!("failed to recover {}: {error}", self.dirs[dir].0.display()))
        }
    }
}

/// Finds the log of each partition that may need a commit log.
fn assign(logs: BTreeMap<PartitionId, Leftover>, layout: &Layout<'_>, report: &mut Report) -> Vec<Replay> {
    let mut replays = Vec::new();
    for (id, leftover) in logs {
        let found_in: Vec<usize> = leftover.dirs().collect();
        match layout.locate(id, &found_in) {
            Ok(place) => replays.extend(place.map(|(dir, log)| Replay { dir, log, leftover })),
            Err(why) => report.fail(format!("{}: {why}", layout.name(id)), &found_in),
        }
    }
    replays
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
        replay: &Replay,
        layout: &Layout<'_>,
        loader: &FrameLoader,
        earlier: EarlierFiles<'_>,
    ) -> Result<Replayed, Error> {
        let (dir, entry, now_ms) = (&replay.log, self.entry(replay, layout), host().wall_ms());
        let cache = Rc::new(TailCache::new(0));
        let log = Log::open(self.disk.clone(), dir.clone(), layout.config(dir), entry.clone(), cache, now_ms)
            .await?;
        let entry = entry.unwrap_or_else(|| Entry { topic_id: dir.topic_id.0, ..Entry::default() });
        // Otherwise closing the log would record its missing segments as deleted. Whether retention or compaction
        // explains them is for the next start to decide, which knows the topic's policy.
        log.reinstate_missing_start(&entry, 0, false).await?;
        let end_offset = log.end_offset();
        let losses = log.replay(loader, &replay.leftover, earlier, now_ms).await?;
        let is_corruption = |loss: &&Loss| !matches!(loss.cause, LossCause::Discarded(_));
        let (corruption, records): (Vec<_>, _) =
            (losses.iter().filter(is_corruption).cloned().collect(), log.end_offset() - end_offset);
        // The log keeps its lease, so the loss is found again.
        let is_postponed = !corruption.is_empty() && !self.is_salvaging;
        let is_incomplete = recovery_report::report(&log, if is_postponed { &[] } else { &losses });
        // The log keeps its own marker, so the next start raises the epoch.
        recovery_report::report_write_cache(&log);
        if is_incomplete {
            // Order: before the commit logs are removed, after which nothing shows that these offsets were
            // used.
            // Kafka: its controllers raise the leader epoch at every restart of a broker anyway.
            self.wants_new_epochs
                .get_or_try_init(|| write_atomically(&*self.disk, UNSYNCED, Vec::new()))
                .await?;
        }
        if !is_postponed {
            log.close().await?;
        }
        Ok(Replayed { records, is_incomplete, corruption })
    }
}

impl Report {
    /// `kept` are the directories whose commit logs stay if the log at `path` has a loss through corruption.
    fn add(&mut self, path: &Path, replayed: &Replayed, kept: &[usize]) {
        self.partitions += 1;
        self.records += replayed.records;
        self.incomplete += usize::from(replayed.is_incomplete);
        for loss in &replayed.corruption {
            self.losses.push(format!("{}: {loss}", path.display()));
            kept.iter().for_each(|dir| self.is_kept[*dir] = true);
        }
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
