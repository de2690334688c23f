//! Small flights go by way of the core's [commit log](crate::commit_log): it flushes them, and their log's own file gets them
//! at the same time without a flush. So a killed process leaves them in both, and a power cut in the commit log.

use std::rc::{Rc, Weak};

use protocol::records::batch::BatchView;
use protocol::records::old::entries;

use super::flush::{Flushed, all};
use super::{AppendError, Durability, Log, Offsets, Stamp, State};
use crate::Error;
use crate::commit_log::{Berth, CommitLog, Frame, Guest, Round, SMALL_BYTES_MAX, without_recalled};
use crate::disk::{File, LocalFuture, Sync};
use crate::format::Damage;
use crate::segment::writer::Flight;

/// A flight that is on board of a round.
pub(super) struct Boarded {
    flight: Flight,
    round: Rc<Round>,
    commit_log: Rc<CommitLog>,
}

/// Offsets that a commit log has and the log does not take. They were acknowledged once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenUp {
    pub first_offset: i64,
    pub last_offset: i64,
    pub why: Why,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Why {
    #[error(
        "the log's files end before them; they are older than the commit log, as in a copy of a running broker"
    )]
    Missing,
    #[error(
        "a later leader has gone on without them, such as Apache Kafka started on these files after a power cut"
    )]
    Superseded,
}

impl Log {
    /// From now on small flushes go by way of this commit log. Only a log whose topic has an id, and that flushes at all.
    pub fn commit_with(self: &Rc<Self>, commit_log: Rc<CommitLog>) {
        if !self.dir.topic_id.is_zero() && self.config().durability == Durability::Synced {
            // A log keeps the first that it was given.
            let log: Weak<Self> = Rc::downgrade(self);
            let berth = Berth::new(commit_log, log);
            berth.boarded_offset.set(self.left_offset.get());
            let _ = self.berth.set(Box::new(berth));
        }
    }

    /// The next flight, if it is small, if there is room for it in the segment's file, and if the commit log takes it.
    pub(super) fn board(&self, base_offset: i64) -> Option<Boarded> {
        let berth = self.berth.get()?;
        let mut state = self.state.borrow_mut();
        if state.fence.is_some() {
            return None;
        }
        let open = state.segment_mut(base_offset)?.open.as_mut()?;
        let from = open.durable.end;
        let bytes = (open.tail.end().position - from.position) as usize;
        let unsynced = (from.position - open.synced.end.position) as usize;
        if bytes == 0
            || bytes > SMALL_BYTES_MAX
            || open.tail.pace_bytes() > PACE_BYTES_MAX
            || unsynced > UNSYNCED_BYTES_MAX
            || open.room.reserved < open.tail.dirty_range().end
        {
            return None;
        }
        let parts = open.tail.pending_from(from.position);
        let commit_log = Rc::clone(&berth.commit_log);
        let round = commit_log.board(berth, self.commit_id(), from.offset, &parts)?;
        let flight = open.tail.take_off().expect("it has bytes");
        berth.boarded_offset.set(flight.end.offset);
        Some(Boarded { flight, round, commit_log })
    }

    fn commit_id(&self) -> (protocol::ids::Uuid, i32) {
        (self.dir.topic_id, self.dir.partition)
    }

    /// Waits for the round and for the log's own file; then readers may see what the flight carried, and those who wait are
    /// told.
    pub(super) async fn commit(
        &self,
        base_offset: i64,
        file: &dyn File,
        boarded: Boarded,
    ) -> Result<Flushed, Error> {
        let Boarded { flight, round, commit_log } = boarded;
        let writing = self.writes_of(base_offset, file, &flight.writes, Sync::Kernel);
        let landed = commit_log.landed(&round).await;
        // Order: asked last, when the kernel has long taken it. So nobody needs to be woken for it.
        let written = all(writing).await;
        match (landed, written) {
            (Err(error), Err(other)) if error.passes() => return Err(other),
            (landed, written) => landed.and(written)?,
        }
        let flushed = Flushed::of(&flight);
        self.land(base_offset, flight, false);
        Ok(flushed)
    }

    /// What was taken back or is cut may be in a commit log. That is told where the log ends, before others get those offsets.
    pub(super) async fn recall(&self, end_offset: i64) -> Result<(), Error> {
        let Some(berth) = self.berth.get() else { return Ok(()) };
        if berth.boarded_offset.get() > end_offset {
            berth.commit_log.prepare().await?;
            berth.commit_log.recall(berth, self.commit_id(), end_offset).await?;
            berth.boarded_offset.set(end_offset);
        }
        Ok(())
    }

    /// A log that was just opened takes what commit logs hold beyond its end, and has it in its own file when this
    /// returns. `frames` in the order in which they were written; nothing else may be appended before. What it cannot take
    /// without mixing two histories is given up, and returned.
    pub async fn replay(self: &Rc<Self>, frames: Vec<Frame>, now_ms: i64) -> Result<Vec<GivenUp>, Error> {
        let mut given_up = Vec::new();
        let is_left = !frames.is_empty();
        for frame in without_recalled(frames) {
            for entry in entries(&frame.bytes) {
                let entry = entry.map_err(|error| self.odd(&error.to_string()))?;
                let batch = entry.batch();
                match self.state.borrow().judge(&frame, &batch) {
                    Ok(false) => continue,
                    Ok(true) => {}
                    Err(why) => {
                        self.give_up(&batch, why, &mut given_up);
                        continue;
                    }
                }
                batch.verify_crc().map_err(|error| self.odd(&error.to_string()))?;
                let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
                self.append(entry.stored(), stamp, now_ms).map_err(AppendError::into_storage)?;
            }
        }
        let end_offset = self.end_offset();
        self.flush().await;
        if self.durable_offset() < end_offset {
            return Err(self.fenced().unwrap_or(Error::Full));
        }
        // Also where appends do not wait for that: nothing else has it from now on.
        self.sync_written().await?;
        if is_left {
            self.left_offset.set(end_offset);
        }
        Ok(given_up)
    }

    /// After [`Self::replay`] gave something up: it does not come back when others have got those offsets and the power fails
    /// before earlier commit logs are gone.
    pub async fn disown_left(&self) -> Result<(), Error> {
        let Some(berth) = self.berth.get() else { return Ok(()) };
        berth.commit_log.prepare().await?;
        berth.commit_log.recall(berth, self.commit_id(), self.durable_offset()).await
    }

    fn give_up(&self, batch: &BatchView<'_>, why: Why, given_up: &mut Vec<GivenUp>) {
        let last_offset = batch.last_offset();
        match given_up.last_mut() {
            Some(last) if last.why == why => last.last_offset = last_offset,
            _ => {
                let first_offset = match why {
                    // What lies between is in neither.
                    Why::Missing => self.end_offset(),
                    Why::Superseded => batch.base_offset(),
                };
                given_up.push(GivenUp { first_offset, last_offset, why });
            }
        }
    }

    fn odd(&self, found: &str) -> Error {
        Damage::new(0, found.to_owned()).at(&self.dir.folder())
    }
}

impl Guest for Log {
    fn settle(&self) -> LocalFuture<'_, Result<(), Error>> {
        let boarded = || self.berth.get().map_or(0, |berth| berth.boarded_offset.get());
        let boarded_offset = boarded();
        Box::pin(async move {
            let has_landed = |state: &State| {
                // It is less if the log was cut back meanwhile.
                let has_landed = boarded_offset.min(boarded()) <= state.durable_offset;
                has_landed || state.has_remains || state.fence.is_some()
            };
            self.waiting.until(|| has_landed(&self.state.borrow())).await;
            self.sync_written().await
        })
    }

    fn needs_commit_log(&self) -> bool {
        let state = self.state.borrow();
        state.has_remains || !state.doomed_unsynced.is_empty() || state.first_unsynced().is_some()
    }
}

impl State {
    /// Whether a batch from a commit log is to be appended: not if the log has it. An error if it is of a history that the
    /// log does not go on with.
    fn judge(&self, frame: &Frame, batch: &BatchView<'_>) -> Result<bool, Why> {
        let (base_offset, epoch) = (batch.base_offset(), batch.leader_epoch());
        let is_later = |other: Option<i32>| other.is_some_and(|other| other > epoch);
        if base_offset < self.end_offset {
            let is_replaced = base_offset >= self.start_offset && is_later(self.epochs.epoch_at(base_offset));
            return if is_replaced { Err(Why::Superseded) } else { Ok(false) };
        }
        if is_later(self.epochs.latest()) {
            return Err(Why::Superseded);
        }
        if frame.follows > self.end_offset { Err(Why::Missing) } else { Ok(true) }
    }
}

/// A log whose flights are large but for a few is better off without: before each large one its file would have to be
/// flushed.
const PACE_BYTES_MAX: usize = 2 * SMALL_BYTES_MAX;
/// Of a segment. With more, the next flight waits until its file is flushed: a power cut tears no more than recovery looks at.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;
