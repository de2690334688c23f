//! Fetched metadata batches that are not in the local log yet. They stay in memory while the log's disk is
//! full, so that the broker still learns of leader changes and of the deletions that free space.

use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use protocol::records::batch::BatchView;
use reactor::host;
use storage::Error;
use storage::log::{AppendError, Log, Offsets, Stamp};

/// Fetching pauses when the backlog reaches this size.
const BYTES_MAX: usize = 64 << 20;
/// How many bytes are appended before a flush shows whether the disk has space.
const STEP_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Backlog {
    batches: VecDeque<Batch>,
    bytes: usize,
}

struct Batch {
    bytes: Bytes,
    next_offset: i64,
    epoch: i32,
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// The offset after the last batch, and that batch's epoch.
    pub(super) fn end(&self) -> Option<(i64, i32)> {
        self.batches.back().map(|batch| (batch.next_offset, batch.epoch))
    }

    pub(super) fn push(&mut self, batch: &BatchView<'_>) {
        let bytes = Bytes::copy_from_slice(batch.bytes());
        self.bytes += bytes.len();
        self.batches.push_back(Batch {
            bytes,
            next_offset: batch.next_offset(),
            epoch: batch.leader_epoch(),
        });
    }

    /// Drops every batch that extends beyond `offset`. Returns whether any was dropped.
    pub(super) fn truncate(&mut self, offset: i64) -> bool {
        let kept = self.batches.partition_point(|batch| batch.next_offset <= offset);
        let dropped: usize = self.batches.drain(kept..).map(|batch| batch.bytes.len()).sum();
        self.bytes -= dropped;
        dropped > 0
    }

    /// Moves batches into the log until none is left or a write fails.
    pub(super) async fn write_to(&mut self, log: &Rc<Log>) -> Result<(), Error> {
        while !self.batches.is_empty() {
            let appended = self.append_step(log);
            let end_offset = log.end_offset();
            log.flush().await;
            // On a full disk, the flush rolls back the appended batches.
            let kept = log.durable_offset();
            let written = self.batches.partition_point(|batch| batch.next_offset <= kept);
            self.bytes -= self.batches.drain(..written).map(|batch| batch.bytes.len()).sum::<usize>();
            appended?;
            if kept < end_offset {
                return Err(log.fenced().unwrap_or(Error::Full));
            }
        }
        Ok(())
    }

    fn append_step(&self, log: &Rc<Log>) -> Result<(), Error> {
        let mut bytes = 0;
        for batch in self.batches.iter().filter(|batch| batch.next_offset > log.end_offset()) {
            let stamp = Stamp { leader_epoch: -1, log_append_time: None, offsets: Offsets::Keep };
            log.append(&batch.bytes, stamp, host().wall_ms()).map_err(AppendError::into_storage)?;
            bytes += batch.bytes.len();
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(())
    }
}
