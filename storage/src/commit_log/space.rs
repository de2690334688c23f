//! Provides space for groups by creating the commit log file, growing it and reclaiming its oldest region.
//! The file shrinks while its disk is short of space.

use std::io;
use std::rc::Rc;

use futures_util::stream::{self, StreamExt};

use super::format::{FileHeader, GroupNumber};
use super::regions::{COUNT_MIN, Participant, Step};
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
    pub(super) is_running: bool,
}

impl Space {
    pub(super) fn file(&self) -> Rc<dyn File> {
        Rc::clone(self.file.as_ref().expect("nothing is staged before the file is ready"))
    }

    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    pub(super) fn tick(&mut self, last_written: GroupNumber) {
        self.is_mark_due = last_written != self.marked;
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
                Step::Vacate => {
                    assert!(self.0.regions.borrow_mut().advance(0), "another region is free");
                    Ok(())
                }
                Step::Shrink => self.0.shrink().await,
                Step::Mark => {
                    self.0.mark().await;
                    Ok(())
                }
            };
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
    pub(super) fn next_step(&self) -> Option<Step> {
        let space = self.space.borrow();
        if self.failure.borrow().is_some() {
            return None;
        }
        let (regions, spare_bytes) = (self.regions.borrow(), self.disk.spare_bytes());
        let spare_regions_min = if regions.count() < COUNT_MIN { 1 } else { SPARE_REGIONS_MIN };
        let may_grow = spare_bytes >= spare_regions_min * regions.region_bytes();
        if space.file.is_none() {
            let is_due = space.missed_flushes
                >= FLUSHES_BEFORE_FILE << space.create_failures.min(CREATE_BACKOFF_DOUBLINGS_MAX);
            return (is_due && may_grow).then_some(Step::Grow);
        }
        let must_shrink = spare_bytes == 0 && !space.is_reclaim_paused;
        let shrinking = must_shrink.then(|| regions.next_step_to_shrink(self.writer.borrow().is_idle()));
        let usual = || regions.next_step(may_grow && !space.is_growth_paused, !space.is_reclaim_paused);
        shrinking.flatten().or_else(usual).or(space.is_mark_due.then_some(Step::Mark))
    }

    /// Counts a flush that was small enough for a frame, but whose log has no lease.
    pub(crate) fn count_missed_flush(&self) {
        let mut space = self.space.borrow_mut();
        space.missed_flushes = space.missed_flushes.saturating_add(1);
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
        self.write_header(&*file, 1, 1).await?;
        file.sync().await?;
        self.disk.create_dir(MARKER).await?;
        self.disk.sync_dir("").await?;
        Ok(file)
    }

    async fn grow(&self) -> Result<(), Error> {
        let (file, failed) = (self.space.borrow().file(), |error| Error::io(&self.name, error));
        self.write_zeros(&*file).await.map_err(failed)?;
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
    async fn mark(&self) {
        let (file, (first_generation, count)) = (self.space.borrow().file(), self.extent());
        self.space.borrow_mut().is_mark_due = false;
        let _ = self.write_header_with(&*file, first_generation, count, Sync::Later).await;
    }

    /// The first live generation and the number of regions.
    fn extent(&self) -> (u64, usize) {
        let regions = self.regions.borrow();
        (regions.first_generation(), regions.count())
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
        let header = FileHeader {
            salt: self.salt,
            region_bytes: self.regions.borrow().region_bytes(),
            first_generation,
            regions: regions as u64,
            completed: self.writer.borrow().last_written(),
        };
        let mut block = self.disk.buffer(BLOCK_BYTES);
        block.extend(&header.encode_block());
        file.write_at(0, block.freeze(), sync, Class::Background).await?;
        self.space.borrow_mut().marked = header.completed;
        Ok(())
    }

    async fn reclaim(&self) -> Result<(), Error> {
        let (generation, members) = self.regions.borrow().oldest();
        for batch in members.chunks(SYNCS_IN_FLIGHT) {
            for_each(batch, WRITES_IN_FLIGHT, Member::write_back).await?;
            for_each(batch, SYNCS_IN_FLIGHT, Member::sync_back).await?;
        }
        if self.members.has_orphaned_frames() {
            return Err(Error::Fenced(
                "a log was closed with records that only the commit log has".to_owned(),
            ));
        }
        let (file, (_, count)) = (self.space.borrow().file(), self.extent());
        let written = self.write_header(&*file, generation + 1, count).await;
        written.map_err(|error| Error::io(&self.name, error))?;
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
