//! Brings a follower's log back in line with a leader whose records do not continue it.

use std::rc::Rc;

use protocol::fetch::EpochEndOffset;
use storage::log::Log;

use super::Partition;
use super::follower::{ApplyFetchError, FetchPosition, Mismatch};
use super::truncation::Truncation;

impl Partition {
    /// Truncates the log, unless it no longer ends at `position`.
    pub(crate) async fn resolve_mismatch(
        self: &Rc<Self>,
        position: FetchPosition,
        mismatch: Mismatch,
    ) -> Result<(), ApplyFetchError> {
        let Some(log) = self.log_if_ends_at(position) else { return Ok(()) };
        match mismatch {
            Mismatch::Epoch(diverging, offsets) => {
                let offset = common_end(&log, diverging);
                self.truncate_diverged(&log, offset).await?;
                // Unless the epochs still differ, and the next response may truncate further.
                let has_converged =
                    log.latest_epoch() == Some(diverging.epoch) || log.end_offset() == diverging.end_offset;
                if has_converged && log.end_offset() <= offset {
                    self.apply_leader_offsets(&log, offsets);
                }
            }
            Mismatch::From(offset) => self.truncate_diverged(&log, offset).await?,
            Mismatch::StartInBatch { base_offset, records, offsets } => {
                self.truncate(&log, Truncation::RestartAt(base_offset)).await?;
                if self.log_if_at(FetchPosition { offset: base_offset, ..position }).is_some() {
                    self.append_records(&log, position.leader_epoch, &records, offsets)?;
                }
            }
        }
        Ok(())
    }
}

/// The offset up to which this log matches the leader's, as far as one response shows. Kafka: if this log
/// lacks the leader's epoch, the next response names an earlier one.
fn common_end(log: &Log, leader: EpochEndOffset) -> i64 {
    let common = match log.end_offset_for_epoch(leader.epoch) {
        None => leader.end_offset,
        Some((epoch, end_offset)) if epoch == leader.epoch => end_offset.min(leader.end_offset),
        Some((_, end_offset)) => end_offset,
    };
    common.min(log.end_offset())
}
