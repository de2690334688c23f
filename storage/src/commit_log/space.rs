//! Provides space for groups by creating the commit log file, growing it and reclaiming its oldest region.

use std::io;
use std::rc::Rc;

use futures_util::stream::{self, StreamExt};

use super::group::FileHeader;
use super::regions::{Participant, Step};
use super::{CommitLog, MARKER, Member, WRITES_IN_FLIGHT};
use crate::Error;
use crate::disk::{BLOCK_BYTES, Class, File, LocalFuture, Mode, Sync};

/// The file is created only after this many flushes, because a core that rarely flushes needs no commit log.
const FLUSHES_BEFORE_FILE: u32 = 64;
/// Each failure to create the file doubles the number of flushes before the next attempt, up to this many
/// times.
const CREATE_BACKOFF_DOUBLINGS_MAX: u32 = 10;
const ZEROS_BYTES: usize = 256 << 10;
/// Concurrent fsyncs share the filesystem's journal commit and the device's cache flush.
const SYNCS_IN_FLIGHT: usize = 32;
/// The file grows beyond two regions only while the disk has free space for this many more.
const FREE_REGIONS_MIN: u64 = 8;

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
    pub(super) is_running: bool,
}

impl Space {
    pub(super) fn file(&self) -> Rc<dyn File> {
        Rc::clone(self.file.as_ref().expect("nothing is staged before the file is ready"))
    }

    pub(super) fn has_file_for_flush(&mut self) -> bool {
        self.missed_flushes = self.missed_flushes.saturating_add(self.file.is_none().into());
        self.file.is_some()
    }

    pub(super) fn tick(&mut self) {
        self.is_growth_paused = false;
        self.is_reclaim_paused = false;
    }
}

/// Guard for the single task that creates, grows or reclaims the file.
pub(super) struct SpaceTask(Rc<CommitLog>);

impl Drop for SpaceTask {
    fn drop(&mut self) {
        self.0.space.borrow_mut().is_running = false;
        self.0.wake_all();
    }
}

impl SpaceTask {
    pub(super) fn try_start(commit_log: &Rc<CommitLog>) -> Option<Self> {
        let was_running = std::mem::replace(&mut commit_log.space.borrow_mut().is_running, true);
        (!was_running).then(|| Self(Rc::clone(commit_log)))
    }

    async fn start(commit_log: &Rc<CommitLog>) -> Self {
        commit_log.wait_until(|| !commit_log.space.borrow().is_running).await;
        Self::try_start(commit_log).expect("no other space task is running")
    }

    /// Runs all due steps, continuing after a failure, and returns the first error.
    pub(super) async fn run(self) -> Result<(), Error> {
        let mut result = Ok(());
        while let Some(step) = self.0.next_step() {
            let outcome = match step {
                Step::Grow if self.0.space.borrow().file.is_none() => self.0.create().await,
                Step::Grow => self.0.grow().await,
                Step::Reclaim => self.0.reclaim().await,
            };
            if outcome.is_err() {
                let mut space = self.0.space.borrow_mut();
                space.is_growth_paused |= step == Step::Grow;
                space.is_reclaim_paused |= step == Step::Reclaim;
            }
            result = result.and(outcome);
        }
        result
    }
}

impl CommitLog {
    pub(super) fn next_step(&self) -> Option<Step> {
        let space = self.space.borrow();
        if self.failure.borrow().is_some() {
            return None;
        }
        if space.file.is_none() {
            let is_due = space.missed_flushes
                >= FLUSHES_BEFORE_FILE << space.create_failures.min(CREATE_BACKOFF_DOUBLINGS_MAX);
            return is_due.then_some(Step::Grow);
        }
        self.regions.borrow().next_step(!space.is_growth_paused, !space.is_reclaim_paused)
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

    /// Tries to free space immediately, for a caller that cannot proceed without it. The caller checks
    /// afterwards whether that worked.
    pub(super) async fn make_space_now(self: &Rc<Self>) {
        let running = SpaceTask::start(self).await;
        self.space.borrow_mut().tick();
        let _ = running.run().await;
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
        self.write_zeros(&*file).await?;
        // Order: the header makes the file valid, so it is written last.
        self.write_header(&*file, 1).await?;
        file.sync().await?;
        self.disk.create_dir(MARKER).await?;
        self.disk.sync_dir("").await?;
        Ok(file)
    }

    async fn grow(&self) -> Result<(), Error> {
        let (file, region_bytes) = (self.space.borrow().file(), self.regions.borrow().region_bytes());
        // Some filesystems report no size.
        let disk_space = self.disk.space().ok().filter(|disk_space| disk_space.total_bytes > 0);
        // A single region is never reclaimed, and once it was full no log could record a truncation.
        let regions_min = if self.regions.borrow().count() > 1 { FREE_REGIONS_MIN } else { 1 };
        if disk_space.is_some_and(|disk_space| disk_space.free_bytes < regions_min * region_bytes) {
            self.space.borrow_mut().is_growth_paused = true;
            return Ok(());
        }
        self.write_zeros(&*file).await.map_err(|error| Error::io(&self.name, error))?;
        self.regions.borrow_mut().add();
        Ok(())
    }

    /// Zero-fills a new region before use, so that group commits change no filesystem metadata.
    async fn write_zeros(&self, file: &dyn File) -> io::Result<()> {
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
            file.write_at(start + from, part, Sync::Durable, Class::Background)
        };
        let writes =
            stream::iter((0..bytes).step_by(ZEROS_BYTES)).map(write).buffer_unordered(WRITES_IN_FLIGHT);
        writes.fold(Ok(()), |first: io::Result<()>, next| async { first.and(next) }).await
    }

    async fn write_header(&self, file: &dyn File, first_generation: u64) -> io::Result<()> {
        let region_bytes = self.regions.borrow().region_bytes();
        let mut block = self.disk.buffer(BLOCK_BYTES);
        block.extend(&FileHeader { salt: self.salt, region_bytes, first_generation }.encode());
        block.pad_to_block();
        file.write_at(0, block.freeze(), Sync::Durable, Class::Background).await
    }

    async fn reclaim(&self) -> Result<(), Error> {
        let (generation, members) = self.regions.borrow().oldest();
        for batch in members.chunks(SYNCS_IN_FLIGHT) {
            for_each(batch, WRITES_IN_FLIGHT, Member::write_back).await?;
            for_each(batch, SYNCS_IN_FLIGHT, Member::sync_back).await?;
        }
        if self.must_keep_file.get() {
            return Err(Error::Fenced(
                "a log was closed with records that only the commit log has".to_owned(),
            ));
        }
        let file = self.space.borrow().file();
        self.write_header(&*file, generation + 1).await.map_err(|error| Error::io(&self.name, error))?;
        self.regions.borrow_mut().free_oldest();
        Ok(())
    }
}

type Work = fn(Rc<dyn Member>, i64) -> LocalFuture<'static, Result<(), Error>>;

/// Runs `work` to completion for every member. Fails if it failed for a log that still needs the commit log.
async fn for_each(members: &[Participant], in_flight: usize, work: Work) -> Result<(), Error> {
    let members = members.iter().filter_map(|(member, offset)| Some((member.upgrade()?, *offset)));
    let run = |(member, offset): (Rc<dyn Member>, i64)| async move {
        let outcome = work(Rc::clone(&member), offset).await;
        if member.needs_commit_log() { outcome } else { Ok(()) }
    };
    let results = stream::iter(members).map(run).buffer_unordered(in_flight);
    results.fold(Ok(()), |first: Result<(), Error>, next| async { first.and(next) }).await
}
