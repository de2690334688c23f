//! A log moves to another data directory while it is written and read.
//!
//! It is copied there in small steps, into `<topic>-<partition>.<id>-future`, and appends and reads go on where it lies. When
//! next to nothing is missing:
//!
//! 1. Whoever comes now waits. The log is closed, the rest is copied, and all of the copy is on stable storage.
//! 2. The metadata says the new directory.
//! 3. The old folder is set aside as `-delete`.
//! 4. The copy gets its real name. The log is opened there, and those who wait go on.
//! 5. What was set aside is removed in the background.
//!
//! Invariant: while the metadata says a directory in which the partition has a `-future`, nothing is appended elsewhere.
//!
//! So a start knows what to do after a kill at any place. If the metadata says where the copy is, the copy is whole: steps 3
//! and 4 are done, whichever of them was done before. Else the log counts where it lies, and the move begins anew. Apache
//! Kafka, which has these names and this order from, does the same if it starts in between.
//!
//! A move that fails is given up: the copy is out of the way, or the metadata says the old directory again, before the log
//! goes on there.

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

/// Copied while others wait.
const REST_BYTES_MAX: u64 = 4 << 20;
/// Between two looks at what was appended since, or at a compaction that is to end first.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Until the last flush of a log has ended.
const FLUSH_STEP: Duration = Duration::from_micros(200);

/// Why a move ends early.
const CALLED_OFF: &str = "called off";

/// What a partition knows of its moves.
#[derive(Default)]
pub(super) struct Moving {
    wanted: RefCell<Option<Rc<Move>>>,
    /// The log is closed for a moment.
    pub(super) rests: Cell<bool>,
}

/// Where a partition goes, and how far it is.
pub(crate) struct Move {
    pub(crate) to: Rc<Home>,
    /// Of the copy.
    folder: String,
    /// How much of the log the copy has, or a little more.
    pub(crate) copied_bytes: Cell<u64>,
    /// The copy is being made: compaction rests.
    is_under_way: Cell<bool>,
    is_called_off: Cell<bool>,
    /// The metadata may say the new directory.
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

    /// Before the metadata says the new directory this ends it; afterwards it is too late.
    pub(crate) fn call_off(&self) {
        self.is_called_off.set(true);
    }

    /// About how many offsets the copy lacks: it is made from the oldest segment on.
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

    /// It is too late to call it off.
    pub(crate) fn is_decided(&self) -> bool {
        self.is_decided.get()
    }

    pub(crate) fn decide(&self) {
        self.is_decided.set(true);
    }
}

impl Partition {
    /// The move that is wanted or under way.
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

    /// Unless another is wanted by now.
    pub(crate) fn move_is_over(&self, ended: &Rc<Move>) {
        self.moving.wanted.borrow_mut().take_if(|it| Rc::ptr_eq(it, ended));
    }

    /// A copy is being made.
    pub(crate) fn is_copied(&self) -> bool {
        self.moving.wanted.borrow().as_ref().is_some_and(|it| it.is_under_way.get())
    }

    /// Whether the log is served by another one now, or soon.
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

    /// The broker stops: what is to be closed is open again when this returns.
    pub(super) async fn end_move(self: &Rc<Self>) {
        if let Some(it) = self.moving() {
            it.call_off();
        }
        if self.moving.rests.get() {
            // If it cannot be opened, that was said.
            let _ = self.opened().await;
        }
    }

    /// Copies the log while it is in use, until little is missing.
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

    /// Takes copies that earlier moves have left out of the way: a start must not take one of them for this one. So, too, a
    /// folder in the partition's place that is not its own: of a topic that was deleted while this directory was away, say.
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

    /// Closes the log. Whoever asks for it from now on waits until [`Self::go_on`]; if this fails, nobody does.
    pub(crate) async fn rest(self: &Rc<Self>, it: &Move) -> Result<(Rc<Log>, Entry), Error> {
        it.check()?;
        let Some(log) = self.log() else { return Err(Error::Fenced("the log is not open".to_owned())) };
        *self.state.borrow_mut() = State::Opening(Vec::new());
        self.moving.rests.set(true);
        // Order: what was appended is flushed by who is at it.
        while log.is_scheduled() {
            host().sleep(FLUSH_STEP).await;
        }
        // Order: a log that fails to close is opened again from its files, which must not lack anything.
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
                // What is durable is still read.
                self.serve(State::Open(log.clone()), &Ok(log));
                Err(error)
            }
        }
    }

    /// Opens the log there, and lets those go on who wait.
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

    /// Nobody can say where the log goes on. A start can.
    pub(crate) fn stay_away(&self, error: &Error) {
        self.serve(State::Offline(error.clone()), &Err(error.clone()));
    }

    /// Steps 3 and 4. If that fails, the old folder is where it was, unless that fails too: then the second is true.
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

    /// Takes the copy out of the way.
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

/// After each step everybody else has a turn, and it may be over.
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
