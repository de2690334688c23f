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
    /// Where a follower goes on. None unless all that it has is on stable storage, for that is what a leader takes it to mean.
    pub(crate) fn wanted(&self) -> Option<Wanted> {
        let log = self.log().filter(|log| log.durable_offset() == log.end_offset())?;
        let follows = !self.is_led.get() && !self.is_cut.get() && !self.is_given_up.get();
        follows.then(|| Wanted {
            leader_epoch: self.leader_epoch.get(),
            offset: log.end_offset(),
            last_epoch: log.latest_epoch().unwrap_or(-1),
            log_start_offset: log.start_offset(),
        })
    }

    /// The log, if an answer still fits it. While that was on its way others may have led, or the log was cut or made anew.
    pub(crate) fn log_as_asked(&self, asked: Wanted) -> Option<Rc<Log>> {
        let now = self.wanted()?;
        self.log().filter(|_| (now.leader_epoch, now.offset) == (asked.leader_epoch, asked.offset))
    }

    /// Takes in what a leader gave. `Err` says why it cannot be taken now.
    pub(crate) async fn take_fetched(
        self: &Rc<Self>,
        log: Rc<Log>,
        found: &FetchedPartition<'_>,
    ) -> Result<(), String> {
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
            return Ok(());
        }
        let appended = append_fetched(&log, found.records.unwrap_or_default());
        if log.needs_flush() {
            self.flush(&log);
        }
        appended?;
        if found.log_start_offset > log.start_offset() {
            let start = found.log_start_offset.min(log.durable_offset());
            log.delete_before(start, host().wall_ms()).map_err(|error| error.to_string())?;
            self.upkeep(&log);
        }
        self.hear_high_watermark(found.high_watermark);
        Ok(())
    }

    /// Nothing is appended meanwhile, even if this broker is to lead from now on.
    pub(crate) async fn cut(self: &Rc<Self>, log: &Rc<Log>, cut: Cut) -> Result<(), Error> {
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
        done.inspect_err(|error| self.repair_if_damaged(error))
    }

    /// Waits until the log is open and all that was taken in is on stable storage, or that has failed.
    pub(crate) async fn until_written(self: &Rc<Self>) {
        if let Ok(log) = self.opened().await
            && log.durable(log.end_offset()).await.is_ok()
        {
            self.advance();
        }
    }
}

fn append_fetched(log: &Rc<Log>, records: &[u8]) -> Result<(), String> {
    for batch in batches(records) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.verify_crc().map_err(|error| error.to_string())?;
        let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
        match log.append(batch.bytes(), stamp, host().wall_ms()) {
            Ok(_) => {}
            // The answer may begin within a batch that is here.
            Err(AppendError::NotNext { .. }) if batch.last_offset() < log.end_offset() => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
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
