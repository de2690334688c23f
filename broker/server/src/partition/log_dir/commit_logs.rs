//! One core's commit log in a log directory with its group commit, and what the commit logs of earlier runs
//! hold for the core's logs.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use reactor::host;
use reactor::log_limit::LogLimit;
use storage::Error;
use storage::commit_log::{CommitLog, EarlierFile, FrameLoader, Leftover, Loss, Turns};
use storage::disk::{Class, Disk};
use storage::group_commit::GroupCommit;
use storage::log::{EarlierFiles, Log};

use crate::partition::ready_list::serving_ready_lists;
use crate::placement::PartitionId;

pub(crate) struct CommitLogs {
    /// `None` until the catalogues are read, and if the commit log is disabled.
    current: RefCell<Option<Rc<CommitLog>>>,
    group_commit: OnceCell<Rc<GroupCommit>>,
    failure_lines: Rc<LogLimit>,
    /// Used if this core hosts a shared commit log.
    pub(crate) turns: Rc<Turns>,
    /// Shared by the core's directories, because a log may have moved since its frames were written.
    pub(crate) leftovers: Rc<Leftovers>,
}

impl CommitLogs {
    pub(super) fn new(leftovers: Rc<Leftovers>) -> Self {
        Self {
            current: RefCell::default(),
            group_commit: OnceCell::new(),
            failure_lines: Rc::default(),
            turns: Rc::default(),
            leftovers,
        }
    }

    /// Call once, before any log is opened.
    pub(crate) fn start(&self, commit_log: Rc<CommitLog>) {
        assert!(self.current.replace(Some(commit_log)).is_none(), "a run has one commit log");
    }

    pub(crate) fn current(&self) -> Option<Rc<CommitLog>> {
        self.current.borrow().clone()
    }

    /// Call after all logs were closed. Returns false if the file is kept, because one of them needs it.
    pub(crate) async fn remove(&self) -> Result<bool, Error> {
        let commit_log = self.current.take();
        match commit_log {
            Some(commit_log) => commit_log.remove().await,
            None => Ok(true),
        }
    }

    /// Its task is started by the first append.
    pub(crate) fn group_commit(&self) -> &GroupCommit {
        self.group_commit.get_or_init(|| {
            let group_commit = Rc::<GroupCommit>::default();
            host().spawn(Class::Append, serving_ready_lists(group_commit.run()));
            group_commit
        })
    }

    /// Called twice a second. Writes old tails, and retries writes that failed for lack of space.
    pub(crate) fn tick(&self, directory: &Path) {
        self.group_commit.get().inspect(|group_commit| group_commit.tick());
        self.current().inspect(|commit_log| commit_log.tick());
        self.maintain(directory);
    }

    /// Starts the commit log's maintenance if any is due.
    #[inline]
    pub(crate) fn maintain(&self, directory: &Path) {
        let current = self.current.borrow();
        let Some(commit_log) = current.as_ref().filter(|it| it.needs_maintenance()) else { return };
        let (maintenance, lines, directory) =
            (commit_log.maintain(), self.failure_lines.clone(), directory.to_owned());
        let reporting = async move {
            if let Err(error) = maintenance.await
                && lines.admit(host().now_ns()).is_some()
            {
                let directory = directory.display();
                tracing::warn!(%directory, %error, "failed to free space in the commit log; logs may have to fsync individually");
            }
        };
        // The I/O has low priority, but the task does not, because appends depend on it keeping up.
        host().spawn(Class::Append, Box::pin(reporting));
    }
}

/// The frames of a core's logs in the commit logs of earlier runs, until they are replayed.
pub(crate) struct Leftovers {
    /// Those of all cores and directories. Unset until they are read.
    files: OnceCell<Arc<[EarlierFile]>>,
    logs: RefCell<BTreeMap<PartitionId, Leftover>>,
    /// Logs that were not opened yet may hold leases of earlier runs.
    has_unknown_leases: Cell<bool>,
    disks: Vec<Rc<dyn Disk>>,
    loader: FrameLoader,
}

impl Leftovers {
    pub(super) fn new(disks: Vec<Rc<dyn Disk>>) -> Self {
        Self {
            files: OnceCell::new(),
            logs: RefCell::default(),
            has_unknown_leases: Cell::new(false),
            disks,
            loader: FrameLoader::default(),
        }
    }

    /// Call once, before any log is opened.
    pub(crate) fn load(&self, files: Arc<[EarlierFile]>, follows_crash: bool, load_bytes: usize) {
        self.loader.set_limit(load_bytes);
        self.has_unknown_leases.set(follows_crash || !files.is_empty());
        assert!(self.files.set(files).is_ok(), "the commit logs are read once");
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.files.get().is_some()
    }

    pub(crate) fn add(&self, id: PartitionId, leftover: Leftover) {
        if !leftover.is_empty() {
            self.loader.announce((id.topic, id.index), &leftover);
            self.logs.borrow_mut().entry(id).or_default().merge(leftover);
        }
    }

    pub(crate) fn files(&self) -> Arc<[EarlierFile]> {
        self.files.get().cloned().unwrap_or_default()
    }

    pub(crate) fn of(&self, id: PartitionId) -> Leftover {
        self.logs.borrow().get(&id).cloned().unwrap_or_default()
    }

    pub(crate) fn has_frames(&self, id: PartitionId) -> bool {
        self.logs.borrow().get(&id).is_some_and(Leftover::has_frames)
    }

    /// The partitions that have frames.
    pub(crate) fn unreplayed(&self) -> Vec<PartitionId> {
        self.logs.borrow().iter().filter(|(_, it)| it.has_frames()).map(|(id, _)| *id).collect()
    }

    pub(crate) fn has_unknown_leases(&self) -> bool {
        self.has_unknown_leases.get()
    }

    pub(crate) fn record_leases_released(&self) {
        self.has_unknown_leases.set(false);
    }

    /// Call as soon as a log is asked for, so that frames are loaded in the order in which logs are opened.
    pub(crate) fn start_loading(&self, id: PartitionId) {
        self.loader.hasten((id.topic, id.index));
    }

    /// Frees what was loaded for a log that is not replayed for now.
    pub(crate) fn stop_loading(&self, id: PartitionId) {
        self.loader.forget((id.topic, id.index));
    }

    /// Replays a partition's frames into its newly opened log, in the directory with the index `dir`.
    pub(crate) async fn replay(&self, log: &Rc<Log>, dir: usize) -> Result<Vec<Loss>, Error> {
        if !self.is_loaded() {
            return Err(Error::Fenced("the commit logs of earlier runs were not read".to_owned()));
        }
        let (leftover, files) = (self.of(PartitionId::of(log.dir())), self.files());
        let earlier = EarlierFiles { files: &files, disks: &self.disks, dir };
        log.replay(&self.loader, &leftover, earlier, host().wall_ms()).await
    }

    /// Drops a partition's frames, which are replayed or belong to a replica that no longer exists.
    pub(crate) fn drop_frames(&self, id: PartitionId) {
        self.stop_loading(id);
        let removed = self.logs.borrow_mut().remove(&id);
        if let Some(mut leftover) = removed {
            leftover.clear();
            self.add(id, leftover);
        }
    }
}
