//! Provides space for groups by creating the commit log file, growing it and reclaiming its oldest region.
//! The file shrinks while its disk is short of space.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};

use super::format::{FileHeader, GroupNumber};
use super::regions::{COUNT_MIN, Step};
use super::sync_back::sync_back;
use super::turns::Turn;
use super::{CommitLog, MARKER, TurnKind, WRITES_IN_FLIGHT};
use crate::Error;
use crate::config::Durability;
use crate::disk::{BLOCK_BYTES, Class, File, LocalFuture, Mode, Sync};
use crate::lease::CommitLogId;
use crate::wait::Notifier;

/// The file is created only after this many flushes, because a core that rarely flushes needs no commit log.
const FLUSHES_BEFORE_FILE: u32 = 64;
/// Each failure to create the file doubles the number of flushes before the next attempt, up to this many
/// times.
const CREATE_BACKOFF_DOUBLINGS_MAX: u32 = 10;
const ZEROS_BYTES: usize = 256 << 10;
/// The file grows beyond two regions only while the disk has spare space for this many more.
const SPARE_REGIONS_MIN: u64 = 8;

#[derive(Default)]
pub(super) struct Space {
    /// `None` until the file has been created.
    file: Option<Rc<dyn File>>,
    /// Flushes that bypassed the commit log because the file did not exist yet.
    missed_flushes: u32,
    create_failures: u32,
    /// Growing or reclaiming failed and is paused until the next tick.
    is_growth_paused: bool,
    is_reclaim_paused: bool,
    /// The last completed group according to the header.
    marked: GroupNumber,
    is_mark_due: bool,
    /// The step that waits for a mark to become due.
    mark_waiters: Rc<Notifier>,
    /// Other steps go first then, because a slow mark is always due.
    has_just_marked: bool,
    /// With [`Durability::Written`], the last group that is known to be on stable storage.
    synced: GroupNumber,
    /// Set while a forwarder waits for its turn to grow, to whether a tick has passed since.
    awaited_turn: Option<bool>,
    pub(super) is_running: bool,
}

impl Space {
    pub(super) fn file(&self) -> Rc<dyn File> {
        Rc::clone(self.file.as_ref().expect("nothing is staged before the file is ready"))
    }

    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Counts flushes that were small enough for a frame, but whose logs have no lease on the file.
    pub(super) fn count_missed_flushes(&mut self, flushes: u32) {
        self.missed_flushes = self.missed_flushes.saturating_add(flushes);
    }

    pub(super) fn tick(&mut self, last_written: GroupNumber) {
        self.is_mark_due = last_written != self.marked;
        self.mark_waiters.notify_all();
        self.awaited_turn = self.awaited_turn.map(|_| true);
        self.is_growth_paused = false;
        self.is_reclaim_paused = false;
    }
}

/// Guard for the single task that creates, grows or reclaims the file.
pub(super) struct SpaceTask(Rc<CommitLog>);

impl Drop for SpaceTask {
    fn drop(&mut self) {
        self.0.space.borrow_mut().is_running = false;
        self.0.waiters.notify_all();
    }
}

impl SpaceTask {
    pub(super) fn try_start(commit_log: &Rc<CommitLog>) -> Option<Self> {
        let was_running = std::mem::replace(&mut commit_log.space.borrow_mut().is_running, true);
        (!was_running).then(|| Self(Rc::clone(commit_log)))
    }

    async fn start(commit_log: &Rc<CommitLog>) -> Self {
        commit_log.waiters.until_true(|| !commit_log.space.borrow().is_running).await;
        Self::try_start(commit_log).expect("no other space task is running")
    }

    /// Runs all due steps, continuing after a failure, and returns the first error.
    pub(super) async fn run(self) -> Result<(), Error> {
        let mut result = Ok(());
        while let Some(step) = self.0.next_step() {
            let outcome = match step {
                Step::Grow => self.0.create_or_grow().await,
                Step::Reclaim => self.0.reclaim().await,
                Step::Vacate => {
                    assert!(self.0.regions.borrow_mut().advance(0), "another region is free");
                    Ok(())
                }
                Step::Shrink => self.0.shrink().await,
                Step::Mark => self.0.mark().await,
            };
            self.0.space.borrow_mut().has_just_marked = step == Step::Mark;
            if outcome.is_err() {
                let mut space = self.0.space.borrow_mut();
                space.is_growth_paused |= step == Step::Grow;
                space.is_reclaim_paused |= step != Step::Grow;
            }
            result = result.and(outcome);
        }
        result
    }
}

impl CommitLog {
    /// The next step of the [`SpaceTask`]. A forwarder's file grows in [`Self::grow_in_turn`] instead.
    pub(super) fn next_step(&self) -> Option<Step> {
        let (step, space) = (self.due_step(true), self.space.borrow());
        match step {
            Some(Step::Grow) if self.forwarder.is_some() && space.awaited_turn == Some(true) => {
                self.due_step(false)
            }
            Some(Step::Grow) if self.forwarder.is_some() => space.is_mark_due.then_some(Step::Mark),
            step => step,
        }
    }

    pub(super) fn needs_turn_to_grow(&self) -> bool {
        let may_request = self.forwarder.is_some() && self.space.borrow().awaited_turn.is_none();
        may_request && self.due_step(true) == Some(Step::Grow)
    }

    /// The other steps go on while this waits for its turn.
    pub(super) fn grow_in_turn(self: &Rc<Self>) -> impl Future<Output = Result<(), Error>> + use<> {
        self.space.borrow_mut().awaited_turn = Some(false);
        let this = Rc::clone(self);
        async move {
            let _turn = Turn::take(this.options.sharing.as_ref(), TurnKind::Growth).await;
            let _running = SpaceTask::start(&this).await;
            let is_load_over = this.forwarder.as_ref().is_some_and(|it| it.is_preferred());
            {
                let mut space = this.space.borrow_mut();
                space.awaited_turn = None;
                if is_load_over && !space.has_file() {
                    space.missed_flushes = 0;
                    return Ok(());
                }
            }
            let is_possible = this.failure().is_none() && this.has_spare_space();
            let outcome = if is_possible { this.create_or_grow().await } else { Ok(()) };
            this.space.borrow_mut().is_growth_paused |= outcome.is_err();
            outcome
        }
    }

    fn has_spare_space(&self) -> bool {
        let regions = self.regions.borrow();
        let spare_regions_min = if regions.count() < COUNT_MIN { 1 } else { SPARE_REGIONS_MIN };
        self.disk.spare_bytes() >= spare_regions_min * regions.region_bytes()
    }

    fn due_step(&self, may_grow: bool) -> Option<Step> {
        let space = self.space.borrow();
        if self.failure.borrow().is_some() {
            return None;
        }
        let (regions, spare_bytes) = (self.regions.borrow(), self.disk.spare_bytes());
        if spare_bytes > 0 && !space.is_mark_due && regions.has_enough_free() {
            return None;
        }
        let may_grow = may_grow && self.has_spare_space();
        if space.file.is_none() {
            let is_due = space.missed_flushes
                >= FLUSHES_BEFORE_FILE << space.create_failures.min(CREATE_BACKOFF_DOUBLINGS_MAX);
            return (is_due && may_grow).then_some(Step::Grow);
        }
        // Without fsyncs, the mark bounds what a power loss takes.
        if space.is_mark_due && !space.has_just_marked && self.options.durability == Durability::Written {
            return Some(Step::Mark);
        }
        let must_shrink = spare_bytes == 0 && !space.is_reclaim_paused;
        let shrinking = must_shrink.then(|| regions.next_step_to_shrink(self.writer.borrow().is_idle()));
        let usual = || regions.next_step(may_grow && !space.is_growth_paused, !space.is_reclaim_paused);
        shrinking.flatten().or_else(usual).or(space.is_mark_due.then_some(Step::Mark))
    }

    /// Counts a forwarder's flushes towards creating the file, and returns its id once it exists.
    pub fn admit_forwarder(&self, flushes: u32) -> Result<Option<CommitLogId>, Error> {
        self.space.borrow_mut().count_missed_flushes(flushes);
        self.failure().map_or(Ok(self.is_usable().then_some(self.id)), Err)
    }

    /// Makes this core's logs independent of the shared commit log's regions up to `generation`.
    pub fn sync_forwarded(self: &Rc<Self>, generation: u64) -> LocalFuture<'static, Result<(), Error>> {
        let this = Rc::clone(self);
        Box::pin(async move {
            let forwarder = this.forwarder.as_ref().expect("only a forwarder has frames on another core");
            sync_back(&this, &forwarder.participants(generation).await).await?;
            forwarder.forget_regions(generation);
            Ok(())
        })
    }

    /// Creates the file now, instead of waiting until it is needed.
    pub fn prepare(self: &Rc<Self>) -> LocalFuture<'static, Result<(), Error>> {
        let this = Rc::clone(self);
        Box::pin(async move {
            let is_ready = || this.space.borrow().file.is_some();
            if is_ready() {
                return Ok(());
            }
            let _running = SpaceTask::start(&this).await;
            this.failure().map_or(Ok(()), Err)?;
            if is_ready() { Ok(()) } else { this.create().await }
        })
    }

    async fn create_or_grow(&self) -> Result<(), Error> {
        let has_file = self.space.borrow().has_file();
        if has_file { self.grow().await } else { self.create().await }
    }

    async fn create(&self) -> Result<(), Error> {
        match self.create_file().await {
            Ok(file) => {
                self.space.borrow_mut().file = Some(file);
                self.regions.borrow_mut().add();
                Ok(())
            }
            Err(error) => {
                {
                    let mut space = self.space.borrow_mut();
                    space.missed_flushes = 0;
                    space.create_failures += 1;
                }
                // Remove the partial file, whose space others may need. If that fails too, the next attempt
                // or startup removes it.
                let _ = self.disk.remove(&self.name).await;
                Err(Error::opening(&self.name, error))
            }
        }
    }

    async fn create_file(&self) -> io::Result<Rc<dyn File>> {
        let file = self.disk.open(&self.name, Mode::DirectCreate).await?;
        file.allocate(0, BLOCK_BYTES as u64).await?;
        // Until the file exists, every log waits for fsyncs of its own.
        self.write_zeros(&*file, Class::Append).await?;
        // Order: the header makes the file valid, so it is written last.
        self.write_header(&*file, 1, 1).await?;
        file.sync().await?;
        self.disk.create_dir(MARKER).await?;
        self.disk.sync_dir("").await?;
        Ok(file)
    }

    async fn grow(&self) -> Result<(), Error> {
        let (file, failed) = (self.space.borrow().file(), |error| Error::io(&self.name, error));
        self.while_marking(self.write_zeros(&*file, Class::Background)).await?.map_err(failed)?;
        let (first_generation, count) = self.extent();
        // Order: the header counts a region before it is used, so that a shortened file is noticed.
        self.write_header(&*file, first_generation, count + 1).await.map_err(failed)?;
        self.regions.borrow_mut().add();
        Ok(())
    }

    async fn shrink(&self) -> Result<(), Error> {
        let (file, failed) = (self.space.borrow().file(), |error| Error::io(&self.name, error));
        self.regions.borrow_mut().remove_last();
        let ((first_generation, count), end) = (self.extent(), self.regions.borrow().end());
        self.write_header(&*file, first_generation, count).await.map_err(failed)?;
        file.truncate(end).await.map_err(failed)
    }

    /// Makes it noticeable if the last groups vanish. The write needs no fsync, and the next tick repeats it
    /// after a failure.
    async fn mark(&self) -> Result<(), Error> {
        let (file, (first_generation, count)) = (self.space.borrow().file(), self.extent());
        self.space.borrow_mut().is_mark_due = false;
        if self.options.durability == Durability::Written {
            let written = self.writer.borrow().last_written();
            let failed = |error| Error::io(&self.name, io::Error::other(format!("fsync failed: {error}")));
            file.sync().await.map_err(failed).inspect_err(|error| self.fail(error.clone()))?;
            self.space.borrow_mut().synced = written;
        }
        let _ = self.write_header_with(&*file, first_generation, count, Sync::Later).await;
        Ok(())
    }

    /// Runs `work`, which must not write the header, and meanwhile writes the marks that become due.
    async fn while_marking<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let (is_done, waiters) = (Cell::new(false), Rc::clone(&self.space.borrow().mark_waiters));
        let working = async {
            let output = work.await;
            is_done.set(true);
            waiters.notify_all();
            output
        };
        let marking = async {
            loop {
                waiters.until_true(|| is_done.get() || self.space.borrow().is_mark_due).await;
                if is_done.get() || self.failure().is_some() {
                    return Ok(());
                }
                self.mark().await?;
            }
        };
        let (output, marked) = join(working, marking).await;
        marked.map(|()| output)
    }

    /// The first live generation and the number of regions.
    fn extent(&self) -> (u64, usize) {
        let regions = self.regions.borrow();
        (regions.first_generation(), regions.count())
    }

    /// Zero-fills a new region before use, so that group commits change no filesystem metadata.
    async fn write_zeros(&self, file: &dyn File, class: Class) -> io::Result<()> {
        let (start, bytes) = (self.regions.borrow().end(), self.regions.borrow().region_bytes());
        file.allocate(start, bytes).await?;
        let mut zeros = self.disk.buffer(ZEROS_BYTES);
        zeros.as_mut_capacity()[..ZEROS_BYTES].fill(0);
        zeros.set_len(ZEROS_BYTES);
        let zeros = zeros.freeze();
        let write = |from: u64| {
            let part = zeros.slice(..ZEROS_BYTES.min((bytes - from) as usize));
            // Make each write durable (`RWF_DSYNC`), or a group commit would have to wait for them to leave
            // the device's cache.
            file.write_at(start + from, part, Sync::Durable, class)
        };
        let writes =
            stream::iter((0..bytes).step_by(ZEROS_BYTES)).map(write).buffer_unordered(WRITES_IN_FLIGHT);
        writes.fold(Ok(()), |first: io::Result<()>, next| async { first.and(next) }).await
    }

    async fn write_header(&self, file: &dyn File, first_generation: u64, regions: usize) -> io::Result<()> {
        self.write_header_with(file, first_generation, regions, Sync::Durable).await
    }

    async fn write_header_with(
        &self,
        file: &dyn File,
        first_generation: u64,
        regions: usize,
        sync: Sync,
    ) -> io::Result<()> {
        let is_unsynced = self.options.durability == Durability::Written;
        let header = FileHeader {
            salt: self.salt,
            region_bytes: self.regions.borrow().region_bytes(),
            first_generation,
            regions: u32::try_from(regions).expect("the number of regions fits in u32"),
            is_unsynced,
            completed: if is_unsynced {
                self.space.borrow().synced
            } else {
                self.writer.borrow().last_written()
            },
        };
        let mut block = self.disk.buffer(BLOCK_BYTES);
        block.extend(&header.encode_block());
        file.write_at(0, block.freeze(), sync, Class::Background).await?;
        self.space.borrow_mut().marked = header.completed;
        Ok(())
    }

    async fn reclaim(&self) -> Result<(), Error> {
        let (generation, logs, forwarders) = self.regions.borrow().oldest();
        let peers = || &self.options.sharing.as_ref().expect("only a host has forwarders").peers;
        let of_forwarders = forwarders.iter().map(|core| peers().sync_forwarded(*core, generation));
        let syncing = join(sync_back(self, &logs), join_all(of_forwarders));
        let (own, of_forwarders) = self.while_marking(syncing).await?;
        of_forwarders.into_iter().fold(own, Result::and)?;
        let (file, (_, count)) = (self.space.borrow().file(), self.extent());
        let written = self.write_header(&*file, generation + 1, count).await;
        written.map_err(|error| Error::io(&self.name, error))?;
        self.regions.borrow_mut().free_oldest();
        Ok(())
    }
}
