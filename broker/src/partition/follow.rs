//! A copy of a partition that another broker leads: what the leader has is taken in byte for byte, and what it does not have goes.

use std::rc::Rc;

use protocol::fetch::{EpochEndOffset, FetchedPartition};
use protocol::records::batch::batches;
use reactor::host;
use storage::Error;
use storage::log::{AppendError, Log, Offsets, Stamp};

use super::Partition;

/// What a fetch asks of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) leader_epoch: i32,
    pub(crate) offset: i64,
    /// Of the last batch here: by it the leader sees whether both have one history.
    pub(crate) last_epoch: i32,
    pub(crate) log_start_offset: i64,
}

/// What of a log goes that its leader does not have.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cut {
    /// All from this offset on.
    To(i64),
    /// Everything; it begins here.
    AnewAt(i64),
}

impl Partition {
    /// Where a follower goes on.
    pub(crate) fn wanted(&self, log: &Log) -> Wanted {
        Wanted {
            leader_epoch: self.leader_epoch.get(),
            offset: log.end_offset(),
            last_epoch: log.latest_epoch().unwrap_or(-1),
            log_start_offset: log.start_offset(),
        }
    }

    /// Takes in what a leader gave to whoever asked from an offset on. True: there is something to write. `Err` says why it cannot be
    /// taken now.
    pub(crate) async fn take_fetched(
        self: &Rc<Self>,
        found: &FetchedPartition<'_>,
        asked_offset: i64,
    ) -> Result<bool, String> {
        let log = self.opened().await.map_err(|error| error.to_string())?;
        // It was made anew, or cut, while the answer was on its way: what lies between would be missing for ever.
        if log.end_offset() != asked_offset {
            return Ok(false);
        }
        if let Some(diverging) = found.diverging_epoch {
            let offset = common_end(&log, diverging);
            if offset < log.end_offset() {
                tracing::info!(partition = %self.dir, from = log.end_offset(), to = offset, "cut to what its leader has");
            }
            self.cut(&log, Cut::To(offset)).await.map_err(|error| error.to_string())?;
            // Within a session it is not said again. As long as the epochs differ, the next answer may cut more.
            if log.latest_epoch().is_none_or(|epoch| epoch == diverging.epoch) {
                self.hear_high_watermark(found.high_watermark);
            }
            return Ok(false);
        }
        let has_grown = self.append_fetched(&log, found.records.unwrap_or_default())?;
        if found.log_start_offset > log.start_offset() {
            let start = found.log_start_offset.min(log.durable_offset());
            log.delete_before(start, host().wall_ms()).map_err(|error| error.to_string())?;
            self.upkeep(&log);
        }
        self.hear_high_watermark(found.high_watermark);
        Ok(has_grown)
    }

    /// Nothing is appended meanwhile, even if this broker is to lead from now on.
    pub(crate) async fn cut(&self, log: &Rc<Log>, cut: Cut) -> Result<(), Error> {
        self.is_cut.set(true);
        let done = match cut {
            Cut::To(offset) => log.truncate(offset).await,
            Cut::AnewAt(offset) => log.restart_at(offset).await,
        };
        self.is_cut.set(false);
        self.lower_high_watermark(log);
        if self.is_led.get() {
            self.begin_to_lead(log);
        }
        done
    }

    fn append_fetched(self: &Rc<Self>, log: &Rc<Log>, records: &[u8]) -> Result<bool, String> {
        let end_offset = log.end_offset();
        for batch in batches(records) {
            // The last one may be cut short.
            let Ok(batch) = batch else { break };
            batch.verify_crc().map_err(|error| error.to_string())?;
            let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
            match log.append(batch.bytes(), stamp, host().wall_ms()) {
                Ok(_) => {}
                // The answer may begin within a batch that is here.
                Err(AppendError::NotNext { .. }) if batch.last_offset() < log.end_offset() => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        if log.needs_flush() {
            self.flush(log);
        }
        Ok(log.end_offset() > end_offset)
    }

    /// Waits until all that was taken in is on stable storage, or never will be.
    pub(crate) async fn until_written(self: &Rc<Self>) {
        if let Some(log) = self.log() {
            // What went wrong the next fetch finds out.
            let _ = log.durable(log.end_offset()).await;
        }
        self.advance();
    }
}

/// Up to where two histories are the same, as far as one answer tells. Kafka: where this log does not know the epoch that the leader names,
/// the next answer names an earlier one.
fn common_end(log: &Log, leader: EpochEndOffset) -> i64 {
    let common = match log.end_offset_for_epoch(leader.epoch) {
        None => leader.end_offset,
        Some((epoch, end_offset)) if epoch == leader.epoch => end_offset.min(leader.end_offset),
        Some((_, end_offset)) => end_offset,
    };
    common.min(log.end_offset())
}
