//! Determines whether a leader's log has this node's history.
//!
//! Two logs with the same epoch at an offset agree up to it only if they have one origin. A node that was
//! formatted again, or restored from a backup, uses epochs a second time. So before a node takes anything
//! from a leader, it fetches one of its own batches from it, and compares the checksums.

use std::collections::VecDeque;

use protocol::messages::fetch_request::FetchPartition;
use protocol::messages::fetch_response::PartitionData;
use protocol::records::batch::{BatchView, batches};

/// Identifies a batch, and thereby the history up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchId {
    pub base_offset: i64,
    pub end_offset: i64,
    pub epoch: i32,
    /// The epoch of the record before it.
    pub previous_epoch: i32,
    pub crc: u32,
}

impl BatchId {
    pub fn of(batch: &BatchView<'_>, previous_epoch: i32) -> Self {
        let (base_offset, end_offset) = (batch.base_offset(), batch.next_offset());
        Self { base_offset, end_offset, epoch: batch.leader_epoch(), previous_epoch, crc: batch.crc() }
    }
}

/// The last batch of a log that is known to be committed, and all later ones.
#[derive(Clone, Debug, Default)]
pub struct RecentBatches {
    batches: VecDeque<BatchId>,
    committed_offset: i64,
    /// The epoch and the id of the last leader whose log differed.
    rejected: Option<(i32, Option<i32>)>,
}

impl RecentBatches {
    pub fn push(&mut self, batch: BatchId) {
        self.batches.push_back(batch);
    }

    /// Adds a batch that a snapshot has replaced, since the log may have no other.
    pub(super) fn prepend_committed(&mut self, batch: BatchId) {
        self.batches.push_front(batch);
        self.commit(batch.end_offset);
    }

    pub fn commit(&mut self, offset: i64) {
        self.committed_offset = self.committed_offset.max(offset);
        let committed = self.batches.partition_point(|it| it.end_offset <= self.committed_offset);
        self.batches.drain(..committed.saturating_sub(1));
        self.batches.shrink_to(CAPACITY_KEPT.max(2 * self.batches.len()));
    }

    pub fn truncate(&mut self, end_offset: i64) {
        self.batches.retain(|it| it.end_offset <= end_offset);
    }

    pub fn last_committed(&self) -> Option<BatchId> {
        self.batches.front().copied().filter(|it| it.end_offset <= self.committed_offset)
    }

    pub(super) fn committed_offset(&self) -> i64 {
        self.committed_offset
    }

    pub(super) fn contains(&self, batch: BatchId) -> bool {
        self.batches.contains(&batch)
    }

    /// What to fetch from the leader of `epoch`, without a replica id so that it acknowledges nothing. `None`
    /// if there is no batch to compare.
    pub fn sample(&self, epoch: i32) -> Option<FetchPartition> {
        self.batches.front().map(|batch| FetchPartition {
            current_leader_epoch: epoch,
            fetch_offset: batch.base_offset,
            last_fetched_epoch: batch.previous_epoch.min(epoch),
            ..FetchPartition::default()
        })
    }

    /// Like [`Self::compare`], but a leader that was rejected does not pass by trimming the batch.
    pub(super) fn verify(
        &mut self,
        leader: (i32, Option<i32>),
        response: &PartitionData,
    ) -> Result<(), String> {
        if self.rejected == Some(leader) && response.snapshot_id.end_offset >= 0 {
            return Err("its log differed before a snapshot replaced it".to_owned());
        }
        self.compare(response).inspect_err(|_| self.rejected = Some(leader))
    }

    /// Checks the leader's response to [`Self::sample`]. A leader that has trimmed the batch passes.
    pub fn compare(&self, response: &PartitionData) -> Result<(), String> {
        let Some(own) = self.batches.front() else { return Ok(()) };
        let first = batches(response.records.as_deref().unwrap_or_default()).next().and_then(Result::ok);
        let theirs = first.map(|batch| BatchId::of(&batch, own.previous_epoch));
        let is_trimmed =
            response.snapshot_id.end_offset >= own.end_offset && response.snapshot_id.epoch >= own.epoch;
        let BatchId { base_offset, epoch, .. } = own;
        match theirs {
            _ if theirs == Some(*own) || is_trimmed => Ok(()),
            Some(theirs) if theirs.epoch == *epoch => {
                Err(format!("its log has another record at offset {base_offset} of epoch {epoch}"))
            }
            _ if self.last_committed().is_none() => Ok(()),
            _ => Err(format!("its log lacks the committed record at offset {base_offset} of epoch {epoch}")),
        }
    }
}

/// Completes a message about a leader that [`RecentBatches::compare`] has rejected.
pub const OTHER_HISTORY_ADVICE: &str = "That controller was formatted again or restored from a backup, so this \
    node keeps its metadata and does not follow it. Stop that controller, and format it with \
    --no-initial-controllers. If its metadata is the one to keep, move __cluster_metadata-0 out of this node's \
    data directory instead";

const CAPACITY_KEPT: usize = 64;

#[cfg(test)]
mod tests {
    use protocol::messages::fetch_response::SnapshotId;
    use protocol::records::batch::{BatchHeader, stamp};
    use protocol::records::builder::BatchBuilder;

    use super::*;

    fn batch(offset: i64, epoch: i32, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchHeader::default());
        builder.append(0, None, Some(value), &[]).unwrap();
        let mut bytes = builder.build().unwrap();
        stamp(&mut bytes, offset, epoch, None);
        bytes
    }

    #[test]
    fn an_uncommitted_batch_may_be_replaced_but_not_forged() {
        let mut recent = RecentBatches::default();
        (4..7).for_each(|at| recent.push(BatchId::of(&BatchView::parse(&batch(at, 2, b"own")).unwrap(), 2)));
        let outcomes = |recent: &RecentBatches, at| {
            let records =
                |bytes: Vec<u8>| PartitionData { records: Some(bytes.into()), ..Default::default() };
            let snapshot = |end_offset, epoch| PartitionData {
                snapshot_id: SnapshotId { end_offset, epoch },
                ..Default::default()
            };
            let [same, forged, replaced] =
                [(2, b"own"), (2, b"new"), (3, b"new")].map(|it| batch(at, it.0, it.1));
            [
                records(same),
                records(forged),
                records(replaced),
                records(Vec::new()),
                snapshot(9, 2),
                snapshot(9, 1),
            ]
            .map(|response| recent.compare(&response).is_ok())
        };
        assert_eq!(outcomes(&recent, 4), [true, false, true, true, true, true]);
        recent.commit(6);
        assert_eq!(recent.sample(9).unwrap().fetch_offset, 5);
        assert_eq!(outcomes(&recent, 5), [true, false, false, false, true, false]);
    }
}
