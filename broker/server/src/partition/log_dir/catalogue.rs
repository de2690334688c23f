//! One core's catalogue of a log directory: an entry for each of its logs, and the file that they are saved
//! in. Checkpoints append to that file, until it has doubled or an entry has to vanish from it.
//!
//! An entry is clean only while its log is closed, so a log that fails to close is recovered at the next
//! start.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;
use reactor::{budget, host};
use storage::Error;
use storage::catalogue::{self, Amendment, Entry, Frame, Header, Seal};
use storage::data_dir::partition_dir_name;
use storage::disk::Disk;
use storage::log::{CheckpointMark, Log, LogIdentity};
use storage::wait::Lock;

use crate::placement::PartitionId;
use crate::workload::{Workload, scan_map};

/// A small file may grow by this much before it is rewritten.
const AMENDMENT_BYTES_MIN: usize = 64 << 10;
/// An entry with more segments and producers is encoded in a step of its own.
const SMALL_ENTRY_ITEMS_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Catalogue {
    /// By partition directory name.
    entries: RefCell<BTreeMap<String, Entry>>,
    /// For the entries that come from a checkpoint of an open log.
    marks: RefCell<BTreeMap<PartitionId, Option<CheckpointMark>>>,
    /// The entries that checkpoints have changed since the last save.
    changed: RefCell<BTreeMap<String, Changes>>,
    /// How much may still be appended to the file. 0 until this run has written it.
    spare_bytes: Cell<usize>,
    /// Replicas that were discarded and not opened since. Some core's file may still describe them.
    discarded: RefCell<BTreeSet<PartitionId>>,
    last_run: Cell<LastRun>,
    /// The leader epoch of the metadata log in this run.
    epoch: Cell<i32>,
    /// The sequence number of the next file.
    sequence: Cell<u64>,
    /// The file has to be rewritten.
    is_dirty: Cell<bool>,
    is_urgent: Cell<bool>,
    phase: Cell<Phase>,
    /// Two writes would use the same temporary file.
    write_lock: Lock,
}

/// The parts of an entry that the file lacks.
struct Changes {
    /// The base offset of the first changed segment.
    from_offset: i64,
    producer_ids: BTreeSet<i64>,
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
        self.marks.borrow_mut().remove(&PartitionId::of_entry(&entry));
        let mut entries = self.entries.borrow_mut();
        if entries.get(&directory) != Some(&entry) {
            entries.insert(directory, entry);
            self.is_dirty.set(true);
        }
    }

    /// Brings an open log's entry up to date, and returns it.
    pub(super) fn checkpoint(&self, log: &Log) -> Ref<'_, Entry> {
        let (directory, id) = (log.dir().directory(), PartitionId::of(log.dir()));
        assert!(self.phase.get() != Phase::Sealed, "the entry of {directory} changes after the seal");
        let is_listed =
            self.entries.borrow().get(&directory).is_some_and(|it| PartitionId::of_entry(it) == id);
        let mut marks = self.marks.borrow_mut();
        let mark = marks.entry(id).or_default();
        if !is_listed {
            *mark = None;
        }
        if let Some(amendment) = log.checkpoint_since(mark) {
            self.amend(&directory, amendment);
        }
        Ref::map(self.entries.borrow(), |entries| &entries[&directory])
    }

    fn amend(&self, directory: &str, amendment: Amendment) {
        let (mut entries, mut changed) = (self.entries.borrow_mut(), self.changed.borrow_mut());
        let entry = entries.entry(directory.to_owned()).or_default();
        let none = Changes { from_offset: i64::MAX, producer_ids: BTreeSet::new() };
        let changes = changed.entry(directory.to_owned()).or_insert(none);
        changes.from_offset = amendment.changed_from().min(changes.from_offset);
        changes.producer_ids.extend(amendment.changed_producers(entry));
        let (start_offset, recovery_offset) = (entry.log_start_offset, entry.recovery.offset);
        assert!(amendment.apply(entry), "the entry of {directory} is that of its last checkpoint");
        // A corrupt amendment must not bring back the entry of a longer log.
        if entry.log_start_offset < start_offset || entry.recovery.offset < recovery_offset {
            self.invalidate_file();
        }
    }

    /// Call before the log's first append. Returns whether it replaces a discarded replica.
    pub(crate) fn record_opened(&self, log: &LogIdentity) -> bool {
        self.marks.borrow_mut().remove(&PartitionId::of(log));
        if let Some(entry) = self.entries.borrow_mut().get_mut(&log.directory()) {
            entry.is_clean = false;
        }
        self.discarded.borrow_mut().remove(&PartitionId::of(log))
    }

    /// Removes a log's entry, unless that is of another topic with the same name.
    pub(super) fn forget(&self, log: &LogIdentity) {
        self.marks.borrow_mut().remove(&PartitionId::of(log));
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
        if self.phase.get() == Phase::Sealed || (!self.is_dirty.get() && self.changed.borrow().is_empty()) {
            return Ok(());
        }
        if self.spare_bytes.get() > 0 && self.try_append(disk).await {
            return Ok(());
        }
        self.is_dirty.set(false);
        self.write(disk, directory_id, None).await.inspect_err(|_| self.is_dirty.set(true))
    }

    /// Writes the last file of this run, after all logs were closed.
    pub(crate) async fn seal(&self, disk: &dyn Disk, directory_id: Uuid, seal: Seal) -> Result<(), Error> {
        assert!(self.phase.get() == Phase::Closing, "the logs are closed before the seal");
        let _guard = self.write_lock.lock().await;
        self.phase.set(Phase::Sealed);
        self.write(disk, directory_id, Some(seal)).await
    }

    /// Returns false if the file has to be rewritten instead.
    async fn try_append(&self, disk: &dyn Disk) -> bool {
        let mut frames = Vec::new();
        for (directory, Changes { mut from_offset, mut producer_ids }) in self.changed.take() {
            if self.is_dirty.get() {
                break;
            }
            // A checkpoint may have changed the entry again meanwhile.
            if let Some(again) = self.changed.borrow().get(&directory) {
                from_offset = from_offset.min(again.from_offset);
                producer_ids.extend(&again.producer_ids);
            }
            if let Some(entry) = self.entries.borrow().get(&directory) {
                frames.push(Frame::amending(&Amendment::of(entry, from_offset, &producer_ids)));
            }
            budget::yield_if_spent().await;
        }
        self.spare_bytes.update(|spare| spare.saturating_sub(total_bytes(&frames)));
        // An entry that was replaced meanwhile, as by a move, may differ in any part.
        let is_appended =
            !self.is_dirty.get() && catalogue::append(disk, host().core() as u32, &frames).await.is_ok();
        Workload::of(frames.len()).discard(frames);
        is_appended
    }

    async fn write(&self, disk: &dyn Disk, directory_id: Uuid, seal: Option<Seal>) -> Result<(), Error> {
        let (core, sequence) = (host().core() as u32, self.sequence.replace(self.sequence.get() + 1));
        let header = Header { core, sequence, directory_id, seal, epoch: self.epoch.get() };
        // An entry that changes meanwhile is saved again.
        self.changed.take();
        let frames = self.encode_entries().await;
        self.spare_bytes.set(total_bytes(&frames).max(AMENDMENT_BYTES_MIN));
        let written = catalogue::write(disk, &header, &frames).await;
        Workload::of(frames.len()).discard(frames);
        written
    }

    async fn encode_entries(&self) -> Vec<Frame> {
        let items = |entry: &Entry| entry.segments.len() + entry.producers.len();
        let (mut frames, mut large) = (Vec::with_capacity(self.entries.borrow().len()), Vec::new());
        let mut encode_small = |directory: &String, entry: &Entry| {
            if items(entry) > SMALL_ENTRY_ITEMS_MAX {
                large.push(directory.clone());
            } else {
                frames.push(Frame::new(entry));
            }
        };
        scan_map(&self.entries, &mut encode_small).await;
        for directory in large {
            budget::yield_if_spent().await;
            let Some(entry) = self.entries.borrow().get(&directory).cloned() else { continue };
            frames.push(Workload::of(items(&entry)).run(move || Frame::new(&entry)).await);
        }
        frames
    }
}

fn total_bytes(frames: &[Frame]) -> usize {
    frames.iter().map(|frame| frame.as_bytes().len()).sum()
}
