//! Commit log replay: after a crash, a log appends the batches that commit logs hold beyond its end offset.

use std::rc::Rc;

use protocol::records::batch::BatchView;
use protocol::records::old::entries;

use super::{AppendError, Log, Offsets, Stamp, State};
use crate::Error;
use crate::commit_log::{Frame, without_revoked};
use crate::format::Damage;

/// A range of offsets in a commit log that could not be replayed. These records had been acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenUp {
    pub first_offset: i64,
    pub last_offset: i64,
    pub why: Why,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Why {
    #[error(
        "the log's files end before these offsets and are older than the commit log, as in a copy of a \
         running broker"
    )]
    Missing,
    #[error(
        "a later leader continued the log without these offsets, such as Apache Kafka started on these \
         files after a power loss"
    )]
    Superseded,
}

impl Log {
    /// Replays into a newly opened log the batches that commit logs hold beyond its end offset, and fsyncs
    /// them in its segments. `frames` must be in write order, and nothing may have been appended yet. Batches
    /// that would mix two diverging histories are discarded, and their ranges returned.
    pub async fn replay(self: &Rc<Self>, frames: Vec<Frame>, now_ms: i64) -> Result<Vec<GivenUp>, Error> {
        let mut given_up = Vec::new();
        let is_left = !frames.is_empty();
        for frame in without_revoked(frames) {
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
        self.flush_to_segments().await?;
        if self.durable_offset() < end_offset {
            return Err(self.fenced().unwrap_or(Error::Full));
        }
        // Fsync even with `Durability::Written`, because the segments will be the only copy.
        self.sync_durable().await?;
        if is_left {
            self.left_offset.set(end_offset);
        }
        Ok(given_up)
    }

    /// Revokes the batches that [`Self::replay`] discarded. Otherwise they could come back if their offsets
    /// are reused and the power fails before the earlier commit logs are removed.
    pub async fn disown_left(&self) -> Result<(), Error> {
        self.write_revocation(self.durable_offset()).await
    }

    fn give_up(&self, batch: &BatchView<'_>, why: Why, given_up: &mut Vec<GivenUp>) {
        let last_offset = batch.last_offset();
        match given_up.last_mut() {
            Some(last) if last.why == why => last.last_offset = last_offset,
            _ => {
                let first_offset = match why {
                    // The offsets in between are in neither the log nor the commit log.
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

impl State {
    /// Whether to append a batch from a commit log; false if the log already has it. Fails if the batch does
    /// not continue the log's history.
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
