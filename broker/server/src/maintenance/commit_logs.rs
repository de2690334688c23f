//! Creates this core's commit logs and replays those of earlier runs. These are indexed before any log is
//! opened, each log replays its frames when it opens, and a file is removed once no log needs it.

use std::collections::BTreeSet;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use reactor::{Hardware, host, recent_ns};
use storage::Error;
use storage::commit_log::{
    Clock, CommitLog, EarlierFile, Leftover, Options, Scan, ScanOptions, Sharing, file_name, remove_marker,
};
use storage::data_dir::list_partitions;
use storage::disk::Class;
use storage::lease::{Lease, LeaseFiles};

use super::Maintenance;
use crate::context::CoreContext;
use crate::partition::log_dir::LogDir;
use crate::partition::recovery_report;
use crate::placement::PartitionId;

pub(crate) mod budget;
pub(crate) mod files;
mod sharing;

use budget::ReplayBudget;
use files::LeftoverFiles;
use sharing::DirPeers;

/// With default settings, a commit log may grow to this size. It bounds what a core reads after a crash.
const ELASTIC_FILE_BYTES_MAX: u64 = 1 << 30;

/// A file that could not be read, with the index of its directory.
pub(crate) type UnreadableFile = (usize, Error);

/// What a core's logs still need after an attempt to replay them.
#[derive(Default)]
struct Unreplayed {
    partitions: usize,
    /// Indexes into the earlier files.
    files: BTreeSet<usize>,
}

impl Maintenance {
    /// Core 0 only, before any log is opened: gives every core the leftover frames of its partitions and a
    /// commit log of its own.
    pub(crate) async fn load_commit_logs(self: &Rc<Self>) -> Result<(), UnreadableFile> {
        let mut listed = Vec::new();
        for (dir, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            listed.push(LeftoverFiles::list(&*log_dir.disk).await.map_err(|error| (dir, error))?);
        }
        let listed = Arc::new(listed);
        let scan = |core| {
            let listed = listed.clone();
            self.on(core, async move |it| it.scan_own_share(&listed).await)
        };
        let (mut files, mut by_owner) = (Vec::new(), vec![Vec::new(); self.context.cores]);
        for scans in join_all((0..self.replay_budget().scanning_cores).map(scan)).await {
            for Scan { file, logs } in scans? {
                recovery_report::report_commit_log(&self.partitions.log_dirs[file.dir].location.path, &file);
                files.push(file);
                for ((topic, index), leftover) in logs {
                    let id = PartitionId { topic, index };
                    by_owner[self.context.owner(id)].push((id, leftover));
                }
            }
        }
        let (files, hardware) = (Arc::<[EarlierFile]>::from(files), host().hardware());
        let distributing = by_owner.into_iter().enumerate().map(|(core, logs)| {
            let (listed, files, hardware) = (listed.clone(), files.clone(), hardware.clone());
            self.context.mailbox.on(core, move |maintenance: &Rc<Self>| {
                maintenance.load_leftovers(files, logs);
                maintenance.start_commit_logs(&listed, &hardware);
                Box::pin(ready(()))
            })
        });
        join_all(distributing).await;
        Ok(())
    }

    /// A log that a client requests is opened at once, in addition.
    fn replay_budget(&self) -> ReplayBudget {
        let config = &self.context.config;
        let tails =
            config.cores.iter().map(|it| it.commit_log.unwritten_bytes).fold(0, usize::saturating_add);
        ReplayBudget::new(config.memory.replay_bytes, self.context.cores, tails)
    }

    /// Reads this core's share of the files, one at a time.
    async fn scan_own_share(&self, listed: &[LeftoverFiles]) -> Result<Vec<Scan>, UnreadableFile> {
        let files = listed.iter().enumerate().flat_map(|(dir, it)| it.names().map(move |name| (dir, name)));
        let budget = self.replay_budget();
        let own: Vec<_> = files.skip(self.context.core).step_by(budget.scanning_cores).collect();
        let mut scans = Vec::new();
        for (dir, name) in own {
            let (cache_bytes, cache_bytes_max) = budget.cache_of(listed, (dir, name));
            let options = ScanOptions { cache_bytes, cache_bytes_max, is_salvaging: false };
            let disk = &*self.partitions.log_dirs[dir].disk;
            let scan = Scan::read(disk, (dir, name), options, &mut |_| {}).await;
            scans.push(scan.map_err(|error| (dir, error))?);
        }
        Ok(scans)
    }

    fn load_leftovers(&self, files: Arc<[EarlierFile]>, logs: Vec<(PartitionId, Leftover)>) {
        let (log_dirs, leftovers) = (&self.partitions.log_dirs, self.partitions.leftovers());
        let follows_crash = log_dirs.iter().any(|it| it.catalogue.follows_crash());
        leftovers.load(files, follows_crash, self.replay_budget().load_bytes);
        logs.into_iter().for_each(|(id, leftover)| leftovers.add(id, leftover));
    }

    fn start_commit_logs(&self, listed: &[LeftoverFiles], hardware: &Hardware) {
        let CoreContext { core, cores, ref config, ref mailbox, .. } = *self.context;
        let Some(mut limits) = config.commit_log_limits(core) else { return };
        let dirs = self.partitions.log_dirs.iter().filter(|it| it.location.is_log_dir).count().max(1);
        limits.unwritten_bytes /= dirs;
        if config.cores[core].is_commit_log_elastic {
            limits.file_bytes_max = ELASTIC_FILE_BYTES_MAX;
            limits.unwritten_bytes_max = config.memory.unwritten_bytes / cores / dirs;
        }
        let node =
            |core| config.commit_log_limits(core).map(|_| *hardware.numa_nodes.get(core).unwrap_or(&0));
        let nodes: Vec<_> = (0..cores).map(node).collect();
        let pinned = config.pins.cores();
        let clock = Some(Clock { now_ns: || host().now_ns(), recent_ns, sleep: |time| host().sleep(time) });
        let fixed_mode = config.cores[core].commit_mode;
        for (dir, (log_dir, files)) in self.partitions.log_dirs.iter().zip(listed).enumerate() {
            let sharing = sharing::host_of(core, dir, &nodes, &pinned).map(|host| {
                let (host, mailbox) = (host as u32, mailbox.clone());
                let file = file_name(host, files.next_number()).into();
                Sharing { host, peers: Rc::new(DirPeers { mailbox, dir, file }) }
            });
            let options = Options { durability: log_dir.durability, cores, sharing, clock, fixed_mode };
            let (disk, name) = (log_dir.disk.clone(), (core as u32, files.next_number()));
            log_dir.commit_logs.start(CommitLog::new(disk, name, host().random(), limits, options));
        }
    }

    /// Core 0 only, once clients are served: runs [`Self::replay_leftover_commit_logs`] in the background.
    pub(crate) fn spawn_commit_log_replay(self: &Rc<Self>) {
        let maintenance = self.clone();
        let replay = async move {
            maintenance.replay_leftover_commit_logs().await;
            let has_commit_log = |core| maintenance.context.config.commit_log_limits(core).is_some();
            // If commit logs are enabled, a core may be about to create one and relies on the existing
            // marker.
            if !(0..maintenance.context.cores).any(has_commit_log) {
                maintenance.remove_commit_log_markers().await;
            }
        };
        host().spawn(Class::Append, Box::pin(replay));
    }

    /// Core 0 only: opens every log that has frames in the commit logs of earlier runs or a lease on one,
    /// then removes the files that no log needs. The shutdown, `millstream recover` or the next startup tries
    /// the others again.
    pub(crate) async fn replay_leftover_commit_logs(self: &Rc<Self>) {
        let replay = |core| self.on(core, async |it| it.replay_own_logs().await);
        let by_core = join_all((0..self.context.cores).map(replay)).await;
        let partitions: usize = by_core.iter().map(|it| it.partitions).sum();
        if partitions > 0 {
            tracing::warn!(partitions, "failed to replay some logs; keeping earlier commit logs");
        }
        let files = self.partitions.leftovers().files();
        let is_needed = |at: usize| by_core.iter().any(|it| it.files.contains(&at));
        for (dir, log_dir) in self.partitions.log_dirs.iter().enumerate() {
            let unneeded = files.iter().enumerate().filter(|(at, it)| it.dir == dir && !is_needed(*at));
            if let Err(error) = files::remove(&*log_dir.disk, unneeded.map(|(_, file)| file).collect()).await
            {
                let directory = log_dir.location.path.display();
                tracing::warn!(%directory, %error, "failed to remove the commit logs of earlier runs");
            }
        }
    }

    async fn replay_own_logs(&self) -> Unreplayed {
        let (leftovers, mut unreplayed) = (self.partitions.leftovers(), Unreplayed::default());
        if !leftovers.has_unknown_leases() {
            return unreplayed;
        }
        // Clients are more likely to wait for the logs with frames.
        let mut failed = self.release_leases(leftovers.unreplayed()).await;
        let (files, mut is_complete) = (leftovers.files(), true);
        for log_dir in &self.partitions.log_dirs {
            match self.possible_lease_holders(log_dir).await {
                Ok(ids) => failed.extend(self.release_leases(ids).await),
                Err(_) => is_complete = false,
            }
        }
        for id in &failed {
            let (leftover, lease) = (leftovers.of(*id), self.stored_lease(*id).await.ok().flatten());
            unreplayed.files.extend((0..files.len()).filter(|at| leftover.needs(lease, &files[*at])));
        }
        if !is_complete {
            unreplayed.files.extend(0..files.len());
        } else if failed.is_empty() {
            leftovers.record_leases_released();
        }
        Unreplayed { partitions: failed.len(), ..unreplayed }
    }

    /// This core's logs in a directory that were not closed cleanly.
    async fn possible_lease_holders(&self, log_dir: &LogDir) -> Result<Vec<PartitionId>, Error> {
        let listed = list_partitions(&*log_dir.disk).await?.partitions;
        let entries = log_dir.catalogue.entries();
        let unclean = listed.iter().filter(|(name, _)| entries.get(name).is_none_or(|entry| !entry.is_clean));
        let ids = unclean.filter_map(|(_, it)| self.context.partition_id(&it.topic, it.partition).ok());
        Ok(ids.filter(|id| self.context.owner(*id) == self.context.core).collect())
    }

    /// Returns the partitions for which it failed.
    async fn release_leases(&self, ids: Vec<PartitionId>) -> BTreeSet<PartitionId> {
        let releasing = stream::iter(ids).map(async |id| (!self.release_lease(id).await).then_some(id));
        releasing.buffer_unordered(self.replay_budget().logs_per_core).filter_map(ready).collect().await
    }

    /// Returns whether the partition needs no commit log of an earlier run any more.
    async fn release_lease(&self, id: PartitionId) -> bool {
        let leftovers = self.partitions.leftovers();
        let is_open = self.partitions.existing(id).is_some_and(|partition| partition.log().is_some());
        let may_have_frames =
            leftovers.has_frames(id) || leftovers.files().iter().any(EarlierFile::concerns_all_logs);
        if !is_open && !may_have_frames && self.has_no_lease(id).await {
            return true;
        }
        if !self.context.has_replica(id) {
            leftovers.drop_frames(id);
            return true;
        }
        let Ok(partition) = self.partitions.get(id) else {
            // It has released its lease if it has moved to another core. A missing directory may come back.
            return self.context.owner(id) != self.context.core;
        };
        let _guard = partition.stay();
        // A failure to open has already been logged.
        let Ok(log) = partition.opened().await else { return false };
        log.release_earlier_lease().await.is_ok()
    }

    async fn has_no_lease(&self, id: PartitionId) -> bool {
        let Some((log_dir, log)) = self.partitions.log_dir(id).zip(self.context.log_identity(id)) else {
            return true;
        };
        LeaseFiles::is_durably_released(&*log_dir.disk, &log.directory()).await.unwrap_or(false)
    }

    async fn stored_lease(&self, id: PartitionId) -> Result<Option<Lease>, Error> {
        let Some((log_dir, log)) = self.partitions.log_dir(id).zip(self.context.log_identity(id)) else {
            return Ok(None);
        };
        Ok(LeaseFiles::read(&*log_dir.disk, &log.directory()).await?.lease())
    }

    /// Core 0 only, once no core will create another commit log: removes the marker from each log directory
    /// without a commit log.
    pub(crate) async fn remove_commit_log_markers(&self) {
        for log_dir in &self.partitions.log_dirs {
            if let Err(error) = remove_marker(&*log_dir.disk).await {
                tracing::warn!(
                    directory = %log_dir.location.path.display(),
                    %error,
                    "failed to remove the commit log marker; run `millstream recover` before Apache Kafka"
                );
            }
        }
    }

    /// Core 0 only, after all cores have closed their logs: removes the commit logs. One that a log still
    /// needs stays for the next startup.
    pub(crate) async fn close_commit_logs(&self) {
        let cores = 0..self.context.cores;
        let needed = join_all(cores.clone().map(|core| self.on(core, async |it| it.needed_hosts()))).await;
        let needed = Arc::new(needed.concat());
        let close = |core| {
            let needed = needed.clone();
            self.on(core, async move |it| it.close_own_commit_logs(&needed).await)
        };
        join_all(cores.map(close)).await;
    }

    /// The shared commit logs that this core's logs need, by directory and core.
    fn needed_hosts(&self) -> Vec<(usize, usize)> {
        let host =
            |it: &Rc<LogDir>| Some((it.location.index, it.commit_logs.current()?.needed_host()? as usize));
        self.partitions.log_dirs.iter().filter_map(host).collect()
    }

    async fn close_own_commit_logs(&self, needed: &[(usize, usize)]) {
        for log_dir in &self.partitions.log_dirs {
            let is_needed = needed.contains(&(log_dir.location.index, self.context.core));
            match if is_needed { Ok(false) } else { log_dir.commit_logs.remove().await } {
                Ok(true) => {}
                Ok(false) => {
                    tracing::error!("a log could not be closed; the commit log stays for the next start")
                }
                Err(error) => tracing::warn!(%error, "failed to remove the commit log"),
            }
        }
    }
}
