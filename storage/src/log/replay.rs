//! Commit log replay: after a crash, a log appends the batches that commit logs hold beyond its end offset.

use std::rc::Rc;

use protocol::records::batch::BatchView;
use protocol::records::legacy::entries;

use super::{AppendError, Log, Offsets, Stamp, State};
use crate::Error;
use crate::commit_log::{Frame, without_revoked};
use crate::format::Corruption;

/// A range of offsets in a commit log that could not be replayed. These records had been acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscardedRange {
    pub first_offset: i64,
    pub last_offset: i64,
    pub why: DiscardReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscardReason {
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
    pub async fn replay(
        self: &Rc<Self>,
        frames: Vec<Frame>,
        now_ms: i64,
    ) -> Result<Vec<DiscardedRange>, Error> {
        let mut discarded = Vec::new();
        let has_frames = !frames.is_empty();
        for frame in without_revoked(frames) {
            for entry in entries(&frame.bytes) {
                let entry = entry.map_err(|error| self.corruption_error(&error.to_string()))?;
                let batch = entry.batch();
                match self.state.borrow().should_replay(&frame, &batch) {
                    Ok(false) => continue,
                    Ok(true) => {}
                    Err(why) => {
                        self.discard(&batch, why, &mut discarded);
                        continue;
                    }
                }
                batch.verify_crc().map_err(|error| self.corruption_error(&error.to_string()))?;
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
        if has_frames {
            self.leftover_offset.set(end_offset);
        }
        Ok(discarded)
    }

    /// Revokes the batches that [`Self::replay`] discarded. Otherwise they could come back if their offsets
    /// are reused and the power fails before the earlier commit logs are removed.
    pub async fn revoke_discarded(&self) -> Result<(), Error> {
        self.write_revocation(self.durable_offset()).await
    }

    fn discard(&self, batch: &BatchView<'_>, why: DiscardReason, discarded: &mut Vec<DiscardedRange>) {
        let last_offset = batch.last_offset();
        match discarded.last_mut() {
            Some(last) if last.why == why => last.last_offset = last_offset,
            _ => {
                let first_offset = match why {
                    // The offsets in between are in neither the log nor the commit log.
                    DiscardReason::Missing => self.end_offset(),
                    DiscardReason::Superseded => batch.base_offset(),
                };
                discarded.push(DiscardedRange { first_offset, last_offset, why });
            }
        }
    }

    fn corruption_error(&self, found: &str) -> Error {
        Corruption::new(0, found.to_owned()).at(&self.dir.directory())
    }
}

impl State {
    /// Whether to append a batch from a commit log; false if the log already has it. Fails if the batch does
    /// not continue the log's history.
    fn should_replay(&self, frame: &Frame, batch: &BatchView<'_>) -> Result<bool, DiscardReason> {
        let (base_offset, epoch) = (batch.base_offset(), batch.leader_epoch());
        let is_later = |other: Option<i32>| other.is_some_and(|other| other > epoch);
        if base_offset < self.end_offset {
            let is_replaced = base_offset >= self.start_offset && is_later(self.epochs.epoch_at(base_offset));
            return if is_replaced { Err(DiscardReason::Superseded) } else { Ok(false) };
        }
        if is_later(self.epochs.latest()) {
            return Err(DiscardReason::Superseded);
        }
        if frame.follows > self.end_offset { Err(DiscardReason::Missing) } else { Ok(true) }
    }
}
