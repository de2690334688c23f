//! Moves a replica to another log directory while it is being written and read (AlterReplicaLogDirs).
//!
//! The log is copied in small steps into a future replica, `<topic>-<partition>.<id>-future`, while appends
//! and reads continue in the old directory. When almost nothing is left to copy:
//!
//! 1. New requests wait. The log is closed, the rest is copied, and the future replica is made durable.
//! 2. The new directory is recorded in the metadata.
//! 3. The old partition directory is renamed to `-delete`.
//! 4. The future replica gets its final name. The log is opened there, and the waiting requests continue.
//! 5. The old partition directory is removed in the background.
//!
//! Invariant: while the metadata names a directory in which the partition has a `-future`, nothing is
//! appended elsewhere.
//!
//! This makes a crash at any point recoverable. If the metadata names the future replica's directory, that
//! replica is complete, and startup finishes steps 3 and 4. Otherwise the old log is authoritative and the
//! move starts again. The names and the order are Apache Kafka's, so Kafka recovers an interrupted move the
//! same way.
//!
//! A failed move is abandoned: before the log continues in the old directory, the future replica is discarded
//! or the metadata names the old directory again.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use protocol::ids::Uuid;
use reactor::host;
use storage::Error;
use storage::catalogue::Entry;
use storage::copy::{Copy, Pause};
use storage::data_dir::{FolderState, folder_name_aside, list_partitions};
use storage::disk::{Class, Disk};
use storage::folder;
use storage::log::{Log, Removal};

use super::home::Home;
use super::{Partition, State, leftovers};

/// Most bytes left to copy while requests are blocked.
const REST_BYTES_MAX: u64 = 4 << 20;
/// The pause between rounds of copying new appends, or of waiting for a compaction to finish.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// How often to poll for the log's last flush to complete.
const FLUSH_STEP: Duration = Duration::from_micros(200);

/// The error text of a cancelled move.
const CALLED_OFF: &str = "the move was cancelled";

/// A partition's move state.
#[derive(Default)]
pub(super) struct Moving {
    wanted: RefCell<Option<Rc<Move>>>,
    /// True while the log is closed for the switch to the new directory.
    pub(super) rests: Cell<bool>,
}

/// The destination and progress of a move.
pub(crate) struct Move {
    pub(crate) to: Rc<Home>,
    /// The directory name of the future replica.
    folder: String,
    /// Bytes copied so far; may slightly exceed the future replica's size.
    pub(crate) copied_bytes: Cell<u64>,
    /// True once copying has started. Compaction pauses meanwhile.
    is_under_way: Cell<bool>,
    is_called_off: Cell<bool>,
    /// True once the metadata may name the new directory.
    is_decided: Cell<bool>,
}

impl Move {
    fn check(&self) -> Result<(), Error> {
        if self.is_called_off.get() {
            Err(Error::Fenced(CALLED_OFF.to_owned()))
        } else if self.to.is_full.get() {
            Err(Error::Full)
        } else {
            Ok(())
        }
    }

    /// Cancels the move. Has no effect once the metadata names the new directory.
    pub(crate) fn call_off(&self) {
        self.is_called_off.set(true);
    }

    /// The future replica's approximate offset lag. Segments are copied oldest first.
    pub(crate) fn lag(&self, log: &Log) -> i64 {
        let mut left = self.copied_bytes.get();
        let missing = log.segments().into_iter().find(|segment| {
            let is_whole = left >= u64::from(segment.bytes);
            left = left.saturating_sub(segment.bytes.into());
            !is_whole
        });
        missing.map_or(0, |missing| log.end_offset() - missing.base_offset)
    }

    pub(crate) fn is_called_off(&self) -> bool {
        self.is_called_off.get()
    }

    /// Whether it is too late to cancel the move.
    pub(crate) fn is_decided(&self) -> bool {
        self.is_decided.get()
    }

    pub(crate) fn decide(&self) {
        self.is_decided.set(true);
    }
}

impl Partition {
    /// The move that is requested or in progress.
    pub(crate) fn moving(&self) -> Option<Rc<Move>> {
        self.moving.wanted.borrow().clone()
    }

    pub(crate) fn want_move(&self, to: Rc<Home>) -> Rc<Move> {
        let id = Uuid::from_u64_pair(host().random(), host().random());
        let wanted = Rc::new(Move {
            to,
            folder: folder_name_aside(&self.topic, self.index, FolderState::Future, id),
            copied_bytes: Cell::new(0),
            is_under_way: Cell::new(false),
            is_called_off: Cell::new(false),
            is_decided: Cell::new(false),
        });
        *self.moving.wanted.borrow_mut() = Some(wanted.clone());
        wanted
    }

    /// Clears a finished move, unless another has been requested since.
    pub(crate) fn move_is_over(&self, ended: &Rc<Move>) {
        self.moving.wanted.borrow_mut().take_if(|it| Rc::ptr_eq(it, ended));
    }

    /// Whether the log is being copied to another directory.
    pub(crate) fn is_copied(&self) -> bool {
        self.moving.wanted.borrow().as_ref().is_some_and(|it| it.is_under_way.get())
    }

    /// Whether `log` has been replaced by another instance, or is about to be.
    pub(crate) fn has_left(&self, log: &Rc<Log>) -> bool {
        match &*self.state.borrow() {
            State::Open(now) => !Rc::ptr_eq(now, log),
            State::Opening(_) => true,
            State::Closed(_) | State::Offline(_) => false,
        }
    }

    pub(super) fn forget_move(&self) {
        if let Some(it) = self.moving() {
            it.call_off();
        }
    }

    /// Cancels any move at shutdown, and waits until a log that was closed for the move is open again, so
    /// that it can be closed normally.
    pub(super) async fn end_move(self: &Rc<Self>) {
        if let Some(it) = self.moving() {
            it.call_off();
        }
        if self.moving.rests.get() {
            // A failure to open has already been logged.
            let _ = self.opened().await;
        }
    }

    /// Copies the log while it is in use, until little is left.
    pub(crate) async fn copy(self: &Rc<Self>, it: &Rc<Move>) -> Result<Copy, Error> {
        it.check()?;
        it.is_under_way.set(true);
        let log = self.opened().await?;
        self.clear_place(it).await?;
        let from = (self.home().disk.clone(), self.dir.folder());
        let mut copy = Copy::new(from, (it.to.disk.clone(), it.folder.clone()), pause(it));
        loop {
            let copied = copy.catch_up(&log).await?;
            if copied <= REST_BYTES_MAX && !log.is_compacting() {
                return Ok(copy);
            }
            host().sleep(LOOK_EVERY).await;
            it.check()?;
        }
    }

    /// Clears the destination. Future replicas of earlier moves are discarded, so that startup cannot mistake
    /// one for this move's. A directory with the partition's name and another topic id becomes a stray; its
    /// topic may have been deleted while this log directory was offline.
    async fn clear_place(&self, it: &Move) -> Result<(), Error> {
        leftovers::set_stale_aside(&*it.to.disk, &self.dir).await?;
        for (name, folder) in list_partitions(&*it.to.disk).await?.set_aside {
            let is_one = folder.state == FolderState::Future && folder.partition == self.index;
            if is_one && folder.topic == *self.topic {
                self.set_aside_copy(&it.to.disk, &name).await?;
            }
        }
        Ok(())
    }

    /// Closes the log for the switch. Requests wait from now until [`Self::resume_in`], unless this fails.
    pub(crate) async fn rest(self: &Rc<Self>, it: &Move) -> Result<(Rc<Log>, Entry), Error> {
        it.check()?;
        let Some(log) = self.log() else { return Err(Error::Fenced("the log is not open".to_owned())) };
        *self.state.borrow_mut() = State::Opening(Vec::new());
        self.moving.rests.set(true);
        // Order: let the group commit finish flushing what was appended.
        while log.is_scheduled() {
            host().sleep(FLUSH_STEP).await;
        }
        // Order: fsync first, because a log that fails to close is reopened from its files, which must be
        // complete.
        let synced = if log.is_stalled() { Err(Error::Full) } else { log.sync().await };
        if let Err(error) = synced {
            self.serve(State::Open(log.clone()), &Ok(log));
            return Err(error);
        }
        let known = log.checkpoint();
        let closed = log.close().await;
        if let Err(error) = log.revoke_committed().await {
            tracing::warn!(partition = %self.dir, %error, "failed to revoke a moving log's records in the commit log; if it is truncated, a crash may bring them back");
        }
        match closed {
            Ok(entry) => Ok((log, entry)),
            Err(error) if error.passes() => {
                self.go_on(self.home(), known).await;
                Err(error)
            }
            Err(error) => {
                // Keep serving reads of the durable records.
                self.serve(State::Open(log.clone()), &Ok(log));
                Err(error)
            }
        }
    }

    /// Opens the log in the given log directory and releases the waiting requests.
    pub(crate) async fn go_on(self: &Rc<Self>, home: Rc<Home>, entry: Entry) {
        let before = self.home.replace(home.clone());
        if !Rc::ptr_eq(&before, &home) {
            let folder = self.dir.folder();
            let cleaned = before.cleaned.borrow_mut().remove(&folder);
            match cleaned {
                Some(cleaned) => home.cleaned.borrow_mut().insert(folder, cleaned),
                None => home.cleaned.borrow_mut().remove(&folder),
            };
            before.forget(&self.dir);
        }
        home.know(entry.clone());
        home.changed.set(true);
        home.recovered.set(true);
        self.clone().open(Some(entry)).await;
    }

    /// Takes the partition offline, because it is unclear which directory is authoritative. The next start
    /// resolves that.
    pub(crate) fn stay_away(&self, error: &Error) {
        self.serve(State::Offline(error.clone()), &Err(error.clone()));
    }

    /// Performs steps 3 and 4. On failure the old directory is restored; the error's flag is true if that is
    /// not certain.
    pub(crate) async fn change_places(&self, it: &Move) -> Result<(), (Error, bool)> {
        let (old, folder) = (self.home().disk.clone(), self.dir.folder());
        let aside = self.aside();
        let removal = folder::delete(&old, &folder, aside.clone()).await.map_err(|error| (error, true))?;
        if let Err(error) = folder::rename(&*it.to.disk, &it.folder, &folder).await {
            let is_back = folder::rename(&*old, &aside, &folder).await.is_ok();
            return Err((error, !is_back));
        }
        host().spawn(Class::Background, Box::pin(leftovers::remove(removal)));
        Ok(())
    }

    /// Discards the future replica.
    pub(crate) async fn discard(&self, it: &Move) -> Result<(), Error> {
        self.set_aside_copy(&it.to.disk, &it.folder).await
    }

    async fn set_aside_copy(&self, disk: &Rc<dyn Disk>, copy: &str) -> Result<(), Error> {
        let removal: Removal = folder::delete(disk, copy, self.aside()).await?;
        host().spawn(Class::Background, Box::pin(leftovers::remove(removal)));
        Ok(())
    }

    pub(super) fn aside(&self) -> String {
        let id = Uuid::from_u64_pair(host().random(), host().random());
        folder_name_aside(&self.topic, self.index, FolderState::Deleted, id)
    }
}

/// After each copy step, records progress, yields to other tasks and checks for cancellation.
fn pause(it: &Rc<Move>) -> Pause {
    let it = it.clone();
    Rc::new(move |bytes| {
        let it = it.clone();
        it.copied_bytes.set(it.copied_bytes.get() + bytes as u64);
        Box::pin(async move {
            host().breathe().await;
            it.check()
        })
    })
}
