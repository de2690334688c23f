//! One core's catalogue of a log directory: an entry for each of its logs, and the file that they are saved
//! in.
//!
//! An entry is clean only while its log is closed, so a log that fails to close is recovered at the next
//! start.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::catalogue::{self, Entry, Frame, Header, Seal};
use storage::data_dir::partition_dir_name;
use storage::disk::Disk;
use storage::log::LogIdentity;
use tokio::sync::Mutex;

use crate::placement::PartitionId;
use crate::workload::{Workload, scan_map};

#[derive(Default)]
pub(crate) struct Catalogue {
    /// By partition directory name.
    entries: RefCell<BTreeMap<String, Entry>>,
    /// Replicas that were discarded and not opened since. Some core's file may still describe them.
    discarded: RefCell<BTreeSet<PartitionId>>,
    last_run: Cell<LastRun>,
    /// The leader epoch of the metadata log in this run.
    epoch: Cell<i32>,
    /// The sequence number of the next file.
    sequence: Cell<u64>,
    /// The entries have changes that are not in the file.
    is_dirty: Cell<bool>,
    is_urgent: Cell<bool>,
    phase: Cell<Phase>,
    /// Two writes would use the same temporary file.
    write_lock: Mutex<()>,
}

/// How the previous broker left the directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastRun {
    #[default]
    Crashed,
    /// It closed its logs, but the catalogues are not those of that shutdown.
    Closed,
    /// It sealed the catalogues, which therefore list every log that has a directory.
    Sealed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    /// The shutdown is closing the open logs, so no other may come into use.
    Closing,
    Sealed,
}

impl Catalogue {
    /// Call once, before any log is opened. `sequence` is above that of every file.
    pub(crate) fn start(&self, last_run: LastRun, epoch: i32, sequence: u64) {
        self.last_run.set(last_run);
        self.epoch.set(epoch);
        self.sequence.set(sequence);
    }

    /// Adds an entry that a file has.
    pub(crate) fn load(&self, entry: Entry) {
        self.entries.borrow_mut().insert(partition_dir_name(&entry.topic, entry.partition), entry);
    }

    /// Whether a log without an entry is known to be empty.
    pub(crate) fn is_complete(&self) -> bool {
        self.last_run.get() == LastRun::Sealed
    }

    pub(crate) fn follows_crash(&self) -> bool {
        self.last_run.get() == LastRun::Crashed
    }

    /// Do not hold the result across an await.
    pub(crate) fn entries(&self) -> Ref<'_, BTreeMap<String, Entry>> {
        self.entries.borrow()
    }

    /// Visits the entries, and yields whenever the budget is spent.
    pub(crate) async fn scan(&self, visit: &mut dyn FnMut(&Entry)) {
        scan_map(&self.entries, &mut |_, entry| visit(entry)).await;
    }

    /// The log's entry, unless that is of another topic with the same name.
    pub(crate) fn entry(&self, log: &LogIdentity) -> Option<Entry> {
        self.entries.borrow().get(&log.directory()).filter(|it| it.topic_id == log.topic_id.0).cloned()
    }

    pub(super) fn update(&self, entry: Entry) {
        let directory = partition_dir_name(&entry.topic, entry.partition);
        assert!(self.phase.get() != Phase::Sealed, "the entry of {directory} changes after the seal");
        let mut entries = self.entries.borrow_mut();
        if entries.get(&directory) != Some(&entry) {
            entries.insert(directory, entry);
            self.is_dirty.set(true);
        }
    }

    /// Call before the log's first append. Returns whether it replaces a discarded replica.
    pub(crate) fn record_opened(&self, log: &LogIdentity) -> bool {
        if let Some(entry) = self.entries.borrow_mut().get_mut(&log.directory()) {
            entry.is_clean = false;
        }
        self.discarded.borrow_mut().remove(&PartitionId::of(log))
    }

    /// Removes a log's entry, unless that is of another topic with the same name.
    pub(super) fn forget(&self, log: &LogIdentity) {
        let (directory, mut entries) = (log.directory(), self.entries.borrow_mut());
        if entries.get(&directory).is_some_and(|entry| entry.topic_id == log.topic_id.0) {
            entries.remove(&directory);
            self.is_dirty.set(true);
        }
    }

    pub(super) fn discard(&self, log: &LogIdentity) {
        self.discarded.borrow_mut().insert(PartitionId::of(log));
    }

    pub(crate) fn is_discarded(&self, id: PartitionId) -> bool {
        self.discarded.borrow().contains(&id)
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence.get()
    }

    /// Makes the next file outrank those of a core that has reached `sequence`. Of two files that list a log,
    /// startup takes the one with the higher number.
    pub(crate) fn outrank(&self, sequence: u64) {
        self.sequence.set(self.sequence.get().max(sequence));
        self.is_dirty.set(true);
    }

    /// Has the file rewritten although no entry has changed.
    pub(crate) fn invalidate_file(&self) {
        self.is_dirty.set(true);
    }

    /// Has the next checkpoint run at once, for example so that another crash does not repeat a recovery.
    pub(crate) fn hasten(&self) {
        self.is_urgent.set(true);
    }

    pub(crate) fn take_urgency(&self) -> bool {
        self.is_urgent.take()
    }

    pub(crate) fn start_closing(&self) {
        self.phase.set(Phase::Closing);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.phase.get() != Phase::Running
    }

    /// Brings the file up to date. Do not cancel the future.
    pub(crate) async fn save(&self, disk: &dyn Disk, directory_id: Uuid) -> Result<(), Error> {
        let _guard = self.write_lock.lock().await;
        if self.phase.get() == Phase::Sealed || !self.is_dirty.take() {
            return Ok(());
        }
        self.write(disk, directory_id, None).await.inspect_err(|_| self.is_dirty.set(true))
    }

    /// Writes the last file of this run, after all logs were closed.
    pub(crate) async fn seal(&self, disk: &dyn Disk, directory_id: Uuid, seal: Seal) -> Result<(), Error> {
        assert!(self.phase.get() == Phase::Closing, "the logs are closed before the seal");
        let _guard = self.write_lock.lock().await;
        self.phase.set(Phase::Sealed);
        self.write(disk, directory_id, Some(seal)).await
    }

    async fn write(&self, disk: &dyn Disk, directory_id: Uuid, seal: Option<Seal>) -> Result<(), Error> {
        let (core, sequence) = (host().core() as u32, self.sequence.replace(self.sequence.get() + 1));
        let header = Header { core, sequence, directory_id, seal, epoch: self.epoch.get() };
        // An entry that changes meanwhile makes the catalogue dirty again.
        let mut frames = Vec::with_capacity(self.entries.borrow().len());
        self.scan(&mut |entry| frames.push(Frame::new(entry))).await;
        let written = catalogue::write(disk, &header, &frames).await;
        Workload::of(frames.len()).discard(frames);
        written
    }
}
