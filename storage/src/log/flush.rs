//! Flush: everything that has gathered becomes durable, one flight after the other.
//!
//! Rules that recovery relies on:
//! - A flight begins when the one before it is over. So whatever follows a flight in the file proves that all
//!   of the flight was durable.
//! - Small flights that a commit log has are flushed together, before any other flight begins and before there are many of
//!   them: a power cut tears no more than of one flight, and what it tears the commit log brings back.
//! - A segment's file is created when everything before it is durable, and its name is durable before its
//!   first flight.
//! - Beyond the content the file holds zeros, or ends: nothing is ever written there but a flight.

use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;

use super::{Durability, Log, State};
use crate::Error;
use crate::commit_log::Guest;
use crate::disk::{Class, File, LocalFuture, Sync};
use crate::format::SegmentFile;
use crate::segment::Mark;
use crate::segment::writer::Flight;

/// What one flight carried: nothing, if it failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flushed {
    pub batches: u32,
    /// Whole blocks, as they were written.
    pub bytes: u64,
}

impl Flushed {
    pub(super) fn of(flight: &Flight) -> Self {
        let bytes = flight.writes.iter().map(|(_, data)| data.len() as u64).sum();
        Self { batches: flight.batches, bytes }
    }
}

impl Log {
    /// Whether something was appended that no running flush will write. If so, spawn [`Self::flush`].
    pub fn needs_flush(&self) -> bool {
        let state = self.state.borrow();
        !state.is_flushing && state.fence.is_none() && state.first_dirty().is_some()
    }

    /// Writes until everything appended is durable. What is appended while a write is in flight joins the
    /// next one. At most one runs; a second returns at once. Run it to its end: dropped half-way, nobody
    /// could say what is on disk, and the log is fenced.
    pub fn flush(self: &Rc<Self>) -> LocalFuture<'static, ()> {
        let log = Rc::clone(self);
        Box::pin(async move {
            while log.needs_flush() {
                log.write_once().await;
            }
        })
    }

    /// The first step of [`Self::flush`] and, repeated while [`Self::needs_flush`], all of it: one flight, and
    /// what it carried. For whoever wants to know how long each took.
    pub fn flush_once(self: &Rc<Self>) -> LocalFuture<'static, Flushed> {
        let log = Rc::clone(self);
        Box::pin(async move { if log.needs_flush() { log.write_once().await } else { Flushed::default() } })
    }

    async fn write_once(&self) -> Flushed {
        let turn = Turn::begin(self);
        let mut flushed = Flushed::default();
        if let Some(base_offset) = self.next_to_write() {
            match self.write_segment(base_offset).await {
                Ok(written) => flushed = written,
                Err(error) if error.passes() => self.take_back(error).await,
                Err(error) => self.fence(&error),
            }
        }
        turn.end();
        flushed
    }

    fn next_to_write(&self) -> Option<i64> {
        let state = self.state.borrow();
        if state.fence.is_some() { None } else { state.first_dirty() }
    }

    async fn write_segment(&self, base_offset: i64) -> Result<Flushed, Error> {
        self.clear_remains().await?;
        let file = self.file_to_write(base_offset).await?;
        loop {
            if let Some(boarded) = self.board(base_offset) {
                return self.commit(base_offset, &*file, boarded).await;
            }
            if self.berth.get().is_none() || !self.needs_commit_log() {
                break;
            }
            // Order: what a flight follows is on stable storage in the log's own file.
            self.sync_written().await?;
        }
        // Order: taken off at the last moment, so that all who came meanwhile are on board.
        let flight = self.state.borrow_mut().take_off(base_offset);
        let Some(flight) = flight else { return Ok(Flushed::default()) };
        let flushed = Flushed::of(&flight);
        let sync = match self.config().durability {
            Durability::Synced => Sync::Durable,
            Durability::Written => Sync::Later,
        };
        all(self.writes_of(base_offset, &*file, &flight.writes, sync)).await?;
        self.land(base_offset, flight, sync == Sync::Durable);
        Ok(flushed)
    }

    /// All of a flight is written: readers may see it, and those who wait are told.
    pub(super) fn land(&self, base_offset: i64, flight: Flight, is_synced: bool) {
        let durable_offset = flight.end.offset;
        {
            let mut state = self.state.borrow_mut();
            if state.fence.is_some() {
                return;
            }
            if let Some(segment) = state.segment_mut(base_offset) {
                segment.landed(flight.end, flight.latest, is_synced);
            }
            state.durable_offset = durable_offset;
            state.upkeep_refused = false;
            state.removal_refused = false;
            if is_synced {
                state.forget_undo(durable_offset);
            }
        }
        if self.config().keeps_tail {
            for chunk in flight.chunks {
                self.cache.keep_tail(&self.tails, chunk);
            }
        }
        self.waiting.advance(durable_offset);
    }

    /// The writes of a flight.
    pub(super) fn writes_of<'a>(
        &'a self,
        base_offset: i64,
        file: &'a dyn File,
        writes: &[(u64, Bytes)],
        sync: Sync,
    ) -> Vec<LocalFuture<'a, Result<(), Error>>> {
        let write = |(position, data): &(u64, Bytes)| -> LocalFuture<'a, Result<(), Error>> {
            let writing = file.write_at(*position, data.clone(), sync, Class::Append);
            let failed = move |error| Error::io(&self.path(base_offset, SegmentFile::Log), error);
            Box::pin(async move { writing.await.map_err(failed) })
        };
        writes.iter().map(write).collect()
    }

    /// There was no room, or no file to be had. The appends that are not durable never happened: those who wait for them
    /// hear so, and the next append gets their offsets.
    async fn take_back(&self, error: Error) {
        let durable_offset = {
            let mut state = self.state.borrow_mut();
            state.roll_back();
            state.has_remains = true;
            state.durable_offset
        };
        let error = if error.is_full() { Error::Full } else { error };
        self.waiting.fail(durable_offset, false, &error);
        self.waiting.wake_idle();
        match self.clear_remains().await {
            // The next flight tries again, before it writes anything.
            Err(error) if !error.passes() => self.fence(&error),
            _ => {}
        }
    }

    /// What part of a flight that was taken back did reach the disk goes before anything else is written there, or a crash
    /// could find it behind what comes next.
    pub(super) async fn clear_remains(&self) -> Result<(), Error> {
        if !self.state.borrow().has_remains {
            return Ok(());
        }
        let cut = {
            let state = self.state.borrow();
            let written = state.open_segments().filter_map(|segment| {
                let open = segment.open.as_ref()?;
                Some((segment.base_offset, open.on_disk.file()?, open.durable.end.position))
            });
            written.last()
        };
        if let Some((base_offset, file, bytes)) = cut {
            let cut = self.cut_to(&*file, bytes).await;
            cut.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
            if let Some(open) =
                self.state.borrow_mut().segment_mut(base_offset).and_then(|it| it.open.as_mut())
            {
                open.room.reserved = 0;
            }
        }
        self.recall(self.durable_offset()).await?;
        self.state.borrow_mut().has_remains = false;
        Ok(())
    }

    /// Makes what was written so far survive a power cut by this log's own files: with [`Durability::Written`], and what
    /// otherwise only a commit log would bring back. Else nothing to do.
    pub fn sync(self: &Rc<Self>) -> LocalFuture<'static, Result<(), Error>> {
        let log = Rc::clone(self);
        Box::pin(async move { log.sync_written().await })
    }

    /// Up to where the log is now. What lands meanwhile is left: in a busy log something always does, and it would be flushed
    /// without end.
    pub(super) async fn sync_written(&self) -> Result<(), Error> {
        let written_offset = self.durable_offset();
        loop {
            let doomed = {
                let state = self.state.borrow();
                let doomed = state.doomed_unsynced.first();
                doomed.map(|doomed| (doomed.base_offset, Rc::clone(&doomed.file)))
            };
            let Some((base_offset, file)) = doomed else { break };
            self.synced(base_offset, self.flush_file(&*file).await)?;
            self.state.borrow_mut().doomed_unsynced.retain(|doomed| doomed.base_offset != base_offset);
        }
        loop {
            let (next, swaps) = {
                let state = self.state.borrow();
                (state.first_unsynced(), state.swaps)
            };
            let Some((base_offset, file, mark)) = next else { return Ok(()) };
            self.synced(base_offset, self.flush_file(&*file).await)?;
            let mut state = self.state.borrow_mut();
            if state.swaps != swaps {
                // It may have been cut back meanwhile.
                continue;
            }
            let Some(segment) = state.segment_mut(base_offset) else { continue };
            // A segment that was sealed meanwhile is synced anyway, and another flush may have come further.
            if let Some(open) = &mut segment.open
                && open.synced.end.position <= mark.end.position
            {
                open.synced = mark;
            }
            state.forget_undo(mark.end.offset);
            if mark.end.offset >= written_offset {
                return Ok(());
            }
        }
    }
}

impl Log {
    /// Cuts a file, for good.
    pub(super) async fn cut_to(&self, file: &dyn File, bytes: u32) -> io::Result<()> {
        file.truncate(u64::from(bytes)).await?;
        self.flush_file(file).await
    }

    /// One at a time: of two that overlap, one may fail for what the other then takes for done. A flush that
    /// fails is never mere lack of room, whatever it says: the next one would not tell what was lost.
    pub(super) async fn flush_file(&self, file: &dyn File) -> io::Result<()> {
        let _turn = self.begin_syncing().await.map_err(io::Error::other)?;
        let flushed = file.sync().await;
        flushed.map_err(|error| {
            let error = io::Error::other(format!("flush failed: {error}"));
            // Order: fenced before the next one gets its turn.
            self.fence(&Error::io(&self.dir.folder(), io::Error::other(error.to_string())));
            error
        })
    }

    pub(super) async fn begin_syncing(&self) -> Result<Syncing<'_>, Error> {
        self.waiting.until(|| !self.state.borrow().is_syncing).await;
        if let Some(fence) = self.fenced() {
            return Err(fence);
        }
        self.state.borrow_mut().is_syncing = true;
        Ok(Syncing { log: self })
    }

    /// A flush of what was written that fails fences the log.
    fn synced(&self, base_offset: i64, result: io::Result<()>) -> Result<(), Error> {
        if let Err(error) = result {
            let error = Error::io(&self.path(base_offset, SegmentFile::Log), error);
            self.fence(&error);
            return Err(error);
        }
        self.fenced().map_or(Ok(()), Err)
    }
}

impl State {
    fn take_off(&mut self, base_offset: i64) -> Option<Flight> {
        if self.fence.is_some() {
            return None;
        }
        self.segment_mut(base_offset)?.open.as_mut()?.tail.take_off()
    }

    /// Back to what is durable, as if nothing had been appended since.
    fn roll_back(&mut self) {
        let durable_offset = self.durable_offset;
        while self.segments.len() > 1 && self.active().base_offset > durable_offset {
            self.segments.pop();
        }
        self.first_open = self.first_open.min(self.segments.len() - 1);
        self.active_mut().roll_back();
        while self.undo.back().is_some_and(|undo| undo.last_offset >= durable_offset) {
            let undo = self.undo.pop_back().expect("just seen");
            if let Some(first) = undo.sequence.filter(|_| undo.before.is_none()) {
                self.refuse_first(undo.producer_id, first);
            }
            self.producers.take_back(undo.producer_id, undo.before);
        }
        let epoch = self.epochs.latest();
        self.epochs_changed |= self.epochs.truncate_end(durable_offset);
        if let Some(epoch) = epoch {
            // The leader is still the same one.
            self.epochs_changed |= self.epochs.assign(epoch, durable_offset);
        }
        self.end_offset = durable_offset;
    }

    pub(super) fn forget_undo(&mut self, offset: i64) {
        while self.undo.front().is_some_and(|undo| undo.last_offset < offset) {
            self.undo.pop_front();
        }
    }

    /// The first segment that was written since it was last synced.
    pub(super) fn first_unsynced(&self) -> Option<(i64, Rc<dyn File>, Mark)> {
        self.open_segments().find_map(|segment| {
            let open = segment.open.as_ref()?;
            let file = open.on_disk.file().filter(|_| open.synced != open.durable)?;
            Some((segment.base_offset, file, open.durable))
        })
    }
}

/// All at once. Returns when the last one is over, whatever became of the others; a failure that does not pass counts most.
pub(super) async fn all(mut running: Vec<LocalFuture<'_, Result<(), Error>>>) -> Result<(), Error> {
    let mut result = Ok(());
    poll_fn(|context| {
        running.retain_mut(|one| match one.as_mut().poll(context) {
            Poll::Pending => true,
            Poll::Ready(Ok(())) => false,
            Poll::Ready(Err(error)) => {
                if result.as_ref().err().is_none_or(Error::passes) {
                    result = Err(error);
                }
                false
            }
        });
        if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    result
}

/// The one flush that runs.
struct Turn<'a> {
    log: &'a Log,
    is_over: bool,
}

impl<'a> Turn<'a> {
    fn begin(log: &'a Log) -> Self {
        log.state.borrow_mut().is_flushing = true;
        Self { log, is_over: false }
    }

    fn end(mut self) {
        self.is_over = true;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.log.state.borrow_mut().is_flushing = false;
        if !self.is_over {
            self.log.fence(&Error::Fenced("a flush was abandoned".to_owned()));
        }
        self.log.waiting.wake_idle();
    }
}

/// The one flush of a file that runs.
pub(super) struct Syncing<'a> {
    log: &'a Log,
}

impl Drop for Syncing<'_> {
    fn drop(&mut self) {
        self.log.state.borrow_mut().is_syncing = false;
        self.log.waiting.wake_idle();
    }
}
